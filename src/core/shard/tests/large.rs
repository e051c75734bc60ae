//! Requests that read much: large collections, and the keys that a script lists.

use super::harness::world::{Faults, World};
use crate::api::access::scope::AccessScope;
use crate::api::transaction::{Statement, Transaction};
use crate::api::{Command, Consistency, Op, Reply, Request};
use crate::hash::{BucketId, Key};
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Evaluated, Value, commands};
use crate::shard::protocol::Message;
use crate::shard::protocol::consensus::{Body, Done, Envelope};
use crate::shard::replica::MemoryBudget;

const MIB: usize = 1024 * 1024;

fn cluster() -> World {
    World::new(1, 3, 1, 3, 16, Faults { delay_us: 200, sync_us: 200, ..Faults::default() })
}

fn limit_memory(world: &mut World, bytes: usize) {
    world.nodes.iter_mut().for_each(|node| node.units[0].shard.fit_memory(MemoryBudget(bytes)));
}

fn transaction(words: &[&str]) -> Transaction {
    let (mut builder, statement) =
        (Builder::new(BucketId::default()), Statement::new(words.iter()));
    let arguments = Arguments::of(&statement, BucketId::default());
    builder.push(commands::find(arguments.at(0)).unwrap(), arguments).unwrap();
    builder.into_single(MIB)
}

fn request(transaction: Transaction) -> Request {
    Request::new(Op::Conditional(Box::new(Command::Transaction(transaction))))
}

fn value(reply: &Reply) -> Value {
    Evaluated::in_reply(reply).unwrap_or_else(|| panic!("{reply:?}")).value.clone()
}

fn run(world: &mut World, words: &[&str]) -> Value {
    value(&world.call(0, request(transaction(words))))
}

fn assert_refused(world: &mut World, words: &[&str], reason: &str) {
    let Reply::Fault(fault) = world.call(0, request(transaction(words))) else {
        panic!("{words:?} was answered")
    };
    assert!(fault.to_string().contains(reason), "{fault}");
}

/// A cluster with a `list` of so many elements of one MiB.
fn with_list(length: usize) -> World {
    let (mut world, element) = (cluster(), "x".repeat(MIB));
    for count in 1..=length {
        assert_eq!(run(&mut world, &["RPUSH", "list", &element]), Value::count(count));
    }
    world
}

#[test]
fn a_large_read_is_sent_once_although_its_leader_is_slow_to_answer() {
    let mut world = with_list(6);
    let coordinator = world.place(&Key::plain("list")).1[2];
    world.withheld = Some(Vec::new());
    let ticket = world.ask(coordinator, 0, request(transaction(&["LRANGE", "list", "0", "-1"])));
    let (mut attempts, mut replies) = (0, Vec::new());
    for _ in 0..900 {
        for (from, to, message) in world.withheld.take().unwrap() {
            if let Message::Consensus(envelope) = &message {
                if let Body::Submit { job, .. } = &envelope.body {
                    attempts += usize::from(job.task.command().is_some());
                } else if let Body::Done { result: Done::Reply(_), .. } = &envelope.body {
                    replies.push((from, to, message));
                    continue;
                }
            }
            world.transmit(from, world.nodes[to].id, message);
        }
        world.withheld = Some(Vec::new());
        world.run_until(world.now.mono.plus_ms(1));
    }
    assert_eq!(attempts, 1);
    world.withheld = None;
    for (from, to, message) in replies {
        world.transmit(from, world.nodes[to].id, message);
    }
    world.run_until(world.now.mono.plus_ms(10));
    assert!(matches!(value(&world.replies[&ticket]), Value::Array(all) if all.len() == 6));
}

/// Sends a write of 5 MiB through a replica that does not lead, and withholds all messages.
fn begin_large_write() -> World {
    let (mut world, element) = (with_list(1), "x".repeat(MIB));
    let coordinator = world.place(&Key::plain("list")).1[2];
    world.withheld = Some(Vec::new());
    let words = [&["RPUSH", "list"][..], &[element.as_str(); 5][..]].concat();
    world.ask(coordinator, 0, request(transaction(&words)));
    world
}

/// For so many milliseconds, lets `edit` replace each message of a log by a sender, a receiver and
/// a body, or drop it.
fn intercept(
    world: &mut World,
    ms: u64,
    mut edit: impl FnMut(usize, usize, Body) -> Vec<(usize, usize, Body)>,
) {
    for _ in 0..ms {
        for (from, to, message) in world.withheld.take().unwrap() {
            let Message::Consensus(envelope) = message else { continue };
            let Envelope { partition, body } = *envelope;
            for (from, to, body) in edit(from, to, body) {
                let message = Message::Consensus(Box::new(Envelope { partition, body }));
                world.transmit(from, world.nodes[to].id, message);
            }
        }
        world.withheld = Some(Vec::new());
        world.run_until(world.now.mono.plus_ms(1));
    }
}

#[test]
fn a_large_write_that_is_turned_away_is_not_repeated_at_once() {
    let (mut world, mut attempts) = (begin_large_write(), 0);
    let replicas = world.place(&Key::plain("list")).1;
    let [first, second] = [0, 1].map(|index| world.nodes[replicas[index]].id);
    intercept(&mut world, 500, |from, to, body| {
        let Body::Submit { call, job, .. } = body else { return vec![(from, to, body)] };
        attempts += usize::from(job.task.command().is_some());
        let other = if to == replicas[0] { second } else { first };
        vec![(to, from, Body::Done { call, result: Done::Elsewhere(Some(other)) })]
    });
    assert_eq!(attempts, 4);
}

#[test]
fn a_large_vote_is_sent_once_to_a_candidate_that_keeps_asking() {
    let (mut world, mut promises, mut announced) = (begin_large_write(), [0; 3], None);
    intercept(&mut world, 100, |from, to, body| {
        if let Body::Busy(ballot) = &body {
            announced = Some((from, *ballot));
        } else if let Body::Promise { vote: Some((_, entry)), .. } = &body {
            promises[from] += usize::from(entry.bytes() > 4 * MIB);
            return Vec::new();
        } else if let Some((_, ballot)) = announced.filter(|(leader, _)| *leader == to) {
            let prepares = (0..5).map(|_| (to, from, Body::Prepare { ballot }));
            return prepares.chain([(from, to, body)]).collect();
        }
        vec![(from, to, body)]
    });
    assert_eq!(promises.into_iter().max(), Some(1));
}

#[test]
fn a_read_or_copy_beyond_the_memory_is_refused_at_once_and_locks_nothing() {
    let mut world = with_list(17);
    limit_memory(&mut world, 48 * MIB);
    let began = world.now.mono;
    for line in ["LRANGE list 0 -1", "RENAME list a", "COPY list a", "SORT list ALPHA STORE a"] {
        assert_refused(&mut world, &line.split(' ').collect::<Vec<_>>(), "bytes of memory");
    }
    assert_eq!(run(&mut world, &["RPUSH", "list", "x"]), Value::count(18));
    assert_eq!(run(&mut world, &["RPUSH", "a", "x"]), Value::count(1));
    assert!(world.now.mono.ms_since(began) < 500);
}

#[test]
fn a_script_gets_a_quarter_of_a_small_node_with_any_number_of_keys() {
    let script = "local t, s = {}, ('x'):rep(100000) for i = 1, 60 do t[i] = s .. i end return #t";
    for keys in [&["0"][..], &["1", "a"], &["4", "a", "b", "c", "d"]] {
        let (mut world, words) = (cluster(), [&["EVAL", script], keys].concat());
        limit_memory(&mut world, 20_000_000);
        assert_refused(&mut world, &words, "5000000 bytes of memory, all that memory_bytes allows");
        limit_memory(&mut world, 80_000_000);
        assert_eq!(run(&mut world, &words), Value::count(60));
    }
}

#[test]
fn only_the_keys_that_a_script_asks_for_count_towards_its_listing() {
    let mut world = cluster();
    run(&mut world, &["EVAL", "for i = 1, 500 do redis.call('set', 'k' .. i, i) end", "0"]);
    limit_memory(&mut world, 90_000);
    let all = "redis.call('set', 'new', 1) return redis.call('keys', '*')";
    assert_refused(&mut world, &["EVAL", all, "0"], "too many keys match");
    for (script, count) in [
        ("return #redis.call('keys', 'k7?')", 10),
        ("return #redis.call('keys', 'k7?') + #redis.call('keys', 'k8?')", 20),
        ("return #redis.call('scan', 0, 'count', 7)[2]", 7),
        ("return redis.call('exists', redis.call('randomkey'))", 1),
        ("return redis.call('dbsize')", 500),
    ] {
        assert_eq!(run(&mut world, &["EVAL", script, "0"]), Value::count(count), "{script}");
    }
}

/// Dramatiq does this for each dead worker.
#[test]
fn a_loop_over_patterns_with_one_prefix_scans_twice() {
    let messages = |prefix: &str, patterns: usize| {
        let mut world = cluster();
        let fill = "for i = 1, 7 do redis.call('set', ARGV[1] .. i, i) end";
        run(&mut world, &["EVAL", fill, "0", prefix]);
        let list = "local n = 0 for i = 1, tonumber(ARGV[2]) do \
                    n = n + #redis.call('keys', ARGV[1] .. i .. '*') end return n";
        world.sent.clear();
        let script = request(transaction(&["EVAL", list, "0", prefix, &patterns.to_string()]));
        // This level needs no cut, so only the scans are counted.
        let script = Request { level: Consistency::Quorum, ..script };
        let found = value(&world.call(0, script));
        assert_eq!(found, Value::count(patterns));
        world.sent["other"]
    };
    let limit = 3 * messages("acks.", 1);
    assert!(messages("acks.", 7) < limit && messages("", 7) > limit);
}

#[test]
fn a_script_lists_only_the_keys_in_its_scope() {
    let mut world = cluster();
    run(&mut world, &["EVAL", "redis.call('mset', 'a1', 1, 'b1', 1, 'c1', 1)", "0"]);
    let script = "local r = redis.call return table.concat(r('keys', '*')) .. \
                  table.concat(r('scan', 0)[2]) .. r('randomkey') .. r('dbsize')";
    let scope = AccessScope::parse(&["prefix=b", "prefix=d"]).unwrap().map(Box::new);
    let script = Transaction { scope, ..transaction(&["EVAL", script, "0"]) };
    assert_eq!(value(&world.call(0, request(script))), Value::Bulk("b1b1b11".into()));
}

#[test]
fn a_script_that_names_another_pattern_in_each_run_ends() {
    let script = ["EVAL", "return #redis.call('keys', redis.call('time')[2] .. '*')", "0"];
    assert_eq!(run(&mut cluster(), &script), Value::count(0));
}
