//! Random command sequences get the same replies from Peerage and from Redis.

use std::fmt::Write as _;

use rand::RngExt as _;

use super::commands::{Generator, agrees};
use super::{Command, cluster, command, pipeline, text};
use crate::harness::{Node, RedisServer, Resp, Value, generator, rounds, skip_if_small};

/// The kinds of sequences.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// One pipeline on one key.
    OneKey,
    /// One pipeline on up to five keys.
    SeveralKeys,
    /// Three connections to different nodes take turns, each waiting for its replies.
    ThreeClients,
}

/// One client, connected to both servers.
struct Client {
    ours: Resp,
    redis: Resp,
}

/// The transcript of a sequence.
#[derive(Default)]
struct Transcript {
    text: String,
    differs: bool,
}

#[test]
fn one_node_with_three_shards_answers_as_redis_does() {
    compare(|| cluster(1, 3));
}

#[test]
fn three_nodes_answer_as_redis_does() {
    compare(|| cluster(3, 1));
}

#[test]
fn five_nodes_answer_as_redis_does() {
    if skip_if_small() {
        return;
    }
    compare(|| cluster(5, 2));
}

#[test]
fn standalone_mode_answers_as_redis_does() {
    if skip_if_small() {
        return;
    }
    compare(super::order::standalone);
}

#[test]
fn a_linearizable_database_answers_as_redis_does() {
    if skip_if_small() {
        return;
    }
    compare(super::order::linearizable);
}

#[test]
fn a_primary_and_two_secondaries_answer_as_redis_does() {
    if skip_if_small() {
        return;
    }
    compare(|| Node::cluster(3, &["--mode", "primary-secondary", "--shards", "2"]));
}

#[test]
fn collections_with_a_page_for_each_element_answer_as_in_redis() {
    if skip_if_small() {
        return;
    }
    compare(|| Node::cluster(3, &["--collection-page-bytes", "1", "--partitions", "4"]));
}

/// The two refuse a wrong command at different stages, so the comparison leaves those out.
/// `tests/clients/test_tracking.py` compares aborted transactions and the calls of scripts.
#[test]
fn a_monitor_sees_the_commands_that_it_does_in_redis() {
    let Some(reference) = RedisServer::start() else { return };
    let (nodes, mut generator) = (cluster(1, 2), Generator::new(generator()));
    let mut servers = [[nodes[0].resp(), nodes[0].resp()], [reference.resp(), reference.resp()]];
    for [_, monitor] in &mut servers {
        assert_eq!(text(&monitor.say("MONITOR")), "OK");
    }
    let mut compared = 0;
    for _ in 0..rounds(200, 200, 5_000) {
        generator.begin(5);
        let commands = generator.draw();
        let mut all_run = !commands.iter().any(|it| it[0] == "WATCH" || it[0] == "DISCARD");
        let [ours, redis] = servers.each_mut().map(|[client, monitor]| {
            all_run &= !pipeline(client, &commands).iter().any(|it| matches!(it, Value::Error(_)));
            client.say("ECHO the-end");
            monitored(monitor)
        });
        if all_run {
            assert_eq!(ours, redis);
            compared += redis.len();
        }
    }
    assert!(compared > 50, "{compared}");
}

/// The database and the words of each command of a client, up to `ECHO the-end`.
fn monitored(monitor: &mut Resp) -> Vec<String> {
    let lines = std::iter::repeat_with(|| text(&monitor.reply()));
    let shown = |line: String| {
        let (origin, words) = line.split_once("] ").expect("a line of MONITOR");
        let (database, client) = origin
            .split_once('[')
            .expect("a line of MONITOR")
            .1
            .split_once(' ')
            .expect("a line of MONITOR");
        (client != "lua").then(|| format!("{database} {words}"))
    };
    lines.take_while(|line| !line.ends_with("\"the-end\"")).filter_map(shown).collect()
}

fn compare(start: impl FnOnce() -> Vec<Node>) {
    let Some(reference) = RedisServer::start() else { return };
    let nodes = start();
    let mut generator = Generator::new(generator());
    let sequences = rounds(4, 20, 300);
    let mut differences = Vec::new();
    for kind in [Kind::OneKey, Kind::SeveralKeys, Kind::ThreeClients] {
        let before = differences.len();
        for number in 0..sequences {
            let transcript = run(kind, &mut generator, &nodes, &reference);
            if transcript.differs {
                differences.push(format!("{kind:?}, sequence {number}:\n{}", transcript.text));
            }
        }
        let differing = differences.len() - before;
        println!("{} nodes, {kind:?}: {differing} of {sequences} sequences differ", nodes.len());
    }
    let shown = differences[..differences.len().min(5)].join("\n");
    assert!(differences.is_empty(), "{} sequences differ, first:\n{shown}", differences.len());
}

/// Runs one sequence, compares what it has left, and empties both servers.
fn run(
    kind: Kind,
    generator: &mut Generator,
    nodes: &[Node],
    reference: &RedisServer,
) -> Transcript {
    let (keys, clients, turns, lengths) = match kind {
        Kind::OneKey => (1, 1, 1, 4..16),
        Kind::SeveralKeys => (5, 1, 1, 8..32),
        Kind::ThreeClients => (2, 3, 16, 1..3),
    };
    generator.begin(keys);
    let first = generator.random.random_range(0..nodes.len());
    let connect = |index: usize| Client {
        ours: nodes[(first + index) % nodes.len()].resp(),
        redis: reference.resp(),
    };
    let mut clients: Vec<Client> = (0..clients).map(connect).collect();
    let mut transcript = Transcript::default();
    for _ in 0..turns {
        let index = generator.random.random_range(0..clients.len());
        let length = generator.random.random_range(lengths.clone());
        let commands: Vec<Command> = (0..length).flat_map(|_| generator.draw()).collect();
        transcript.exchange(index, &mut clients[index], &commands);
    }
    let mut last = Vec::new();
    for key in clients[0].redis.say("KEYS *").array() {
        let key = String::from_utf8_lossy(key.bytes());
        let names = ["GET", "HGETALL", "SMEMBERS", "PEXPIRETIME"];
        last.extend(names.map(|name| vec![name.to_owned(), key.to_string()]));
        last.push(["LRANGE", &key, "0", "-1"].map(String::from).into());
        last.push(["ZRANGE", &key, "0", "-1", "WITHSCORES"].map(String::from).into());
        last.push(["XINFO", "STREAM", &key, "FULL", "COUNT", "0"].map(String::from).into());
    }
    last.extend(["KEYS *", "FLUSHALL"].map(command));
    transcript.exchange(0, &mut clients[0], &last);
    transcript
}

impl Transcript {
    /// Sends one pipeline to both servers and compares the replies.
    fn exchange(&mut self, index: usize, client: &mut Client, commands: &[Command]) {
        let ours = pipeline(&mut client.ours, commands);
        let redis = pipeline(&mut client.redis, commands);
        let mut queued = Vec::new();
        for ((command, ours), redis) in commands.iter().zip(ours).zip(redis) {
            let mut line = format!("  c{index}: {} -> {}", command.join(" "), show(&ours));
            match text(&redis).as_str() {
                "QUEUED" => queued.push(command.clone()),
                "OK" if command[0] == "MULTI" => queued.clear(),
                _ => {}
            }
            if !agrees(command, &queued, &ours, &redis) {
                self.differs = true;
                line = format!("{line}    BUT REDIS SAYS {}", show(&redis));
            }
            writeln!(self.text, "{line}").expect("a string takes any text");
        }
        self.text.push_str("  --\n");
    }
}

pub(crate) fn show(value: &Value) -> String {
    match value {
        Value::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(", "))
        }
        other => format!("{other:?}"),
    }
}
