//! Transactions on five nodes. Where results are not obvious, one partition's leader supplies them.

mod groups;

use std::collections::BTreeMap;

use crate::api::transaction::{Statement, Wait};
use crate::api::{
    Attempt, Command, Consistency, Fault, Op, Outcome, Reply, Request, RequestId, Rerun,
};
use crate::causality::Dot;
use crate::hash::{BucketId, Key};
use crate::limits::{BATCH_KEYS_MAX, SPANNING_QUEUE_MS_MAX, SPANNING_TIMEOUT_MS, WRITE_TIMEOUT_MS};
use crate::redis::transaction::Builder;
use crate::redis::{Arguments, Evaluated, Value, commands};
use crate::shard::SpanningCounts;
use crate::shard::tests::harness::world::{Faults, World};

/// Draws a number, and stores it under a key that it has not declared.
const ADD_JOB: &str = "EVAL local~n=redis.call('incr','a')~return~redis.call('incrby',n,n) 2 a b";

fn cluster(partitions: u16, sync_us: u64) -> World {
    let faults = Faults { delay_us: 200, sync_us, ..Faults::default() };
    let mut world = World::new(1, 5, 1, 3, partitions, faults);
    world.nodes.iter_mut().for_each(|node| node.units[0].shard.set_page_bytes(Some(128)));
    world
}

/// A MULTI whose commands are separated by ` | `. A `~` is a space within a word.
fn watching(watched: BTreeMap<Key, Vec<Dot>>, lines: &str) -> Request {
    let mut builder = Builder::new(BucketId::default());
    for line in lines.split(" | ") {
        let statement = Statement::new(line.split(' ').map(|word| word.replace('~', " ")));
        let arguments = Arguments::of(&statement, BucketId::default());
        builder.push(commands::find(arguments.at(0)).unwrap(), arguments).unwrap();
    }
    let transaction = builder.into_block(watched, 1_000);
    Request::new(Op::Conditional(Box::new(Command::Transaction(transaction))))
}

fn multi(lines: &str) -> Request {
    watching(BTreeMap::new(), lines)
}

/// A single command, or a run of several.
fn without_multi(lines: &str) -> Request {
    let mut request = multi(lines);
    if let Op::Conditional(command) = &mut request.op
        && let Command::Transaction(transaction) = &mut **command
    {
        transaction.is_block = false;
    }
    request
}

/// Gives a request an id.
fn named(number: usize, request: Request) -> Request {
    Request { request_id: Some(RequestId((number as u128 + 1) << 64)), ..request }
}

/// Gives a request an id and a session, with which it joins no group.
fn ungrouped(number: usize, request: Request) -> Request {
    Request { session: Some(Box::default()), ..named(number, request) }
}

fn value(reply: &Reply) -> Value {
    Evaluated::in_reply(reply).unwrap_or_else(|| panic!("{reply:?}")).value.clone()
}

fn run(world: &mut World, lines: &str) -> Value {
    value(&world.call(0, multi(lines)))
}

fn numbers<const N: usize>(numbers: [i64; N]) -> Value {
    Value::Array(numbers.map(Value::Integer).to_vec())
}

fn pass(world: &mut World, ms: u64) {
    world.run_until(world.now.mono.plus_ms(ms));
}

fn counts(world: &World, node: usize) -> SpanningCounts {
    world.nodes[node].units[0].shard.spanning_counts()
}

fn open_intents(world: &World) -> usize {
    world.nodes.iter().filter(|it| it.is_up).map(|it| it.units[0].shard.open_intents()).sum()
}

#[test]
fn a_transaction_beyond_a_batch_commits_at_any_consistency() {
    let names: Vec<String> = (0..=BATCH_KEYS_MAX).map(|number| format!("k{number}")).collect();
    let mut request = multi(&format!("MSET {} v", names.join(" v ")));
    request.level = Consistency::One;
    let mut world = cluster(16, 200);
    value(&world.call(0, request));
    assert_eq!(run(&mut world, "DEL k0 k1 k5000 k10000 k10001"), numbers([4]));
    assert_eq!(counts(&world, 0), SpanningCounts { commits: 2, conflicts: 0, aborts: 0 });
}

#[test]
fn large_collections_and_undeclared_keys_give_the_results_of_one_partition() {
    let members = |from| (from..from + 1_500).map(|it: u32| it.to_string()).collect::<Vec<_>>();
    let (low, high) = (members(0).join(" "), members(1_000).join(" "));
    let chase = "local~k='x'~for~i=1,3~do~k=redis.call('get',k)~end~return~redis.call('lpop',k)";
    let (mut many, mut one) = (cluster(16, 200), cluster(1, 200));
    for lines in [
        // Each is the first write of its log, so both get the same generation.
        &format!("SADD a {low}"),
        &format!("SADD b {high}"),
        "SMOVE a b 500 | SINTERSTORE c a b | SMEMBERS c",
        &format!("RPUSH d {low} | COPY a e | PEXPIREAT b 1800000000000"),
        "LTRIM d 700 -1 | SREM b 1700 | RENAME b f | RENAME a g | RENAME c {c}2",
        "RENAME f h | RENAME g f | RENAME h g | PEXPIRETIME g",
        "MSET x y y z z d",
        "MSET x 1 y 2 z | GET x",
        &format!("EVAL {chase} 1 x"),
        "SMEMBERS f | SMEMBERS g | SMEMBERS e | SMEMBERS {c}2 | LRANGE d 0 -1 | EXISTS a b c h",
    ] {
        assert!(run(&mut many, lines) == run(&mut one, lines), "{lines:.60}");
        pass(&mut many, 5_000);
    }
    assert_eq!(counts(&many, 0), SpanningCounts { commits: 8, conflicts: 0, aborts: 0 });
    assert_eq!(open_intents(&many), 0);
}

#[test]
fn fifty_transfers_among_five_keys_finish_although_they_outlast_the_default_timeout() {
    let mut world = cluster(16, 25_000);
    let sums = "INCRBY a 0 | INCRBY b 0 | INCRBY c 0 | INCRBY d 0 | INCRBY e 0";
    run(&mut world, sums);
    let (names, mut expected, mut tickets) = (["a", "b", "c", "d", "e"], [0; 5], Vec::new());
    for (client, amount) in (0..50).zip(1..) {
        let (from, to) = (client % 5, (client + 1 + client % 4) % 5);
        (expected[from], expected[to]) = (expected[from] - amount, expected[to] + amount);
        let lines = format!("DECRBY {} {amount} | INCRBY {} {amount}", names[from], names[to]);
        tickets.push(world.ask(client / 10, 0, ungrouped(client, multi(&lines))));
    }
    let due = world.now.mono.plus_ms(SPANNING_TIMEOUT_MS);
    world.open.values_mut().for_each(|open| open.due = due);
    pass(&mut world, WRITE_TIMEOUT_MS.into());
    assert!(!world.open.is_empty());
    world.run_until(due);
    for ticket in tickets {
        assert!(matches!(value(&world.replies[&ticket]), Value::Array(_)));
    }
    assert_eq!(run(&mut world, sums), numbers(expected));
}

#[test]
fn transactions_and_scripts_in_a_slow_line_all_finish() {
    let (mut world, lines) = (cluster(16, 100_000), "INCR a | INCR b");
    run(&mut world, lines);
    let kinds = [lines, "EVAL redis.call('incr','a')~redis.call('incr','b') 1 a"];
    let tickets: Vec<_> =
        (0..80).map(|it| world.ask(it % 5, 0, ungrouped(it, multi(kinds[it % 2])))).collect();
    let due = world.now.mono.plus_ms(SPANNING_QUEUE_MS_MAX);
    world.open.values_mut().for_each(|open| open.due = due);
    pass(&mut world, SPANNING_TIMEOUT_MS + u64::from(WRITE_TIMEOUT_MS));
    assert!(!world.open.is_empty());
    world.run_until(due);
    for ticket in tickets {
        assert!(matches!(value(&world.replies[&ticket]), Value::Array(_)));
    }
    assert_eq!(run(&mut world, lines), numbers([82, 82]));
}

/// A cluster in which the key `a` is locked and the home has no majority, and the living nodes.
fn with_stranded_intent() -> (World, Vec<usize>) {
    let mut world = cluster(16, 5_000);
    let kept = world.place(&Key::plain("a")).1;
    let lost: Vec<usize> = (0..5).filter(|node| !kept.contains(node)).collect();
    let home = (0..100)
        .map(|number| number.to_string())
        .find(|key| lost.iter().all(|node| world.place(&Key::plain(key.clone())).1.contains(node)));
    world.ask(lost[0], 0, multi(&format!("INCR {} | INCR a", home.unwrap())));
    for _ in 0..WRITE_TIMEOUT_MS {
        if open_intents(&world) == 0 {
            pass(&mut world, 1);
        }
    }
    for node in lost {
        world.crash(node);
    }
    world.publish();
    (world, kept)
}

#[test]
fn a_lock_that_cannot_end_is_named_by_errors_and_by_health() {
    let (mut world, kept) = with_stranded_intent();
    let is_overdue = |world: &mut World| {
        let unit = &mut world.nodes[kept[0]].units[0];
        unit.shard.review(world.now, &mut unit.table).has_overdue_lock
    };
    let reply = world.call(kept[0], Request::new(Op::Get { key: Key::plain("a") }));
    let Reply::Fault(fault) = reply else { panic!("it passed the intent") };
    assert!(fault.to_string().starts_with("a key is locked on n"), "{fault}");
    assert!(!is_overdue(&mut world));
    pass(&mut world, crate::limits::LOCK_OVERDUE_MS);
    assert!(is_overdue(&mut world));
    (0..5).filter(|node| !kept.contains(node)).for_each(|node| world.restart(node));
    pass(&mut world, 3_000);
    assert!(!is_overdue(&mut world));
}

#[test]
fn a_line_behind_an_intent_whose_home_is_down_is_refused() {
    let (mut world, kept) = with_stranded_intent();
    let script = multi("EVAL redis.call('incr','a') 1 a");
    let tickets: Vec<_> = kept.iter().map(|&node| world.ask(node, 0, script.clone())).collect();
    let due = world.now.mono.plus_ms(SPANNING_TIMEOUT_MS + u64::from(WRITE_TIMEOUT_MS));
    world.open.values_mut().for_each(|open| open.due = due);
    pass(&mut world, SPANNING_TIMEOUT_MS);
    assert!(tickets.iter().all(|ticket| !world.replies.contains_key(ticket)));
    world.run_until(due);
    for ticket in tickets {
        let Reply::Fault(fault) = &world.replies[&ticket] else { panic!("it passed the intent") };
        assert!(fault.to_string().starts_with("a key is in use"), "{fault}");
    }
}

#[test]
fn a_blocking_command_waits_for_a_locked_key_until_its_own_timeout() {
    let (mut world, kept) = with_stranded_intent();
    let [patient, hurried] = [60, 1].map(|seconds| {
        let mut request = without_multi(&format!("BZPOPMIN a {seconds}"));
        if let Op::Conditional(command) = &mut request.op
            && let Command::Transaction(transaction) = &mut **command
        {
            transaction.wait = Some(Wait { timeout_ms: seconds * 1_000, began: None });
        }
        world.call(kept[0], Request { left_ms: 2 * WRITE_TIMEOUT_MS, ..request })
    });
    assert!(matches!(value(&patient), Value::Blocked(..)), "{patient:?}");
    assert_eq!(hurried, Reply::Fault(Fault::KeyInUse));
}

#[test]
fn a_script_that_fails_on_absent_keys_needs_few_rounds_to_find_many() {
    let mut world = cluster(16, 200);
    run(&mut world, "EVAL for~i=1,200~do~redis.call('set','k'..i,i)~end 0");
    pass(&mut world, 100);
    let sum = "EVAL local~n=0~for~i=1,200~do~n=n+redis.call('get','k'..i)~end~return~n 0";
    // The time allows about 50 rounds.
    world.faults.delay_us = 10_000;
    let request = Request { left_ms: 500, is_timeout_chosen: true, ..multi(sum) };
    assert_eq!(value(&world.call(0, request)), numbers([20_100]));
}

#[test]
fn a_run_of_scripts_fetches_undeclared_keys_unless_that_takes_many_rounds() {
    let mut world = cluster(16, 200);
    let reply = world.call(0, without_multi(&[ADD_JOB; 3].join(" | ")));
    assert_eq!((value(&reply), counts(&world, 0).commits), (numbers([1, 2, 3]), 1));
    run(&mut world, "EVAL for~i=3,20~do~redis.call('set',i,i+1)~end 0");
    let follow = "EVAL redis.call('set','a',redis.call('get',redis.call('get','a'))) 2 a b";
    let reply = world.call(0, without_multi(&[follow; 15].join(" | ")));
    assert_eq!(reply, Reply::Fault(Rerun::RunTooLong.into_fault()));
    assert_eq!(run(&mut world, "INCR a"), numbers([4]));
}

/// The replies to requests that reach one node together.
fn at_once(world: &mut World, requests: impl IntoIterator<Item = Request>) -> Vec<Reply> {
    let tickets: Vec<_> = requests.into_iter().map(|it| world.ask(0, 0, it)).collect();
    pass(world, WRITE_TIMEOUT_MS.into());
    tickets.iter().map(|ticket| world.replies[ticket].clone()).collect()
}

#[test]
fn scripts_that_wait_for_one_key_share_a_commit_and_get_their_own_results() {
    let (mut world, pair) = (cluster(16, 200), [ADD_JOB; 2].join(" | "));
    let lines = [ADD_JOB, ADD_JOB, &pair, "EVAL return{err='NO~luck'} 2 a b", ADD_JOB];
    let values: Vec<_> = at_once(&mut world, lines.map(without_multi)).iter().map(value).collect();
    let (number, error) = (Value::Integer, Value::Error(String::from("NO luck")));
    assert_eq!(values, [number(1), number(2), numbers([3, 4]), error, number(5)]);
    assert_eq!(counts(&world, 0), SpanningCounts { commits: 2, conflicts: 0, aborts: 0 });
    // One runs at once, and the others need two groups.
    at_once(&mut world, vec![multi("INCR a | INCR b"); 300]);
    assert_eq!((counts(&world, 0).commits, run(&mut world, "INCR a")), (5, numbers([306])));
}

#[test]
fn each_unknown_script_in_a_group_gets_its_own_error() {
    let unknown = format!("EVALSHA {} 2 a b", "0".repeat(40));
    let requests = [ADD_JOB, &unknown, &unknown].map(without_multi);
    for reply in &at_once(&mut cluster(16, 200), requests)[1..] {
        assert!(matches!(value(reply), Value::Error(line) if line.starts_with("NOSCRIPT")));
    }
}

#[test]
fn a_script_that_passes_a_limit_fails_without_the_others_of_its_group() {
    let mut world = cluster(16, 200);
    let too_long = "EVAL redis.call('incr','a')~redis.call('setrange','b',5000,'x') 2 a b";
    let replies = at_once(&mut world, [ADD_JOB, ADD_JOB, too_long, ADD_JOB].map(without_multi));
    let failed: Vec<_> = replies.iter().map(|it| matches!(it, Reply::Fault(_))).collect();
    assert_eq!(failed, [false, false, true, false]);
    assert_eq!(run(&mut world, "INCR a | EXISTS b"), numbers([4, 0]));
}

#[test]
fn a_retry_gets_the_first_result_although_that_has_changed_its_watched_key() {
    let mut world = cluster(16, 200);
    let absent = BTreeMap::from([(Key::plain("b"), vec![Dot::default(); 2])]);
    let request = watching(absent, "INCR a | INCR b");
    let with_id = |id: u128| Request { request_id: Some(RequestId(id << 64)), ..request.clone() };
    for node in 0..3 {
        assert_eq!(value(&world.call(node, with_id(1))), numbers([1, 1]));
        assert_eq!(value(&world.call(node, with_id(2))), Value::NullArray);
    }
    assert_eq!(value(&world.call(0, request)), Value::NullArray);
    assert_eq!(run(&mut world, "INCR a | INCR b"), numbers([2, 2]));
}

#[test]
fn a_batch_that_is_retried_at_a_majority_is_not_applied_again() {
    let faults = Faults { delay_us: 200, sync_us: 200, ..Faults::default() };
    let mut world = World::new(1, 3, 1, 3, 16, faults);
    let request = Request { request_id: Some(RequestId(1 << 64)), ..multi("SET a 1 | SET b 5") };
    world.oracle.begin(&"1".into(), None);
    world.oracle.begin(&"5".into(), None);
    let first = value(&world.call(0, Request { level: Consistency::One, ..request.clone() }));
    pass(&mut world, 100);
    assert_eq!(counts(&world, 0).commits, 0);
    assert_eq!(run(&mut world, "INCR a | INCR b"), numbers([2, 6]));
    assert_eq!(value(&world.call(1, Request { attempt: Attempt::Again, ..request })), first);
    assert_eq!(run(&mut world, "INCR a | INCR b"), numbers([3, 7]));
}

#[test]
fn a_refused_transaction_applies_nothing_and_locks_nothing() {
    let mut world = cluster(16, 200);
    let kept = world.place(&Key::plain("a")).1;
    let lost: Vec<usize> = (0..5).filter(|node| !kept.contains(node)).collect();
    let is_lost = |key: &String| {
        let replicas = world.place(&Key::plain(key.clone())).1;
        lost.iter().all(|node| replicas.contains(node))
    };
    let other = (0..100).map(|number| number.to_string()).find(is_lost).unwrap();
    for (count, last) in (1..).zip(["SETRANGE # 5000 x", "INCR #"]) {
        let lines = format!("INCR a | {}", last.replace('#', &other));
        let reply = world.call(kept[0], multi(&lines));
        assert!(
            matches!(&reply, Reply::Fault(it) if it.outcome() == Outcome::Refused),
            "{reply:?}"
        );
        let hurried = Request { left_ms: 100, ..multi("INCR a") };
        assert_eq!(value(&world.call(kept[0], hurried)), numbers([count]));
        lost.iter().filter(|_| count == 1).for_each(|&node| world.crash(node));
        world.publish();
    }
    assert_eq!((counts(&world, kept[0]).aborts, open_intents(&world)), (2, 0));
}

#[test]
fn whenever_the_coordinator_dies_both_keys_change_or_neither() {
    let mut results = Vec::new();
    for ms in 0..20 {
        let mut world = cluster(16, 2_000);
        run(&mut world, "INCR a | INCR b");
        pass(&mut world, 100);
        world.ask(4, 0, multi("INCR a | INCR b"));
        pass(&mut world, ms);
        world.crash(4);
        world.publish();
        results.push(run(&mut world, "INCR a | INCR b"));
    }
    results.dedup();
    assert_eq!(results, [numbers([2, 2]), numbers([3, 3])]);
}

#[test]
fn a_transaction_that_only_reads_stores_nothing() {
    let mut world = cluster(16, 200);
    run(&mut world, "SADD a 1 | SADD b 1 2");
    pass(&mut world, 60_000);
    let records = |it: &World| it.nodes.iter().map(|it| it.units[0].table.log_len()).sum::<usize>();
    let before = records(&world);
    assert_eq!(run(&mut world, "SCARD a | SCARD b"), numbers([1, 2]));
    assert_eq!(records(&world), before);
}
