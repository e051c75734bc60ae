//! Redis semantics on real processes: fixed cases, and a seeded differential test that sends the
//! same commands to Peerage and to `redis-server`.
//!
//! `PEERAGE_FULL=1` runs 300 sequences of each kind on each cluster, and `PEERAGE_TEST_SEED` draws
//! other ones. To cover a new command, add a line to `commands::TEMPLATES`.

#![allow(clippy::wildcard_enum_match_arm, reason = "other replies are printed as they are")]

mod blocking;
mod clients;
mod commands;
mod convergent;
mod conversion;
mod differential;
mod dumps;
mod functions;
mod generated_scripts;
mod keyspace;
mod large_copies;
mod newer_commands;
mod notifications;
mod order;
mod paged;
mod pubsub;
mod regressions;
mod script_environment;
mod script_listing;
mod scripts;
mod sentinel;
mod shared_commits;
mod single_partition;
mod slow_log;
mod spanning;
mod standalone;
mod templates;
mod top;
mod transactions;

use crate::harness::resp::encode;
use crate::harness::{Node, Resp, Value, wait_for};

/// A command as its words.
type Command = Vec<String>;

/// Splits a line into words; `""` is the empty word.
fn command(line: &str) -> Command {
    let word = |word: &str| String::from(if word == "\"\"" { "" } else { word });
    line.split_whitespace().map(word).collect()
}

/// Sends all commands in one write, then reads their replies.
fn pipeline(client: &mut Resp, commands: &[Command]) -> Vec<Value> {
    let frame = |words: &Command| encode(&words.iter().map(String::as_bytes).collect::<Vec<_>>());
    client.send(&commands.iter().flat_map(frame).collect::<Vec<u8>>());
    commands.iter().map(|_| client.reply()).collect()
}

/// Sends commands that are separated by `|` in one write, and returns their replies as text.
fn replies(client: &mut Resp, commands: &str) -> String {
    let commands: Vec<_> = commands.split('|').map(command).collect();
    pipeline(client, &commands).iter().map(text).collect::<Vec<_>>().join(" | ")
}

/// A reply in short; of an error, its first word.
fn text(reply: &Value) -> String {
    match reply {
        Value::Null => String::from("nil"),
        Value::Int(number) => number.to_string(),
        Value::Error(error) => error.split(' ').next().unwrap_or_default().to_owned(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(text).collect::<Vec<_>>().join(" "))
        }
        other => String::from_utf8_lossy(other.bytes()).into_owned(),
    }
}

/// A cluster in which every node reaches all others and accepts writes.
fn cluster(nodes: usize, shards: u16) -> Vec<Node> {
    cluster_with(nodes, shards, &[])
}

/// The same with more options.
fn cluster_with(nodes: usize, shards: u16, options: &[&str]) -> Vec<Node> {
    let shards = shards.to_string();
    let options = [&["--shards", &shards, "--partitions", "64"], options].concat();
    let nodes = Node::cluster(nodes, &options);
    for node in &nodes {
        let mut client = node.resp();
        client.say("KV.CONSISTENCY LEVEL all");
        wait_for("all replicas to answer", || {
            let is_counted = matches!(client.say("DBSIZE"), Value::Int(_));
            (is_counted && client.say("DEL ready") == Value::Int(0)).then_some(())
        });
    }
    nodes
}
