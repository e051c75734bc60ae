//! Clients that cache what they read, with `CLIENT TRACKING`, while another client writes.
//!
//! - U4: if a quorum read contradicts what its connection has cached, that is soon invalidated.
//!
//! A key is read in the instant when it is written, and has at most two writes, so that no later
//! invalidation hides a missed one. "Soon" is counted in replies, because a node may be frozen.
//!
//! A quorum read may show a write that only a minority has, and the next may miss it. If the cache
//! has what was stored last, there is no change to report; the summary counts such runs.

use std::collections::BTreeMap;
use std::ops::Range;

use peerage_core::hash::Key;
use peerage_core::shard::Record;
use rand::RngExt as _;

use crate::clients::family::ClientFamily;
use crate::clients::io::Io;
use crate::clients::resp::replies::{self, Reply};
use crate::clients::resp::{Poll, words};
use crate::machines::Family;
use crate::scenario::Place;
use crate::trace::reasons::MISJUDGED_EXPIRY;

const INVALIDATED: &str = "U4 a stale cache is invalidated";
const PREFIX: &str = "log:tracked";
/// A client sends one read in a tick, so these take at least five seconds.
const REPLIES_MAX: u64 = 50;
const TICKS_PER_KEY: u64 = 4;

#[derive(Debug)]
pub(crate) struct Trackers {
    /// Those of the trackers, and then the writer's.
    connections: Range<usize>,
    each: Vec<Tracker>,
    ticks: u64,
    is_writing: bool,
    /// The time of the first put of each key and the value in the last, on any node.
    stored: BTreeMap<u64, (u64, Reply)>,
}

/// The state of one connection.
#[derive(Debug, Default)]
struct Tracker {
    is_broadcast: bool,
    has_failed: bool,
    awaited: usize,
    sent_us: u64,
    /// The key of its last read.
    key: Option<u64>,
    replies: u64,
    cached: BTreeMap<u64, Reply>,
    /// The cached keys that a later read has contradicted, with the number of that reply.
    stale: BTreeMap<u64, u64>,
}

fn has_ttl(key: u64) -> bool {
    key.is_multiple_of(5)
}

impl Trackers {
    pub(crate) fn new(connections: Range<usize>) -> Self {
        let each = connections.clone().skip(1).map(|_| Tracker::default()).collect();
        Self { connections, each, ticks: 0, is_writing: false, stored: BTreeMap::new() }
    }
}

impl Tracker {
    fn connect(&mut self, io: &mut Io<'_>, client: usize, via: Place, is_broadcast: bool) {
        io.hang_up(client);
        *self = Self { is_broadcast, ..Self::default() };
        let mode = if is_broadcast { format!(" BCAST PREFIX {PREFIX}") } else { String::new() };
        let tracking = format!("CLIENT TRACKING ON{mode}");
        let lines = ["HELLO 3", "SELECT 1", "KV.CONSISTENCY LEVEL strict", &tracking];
        io.send_resp(client, via, &lines.map(words));
        (self.awaited, self.sent_us) = (lines.len(), io.env.now_us);
    }

    fn on_invalidation(&mut self, names: &Reply) {
        let is_named = |key: &u64| names.items().contains(&Reply::Text(format!("{PREFIX}{key}")));
        self.cached.retain(|key, _| *names != Reply::Null && !is_named(key));
        self.stale.retain(|key, _| self.cached.contains_key(key));
    }

    fn on_reply(&mut self, io: &mut Io<'_>, reply: &Reply, stored: &BTreeMap<u64, (u64, Reply)>) {
        (self.awaited, self.replies) = (self.awaited - 1, self.replies + 1);
        let is_error = matches!(reply, Reply::Error(_));
        self.has_failed |= is_error && self.key.is_none();
        if let Some(key) = self.key.filter(|_| !is_error) {
            io.env.books.check("U4");
            if self.cached.entry(key).or_insert_with(|| reply.clone()) != reply {
                self.stale.entry(key).or_insert(self.replies);
            }
        }
        for (key, _) in self.stale.extract_if(.., |_, since| *since + REPLIES_MAX < self.replies) {
            let (name, now_us) = (Key::plain(format!("{PREFIX}{key}")), io.env.now_us);
            let is_allowed = stored.get(&key).is_some_and(|(since_us, newest)| {
                if has_ttl(key) {
                    let cause = io.truth.clocks.wrong_during(*since_us..=now_us);
                    return io.env.books.excuse(MISJUDGED_EXPIRY, &name, cause);
                }
                // At `quorum`, a read may go back behind a write that the cache has already seen.
                *newest == self.cached[&key]
            });
            if !is_allowed {
                let mode = if self.is_broadcast { "its prefix" } else { "it" };
                let value = &self.cached[&key];
                let text = format!("{PREFIX}{key} stays {value:?} for a client that tracks {mode}");
                io.truth.violate(INVALIDATED, text);
            }
        }
    }
}

impl ClientFamily for Trackers {
    fn connections(&self) -> Range<usize> {
        self.connections.clone()
    }

    fn receive(&mut self, io: &mut Io<'_>, client: usize, bytes: &[u8]) -> bool {
        let index = client.checked_sub(self.connections.start);
        let Some(tracker) = index.and_then(|index| self.each.get_mut(index)) else { return false };
        for reply in replies::parse(bytes) {
            match reply.items() {
                [Reply::Text(kind), names] if kind == "invalidate" => {
                    tracker.on_invalidation(names);
                }
                _ => tracker.on_reply(io, &reply, &self.stored),
            }
        }
        true
    }

    fn tick(&mut self, io: &mut Io<'_>) {
        let (key, phase) = (self.ticks / TICKS_PER_KEY, self.ticks % TICKS_PER_KEY);
        self.ticks += 1;
        let writer = self.connections.end - 1;
        let mut random = io.env.rng_now(Family::Wire, writer, 3);
        for (client, tracker) in self.connections.clone().zip(&mut self.each) {
            let moves =
                tracker.has_failed || tracker.stale.is_empty() && random.random_ratio(1, 99);
            if moves || !io.keeps_waiting(client, tracker.sent_us) {
                let via = random.random_range(0..io.hosts.len());
                tracker.connect(io, client, via, random.random_ratio(1, 3));
            } else if let Some(via) = io.node(client).filter(|_| tracker.awaited == 0) {
                // The last phase looks back at a key whose writes and TTL are over.
                let key = if phase == TICKS_PER_KEY - 1 { key.saturating_sub(3) } else { key };
                io.send_resp(client, via, &[words(&format!("GET {PREFIX}{key}"))]);
                (tracker.key, tracker.awaited, tracker.sent_us) = (Some(key), 1, io.env.now_us);
            }
        }
        self.is_writing = self.is_writing && matches!(io.poll_resp(writer), Poll::Waiting);
        let line = match (phase, random.random_range(0..6)) {
            _ if self.is_writing => return,
            (0, _) if has_ttl(key) => format!("SET {PREFIX}{key} 1 PX 700"),
            (0, 0..4) | (2, 0) => format!("SET {PREFIX}{key} {phase}"),
            (0, _) | (2, 1) => format!("INCR {PREFIX}{key}"),
            (2, 2) => format!("DEL {PREFIX}{key}"),
            _ => return,
        };
        let via = random.random_range(0..io.hosts.len());
        self.is_writing = io.send_resp(writer, via, &[words("SELECT 1"), words(&line)]);
    }

    fn on_put(&mut self, _place: Place, records: &[Box<Record>], now_us: u64) {
        for record in records {
            let number = record.key.bytes.strip_prefix(PREFIX.as_bytes());
            if let Some(key) = number.and_then(|it| str::from_utf8(it).ok()?.parse().ok()) {
                let text = record.object.winner().map(|it| it.payload.escape_ascii().to_string());
                let since_us = self.stored.get(&key).map_or(now_us, |stored| stored.0);
                self.stored.insert(key, (since_us, text.map_or(Reply::Null, Reply::Text)));
            }
        }
    }
}
