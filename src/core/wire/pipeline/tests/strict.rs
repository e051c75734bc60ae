//! The requests that commands become at `strict`, and the double collect.

use super::*;
use crate::api::collect::Moment;
use crate::api::{Command, InternalReply, Observation, Op, Page, Read};
use crate::hash::Token;

/// The keys of a request, after the kind of its operation.
fn describe(op: &Op) -> String {
    let (kind, mut keys): (_, Vec<&Key>) = if let Op::Conditional(command) = op {
        let is_read = matches!(**command, Command::GetMany { .. });
        (if is_read { "read" } else { "log" }, command.keys().collect())
    } else if let Op::Batch { items, .. } = op {
        ("batch", items.iter().map(|item| &item.key).collect())
    } else {
        (if op.is_write() { "put" } else { "" }, Vec::from_iter(op.key()))
    };
    keys.sort_by_key(|key| &key.bytes);
    let names: String = keys.iter().map(|key| key.bytes.escape_ascii().to_string()).collect();
    format!("{kind} {names}").trim().to_owned()
}

fn reply_to(op: &Op, observe: &mut impl FnMut(&Key) -> Observation) -> Reply {
    let absent = || Read::of(Vec::new(), None);
    if let Op::Get { key } = op {
        return Reply::Read(Read { observation: observe(key), ..absent() });
    }
    let Op::Conditional(command) = op else {
        return Reply::BatchWritten { count: 0, isolated: true, events: Vec::new() };
    };
    let Command::Transaction(run) = &**command else {
        let items = command.keys().map(|key| (key.clone(), Some(absent()))).collect();
        return Reply::Page(Page { items, next: Token(0) });
    };
    if run.requests.is_empty() {
        return Evaluated::of(Value::Array(vec![Value::Null; run.statements.len()])).into_reply();
    }
    let unchanged = Reply::Unchanged { existed: false, shown: None };
    Reply::Internal(InternalReply::Run(vec![unchanged; run.requests.len()]))
}

/// The requests that are in flight together, until all commands are answered.
fn rounds(commands: &str, mut observe: impl FnMut(&Key) -> Observation) -> String {
    let (mut driver, mut rounds) = (with_defaults(), Vec::new());
    driver.send(commands);
    while driver.pipeline.has_request() {
        let requests: Vec<_> = std::iter::from_fn(|| driver.pipeline.next_request()).collect();
        let names: Vec<_> = requests.iter().map(|(_, request)| describe(&request.op)).collect();
        rounds.push(names.join(" "));
        for (slot, request) in requests {
            driver.pipeline.on_reply(slot, Box::new(reply_to(&request.op, &mut observe)));
        }
    }
    while driver.pipeline.pop_ready().is_some() {}
    assert!(driver.pipeline.is_empty(), "{commands}");
    assert_eq!(driver.pipeline.held_bytes(), 0, "{commands}");
    rounds.join(" | ")
}

fn in_round(number: u64) -> Observation {
    Observation { versions: Some(1), instant: Some(Moment::Round { shard: 0, number }) }
}

/// Keys of which the `hot` ones change before every read.
fn changing(hot: &str) -> impl FnMut(&Key) -> Observation {
    let mut version = 0;
    move |key| {
        version += 1;
        let is_hot = hot.as_bytes().contains(&key.bytes[0]);
        Observation { versions: Some(if is_hot { version } else { 0 }), instant: None }
    }
}

#[test]
fn consecutive_commands_become_few_requests_in_their_order() {
    for (commands, expected) in [
        ("GET a|MGET b a|EXISTS c d", "a b c d"),
        ("SET a 1|SET b 1|SET a 2|GET b", "batch ab"),
        ("SET a 1|GET a|SET a 2 EX 9", "put a"),
        ("SET a 1 EX 9|SET b 1|SET c 1 PX 9", "batch abc"),
        ("SET a 1|GET b", "put a | b"),
        ("GET a|SET b 1|GET c|SET d 1|GET e", "a | log bcd | e"),
        ("SET a 1|SET b 1|HSET c f 1|MGET d e|SETNX f 1", "log abcdef"),
        (&format!("{}SET b 1|HSET c f 1|HSET d f 1", "SET a 1|".repeat(15)), "batch ab | log cd"),
        ("KV.SESSION|SET a 1|GET b|INCR c", "log abc"),
        (r#"{"cmd":"SET","key":"a","value":"1"}|{"cmd":"INCR","key":"b"}"#, "log ab"),
        ("SET a 1|KV.CONSISTENCY LEVEL quorum|SET b 1|SET c 1", "put a | put b put c"),
        ("KV.CONSISTENCY LEVEL quorum|SET a 1|KV.CONSISTENCY LEVEL strict|GET b", "put a | b"),
    ] {
        assert_eq!(rounds(commands, |_| in_round(1)), expected, "{commands}");
    }
}

#[test]
fn every_command_behind_a_write_of_unknown_outcome_is_refused() {
    let mut driver = with_defaults();
    driver.send("SET a 1|GET b|DBSIZE");
    assert_eq!(driver.running(), [0]);
    driver.end(0, &unknown());
    assert_eq!(std::iter::from_fn(|| driver.pipeline.pop_ready()).count(), 3);
    driver.send("SET a 2");
    assert_eq!(driver.running(), [3]);
}

#[test]
fn two_timeouts_in_a_row_end_the_commands_that_wait() {
    for (waited_ms, expected) in [(1, vec![2]), (1_000, vec![])] {
        let (mut driver, mut now) = (with_defaults(), Mono(1));
        driver.send("DBSIZE|DBSIZE|DBSIZE");
        driver.pipeline.set_now(now);
        for call in 0..2 {
            assert_eq!(driver.running(), [call]);
            now = now.plus_ms(waited_ms);
            driver.pipeline.set_now(now);
            driver.end(call, &Fault::TimedOut);
        }
        assert_eq!(driver.running(), expected);
    }
}

#[test]
fn reads_are_collected_again_unless_their_instants_keep_the_order() {
    for (commands, numbers, expected) in [
        ("MGET a b", [1, 1], "a b"),
        ("MGET a b", [1, 2], "a b | a b"),
        ("GET a|GET b", [1, 2], "a b"),
        ("GET a|GET b", [2, 1], "a b | a b"),
        ("GET a|GET b|GET a", [1, 2], "a b | a b"),
        ("KV.CONSISTENCY LEVEL quorum|MGET a b", [1, 2], "a b"),
    ] {
        let observe = |key: &Key| in_round(numbers[usize::from(key.bytes == "b")]);
        assert_eq!(rounds(commands, observe), expected, "{commands} in {numbers:?}");
    }
}

#[test]
fn hot_keys_are_read_between_two_collects_of_the_others() {
    let collects = |count| "a b c | ".repeat(count);
    assert_eq!(rounds("MGET a b c", changing("")), "a b c | a b c");
    assert_eq!(rounds("MGET a b c", changing("b")), format!("{}b | a c", collects(2)));
    assert_eq!(rounds("MGET a b c", changing("ab")), format!("{}read ab | c", collects(4)));
    assert_eq!(rounds("EXISTS a b c", changing("")).matches('|').count(), 1);
    assert_eq!(rounds("MGET a b c", changing("abc")), format!("{}read abc", collects(4)));
}
