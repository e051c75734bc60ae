//! Redis clients that fill and read an evicting bucket, of which each shard keeps very few keys.
//!
//! Each key has one writer, and `oracle` judges the reads. The other oracles show that no other
//! bucket loses a key. The keys are named like those of the log's oracles, so the causal oracle
//! leaves them alone.

mod oracle;

use std::ops::Range;

use peerage_core::hash::{BucketId, Key};
use peerage_core::shard::Record;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::buckets::create_bucket_with;
use super::final_reads::finish_reads;
use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::Reply;
use crate::clients::resp::{Poll, words};
use crate::machines::{Family, SimRng};
use crate::trace::reasons::{INVERTED_TIMESTAMPS, LOST_WRITE};
use crate::world::World;
use oracle::History;

pub(super) const BUCKET: &str = "cache";
const KEYS_PER_CLIENT: usize = 6;

#[derive(Debug)]
pub(crate) struct Cachers {
    pub(crate) connections: Range<usize>,
    /// The request that each client has under way.
    sent: Vec<Option<Sent>>,
    random: Xoshiro256PlusPlus,
    /// The key that each client wrote last, counted among its own.
    written: Vec<usize>,
    /// By key.
    histories: Vec<History>,
    /// The keys whose last read has not succeeded yet.
    last_reads: Vec<usize>,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    key: usize,
    is_write: bool,
    began_us: u64,
}

impl Cachers {
    pub(crate) fn new(connections: Range<usize>, rng: &SimRng) -> Self {
        Self {
            sent: vec![None; connections.len()],
            histories: vec![History::default(); connections.len() * KEYS_PER_CLIENT],
            written: vec![0; connections.len()],
            connections,
            random: rng.at(Family::Wire, 0, 0, 17),
            last_reads: Vec::new(),
        }
    }

    /// Sends a request through any node. A write may ask for less than the majority that it gets.
    fn send(&mut self, io: &mut Io<'_>, index: usize, key: usize, is_write: bool) {
        let via = self.random.random_range(0..io.hosts.len());
        let (level, command) = if is_write {
            let level =
                ["one", io.env.options.sloppy_level(), "quorum"][self.random.random_range(0..3)];
            (level, format!("SET {} {}", name(key), self.histories[key].begin_write()))
        } else {
            ("quorum", format!("GET {}", name(key)))
        };
        let lines =
            [format!("KV.BUCKET {BUCKET}"), format!("KV.CONSISTENCY LEVEL {level}"), command];
        let commands = lines.map(|line| words(&line));
        if io.hosts[via].has_bucket(BUCKET)
            && io.send_resp(self.connections.start + index, via, &commands)
        {
            self.sent[index] = Some(Sent { key, is_write, began_us: io.env.now_us });
        }
    }
}

impl ClientFamily for Cachers {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    /// Takes the reply of a client, if it has come.
    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let Some(Sent { key, is_write, began_us }) = self.sent[index] else { return };
        let reply = match io.poll_resp(self.connections.start + index) {
            Poll::Waiting => return,
            Poll::Answered(mut replies) => replies.pop(),
            Poll::Lost => None,
        };
        self.sent[index] = None;
        let value = match reply {
            Some(Reply::Text(_)) if is_write => {
                return self.histories[key].on_acknowledged(io.env.now_us);
            }
            Some(Reply::Text(text)) => Some(text),
            Some(Reply::Null) => None,
            Some(Reply::Error(_) | Reply::Array(_)) | None => return,
        };
        self.histories[key].on_read(began_us, value);
        self.last_reads.pop_if(|last| *last == key);
    }

    /// Starts a request of every idle client.
    fn tick(&mut self, io: &mut Io<'_>) {
        for index in 0..self.sent.len() {
            self.advance(io, index);
            if self.sent[index].is_none() {
                // A key is often written again while some replica still lacks its last value.
                let is_write = self.random.random_ratio(2, 3);
                if is_write && self.random.random() {
                    self.written[index] = self.random.random_range(0..KEYS_PER_CLIENT);
                }
                let own = index * KEYS_PER_CLIENT + self.written[index];
                if is_write && self.histories[own].may_write(io.env.now_us) {
                    self.send(io, index, own, true);
                } else {
                    let key = self.random.random_range(0..self.histories.len());
                    self.send(io, index, key, false);
                }
            }
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.sent.fill(None);
    }

    /// Notes the events in a record that a node puts.
    fn observe(&mut self, record: &Record, _now_us: u64) {
        if !self.connections.is_empty() && record.key.bucket == BucketId::named(BUCKET) {
            let key = (0..self.histories.len()).find(|&key| record.key.bytes == name(key));
            self.histories[key.expect("only these clients use the bucket")].observe(record);
        }
    }

    fn acknowledged(&self) -> usize {
        self.histories.iter().map(History::acknowledged).sum()
    }
}

fn name(key: usize) -> String {
    format!("log:cached{key}")
}

/// Creates the bucket, if the scenario has such clients.
pub(crate) fn create_bucket(world: &mut World) {
    let Some(client) = world.clients.family::<Cachers>().connections.clone().next() else { return };
    create_bucket_with(world, client, (BUCKET, r#""evict":true"#));
}

/// Reads every key from the healed cluster, and judges its history.
pub(crate) fn check_final_state(world: &mut World) {
    let cachers = world.clients.family_mut::<Cachers>();
    cachers.last_reads = (0..cachers.histories.len()).collect();
    let is_read = finish_reads(world, |cachers: &mut Cachers, io| {
        let key = *cachers.last_reads.last()?;
        match cachers.sent[0] {
            None => cachers.send(io, 0, key, false),
            Some(_) => cachers.advance(io, 0),
        }
        Some(name(key))
    });
    let books = &mut world.env.books;
    for (key, history) in
        world.clients.family::<Cachers>().histories.iter().enumerate().filter(|_| is_read)
    {
        books.check("Y1");
        let (key, truth) = (Key::plain(name(key)), &world.truth);
        let is_excused = |older, newer| {
            let inversion = history.inversion_us(older, newer);
            let clock = inversion.and_then(|period_us| truth.clocks.wall_wrong_during(period_us));
            books.excuse(LOST_WRITE, &key, truth.history.loss_among(history.events_after(older)))
                || books.excuse(INVERTED_TIMESTAMPS, &key, clock)
        };
        if let Err(text) = history.check(is_excused) {
            world.truth.history.violate(oracle::INVARIANT, &key, text);
        }
    }
}
