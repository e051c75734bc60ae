//! Redis clients that share a key, and write with the context that their own last write returned.
//!
//! A chain begins with a read, or with a write that has no context: the bucket has `allow_mult`.
//! Requests go through any node, and some are sent twice. The key is named like those of the log's
//! oracles, so only `oracle` judges it.

mod oracle;

use std::ops::Range;

use peerage_core::api::RequestId;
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
use crate::machines::clock::UNIX_MS_START;
use crate::machines::{Family, SimRng};
use crate::trace::excuses::Cause;
use crate::trace::reasons::{LOST_WRITE, MARKER_LIMIT};
use crate::world::World;
use oracle::History;

const BUCKET: &str = "chains";
const KEY: &str = "log:chained";
/// The time that nodes get to find each other after a fault.
const RECOVERY_US: u64 = 5_000_000;
/// With a slower disk, a leader may give up waiting for the write that it lacks.
const FAST_DISK_US: u64 = 10_000;

#[derive(Debug)]
pub(crate) struct ChainWriters {
    connections: Range<usize>,
    each: Vec<Writer>,
    random: Xoshiro256PlusPlus,
    history: History,
}

#[derive(Clone, Debug, Default)]
struct Writer {
    context: Option<Context>,
    sent: Option<Sent>,
}

#[derive(Clone, Debug)]
struct Context {
    token: String,
    /// The values that came with it.
    seen: Vec<usize>,
    /// When the write that returned it began; `None` if a read returned it.
    written_us: Option<u64>,
}

#[derive(Clone, Debug)]
struct Sent {
    lines: Vec<String>,
    /// The number of the write; `None` for a read.
    write: Option<usize>,
    began_us: u64,
    /// Whether it is to be sent once more, whatever the reply.
    repeats: bool,
}

impl ChainWriters {
    pub(crate) fn new(connections: Range<usize>, rng: &SimRng) -> Self {
        let each = vec![Writer::default(); connections.len()];
        Self {
            connections,
            each,
            random: rng.at(Family::Wire, 0, 0, 53),
            history: History::default(),
        }
    }

    fn read(&mut self, io: &mut Io<'_>, index: usize, level: &str) {
        let lines = vec![format!("KV.GET {KEY} LEVEL {level}")];
        self.send(io, index, Sent { lines, write: None, began_us: io.env.now_us, repeats: false });
    }

    fn write(&mut self, io: &mut Io<'_>, index: usize, level: &str) {
        let (context, began_us) = (self.each[index].context.as_ref(), io.env.now_us);
        let deletes = context.is_some() && self.random.random_ratio(1, 10);
        let seen = context.map_or(&[][..], |it| &it.seen);
        let is_chained = context.is_some_and(|it| it.written_us.is_some());
        let number = self.history.begin_write(seen, is_chained, deletes);
        let option = context.map(|it| format!(" CONTEXT {}", it.token)).unwrap_or_default();
        let command =
            if deletes { format!("KV.DEL {KEY}") } else { format!("KV.PUT {KEY} {number}") };
        let mut lines = vec![format!("{command} LEVEL {level}{option}")];
        let repeats = self.random.random_ratio(1, 4);
        self.history.weak.extend((level != "quorum").then_some(number));
        if repeats {
            let serial = (number as u128) << 8 | (self.connections.start + index) as u128;
            let id = RequestId::of_time(UNIX_MS_START + began_us / 1_000, serial);
            lines.insert(0, format!("KV.ID {id}"));
        }
        self.send(io, index, Sent { lines, write: Some(number), began_us, repeats });
    }

    fn send(&mut self, io: &mut Io<'_>, index: usize, sent: Sent) {
        let via = self.random.random_range(0..io.hosts.len());
        let mut commands = vec![words(&format!("KV.BUCKET {BUCKET}"))];
        commands.extend(sent.lines.iter().map(|line| words(line)));
        if io.hosts[via].has_bucket(BUCKET)
            && io.send_resp(self.connections.start + index, via, &commands)
        {
            self.each[index].sent = Some(sent);
        }
    }
}

impl ClientFamily for ChainWriters {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn advance(&mut self, io: &mut Io<'_>, index: usize) {
        let Some(sent) = self.each[index].sent.take() else { return };
        let reply = match io.poll_resp(self.connections.start + index) {
            Poll::Waiting => return self.each[index].sent = Some(sent),
            Poll::Answered(mut replies) => replies.pop(),
            Poll::Lost => None,
        };
        if sent.repeats {
            return self.send(io, index, Sent { repeats: false, ..sent });
        }
        let Some(Reply::Array(items)) = reply else { return };
        let context = &mut self.each[index].context;
        let (token, seen) = match (sent.write, items.as_slice()) {
            (Some(number), [_, Reply::Text(token), ..]) => {
                io.truth.sample_health(io.env, io.hosts);
                let since_us =
                    context.as_ref().and_then(|it| it.written_us?.checked_sub(RECOVERY_US));
                let is_calm = since_us.is_some_and(|us| io.truth.health.is_calm_since(us));
                self.history
                    .on_acknowledged(number, is_calm && io.env.options.disk_us <= FAST_DISK_US);
                (token, vec![number])
            }
            (None, [Reply::Text(token), Reply::Array(values)]) => {
                let number =
                    |it: &Reply| if let Reply::Text(text) = it { text.parse().ok() } else { None };
                (token, values.iter().filter_map(number).collect())
            }
            _ => return io.truth.violate("V1 replies are well-formed", format!("{items:?}")),
        };
        let written_us = sent.write.map(|_| sent.began_us);
        *context = Some(Context { token: token.clone(), seen, written_us });
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        for index in 0..self.each.len() {
            self.advance(io, index);
            if self.each[index].sent.is_some() {
                continue;
            }
            let level =
                ["one", io.env.options.sloppy_level(), "quorum"][self.random.random_range(0..3)];
            if self.random.random_ratio(1, 12) {
                self.each[index].context = None;
            }
            if self.random.random_ratio(1, 20) {
                self.read(io, index, level);
            } else {
                self.write(io, index, level);
            }
        }
    }

    fn end(&mut self, _io: &mut Io<'_>) {
        self.each.fill(Writer::default());
    }

    fn observe(&mut self, record: &Record, _now_us: u64) {
        if record.key.bytes == KEY && record.key.bucket == BucketId::named(BUCKET) {
            self.history.observe(record);
        }
    }

    fn acknowledged(&self) -> usize {
        self.history.acknowledged()
    }
}

/// Creates the bucket, if the scenario has such clients.
pub(crate) fn create_bucket(world: &mut World) {
    let Some(client) = world.clients.family::<ChainWriters>().connections().next() else { return };
    create_bucket_with(world, client, (BUCKET, r#""allow_mult":true"#));
}

/// Reads the key from the healed cluster, and judges its history.
pub(crate) fn check_final_state(world: &mut World) {
    world.clients.family_mut::<ChainWriters>().each.fill(Writer::default());
    finish_reads(world, |chain_writers: &mut ChainWriters, io| {
        match chain_writers.each.first().filter(|it| it.context.is_none())?.sent {
            None => chain_writers.read(io, 0, "all"),
            Some(_) => chain_writers.advance(io, 0),
        }
        Some(KEY.to_owned())
    });
    let ChainWriters { each, history, .. } = world.clients.family();
    let Some(last) = each.first().and_then(|it| it.context.as_ref()) else { return };
    world.env.books.check("D6");
    let (key, truth) = (Key::plain(KEY), &mut world.truth.history);
    for (value, text) in history.violations(&last.seen) {
        let crowding = history.follows_unmarked_retry(value);
        let cause = crowding.then(|| Cause::new("a retry below quorum", 0..=world.env.now_us));
        if !truth.excuse(LOST_WRITE, &key, truth.loss_among(history.events_of(value)))
            && !truth.excuse(MARKER_LIMIT, &key, cause)
        {
            return truth.violate(oracle::INVARIANT, &key, text);
        }
    }
}
