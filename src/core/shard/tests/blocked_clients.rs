//! A client that a push has woken is served before other commands.

use super::harness::world::World;
use super::redis::{cluster, pass, request, run_of, say, value};
use crate::api::transaction::Wait;
use crate::api::{Consistency, Reply, Request, Rerun, Transaction};
use crate::redis::Value;
use crate::shard::features::redis::BlockingOp;
use crate::shard::protocol::Ticket;

/// Blocks a client on an empty list.
fn blocked(world: &mut World, line: &str, level: Consistency) -> Ticket {
    say(world, 0, "LPOP jobs");
    let pop = Transaction { wait: Some(Wait::default()), ..run_of(line) };
    let ticket = world.ask(0, 0, Request { level, ..request(pop) });
    pass(world, 200);
    assert!(!world.replies.contains_key(&ticket));
    ticket
}

/// Sends the command of a woken client again, as its connection does, and returns its element.
fn come_back(world: &mut World, ticket: Ticket, line: &str) -> Value {
    let Value::Blocked(_, wait) = value(&world.replies[&ticket]) else { panic!("not woken") };
    let reply = world.call(0, request(Transaction { wait: Some(wait), ..run_of(line) }));
    let Value::Array(mut pair) = value(&reply) else { panic!("{reply:?}") };
    pair.remove(1)
}

fn send(world: &mut World, line: &str) -> Ticket {
    let ticket = world.ask(0, 0, request(run_of(line)));
    pass(world, 5);
    ticket
}

#[test]
fn pipelined_pushes_wake_no_more_clients_than_they_can_serve() {
    let mut world = cluster(3, 1, 1);
    say(&mut world, 0, "LPOP jobs");
    let pop = Transaction { wait: Some(Wait::default()), ..run_of("BLPOP jobs 0") };
    let clients: Vec<_> = (0..90).map(|it| world.ask(it % 3, 0, request(pop.clone()))).collect();
    pass(&mut world, 200);
    let shard = &world.nodes[0].units[0].shard;
    assert_eq!(shard.sleeping_clients(), 30);
    assert_eq!(shard.shared.operations.iter::<BlockingOp>().count(), 0, "no scan passes them");
    for _ in 0..10 {
        world.ask(0, 0, request(run_of("RPUSH jobs a")));
    }
    pass(&mut world, 15);
    assert_eq!(clients.iter().filter(|it| world.replies.contains_key(it)).count(), 10);
}

#[test]
fn no_command_takes_the_element_of_a_woken_client() {
    let undeclared = "EVAL return(redis.call('lpop','jobs')) 1 {jobs}other";
    for nodes in [1, 3] {
        for pop in ["BLPOP jobs 0", "BLPOP jobs a b 0"] {
            for rival in ["LPOP jobs", "LMOVE jobs c LEFT LEFT", undeclared] {
                let mut world = cluster(nodes, 1, 16);
                let client = blocked(&mut world, pop, Consistency::Strict);
                let push = send(&mut world, "RPUSH jobs first");
                let other = send(&mut world, rival);
                assert!(!world.replies.contains_key(&push), "a plain read could follow the reply");
                assert_eq!(come_back(&mut world, client, pop), Value::Bulk("first".into()));
                pass(&mut world, 40);
                assert_eq!(value(&world.replies[&push]), Value::Integer(1));
                assert_eq!(value(&world.replies[&other]), Value::Null, "{pop}, {rival}");
            }
        }
    }
}

#[test]
fn only_a_push_to_the_other_end_passes_a_woken_client() {
    let mut world = cluster(3, 1, 1);
    let client = blocked(&mut world, "BLPOP jobs 0", Consistency::Strict);
    let pushes = ["RPUSH jobs a", "RPUSH jobs b", "LPUSH jobs c", "RPUSH jobs d"]
        .map(|line| send(&mut world, line));
    assert_eq!(pushes.map(|it| world.replies.contains_key(&it)), [false, true, false, false]);
    assert_eq!(come_back(&mut world, client, "BLPOP jobs 0"), Value::Bulk("a".into()));
    let rest = ["c", "b", "d"].map(|it| Value::Bulk(it.into())).to_vec();
    assert_eq!(say(&mut world, 0, "LRANGE jobs 0 -1"), Value::Array(rest));
}

#[test]
fn a_client_that_has_gone_or_chose_a_weaker_level_loses_its_element() {
    for (level, ms) in [(Consistency::Strict, 120), (Consistency::Quorum, 0)] {
        let mut world = cluster(3, 1, 1);
        blocked(&mut world, "BLPOP jobs 0", level);
        let tickets = ["RPUSH jobs a", "LPOP jobs"].map(|line| send(&mut world, line));
        pass(&mut world, ms);
        let results = tickets.map(|ticket| value(&world.replies[&ticket]));
        assert_eq!(results, [Value::Integer(1), Value::Bulk("a".into())]);
    }
}

#[test]
fn a_run_that_would_take_back_its_own_push_is_split() {
    let mut world = cluster(3, 1, 16);
    blocked(&mut world, "BLPOP jobs 0", Consistency::Strict);
    for lines in ["RPUSH jobs a | LPOP jobs", "RPUSH jobs a | INCR a | INCR b | LPOP jobs"] {
        let reply = world.call(0, request(run_of(lines)));
        assert_eq!(reply, Reply::Fault(Rerun::RunTooLong.into_fault()), "{lines}");
    }
    let lengths = Value::Array(vec![Value::Integer(1), Value::Integer(2)]);
    assert_eq!(say(&mut world, 0, "RPUSH jobs a | RPUSH jobs b"), lengths);
}
