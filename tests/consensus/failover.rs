//! A primary-secondary cluster whose primary is killed, paused, or left alone.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Persistent, StopOnDrop, ask, cluster, ports, primary, primary_among};
use crate::harness::{self, Node, let_pass, now, skip_if_small, wait_for};

/// What the clients of [`under_load`] share.
#[derive(Default)]
pub(crate) struct Load {
    stop: AtomicBool,
    /// The number of acknowledged increments of `counter`.
    increments: AtomicU64,
    /// The newest acknowledged value of the pair `left` and `right`, which only grows.
    pair: AtomicU64,
}

impl Load {
    /// Waits until more writes of each kind have been acknowledged.
    pub(crate) fn wait_for_progress(&self) {
        let (increments, pair) = (self.increments.load(SeqCst), self.pair.load(SeqCst));
        wait_for("service to return", || {
            let has_counted = self.increments.load(SeqCst) > increments + 10;
            (has_counted && self.pair.load(SeqCst) > pair + 2).then_some(())
        });
    }

    /// Writes new keys and increments the counter. Returns the keys and the numbers that it got.
    fn write(&self, mut client: Persistent, name: usize) -> (Vec<String>, Vec<u64>) {
        let (mut keys, mut numbers) = (Vec::new(), Vec::new());
        while !self.stop.load(SeqCst) {
            let key = format!("{name}:{}", keys.len());
            assert_eq!(client.call(json!({"cmd": "SET", "key": key, "value": key}))["ok"], true);
            keys.push(key);
            let reply = client.call(json!({"cmd": "INCR", "key": "counter"}));
            numbers.push(reply["value"].as_u64().unwrap());
            self.increments.fetch_add(1, SeqCst);
        }
        (keys, numbers)
    }

    fn write_pairs(&self, mut client: Persistent) {
        for value in (1..).take_while(|_| !self.stop.load(SeqCst)) {
            let items = ["left", "right"].map(|key| json!({"key": key, "value": value}));
            let reply = client.call(json!({"cmd": "BULK_SET", "items": items}));
            assert_eq!((&reply["ok"], &reply["isolated"]), (&json!(true), &Value::Null));
            self.pair.store(value, SeqCst);
        }
    }

    /// No read sees half a batch, or less than was acknowledged or read before it began.
    fn read_pairs(&self, mut client: Persistent) {
        let mut seen = 0;
        while !self.stop.load(SeqCst) {
            let least = self.pair.load(SeqCst).max(seen);
            let reply = client.call(json!({"cmd": "MGET", "keys": ["left", "right"]}));
            assert_eq!(reply["values"][0], reply["values"][1], "{reply}");
            seen = reply["values"][0].as_str().map_or(0, |text| text.parse().unwrap());
            assert!(seen >= least, "read {seen} after {least}");
        }
    }
}

/// Runs `disturb` while clients write and read through `ports`. Then checks that every acknowledged
/// write is there, and that every increment counted exactly once.
pub(crate) fn under_load(ports: &[u16], disturb: impl FnOnce(&Load)) {
    let load = &Load::default();
    let client = |first| Persistent::new(ports, first);
    let results: Vec<_> = thread::scope(|scope| {
        let stop = StopOnDrop(&load.stop);
        let writers = [0, 1, 2].map(|name| scope.spawn(move || load.write(client(name), name)));
        scope.spawn(|| load.write_pairs(client(1)));
        scope.spawn(|| load.read_pairs(client(0)));
        scope.spawn(|| load.read_pairs(client(2)));
        load.wait_for_progress();
        disturb(load);
        load.wait_for_progress();
        drop(stop);
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    });
    let mut client = client(0);
    for keys in results.iter().flat_map(|(keys, _)| keys.chunks(200)) {
        assert_eq!(client.call(json!({"cmd": "MGET", "keys": keys}))["values"], json!(keys));
    }
    let mut numbers: Vec<u64> = results.into_iter().flat_map(|(_, numbers)| numbers).collect();
    numbers.sort_unstable();
    let count = load.increments.load(SeqCst);
    assert!(numbers.into_iter().eq(1..=count), "an increment was lost or counted twice");
    assert_eq!(client.call(json!({"cmd": "GET", "key": "counter"}))["value"], count.to_string());
    println!("{count} keys and increments, and {} batches, are intact", load.pair.load(SeqCst));
}

fn others(index: usize) -> [usize; 2] {
    [(index + 1) % 3, (index + 2) % 3]
}

#[test]
fn the_primary_is_killed_ten_times_under_load_and_nothing_acknowledged_is_lost() {
    let mut nodes = cluster(&[]);
    under_load(&ports(&nodes), |load| {
        for _ in 0..10 {
            let (old, old_term) = primary(&nodes);
            nodes[old].kill();
            let (_, term) = primary_among(&nodes, &others(old));
            assert!(term > old_term);
            load.wait_for_progress();
            nodes[old].start();
        }
    });
}

#[test]
fn a_primary_that_was_paused_for_ten_seconds_acknowledges_nothing_stale() {
    if skip_if_small() {
        return;
    }
    let nodes = cluster(&[]);
    under_load(&ports(&nodes), |_| {
        let mut before = Persistent::new(&ports(&nodes), 0);
        before.call(json!({"cmd": "SET", "key": "k", "value": "old"}));
        let (old, _) = primary(&nodes);
        let mut waiting = [(); 4].map(|()| nodes[old].json());
        for connection in &mut waiting {
            connection.call(&json!({"cmd": "PING"}));
        }
        nodes[old].signal("-STOP");
        let paused = now();
        primary_among(&nodes, &others(old));
        let mut client = Persistent::new(&others(old).map(|index| nodes[index].port), 0);
        client.call(json!({"cmd": "SET", "key": "k", "value": "new"}));
        let lock =
            |holder| json!({"cmd": "SET", "key": "lock", "value": holder, "if_absent": true});
        assert_eq!(client.call(lock("new"))["ok"], true);
        assert_eq!(client.call(json!({"cmd": "INCR", "key": "n"}))["value"], 1);
        // These wait in its sockets, and are the first thing that it sees.
        let requests = [
            json!({"cmd": "GET", "key": "k"}),
            lock("old"),
            json!({"cmd": "INCR", "key": "n"}),
            json!({"cmd": "SET", "key": "late", "value": "v"}),
        ];
        for (connection, request) in waiting.iter_mut().zip(requests) {
            connection.send(format!("{request}\n").as_bytes());
        }
        let_pass(Duration::from_secs(10).saturating_sub(now() - paused));
        nodes[old].signal("-CONT");
        let [read, locked, counted, written] = waiting.map(|mut connection| connection.reply());
        println!("{read}\n{locked}\n{counted}\n{written}");
        assert!(read["value"] == "new" || read["outcome"] == "refused", "{read}");
        assert_eq!(locked["ok"], false, "{locked}");
        assert!(counted["ok"] == false || counted["value"] == 2, "{counted}");
        let late = client.call(json!({"cmd": "GET", "key": "late"}));
        assert!(written["outcome"] == "unknown" || late["ok"] == written["ok"], "{written} {late}");
        primary(&nodes);
    });
}

#[test]
fn a_returning_primary_becomes_a_secondary_and_catches_up() {
    let mut nodes = cluster(&[]);
    let mut client = Persistent::new(&ports(&nodes), 0);
    client.call(json!({"cmd": "SET", "key": "doomed", "value": "v"}));
    let (old, _) = primary(&nodes);
    nodes[old].kill();
    let keys: Vec<String> = (0..2_000).map(|number| format!("k{number}")).collect();
    for keys in keys.chunks(100) {
        let items: Vec<Value> = keys.iter().map(|key| json!({"key": key, "value": key})).collect();
        client.call(json!({"cmd": "BULK_SET", "items": items}));
    }
    client.call(json!({"cmd": "DELETE", "key": "doomed"}));
    let (new, _) = primary_among(&nodes, &others(old));
    let member = |nodes: &[Node]| {
        let members = nodes[new].status()["members"].as_array().unwrap().clone();
        members.into_iter().find(|member| member["name"] == nodes[old].name).unwrap()
    };
    assert_ne!(member(&nodes)["lag_writes"], 0);
    nodes[old].start();
    wait_for("no lag", || (member(&nodes)["lag_writes"] == 0).then_some(()));
    assert_eq!(ask(&nodes[old], &json!({"cmd": "PING"})).unwrap()["role"], "secondary");
    // Alone, it has all the data, serves it at level `one`, and does nothing else.
    for index in others(old) {
        nodes[index].kill();
    }
    let mut alone = nodes[old].json();
    let local = alone.call(&json!({"cmd": "MGET", "keys": keys, "level": "one"}));
    assert_eq!(local["values"], json!(keys));
    let deleted = alone.call(&json!({"cmd": "GET", "key": "doomed", "level": "one"}));
    assert_eq!(deleted["code"], "not_found");
    for cmd in ["GET", "SET", "INCR"] {
        let reply = alone.call(&json!({"cmd": cmd, "key": "n", "value": "1"}));
        assert!(reply["outcome"].is_string(), "{reply}");
    }
    wait_for("no primary", || {
        alone.call(&json!({"cmd": "INFO"}))["primary"].is_null().then_some(())
    });
}

#[test]
fn after_a_failover_a_secondary_with_redirect_makes_clients_fetch_the_slot_map() {
    use harness::Value::Error;
    let nodes = cluster(&["--redirect"]);
    let (old, _) = primary(&nodes);
    let others: Vec<usize> = (0..3).filter(|&index| index != old).collect();
    // Redis documents 12182 as the slot of `foo`.
    let moved = |index: usize| Error(format!("MOVED 12182 {}", nodes[index].addr()));
    let is_read_only = |reply| matches!(reply, Error(line) if line.starts_with("READONLY "));
    let mut secondary = nodes[others[0]].resp();
    assert!(is_read_only(secondary.say("SET foo 1")));
    secondary.say("CLUSTER SLOTS");
    assert_eq!(secondary.say("SET foo 1"), moved(old));

    let mut stale = nodes[old].resp();
    assert_eq!(stale.say("GET foo"), harness::Value::Null);
    nodes[old].signal("-STOP");
    primary_among(&nodes, &others);
    nodes[old].signal("-CONT");
    let (new, _) = primary(&nodes);
    for command in
        ["SET foo 1", "INCR foo", "HSET foo a b", "MSET foo 1 {foo}2 2", "DEL foo {foo}2"]
    {
        assert_eq!(stale.say(command), moved(new), "{command}");
    }
    let mut later = nodes[old].resp();
    assert!(is_read_only(later.say("SET foo 1")));
    assert_eq!(later.say("SET foo 1"), moved(new));
}
