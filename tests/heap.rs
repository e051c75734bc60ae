//! Runs every family of workload at two sizes on three nodes, under a counting allocator. The heap
//! that the nodes have not charged to their budgets must not grow with the size.
//!
//! `PEERAGE_FAMILY` selects one family. This is a single test, because the allocator counts for the
//! whole process. All families take minutes, so they run from the medium size on.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

#[path = "harness/rust/counting.rs"]
mod counting;
#[path = "harness/rust/mod.rs"]
mod harness;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use harness::{TIMEOUT, free_port, let_pass, now, wait_for};
use peerage_core::config::{Config, Durability};
use peerage_server::{Node, NodeOptions};

/// The larger size is this many times the smaller.
const FACTOR: usize = 4;
/// Growth that says nothing about the size: buffers that come and go.
const NOISE_BYTES: isize = 1024 * 1024;
/// Charges are estimates, and may be short by one part in this many.
const ERROR_SHARE: isize = 5;
/// Some charges follow only with the next sweep, or the next round of anti-entropy.
const POLL: Duration = Duration::from_millis(100);
/// The commands that are sent before their replies are read.
const PIPELINE: usize = 100;
/// And their bytes. The nodes keep buffers of that size, which must stay far below the noise.
const PIPELINE_BYTES: usize = 64 * 1024;

/// A name, the smaller size, and what to do for a range of numbers.
type Family = (&'static str, usize, fn(&mut Cluster, Range<usize>));

const FAMILIES: &[Family] = &[
    ("keys", 4_000, |it, all| it.each(all, |n| format!("SET key:{n} value"))),
    ("values", 100, |it, all| it.each(all, |n| format!("SET key:{n} {}", text(20_000)))),
    ("ttls", 4_000, |it, all| it.each(all, |n| format!("SET key:{n} value EX 1000"))),
    ("deletes", 1_500, |it, all| {
        it.each(all.clone(), |n| format!("SET key:{n} value"));
        it.each(all, |n| format!("DEL key:{n}"));
    }),
    ("request ids", 1_500, |it, all| it.each(all, |n| named(n, &format!("SET key:{} v", n % 9)))),
    ("results", 1_000, |it, all| it.each(all, |n| named(n, &format!("INCR key:{}", n % 9)))),
    ("large results", 64, |it, all| {
        it.each(all.clone(), |n| format!("SET key:{n} {}", text(60_000)));
        it.each(all, |n| named(n, &format!("GETDEL key:{n}")));
    }),
    ("large entries", 64, |it, all| it.each(all, |n| format!("SETNX key:{n} {}", text(60_000)))),
    ("small collections", 1_000, |it, all| it.each(all, |n| format!("HSET key:{n} field value"))),
    ("large collections", 500, |it, all| {
        let commands = ["HSET hash", "ZADD ranks", "RPUSH list", "XADD stream *"];
        for command in commands {
            it.each(all.clone(), |n| format!("{command} {n} {n}{}", text(200)));
        }
    }),
    ("transactions", 800, |it, all| {
        it.each(all, |n| format!("MULTI\r\nINCR a:{n}\r\nINCR b:{n}\r\nEXEC"));
    }),
    ("scripts", 300, |it, all| it.each(all, |n| format!("EVAL 'return {n} --{}' 0", text(999)))),
    ("convergent types", 1_000, |it, all| {
        it.use_bucket(r#""convergent":true"#);
        it.each(all, |n| format!("SADD set:{} {n}{}\r\nINCR count:{n}", n % 9, text(50)));
    }),
    ("siblings", 1_000, |it, all| {
        it.use_bucket(r#""allow_mult":true"#);
        it.each(all, |n| format!("SET key:{} {n}", n / 3));
    }),
    ("channels", 2_000, |it, all| it.each_alone(all, |n| format!("SUBSCRIBE channel:{n}"))),
    ("patterns", 300, |it, all| it.each_alone(all, |n| format!("PSUBSCRIBE channel:{n}:*"))),
    ("watches", 2_000, |it, all| {
        let watch = |first| format!("WATCH {}", keys(first..first + 1_000));
        all.step_by(1_000).for_each(|first| it.hold(&watch(first), 1));
    }),
    ("open transactions", 2_000, |it, all| {
        let sets: Vec<_> = all.map(|n| format!("SET key:{n} value")).collect();
        it.hold(&format!("MULTI\r\n{}", sets.join("\r\n")), sets.len() + 1);
    }),
    ("idle connections", 100, |it, all| all.for_each(|_| it.hold("PING", 1))),
    ("used connections", 10, |it, all| {
        let commands = format!("{}MGET {}", "INCR key\r\n".repeat(300), keys(0..1_000));
        all.for_each(|_| it.hold(&commands, 301));
    }),
    ("blocked clients", 60, |it, all| {
        all.for_each(|n| it.hold(&format!("PING\r\nBLPOP {} 0", keys(20 * n..20 * n + 20)), 1));
    }),
    ("tracked keys", 2_000, |it, all| {
        let gets: Vec<_> = all.map(|n| format!("GET key:{n}")).collect();
        it.hold(&format!("HELLO 3\r\nCLIENT TRACKING ON\r\n{}", gets.join("\r\n")), gets.len() + 2);
    }),
    ("change feed", 2_000, |it, all| {
        it.ask(r#"{"cmd":"CHANGES"}"#);
        it.each(all, |n| format!("SET key:{n}{} value", text(100)));
    }),
    ("search", 1_000, |it, all| {
        it.use_bucket(r#""search":"text""#);
        it.each(all, |n| format!("SET key:{n} 'word{n} and word{}'", n / 9));
        it.ask(r#"{"cmd":"SEARCH","bucket":"other","query":"and"}"#);
    }),
    ("writes in an outage", 1_000, |it, all| {
        it.stop_one();
        it.each(all, |n| named(n, &format!("SET key:{}{} value", n % 99, text(500))));
    }),
    ("deletes in an outage", 2_000, |it, all| {
        it.stop_one();
        it.each(all.clone(), |n| format!("SET key:{n} value"));
        it.each(all, |n| format!("DEL key:{n}"));
    }),
];

#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;

struct Cluster {
    nodes: Vec<Node>,
    /// The connections that stay open.
    held: Vec<TcpStream>,
    bucket: &'static str,
    _folder: tempfile::TempDir,
}

#[derive(Clone, Copy, Debug)]
struct Heap {
    /// The charged bytes without the cached values, whose size is known exactly.
    estimated: isize,
    unaccounted: isize,
}

#[test]
fn the_unaccounted_heap_does_not_grow_with_any_workload() {
    let chosen = std::env::var("PEERAGE_FAMILY").ok();
    if chosen.is_none() && harness::skip_if_small() {
        return;
    }
    let families = FAMILIES.iter().filter(|it| chosen.as_ref().is_none_or(|name| name == it.0));
    let failed: Vec<_> = families.filter(|it| !is_accounted(it)).map(|it| it.0).collect();
    assert!(failed.is_empty(), "the unaccounted heap grows with {failed:?}");
}

/// A buffer may grow once, at any size. What grows with the size does so again when that doubles.
fn is_accounted(family @ &(_, size, run): &Family) -> bool {
    let mut cluster = Cluster::start();
    run(&mut cluster, 0..size);
    let steps = [size..FACTOR * size, FACTOR * size..2 * FACTOR * size];
    steps.into_iter().any(|step| is_step_accounted(&mut cluster, family, step))
}

fn is_step_accounted(cluster: &mut Cluster, &(name, _, run): &Family, step: Range<usize>) -> bool {
    let small = cluster.settled_heap();
    run(cluster, step);
    let (mut large, deadline) = (cluster.settled_heap(), now() + TIMEOUT / 4);
    let holds = |large: Heap| {
        let error_bytes = (large.estimated - small.estimated).max(0) / ERROR_SHARE;
        large.unaccounted - small.unaccounted <= NOISE_BYTES + error_bytes
    };
    while !holds(large) && now() < deadline {
        large = cluster.settled_heap();
    }
    let [charged, unaccounted] =
        [large.estimated - small.estimated, large.unaccounted - small.unaccounted]
            .map(|it| it / 1024);
    println!("{name}: {charged} KiB more in tables, and {unaccounted} KiB more unaccounted");
    holds(large)
}

impl Cluster {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ports = [(); 3].map(|()| free_port());
        let start = |(index, port): (usize, u16)| {
            let config = Config {
                node_id: Some(format!("n{index}")),
                data_dir: folder.path().join(index.to_string()),
                port: 0,
                cluster_port: Some(port),
                seeds: ports[..index].iter().map(|port| format!("127.0.0.1:{port}")).collect(),
                shards: Some(1),
                partitions: 32,
                segment_bytes: 4 << 20,
                memory_bytes: Some(512 << 20),
                durability: Durability::Os,
                ..Config::default()
            };
            let mut options = NodeOptions::default();
            options.cluster.bootstrap_expect = Some(3);
            options.cluster.bootstrap_delay_ms = 0;
            Node::start(config, options).unwrap()
        };
        let nodes: Vec<_> = ports.into_iter().enumerate().map(start).collect();
        wait_for("the nodes", || nodes.iter().all(|it| it.obstacle().is_none()).then_some(()));
        let mut cluster = Self { nodes, held: Vec::new(), bucket: "default", _folder: folder };
        // The state of each partition's log does not depend on the size.
        cluster.each(0..200, |n| format!("INCR first:{n}"));
        cluster
    }

    /// The heap, once its unaccounted part has stopped shrinking.
    fn settled_heap(&self) -> Heap {
        let mut heap = self.heap();
        loop {
            let_pass(POLL);
            let before = std::mem::replace(&mut heap, self.heap());
            if heap.unaccounted > before.unaccounted - NOISE_BYTES / 32 {
                return heap;
            }
        }
    }

    fn heap(&self) -> Heap {
        let (mut charged, mut estimated) = (0, 0);
        for (name, bytes) in self.nodes.iter().flat_map(Node::memory_parts) {
            charged += bytes.cast_signed();
            estimated += if name == "values" { 0 } else { bytes.cast_signed() };
        }
        Heap {
            estimated,
            unaccounted: counting::TAKEN.load(Ordering::Relaxed).cast_signed() - charged,
        }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.nodes[0].client_addr()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    /// Sends the inline commands for each number.
    fn each(&mut self, all: Range<usize>, commands: impl Fn(usize) -> String) {
        let stream = self.connect();
        exchange(&stream, &format!("KV.BUCKET {}", self.bucket), 1);
        pipeline(&stream, all, commands);
    }

    /// The same with connections that stay open, each for a few hundred numbers.
    fn each_alone(&mut self, all: Range<usize>, commands: impl Fn(usize) -> String) {
        for first in all.clone().step_by(300) {
            let stream = self.connect();
            pipeline(&stream, first..all.end.min(first + 300), &commands);
            self.held.push(stream);
        }
    }

    /// Sends inline commands on a connection that stays open.
    fn hold(&mut self, commands: &str, replies: usize) {
        let stream = self.connect();
        exchange(&stream, commands, replies);
        self.held.push(stream);
    }

    /// Sends a line of JSON until it succeeds.
    fn ask(&self, request: &str) {
        let stream = self.connect();
        wait_for(request, || {
            writeln!(&stream, "{request}").unwrap();
            let reply = BufReader::new(&stream).lines().next().unwrap().unwrap();
            reply.contains(r#""ok":true"#).then_some(())
        });
    }

    fn use_bucket(&mut self, policy: &str) {
        if std::mem::replace(&mut self.bucket, "other") != "other" {
            self.ask(&format!(r#"{{"cmd":"BUCKET_CREATE","bucket":"other",{policy}}}"#));
            self.ask(r#"{"cmd":"SET","bucket":"other","key":"first","value":"1","level":"all"}"#);
        }
    }

    fn stop_one(&mut self) {
        self.nodes.drain(2..).for_each(Node::shutdown);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.drain(..).for_each(Node::kill);
    }
}

fn pipeline(stream: &TcpStream, all: Range<usize>, commands: impl Fn(usize) -> String) {
    let count = (PIPELINE_BYTES / commands(all.start).len()).clamp(1, PIPELINE);
    for first in all.clone().step_by(count) {
        let lines: Vec<_> = (first..all.end.min(first + count)).map(&commands).collect();
        let lines = lines.join("\r\n");
        exchange(stream, &lines, lines.lines().count());
    }
}

/// Sends inline commands, and reads so many replies. Only a busy machine may cause errors.
fn exchange(mut stream: &TcpStream, commands: &str, mut replies: usize) {
    let mut reader = BufReader::new(stream);
    stream.write_all(format!("{commands}\r\n").as_bytes()).unwrap();
    while replies > 0 {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        let (kind, rest) = line.trim_end().split_at(1);
        replies -= 1;
        match (kind, rest.parse::<usize>()) {
            ("*" | ">", Ok(count)) => replies += count,
            ("%", Ok(count)) => replies += 2 * count,
            ("$", Ok(length)) => reader.read_exact(&mut vec![0; length + 2]).unwrap(),
            ("-", _) => assert!(rest.starts_with("UN") || rest.starts_with("OVERLOADED"), "{rest}"),
            _ => {}
        }
    }
}

/// A command with a dated request id.
fn named(number: usize, command: &str) -> String {
    let unix_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    format!("KV.ID {unix_ms:012x}70008{number:015x} FIRST\r\n{command}")
}

fn keys(all: Range<usize>) -> String {
    all.map(|n| format!("k{n}")).collect::<Vec<_>>().join(" ")
}

fn text(length: usize) -> String {
    "x".repeat(length)
}
