//! A program that embeds a single node through the released state machines. Peerage itself does
//! not use them, so this checks their answers and the form of what passes between them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::{Bytes, BytesMut};
use peerage::api::{Command, Consistency, Level, Op, Reply, Request, Written};
use peerage::cluster::{self, Cluster, Settings, View};
use peerage::config::{Config, Durability};
use peerage::hash::{BucketId, Key};
use peerage::shard::{Input, Output, Seq, Shard, ShardConfig, ShardId, Ticket};
use peerage::sim::SimDisk;
use peerage::store::{Disk, DiskOp, Event, IoId, Store, Wal, WalConfig};
use peerage::time::{Mono, Now};
use peerage::turn::{Turn, Worker};
use peerage::wire::{self, Connection, Facts, Gauges};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use serde_json::{Value, json};

const START: Now = Now { mono: Mono(0), unix_ms: 1_800_000_000_000 };

/// Bounds every wait, so that a lost reply fails a test instead of hanging it.
const STEPS_MAX: usize = 1_000;

/// The log on a disk in memory.
struct Log {
    wal: Wal,
    disk: SimDisk,
    random: Xoshiro256PlusPlus,
}

struct Submitted(Vec<(IoId, DiskOp)>);

/// A node with one shard and one client.
struct Node {
    now: Now,
    view: Arc<View>,
    log: Log,
    worker: Worker,
    inputs: VecDeque<Input>,
    connection: Connection,
}

/// A command that took one request.
struct Exchange {
    request: Request,
    reply: Reply,
    answer: String,
}

impl Disk for Submitted {
    fn submit(&mut self, id: IoId, op: DiskOp) {
        self.0.push((id, op));
    }
}

impl Log {
    fn open(view: &View) -> (Self, Store) {
        let wal = Wal::new(WalConfig {
            node: view.me,
            shards: 1,
            segment_bytes: 1 << 16,
            durability: Durability::Always,
            cache_bytes: 1 << 20,
            memory_bytes: 1 << 30,
            scrub_ms: None,
            calm_ms: 0,
            seed: 1,
        });
        let random = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut log = Self { wal, disk: SimDisk::default(), random };
        let Some(Event::Recovered(mut found)) = log.run(START).into_iter().next() else {
            panic!("the log did not open");
        };
        (log, found.shards.remove(0).store)
    }

    fn run(&mut self, now: Now) -> Vec<Event> {
        for _ in 0..STEPS_MAX {
            let mut submitted = Submitted(Vec::new());
            self.wal.pump(now, &mut submitted);
            if submitted.0.is_empty() {
                break;
            }
            for (id, op) in submitted.0 {
                self.wal.on_io(now, id, self.disk.perform(op, &mut self.random));
            }
        }
        self.wal.take_events()
    }
}

impl Node {
    fn start() -> Self {
        let view = form_cluster();
        let (log, store) = Log::open(&view);
        let inputs = VecDeque::from([Input::View(Arc::clone(&view))]);
        let worker = Worker::new(new_shard(), store);
        Self { now: START, view, log, worker, inputs, connection: Connection::new(1 << 20) }
    }

    /// Runs a turn every millisecond until the request has its reply.
    fn serve(&mut self, request: Box<Request>) -> Reply {
        let ticket = Ticket(self.now.unix_ms);
        self.inputs.push_back(Input::Client { ticket, request });
        for _ in 0..STEPS_MAX {
            self.now = Now { mono: self.now.mono.plus_ms(1), unix_ms: self.now.unix_ms + 1 };
            let mut turn = Turn::default();
            self.worker.turn(self.now, &mut self.inputs, &mut turn);
            assert!(self.inputs.is_empty() && turn.reads.is_empty() && turn.messages.is_empty());
            if let Some(batch) = turn.batch {
                self.log.wal.submit(ShardId(0), batch);
            }
            for event in self.log.run(self.now) {
                if let Event::Note { note, .. } = event {
                    self.worker.on_notification(note);
                }
            }
            if let Some((answered, reply)) = turn.replies.pop() {
                assert_eq!((answered, turn.replies.len()), (ticket, 0));
                return *reply;
            }
        }
        panic!("the request got no reply");
    }

    /// The answer to a line, and the requests and replies that it took.
    fn send(&mut self, line: &str) -> (String, Vec<(Request, Reply)>) {
        let mut buffer = BytesMut::from(format!("{line}\r\n").as_str());
        let mut call = self.connection.decode(self.now.mono, &mut buffer).expect("a whole line");
        let mut served = Vec::new();
        while let Some((slot, request)) = call.next_request() {
            let reply = self.serve(request.clone());
            let mut detached = reply.clone();
            wire::detach(&mut detached);
            assert_eq!(detached, reply);
            assert_eq!(call.on_reply(slot, detached), 0, "the answer needs the whole reply");
            served.push((*request, reply));
        }
        assert!(call.is_ready() && !call.closes());
        let facts = Facts {
            now: self.now,
            view: &self.view,
            config: &Config::default(),
            host: "node",
            port: 6379,
            cluster_port: 7379,
            started_unix_ms: START.unix_ms,
            connection: 1,
            connections: 1,
            shards: 1,
            detours: 0,
            debug_writes: &AtomicU64::new(0),
            write_seq: &AtomicU64::new(0),
            gauges: &Gauges::default(),
        };
        let mut answer = BytesMut::new();
        self.connection.encode(call, &facts, &mut answer);
        (String::from_utf8_lossy(&answer).into_owned(), served)
    }

    fn exchange(&mut self, line: &str) -> Exchange {
        let (answer, mut served) = self.send(line);
        assert_eq!(served.len(), 1, "{line}: {answer}");
        let (request, reply) = served.remove(0);
        Exchange { request, reply, answer }
    }
}

impl Exchange {
    fn command(&self) -> &Command {
        let Op::Conditional(command) = &self.request.op else { panic!("{:?}", self.request) };
        command
    }

    fn written(&self) -> &Written {
        let Reply::Written(written) = &self.reply else { panic!("{:?}", self.reply) };
        written
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.answer).expect("the answer is JSON")
    }
}

/// The view of a node without seeds. It never restarts, so its control records are not stored.
fn form_cluster() -> Arc<View> {
    let settings = Settings {
        public_key: [7; 32],
        name: String::from("node"),
        zone: String::new(),
        cluster_addr: String::from("node:7379"),
        client_addr: String::from("node:6379"),
        seeds: Vec::new(),
        partitions: 16,
        replicas: 1,
        shards: 1,
        gossip_ms: 100,
        seed: 1,
    };
    let mut cluster = Cluster::new(settings, &BTreeMap::new(), 0, START).expect("valid settings");
    let mut out = cluster::Output::default();
    cluster.step(START, cluster::Input::Tick, &mut out);
    while let Some((upto, _)) = std::mem::take(&mut out.records).pop() {
        cluster.step(START, cluster::Input::Durable { upto }, &mut out);
    }
    out.view.expect("a single node forms its cluster at once")
}

fn new_shard() -> Shard {
    Shard::new(ShardConfig { shards: 1, ..ShardConfig::default() })
}

fn unchanged(result: &'static [u8]) -> Reply {
    Reply::Unchanged { existed: false, shown: Some(Bytes::from_static(result)) }
}

#[test]
fn a_value_is_written_durably_and_read() {
    let mut node = Node::start();
    let set = node.exchange("SET k v");
    assert!(matches!(&set.request.op, Op::Put { value, .. } if value == "v"));
    assert_eq!((set.written().acks_home, &set.written().previous), (1, &None));
    assert_eq!(set.answer, "+OK\r\n");
    assert!(node.worker.durable() > Seq(0));

    let get = node.exchange("GET k");
    assert_eq!(get.request.op, Op::Get { key: Key::plain("k") });
    assert!(matches!(&get.reply, Reply::Read(read) if read.siblings[0].dot == set.written().dot));
    assert_eq!(get.answer, "$1\r\nv\r\n");
}

#[test]
fn the_result_of_a_write_is_encoded_as_its_previous_value() {
    let mut node = Node::start();
    let set = node.exchange("HSET h a 1 b 2");
    assert!(matches!(set.command(), Command::Transaction(_)));
    let result = set.written().previous.as_ref().expect("it has a result");
    assert_eq!(result[..2], *b"\x02\x04", "it starts with the integer 2");
    assert_eq!(wire::reply_bytes(&set.reply), result.len());
    assert_eq!(set.answer, ":2\r\n");
    assert_eq!(node.exchange("HGET h b").answer, "$1\r\n2\r\n");
}

#[test]
fn a_previous_value_that_looks_like_a_result_stays_a_value() {
    let mut node = Node::start();
    assert_eq!(node.exchange("HDEL h a").reply, unchanged(b"\x02\0\0\0"));
    node.exchange("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\n\x02\0\0\0");
    let swap = node.exchange("SET k v GET");
    assert!(swap.request.previous);
    assert_eq!(swap.answer, "$4\r\n\x02\0\0\0\r\n");
}

#[test]
fn a_multi_block_is_one_request() {
    let mut node = Node::start();
    for (line, answer) in [("MULTI", "OK"), ("INCR n", "QUEUED"), ("GET n", "QUEUED")] {
        assert_eq!(node.send(line), (format!("+{answer}\r\n"), Vec::new()));
    }
    let exec = node.exchange("EXEC");
    assert!(matches!(exec.command(), Command::Transaction(_)));
    assert!(exec.written().previous.is_some());
    assert_eq!(exec.answer, "*2\r\n:1\r\n$1\r\n1\r\n");
}

#[test]
fn the_result_of_a_broadcast_is_encoded_as_an_unchanged_value() {
    let publish = Node::start().exchange("PUBLISH news hello");
    assert!(matches!(publish.command(), Command::Broadcast(_)));
    assert_eq!(publish.reply, unchanged(b"\x06\x01\x02\0\0\0"));
    assert_eq!(publish.answer, ":0\r\n");
}

#[test]
fn the_level_local_is_quorum_with_reserved_numbers() {
    let line = r#"{"cmd":"SET","key":"k","value":"v","level":"local","r":1}"#;
    let set = Node::start().exchange(line);
    let Request { level, r, w, by_policy, .. } = set.request;
    assert_eq!((level, r, w, by_policy), (Level::Quorum, Some(1), Some(u8::MAX), false));
    assert_eq!(set.request.consistency(), Consistency::Local);
    assert_eq!(set.json()["ok"], true);
}

#[test]
fn a_chosen_timeout_never_equals_a_default() {
    let get = Node::start().exchange(r#"{"cmd":"GET","key":"k","timeout_ms":1000}"#);
    assert_eq!(get.request.left_ms, 999);
}

#[test]
fn a_batch_of_changes_is_a_page_with_a_trailer() {
    let mut node = Node::start();
    let first = node.exchange(r#"{"cmd":"CHANGES"}"#).json();
    assert_eq!(first["events"], json!([]));
    node.exchange(r#"{"cmd":"SET","key":"k","value":"v"}"#);

    let next = node.exchange(&json!({"cmd": "CHANGES", "cursor": first["cursor"]}).to_string());
    assert!(matches!(next.command(), Command::Changes(_)));
    let Reply::Page(page) = &next.reply else { panic!("{:?}", next.reply) };
    let [(key, Some(_)), (trailer, None)] = &page.items[..] else { panic!("{page:?}") };
    assert_eq!((key, trailer.bucket), (&Key::plain("k"), BucketId(u32::MAX - 31)));
    let event = json!({"event": "set", "key": "k", "slot": 7629, "value": "v"});
    assert_eq!(next.json()["events"], json!([event]));
    assert_eq!(next.json()["caught_up"], true);
}

#[test]
fn a_shard_appends_replies_with_the_puts_that_they_wait_for() {
    let view = form_cluster();
    let (_, mut store) = Log::open(&view);
    let (mut shard, mut out) = (new_shard(), Output::default());
    shard.step(START, Input::View(view), &mut store, &mut out);
    for (ticket, line, is_read) in [(1, "SET k v\r\n", false), (2, "GET k\r\n", true)] {
        let call = Connection::new(1 << 20).decode(START.mono, &mut line.into());
        let (_, request) = call.and_then(|mut it| it.next_request()).expect("it has a request");
        let input = Input::Client { ticket: Ticket(ticket), request };
        assert_eq!(input.key(), Some((Key::plain("k").token, is_read)));
        shard.step(START, input, &mut store, &mut out);
    }
    let [(put, Ticket(1), set), (seen, Ticket(2), get)] = &out.replies[..] else {
        panic!("{out:?}");
    };
    assert!(matches!((&**set, &**get), (Reply::Written(_), Reply::Read(_))));
    assert!(*put > Seq(0) && seen == put);
    assert_eq!(out.late.len(), 2);
}
