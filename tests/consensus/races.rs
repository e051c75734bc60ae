//! Masterless mode: clients race through three nodes while one node after another is killed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use serde_json::json;

use super::{Persistent, StopOnDrop, ports};
use crate::harness::{Node, Resp, Value, rounds, wait_at_most, wait_for};

const CLIENTS: usize = 6;

/// What one client was told.
#[derive(Debug, Default)]
struct Won {
    locks: Vec<usize>,
    tokens: Vec<usize>,
    numbers: Vec<i64>,
    /// Requests that got an error or no reply.
    failures: usize,
}

/// Keeps the clients in step, so that all of them go for the same lock and token at the same time.
#[derive(Default)]
struct Race {
    /// The number of rounds that have been opened.
    opened: AtomicUsize,
    /// The number of rounds that clients have finished, summed over them.
    finished: AtomicUsize,
    stop: AtomicBool,
}

impl Race {
    /// Waits, for as long as they make progress, until the clients average this many rounds.
    fn wait_until_finished(&self, rounds: usize) {
        let mut finished = self.finished.load(SeqCst);
        while finished < rounds * CLIENTS {
            let more = || Some(self.finished.load(SeqCst)).filter(|&now| now > finished);
            finished = wait_for("a client to finish a round", more);
        }
    }

    fn run(&self, mut play: impl FnMut(usize, &mut Won)) -> Won {
        let mut won = Won::default();
        for round in 0.. {
            let has_begun = || self.opened.load(SeqCst) > round;
            let is_due = || (has_begun() || self.stop.load(SeqCst)).then_some(());
            wait_at_most(Duration::from_mins(10), "the next round", is_due);
            if !has_begun() {
                break;
            }
            play(round, &mut won);
            self.finished.fetch_add(1, SeqCst);
        }
        won
    }
}

/// One round of a client that retries under request ids.
fn play_json(client: &mut Persistent, name: usize, round: usize, won: &mut Won) {
    let key = format!("lock:{round}");
    if client.call(json!({"cmd": "SET", "key": key, "value": name, "if_absent": true}))["ok"]
        == true
    {
        won.locks.push(round);
    }
    let key = format!("token:{round}");
    if client.call(json!({"cmd": "DELETE", "key": key, "previous": true}))["previous"] == "t" {
        won.tokens.push(round);
    }
    won.numbers.push(client.call(json!({"cmd": "INCR", "key": "n"}))["value"].as_i64().unwrap());
}

/// One round of a Redis client that stays with its node and never retries.
fn play_resp(port: u16, name: usize, round: usize, won: &mut Won) {
    let mut client = Resp::try_open(port);
    let mut say = |line: String| {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let reply = client.as_mut().and_then(|client| client.try_call(&words));
        won.failures += usize::from(matches!(reply, None | Some(Value::Error(_))));
        reply
    };
    if say(format!("SET lock:{round} {name} NX")) == Some(Value::Simple("OK".into())) {
        won.locks.push(round);
    }
    if say(format!("GETDEL token:{round}")) == Some(Value::text("t")) {
        won.tokens.push(round);
    }
    if let Some(Value::Int(number)) = say(String::from("INCR n")) {
        won.numbers.push(number);
    }
}

#[test]
fn each_lock_token_and_number_goes_to_one_client_while_nodes_are_killed() {
    let mut nodes = Node::cluster(3, &["--partitions", "16"]);
    let (ports, race, count) = (&ports(&nodes), &Race::default(), rounds(90, 90, 900));
    let mut referee = Persistent::new(ports, 0);
    for round in 0..count {
        referee.call(json!({"cmd": "SET", "key": format!("token:{round}"), "value": "t"}));
    }
    let results: Vec<Won> = thread::scope(|scope| {
        let stop = StopOnDrop(&race.stop);
        let client = move |name: usize| {
            let mut json = Persistent::new(ports, name);
            race.run(|round, won| match ports.get(name) {
                Some(&port) => play_resp(port, name, round, won),
                None => play_json(&mut json, name, round, won),
            })
        };
        let clients: Vec<_> = (0..CLIENTS).map(|name| scope.spawn(move || client(name))).collect();
        for ten in 1..=count / 10 {
            race.opened.store(ten * 10, SeqCst);
            let victim = &mut nodes[ten / 3 % 3];
            race.wait_until_finished(ten * 10 - 9);
            match ten % 3 {
                1 => victim.kill(),
                2 => victim.start(),
                _ => {}
            }
            race.wait_until_finished(ten * 10);
        }
        drop(stop);
        clients.into_iter().map(|client| client.join().unwrap()).collect()
    });
    let locks = distinct("lock", results.iter().flat_map(|won| &won.locks));
    let tokens = distinct("token", results.iter().flat_map(|won| &won.tokens));
    let numbers = distinct("number", results.iter().flat_map(|won| &won.numbers));
    let failures: usize = results.iter().map(|won| won.failures).sum();
    println!("{locks} locks, {tokens} tokens, {numbers} numbers, {failures} failed requests");
    // Only a request whose reply was lost can have won without being told.
    assert!(locks + tokens + failures >= 2 * count && locks.min(tokens) > count / 2);
    for (name, won) in results.iter().enumerate() {
        assert!(won.numbers.is_sorted());
        for round in &won.locks {
            let holder = referee.call(json!({"cmd": "GET", "key": format!("lock:{round}")}));
            assert_eq!(holder["value"], name.to_string());
        }
    }
    let total = referee.call(json!({"cmd": "INCR", "key": "n", "by": 0}))["value"].as_u64();
    let total = usize::try_from(total.unwrap()).unwrap();
    assert!((numbers..=numbers + failures).contains(&total), "{total}");
}

/// Counts the items, none of which may appear twice.
fn distinct<T: Ord + Copy + std::fmt::Debug>(what: &str, items: impl Iterator<Item = T>) -> usize {
    let mut seen = BTreeSet::new();
    for item in items {
        assert!(seen.insert(item), "two clients got {what} {item:?}");
    }
    seen.len()
}
