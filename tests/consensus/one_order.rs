//! Masterless mode: two commands race on one key, and the result matches one of their two orders.

use crate::harness::resp::encode;
use crate::harness::{Node, Resp, Value, rounds};

/// The command before the race, the two that race, and one that reads the result.
const RACES: [[&str; 4]; 9] = [
    ["HSET k user ada", "DEL k", "HSET k seen 1", "HGETALL k"],
    ["INCRBY k 100", "DEL k", "INCR k", "GET k"],
    ["SET k token", "DEL k", "DEL k", "GET k"],
    ["SET k ada EX 1000", "DEL k", "EXPIRE k 1000", "GET k"],
    ["INCRBY k 100", "SET k 0", "INCR k", "GET k"],
    ["DEL k", "SET k fresh", "SET k stale NX", "GET k"],
    ["SET k 10", "SET k 100 KEEPTTL", "PEXPIREAT k 9000000000000", "PEXPIRETIME k"],
    ["SET k 10 PXAT 9000000000000", "SET k 100 KEEPTTL", "DEL k", "PEXPIRETIME k"],
    ["INCRBY k 100", "SET k 1 PXAT 1", "INCR k", "GET k"],
];

fn send(client: &mut Resp, command: &str, key: &str) {
    let words = command.split(' ').map(|word| if word == "k" { key } else { word }.as_bytes());
    client.send(&encode(&words.collect::<Vec<_>>()));
}

fn say(client: &mut Resp, command: &str, key: &str) -> Value {
    send(client, command, key);
    client.reply()
}

#[test]
fn racing_plain_and_conditional_writes_match_a_serial_order() {
    for count in [1, 3] {
        let nodes = Node::cluster(count, &["--partitions", "16"]);
        let [mut ours, mut theirs] =
            [(); 2].map(|()| nodes.iter().map(Node::resp).collect::<Vec<_>>());
        for (number, [before, first, second, after]) in RACES.into_iter().enumerate() {
            let serial = [false, true].map(|is_swapped| {
                let key = format!("serial:{number}:{is_swapped}");
                let mut commands = [before, first, second, after];
                commands[1..3].rotate_left(is_swapped.into());
                let mut replies = commands.map(|command| say(&mut ours[0], command, &key));
                replies[1..3].rotate_left(is_swapped.into());
                replies
            });
            for round in 0..rounds(10, 40, 1_000) {
                let key = format!("race:{number}:{round}");
                let (one, other) = (&mut ours[round % count], &mut theirs[round / 3 % count]);
                let before = say(one, before, &key);
                send(other, second, &key);
                send(one, first, &key);
                let replies = [before, one.reply(), other.reply(), say(one, after, &key)];
                assert!(serial.contains(&replies), "{first} and {second}: {replies:?}");
            }
        }
    }
}

#[test]
fn a_transaction_across_partitions_deletes_the_fields_that_it_races_with() {
    let nodes = Node::cluster(3, &["--partitions", "16"]);
    let (mut one, mut other) = (nodes[0].resp(), nodes[1].resp());
    for round in 0..rounds(15, 60, 1_000) {
        let key = format!("race:{round}");
        say(&mut one, "HSET k user ada", &key);
        for command in ["MULTI", "DEL k", "DEL a", "DEL b"] {
            say(&mut one, command, &key);
        }
        send(&mut one, "EXEC", &key);
        for _ in 0..4 {
            say(&mut other, "HINCRBY k seen 1", &key).int();
        }
        assert_eq!(one.reply().array()[0], Value::Int(1));
        assert_eq!(say(&mut one, "HEXISTS k user", &key), Value::Int(0));
    }
}

#[test]
fn watch_notices_a_key_that_came_and_went_but_not_another_one() {
    for count in [1, 3] {
        let nodes = Node::cluster(count, &["--partitions", "16"]);
        let (mut watcher, mut other) = (nodes[0].resp(), nodes[count - 1].resp());
        for (meanwhile, commits) in [("{k}other", true), ("k", false)] {
            watcher.say("WATCH k");
            other.say("DEL k");
            other.say(&format!("SET {meanwhile} 1"));
            assert_eq!(other.say(&format!("DEL {meanwhile}")), Value::Int(1));
            watcher.say("MULTI");
            watcher.say("INCR {k}count");
            let reply = watcher.say("EXEC");
            assert_eq!(reply == Value::Array(vec![Value::Int(1)]), commits, "{reply:?}");
            assert_eq!(other.say("GET {k}count"), Value::text("1"));
        }
    }
}
