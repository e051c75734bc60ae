//! Which commands of a connection run at the same time.

mod strict;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::api::{BucketChange, Consistency, RequestId, Rerun};
use crate::cluster::{ClusterId, Layout, Phase, Role, RollbackStatus};
use crate::hash::Key;
use crate::redis::{Evaluated, Value};
use crate::time::Mono;
use crate::wire::Connection;
use crate::wire::testing::{ME, VALUE_BYTES_MAX};

/// A pipeline whose requests are answered by hand.
struct Driver {
    connection: Connection,
    pipeline: Pipeline,
    view: View,
    in_flight: Vec<RequestSlot>,
}

impl Driver {
    fn new() -> Self {
        let view = View {
            me: ME,
            name: String::from("n1"),
            actor: None,
            phase: Phase::Member,
            recall: RollbackStatus::Whole,
            layout: None,
            settled_at: None,
            members: BTreeMap::new(),
        };
        let connection = Connection::new(VALUE_BYTES_MAX);
        Self { connection, pipeline: Pipeline::new(0), view, in_flight: Vec::new() }
    }

    /// Sends commands that are separated by `|`.
    fn send(&mut self, commands: &str) {
        let mut bytes = BytesMut::from(format!("{}\n", commands.replace('|', "\n")).as_bytes());
        while let Some(call) = self.connection.decode(Mono(0), &mut bytes) {
            self.pipeline.push(call, 0, &self.view);
        }
    }

    /// The calls that have requests in flight.
    fn running(&mut self) -> Vec<u64> {
        while let Some((slot, _)) = self.pipeline.next_request() {
            self.in_flight.push(slot);
        }
        let mut calls: Vec<u64> = self.in_flight.iter().map(|slot| slot.call).collect();
        calls.sort_unstable();
        calls.dedup();
        calls
    }

    /// Answers every request of a call.
    fn end(&mut self, call: u64, fault: &Fault) {
        for slot in self.in_flight.extract_if(.., |slot| slot.call == call) {
            self.pipeline.on_reply(slot, Box::new(Reply::Fault(fault.clone())));
        }
    }

    /// The calls that run together, when all that run are answered at once.
    fn waves(mut self, commands: &str) -> Vec<Vec<u64>> {
        self.send(commands);
        let wave = || {
            let running = self.running();
            for &call in &running {
                self.end(call, &Fault::TimedOut);
            }
            (!running.is_empty()).then_some(running)
        };
        std::iter::from_fn(wave).collect()
    }
}

fn unknown() -> Fault {
    Fault::OutcomeUnknown { request_id: RequestId(1), detail: String::new() }
}

#[test]
fn only_commands_with_overlapping_keys_wait_for_one_another() {
    let cases: [(&str, &[&[u64]]); 8] = [
        ("SET a 1|SET b 1|GET c|DEL d", &[&[0, 1, 2, 3]]),
        ("DEL a|MSET a 1|GET b", &[&[0, 2], &[1]]),
        ("GET a|GET a|SET a 1|GET a|TTL a", &[&[0, 1], &[2], &[3, 4]]),
        ("MSET a 1 b 1|MSET b 2 c 2|MGET c d|SET a 3", &[&[0], &[1, 3], &[2]]),
        ("KEYS *|DBSIZE|GET a|DEL b|SET c 1|SCAN 0", &[&[0, 1, 2], &[3, 4], &[5]]),
        ("SET a 1|SET a 2|PING|SET a 3", &[&[0], &[1], &[3]]),
        (r#"{"cmd":"DELETE","key":"a"}|{"cmd":"GET","key":"a"}"#, &[&[0], &[1]]),
        (r#"{"cmd":"BUCKET_CREATE","bucket":"b"}|{"cmd":"GET","key":"a"}"#, &[&[0], &[1]]),
    ];
    for (commands, expected) in cases {
        assert_eq!(Driver::new().waves(commands), expected, "{commands}");
    }
}

/// A driver at the only node of a cluster with four partitions, whose level is `quorum`.
fn on_single_node() -> Driver {
    let (mut driver, level) = (with_defaults(), Some(Consistency::Quorum));
    let change = BucketChange { name: String::from("default"), level, ..BucketChange::default() };
    Arc::make_mut(driver.view.layout.as_mut().unwrap()).buckets.change(&change, 3).unwrap();
    driver
}

fn with_defaults() -> Driver {
    let mut driver = Driver::new();
    let role = Role {
        name: String::from("n1"),
        public_key: [1; 32],
        zone: String::new(),
        capacity: 100,
        cluster_addr: String::new(),
        client_addr: String::new(),
    };
    driver.view.layout =
        Some(Arc::new(Layout::bootstrap(ClusterId([7; 16]), 4, 3, [(ME, role)].into())));
    driver
}

#[test]
fn a_script_that_may_use_any_key_is_ordered_with_every_command() {
    assert_ne!(Key::plain("{a}").token.partition(4), Key::plain("{b}").token.partition(4));
    let first = "SET {b}1 v|EVAL s 1 {a}1|GET {b}2";
    let later = "SET {a}2 v|GET {a}3|EVAL_RO s 1 {a}4|EVAL s 1 {c}1|GET {a}5";
    let waves = on_single_node().waves(&format!("{first}|{later}").replace("EVAL", "EVALSHA"));
    assert_eq!(waves, [vec![0], vec![1], vec![2, 3, 4], vec![5], vec![6], vec![7]]);
}

#[test]
fn scripts_that_took_too_long_together_go_on_in_shorter_runs() {
    let mut driver = on_single_node();
    driver.send(&["EVALSHA s 1 k"; 17].join("|"));
    assert_eq!(driver.running(), [0]);
    driver.end(0, &Fault::TimedOut);
    for length in [16, 4] {
        assert_eq!(driver.running(), [1]);
        assert_eq!(driver.pipeline.runs[&1].members.len(), length);
        driver.end(1, &Rerun::RunTooLong.into_fault());
    }
    assert_eq!(driver.running(), [1]);
    assert!(driver.pipeline.runs.is_empty());
}

#[test]
fn a_transaction_that_reads_one_key_is_strict_at_quorum_and_keeps_other_levels() {
    for (level, commands, expected) in [
        ("quorum", "MULTI|GET a|TTL a|EXEC", Consistency::Strict),
        ("quorum", "GET a", Consistency::Quorum),
        ("one", "MULTI|GET a|EXEC", Consistency::One),
    ] {
        let mut driver = on_single_node();
        driver.send(&format!("KV.CONSISTENCY LEVEL {level}|{commands}"));
        let (_, request) = driver.pipeline.next_request().unwrap();
        assert_eq!(request.consistency(), expected, "{commands} at {level}");
    }
}

#[test]
fn a_write_that_has_not_been_submitted_begins_the_run_of_those_behind_it() {
    let mut driver = on_single_node();
    driver.send("RPUSH a 1|RPUSH a 2|RPUSH a 3");
    assert!(driver.pipeline.may_extend_run());
    driver.send("RPUSH b 1");
    assert!(!driver.pipeline.may_extend_run());
    assert_eq!(driver.running(), [0, 3]);
    assert_eq!(driver.pipeline.runs[&0].members.len(), 3);
}

/// A driver at a single node whose default bucket may be linearizable.
fn with_policy(is_linearizable: bool) -> Driver {
    let mut driver = on_single_node();
    let layout = Arc::make_mut(driver.view.layout.as_mut().unwrap());
    layout.extension.linearizable.extend(is_linearizable.then(|| Key::plain("").bucket));
    driver.connection.use_view(&driver.view);
    driver
}

#[test]
fn a_linearizable_bucket_sends_a_pipeline_as_one_run_and_after_a_refusal_one_by_one() {
    let commands = "SET a 1 NX|MGET b c|HSET d f 1|DEL e f|SUNION g h|MSET i 1 j 2|GETDEL k";
    let mut driver = with_policy(true);
    driver.send(commands);
    assert_eq!(driver.running(), [0]);
    assert_eq!(driver.pipeline.runs[&0].members.len(), 7);
    assert_eq!(with_policy(true).waves(commands), [0, 0, 1, 2, 3, 4, 5, 6].map(|it| [it]));
}

#[test]
fn newline_json_keeps_its_order_in_a_linearizable_bucket_unless_it_waives_that() {
    let commands = r#"{"cmd":"DELETE","key":"a"}|{"cmd":"DELETE","key":"b"}"#;
    assert_eq!(with_policy(true).waves(commands), [[0], [0], [1]]);
    assert_eq!(with_policy(true).waves(&commands.replace('}', r#","unordered":true}"#)), [[0, 1]]);
}

#[test]
fn a_script_runs_alone_until_a_reply_shows_that_it_is_confined() {
    for (is_confined, expected) in [(false, vec![1]), (true, vec![1, 2])] {
        let mut driver = with_policy(false);
        driver.send("EVALSHA s 1 a|EVALSHA s 1 a|EVALSHA s 1 b|EVALSHA other 1 c|GET d");
        assert_eq!(driver.running(), [0]);
        let result = Evaluated { is_confined, ..Evaluated::of(Value::Null) };
        driver.pipeline.on_reply(driver.in_flight.remove(0), Box::new(result.into_reply()));
        assert_eq!(driver.running(), expected);
    }
}

#[test]
fn scripts_across_partitions_share_a_request_only_with_each_other() {
    let mut driver = with_policy(false);
    driver.send(&format!("{}EVALSHA s 1 a|EVALSHA s 2 a b", "EVALSHA s 2 a b|".repeat(5)));
    for (first, scripts) in [(0, 1), (1, 4), (5, 1), (6, 1)] {
        assert_eq!(driver.running(), [first]);
        let result = Evaluated::of(Value::Array(vec![Value::Null; scripts]));
        driver.pipeline.on_reply(driver.in_flight.remove(0), Box::new(result.into_reply()));
        assert_eq!(std::iter::from_fn(|| driver.pipeline.pop_ready()).count(), scripts);
    }
}

#[test]
fn enough_scripts_across_partitions_start_at_once_to_share_a_commit() {
    let mut throttle = crate::wire::throttle::Throttle::default();
    for (first, script, expected) in [(0, "EVALSHA s 2 a b", 50), (50, "EVALSHA s 1 a", 2)] {
        let started = (first..first + 50).filter(|&sender| {
            let mut driver = with_policy(false);
            driver.send(script);
            let next = driver.pipeline.next_admitted(&mut throttle, sender, Mono(0), &driver.view);
            matches!(next, Some(Admitted::Start(..)))
        });
        assert_eq!(started.count(), expected, "{script}");
    }
}

#[test]
fn reads_of_one_key_take_turns_and_share_a_request() {
    let mut driver = with_policy(false);
    driver.send("LINDEX a -1");
    assert_eq!(driver.running(), [0]);
    driver.send("LLEN b|LLEN a|TTL a|LLEN a");
    assert_eq!(driver.running(), [0, 1]);
    driver.end(0, &Fault::TimedOut);
    assert_eq!((driver.running(), driver.in_flight.len()), (vec![1, 2], 2));
    driver.end(1, &Fault::TimedOut);
    driver.end(2, &Fault::TimedOut);
    assert_eq!(std::iter::from_fn(|| driver.pipeline.pop_ready()).count(), 5);
    assert_eq!(driver.pipeline.held_bytes(), 0);
}

#[test]
fn blind_writes_of_one_key_run_together_on_a_single_node() {
    let waves = on_single_node().waves("SET a 1|SET a 2 EX 9|SET a 3 GET|SET a 4|SET a 5|GET a");
    assert_eq!(waves, [vec![0, 1], vec![2], vec![3, 4], vec![5]]);
}

#[test]
fn commands_behind_a_write_of_unknown_outcome_are_refused_where_they_overlap() {
    let mut driver = Driver::new();
    driver.send("SET a 1|MSET a 2 b 2|GET a|DBSIZE|SET b 3|SET c 3");
    assert_eq!(driver.running(), [0]);
    driver.end(0, &unknown());
    assert_eq!(driver.running(), [4, 5]);
    assert_eq!(std::iter::from_fn(|| driver.pipeline.pop_ready()).count(), 4);
    // A client that has been told may try again.
    driver.send("SET a 4");
    assert_eq!(driver.running(), [4, 5, 6]);
}

/// Each command with the keys that it touches, one bit each, and whether it writes them.
const COMMANDS: [(&str, u8, bool); 10] = [
    ("GET a", 1, false),
    ("GET b", 2, false),
    ("MGET b c b", 6, false),
    ("KEYS *", 7, false),
    ("SET a 1", 1, true),
    ("SET c 1", 4, true),
    ("EXPIRE b 9", 2, true),
    ("DEL a c a", 5, true),
    ("MSET a 1 b 1", 3, true),
    ("PING", 0, false),
];

#[test]
fn a_command_runs_exactly_when_no_earlier_open_one_conflicts_with_it() {
    for seed in 0..300 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut driver = Driver::new();
        let mut open: BTreeMap<u64, (u8, bool)> = BTreeMap::new();
        for round in 0.. {
            if round < 60 && (open.is_empty() || random.random_bool(0.55)) {
                let (command, keys, writes) = COMMANDS[random.random_range(0..COMMANDS.len())];
                if keys != 0 {
                    open.insert(driver.pipeline.next_number(), (keys, writes));
                }
                driver.send(command);
            } else if open.is_empty() {
                break;
            } else {
                let running = driver.running();
                let call = running[random.random_range(0..running.len())];
                driver.end(call, &Fault::TimedOut);
                open.remove(&call);
            }
            let is_free = |&(&call, &(keys, writes)): &(&u64, &(u8, bool))| {
                let mut earlier = open.range(..call).map(|(_, footprint)| footprint);
                earlier.all(|&(others, wrote)| keys & others == 0 || !(writes || wrote))
            };
            let free: Vec<u64> = open.iter().filter(is_free).map(|(call, _)| *call).collect();
            assert_eq!(driver.running(), free, "seed {seed}, round {round}");
            while driver.pipeline.pop_ready().is_some() {}
        }
        assert!(driver.pipeline.is_empty(), "seed {seed}");
        assert_eq!(driver.pipeline.held_bytes(), 0, "seed {seed}");
    }
}

#[test]
fn without_sites_a_reading_transaction_is_one_request_at_local_as_at_quorum() {
    for (level, requests) in [("quorum", 1), ("local", 1), ("one", 2)] {
        let mut driver = with_policy(false);
        driver.send(&format!("KV.CONSISTENCY LEVEL {level}|MULTI|GET a|GET b|EXEC"));
        driver.running();
        assert_eq!(driver.in_flight.len(), requests, "{level}");
    }
}
