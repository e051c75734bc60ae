//! Evicts the coldest keys of the evicting buckets when memory or disk space runs short.
//!
//! An eviction is an ordinary delete, which this shard sends on its own behalf. So it reaches every
//! replica and survives restarts as any delete does. Invariants: a key is deleted only if its
//! record names an evicting bucket, and only at a level that meets every acknowledged write.
//!
//! Expired keys of any bucket go first, and somewhat earlier. Their purge cannot be hastened,
//! because it waits out the skew of the clocks. So the log reads them, as for a strict read, and
//! its leader deletes those that have expired by its own clock.
//!
//! A replica cannot simply drop a key. Its clock would then imply a delete of only the versions
//! that it had, and an older version on another replica would win.
//!
//! | file | job |
//! | --- | --- |
//! | `hand` | finds cold keys, partition by partition |
//! | `levels` | the consistency levels of evictions and of writes |
//! | `uses` | tells every replica which keys are read |
//! | `collecting` | counts the pages that are about to be freed |
//! | `window` | limits the deletes under way by their latency |
//! | `backpressure` | makes writes wait while eviction is behind |
//!
//! A key's bucket and count of uses take 13 bits of its index entry, and no further memory.

mod backpressure;
mod collecting;
mod hand;
pub(crate) mod levels;
pub(crate) mod uses;
mod window;

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;

use crate::api::{Consistency, Op, Reply, Request, WriteContext};
use crate::hash::{BucketId, Key, Token};
use crate::limits::WRITE_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Reader, log_requests};
use crate::shard::consensus::Consensus;
use crate::shard::protocol::{CallId, Message, Origin, Seq, Ticket};
use crate::shard::replica::{Condition, IndexEntry, Keys, Lookup, Pressure};
use crate::shard::replication::holds;
use crate::shard::view::{Path, ShardView};
use crate::time::Mono;
use backpressure::HeldWrites;
use collecting::{Collecting, Pages};
pub(crate) use hand::evictable_keys;
use hand::{Found, Hand};
use uses::Uses;
use window::{Start, Window};

/// Time between two checks of the pressure on an idle shard, in milliseconds.
const CHECK_MS: u64 = 250;
/// The shorter interval that applies while writes wait, because no input says that a compaction has
/// made room.
const HELD_CHECK_MS: u64 = 10;
/// Pause when there is nothing to evict, and after a failure, in milliseconds.
const PAUSE_MS: u64 = 50;
/// How long evictions do without the slowest replicas after a failure, in milliseconds.
const DEGRADED_MS: u64 = 10_000;
/// The moves of the hand in one step.
const MOVES_MAX: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct Evictor {
    hand: Hand,
    /// The last expired key that was taken. Replicas begin at random, and so rarely take the same.
    last_expired: Option<Token>,
    uses: Uses,
    held: HeldWrites,
    window: Window,
    /// The chosen keys whose records are being read, for their names.
    reading: BTreeMap<Token, Victim>,
    deleting: BTreeMap<CallId, Deletion>,
    /// The tokens in `reading` and `deleting`.
    chosen: BTreeSet<Token>,
    collecting: Collecting,
    /// What the chosen keys will free.
    expected: Weight,
    /// The hand rests until then.
    resume: Mono,
    degraded_until: Mono,
    /// Whether there is pressure and no key that could be evicted.
    is_stuck: bool,
    /// Whether a write has waited in vain while the disk was full. No further write waits until the
    /// disk has room or an eviction begins.
    is_futile: bool,
    /// Until when a compaction is expected to free the space of expired values.
    compacting_until: Mono,
    /// Until when evictions count as making progress.
    working_until: Mono,
    /// Whether memory is nearly full although evictions make progress. Any shard may coordinate a
    /// write of this shard's keys, so the node should then start no heavy writes.
    pub(crate) is_outpaced: bool,
    timer: Option<Mono>,
    /// The keys evicted since startup.
    pub(crate) evicted: u64,
    /// A limit on the shard's evictable keys, with which the simulator creates pressure.
    pub(crate) keys_max: Option<u64>,
}

/// An amount of memory, as a number of keys, and of disk space.
#[derive(Clone, Copy, Debug, Default)]
struct Weight {
    keys: u64,
    bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Victim {
    entry: IndexEntry,
    record: Weight,
    is_expired: bool,
}

#[derive(Debug)]
struct Deletion {
    is_expired: bool,
    token: Token,
    bucket: BucketId,
    record: Weight,
    pages: Pages,
    start: Start,
    /// When the deletion is forgotten if no reply has come.
    deadline: Mono,
}

impl Evictor {
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.timer
    }

    /// Whether the evictor has nothing to do, as with enough room and no evicting buckets.
    #[inline]
    pub(crate) fn is_off(&self, view: &ShardView) -> bool {
        self.timer.is_none() && !view.has_evicting_buckets()
    }

    /// Turns the evictor on if expired keys must make room.
    pub(crate) fn wake_if_short(&mut self, cx: &Context<'_>) {
        if self.is_off(cx.view) && must_delete_expired(cx, cx.table.pressure()) {
            self.timer = Some(cx.now.mono);
        }
    }

    /// Notes the keys that a request uses. Returns the request unless it must wait for evictions.
    #[inline(always)]
    pub(crate) fn admit(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Box<Request>,
    ) -> Option<Box<Request>> {
        if self.is_off(cx.view) {
            return Some(request);
        }
        self.uses.note(cx, &request.op);
        if self.is_behind(cx) {
            self.held.hold(cx.now.mono, ticket, request)
        } else {
            Some(request)
        }
    }

    /// The next write that need not wait any longer.
    pub(crate) fn release(&mut self, cx: &Context<'_>) -> Option<(Ticket, Box<Request>)> {
        let is_due = self.held.deadline()? <= cx.now.mono;
        self.is_futile |= is_due && cx.is(Condition::DiskFull) && cx.now.mono >= self.working_until;
        if is_due || !self.is_behind(cx) { self.held.release(cx.now.mono) } else { None }
    }

    /// Starts as many evictions as the pressure calls for.
    pub(crate) fn run(&mut self, cx: &mut Context<'_>, consensus: &Consensus) {
        let now = cx.now.mono;
        self.uses.send_if_due(cx);
        self.expected.subtract(self.collecting.take_freed(cx.table, now));
        while let Some(overdue) =
            self.deleting.first_entry().filter(|entry| entry.get().deadline <= now)
        {
            let deletion = overdue.remove();
            self.finish(now, deletion, None);
        }
        if self.resume <= now {
            self.choose(cx, consensus);
        }
        self.is_futile = self.is_futile && cx.is(Condition::DiskFull) && now >= self.working_until;
        self.is_outpaced =
            now < self.working_until && self.is_behind(cx) && self.pressure(cx).keys > 0;
        let is_needed =
            cx.view.has_evicting_buckets() || self.expects_room(cx, cx.table.pressure());
        let timers = [
            is_needed.then(|| now.plus_ms(CHECK_MS)),
            Some(self.resume).filter(|&resume| resume > now),
            self.uses.deadline(),
            self.collecting.deadline(),
            self.held.deadline().map(|due| due.min(now.plus_ms(HELD_CHECK_MS))),
        ];
        self.timer = timers.into_iter().flatten().min();
    }

    /// Goes on with a key whose record was just read from disk.
    pub(crate) fn on_fetched(&mut self, cx: &mut Context<'_>, consensus: &Consensus, token: Token) {
        if let Some(victim) = self.reading.remove(&token) {
            self.chosen.remove(&token);
            self.expected.subtract(victim.record);
            self.evict(cx, consensus, victim);
        }
    }

    pub(crate) fn awaits(&self, call: CallId) -> bool {
        self.deleting.contains_key(&call)
    }

    pub(crate) fn on_reply(&mut self, now: Mono, call: CallId, reply: &Reply) {
        if let Some(deletion) = self.deleting.remove(&call) {
            self.finish(now, deletion, Some(reply));
        }
    }

    /// Whether a key of this bucket is being deleted.
    pub(crate) fn is_evicting_from(&self, bucket: BucketId) -> bool {
        self.deleting.values().any(|deletion| deletion.bucket == bucket)
    }

    fn is_behind(&self, cx: &Context<'_>) -> bool {
        let pressure = self.pressure(cx);
        pressure.is_urgent
            && !self.is_futile
            && (cx.view.has_evicting_buckets() && !self.is_stuck || self.expects_room(cx, pressure))
    }

    /// Whether deletes are due or under way, or a compaction is about to free their space.
    fn expects_room(&self, cx: &Context<'_>, pressure: Pressure) -> bool {
        !self.chosen.is_empty()
            || must_delete_expired(cx, pressure)
            || cx.now.mono < self.compacting_until && cx.is(Condition::DiskFull)
    }

    fn pressure(&self, cx: &Context<'_>) -> Pressure {
        let mut pressure = cx.table.pressure();
        if let Some(max) = self.keys_max {
            let buckets = cx.view.evicting_buckets();
            let counts =
                cx.partitions.iter().map(|owned| hand::count(cx.table, owned.id(), &buckets));
            let excess = counts.sum::<u64>().saturating_sub(max);
            pressure.keys += excess;
            pressure.is_urgent |= excess > max;
        }
        pressure
    }

    fn choose(&mut self, cx: &mut Context<'_>, consensus: &Consensus) {
        let (now, pressure) = (cx.now.mono, self.pressure(cx));
        self.is_stuck &= pressure.keys > 0 || pressure.bytes > 0;
        for _ in 0..MOVES_MAX {
            if self.window.is_full(self.chosen.len()) {
                return;
            }
            if pressure.is_short && self.take_expired(cx, consensus) {
                continue;
            }
            let Weight { keys, bytes } = self.expected;
            if keys >= pressure.keys && bytes >= pressure.bytes || !cx.view.has_evicting_buckets() {
                return;
            }
            let found = self.hand.advance(cx);
            self.is_stuck = matches!(found, Found::NoKeys);
            match found {
                Found::Cold(entry, bytes) => {
                    let record = Weight { keys: 1, bytes };
                    self.evict(cx, consensus, Victim { entry, record, is_expired: false });
                }
                Found::Nothing => {}
                Found::End => break,
                Found::NoKeys => return self.resume = now.plus_ms(PAUSE_MS),
            }
        }
        self.resume = now.plus_ms(1);
    }

    /// Deals with the next expired key, and returns whether there was one. A key that cannot be
    /// deleted now is left to its purge.
    fn take_expired(&mut self, cx: &mut Context<'_>, consensus: &Consensus) -> bool {
        if cx.partitions.expiring.expired.waiting() == 0 {
            return false;
        }
        let from = self.last_expired.unwrap_or_else(|| Token(cx.random.random()));
        let Some((token, (partition, bucket))) = cx.partitions.expiring.expired.offer(from) else {
            return false;
        };
        self.last_expired = Some(token);
        let mut entries = Vec::new();
        if levels::deletes_expired(cx.view, partition, bucket) {
            cx.table.page(token, token, 1, &mut entries);
        }
        if let Some(&entry) = entries.iter().find(|entry| !cx.table.is_outside(entry, bucket)) {
            let record = Weight { keys: 1, bytes: cx.table.stored_bytes(&entry) };
            self.evict(cx, consensus, Victim { entry, record, is_expired: true });
        }
        true
    }

    /// Reads the name of a key, and sends its delete. A key that is in use is left alone.
    fn evict(&mut self, cx: &mut Context<'_>, consensus: &Consensus, victim: Victim) {
        let Victim { entry, record, is_expired } = victim;
        let (token, now) = (entry.token, cx.now.mono);
        let partition = token.partition(cx.view.layout().map_or(1, |layout| layout.partitions));
        if self.chosen.contains(&token)
            || cx.queues.parked.blocks(token)
            || holds::postpones(cx, partition, Keys::At(token))
        {
            return;
        }
        match cx.loader.read(cx.table, &entry, Reader::Eviction).0 {
            Some((_, Lookup::Cold)) => {
                self.reading.insert(token, victim);
            }
            Some((key, Lookup::Found(object))) => {
                let (bucket, pages) = (key.bucket, Pages::of(cx.view, &key, &object));
                let (call, left_ms) = if is_expired {
                    if object.absent_at_ms().is_none_or(|at_ms| at_ms > cx.now.unix_ms)
                        || !levels::deletes_expired(cx.view, partition, bucket)
                    {
                        return;
                    }
                    delete_if_expired(cx, key)
                } else {
                    let level = levels::of_eviction(cx.view, &key, now < self.degraded_until);
                    let Some(level) = level else { return cx.table.touch(token) };
                    delete(cx, consensus, key, level)
                };
                let deadline = now.plus_ms(2 * u64::from(left_ms));
                self.expected.add(pages.weight);
                if now >= self.degraded_until {
                    self.working_until = now.plus_ms(left_ms.into());
                }
                let round_trip_ms = cx.latency.round_trips.longest_ms();
                let start = self.window.start(now, self.deleting.len(), round_trip_ms);
                let deletion =
                    Deletion { is_expired, token, bucket, record, pages, start, deadline };
                self.deleting.insert(call, deletion);
            }
            Some((_, Lookup::Absent | Lookup::Unknown)) | None => return,
        }
        self.chosen.insert(token);
        self.expected.add(record);
    }

    fn finish(&mut self, now: Mono, deletion: Deletion, reply: Option<&Reply>) {
        self.chosen.remove(&deletion.token);
        self.expected.subtract(deletion.record);
        let has_failed = matches!(reply, None | Some(Reply::Fault(_)));
        self.window.finish(deletion.start, now, !has_failed);
        if has_failed {
            sometimes!("an eviction failed");
            self.expected.subtract(deletion.pages.weight);
            (self.resume, self.degraded_until) = (now.plus_ms(PAUSE_MS), now.plus_ms(DEGRADED_MS));
            return;
        }
        sometimes!("a key was evicted", !deletion.is_expired);
        self.working_until = now.plus_ms(WRITE_TIMEOUT_MS.into());
        if deletion.is_expired {
            sometimes!("an expired key was deleted to make room");
            self.compacting_until = self.working_until;
        }
        self.evicted +=
            u64::from(matches!(reply, Some(Reply::Written(written)) if written.existed));
        self.collecting.push(deletion.pages, now);
    }
}

fn must_delete_expired(cx: &Context<'_>, pressure: Pressure) -> bool {
    pressure.is_short
        && (pressure.has_expired_elsewhere || cx.partitions.expiring.expired.waiting() > 0)
}

/// Like [`delete`], for a key that may have been renewed on other replicas.
fn delete_if_expired(cx: &mut Context<'_>, key: Key) -> (CallId, u32) {
    let (id, left_ms) = (cx.operations.open(), cx.latency.request_timeout_ms(WRITE_TIMEOUT_MS));
    let call = cx.operations.call(id, 0);
    submit(cx, call, Request { left_ms, ..Request::new(Op::Get { key }) });
    (call, left_ms)
}

fn submit(cx: &mut Context<'_>, call: CallId, request: Request) {
    let node = cx.view.me().expect("a shard with a layout knows its node");
    let origin = Origin::Peer { node, call };
    if let Err(fault) = log_requests::submit_keyed(cx, origin, request) {
        cx.fail(origin, fault);
    }
}

/// Sends a delete, whose reply comes as a `ForwardReply`. Returns its call and its timeout.
fn delete(
    cx: &mut Context<'_>,
    consensus: &Consensus,
    key: Key,
    level: Consistency,
) -> (CallId, u32) {
    let partition = cx.view.place(&key).expect("its level came from the layout").partition;
    let (id, left_ms) = (cx.operations.open(), cx.latency.request_timeout_ms(WRITE_TIMEOUT_MS));
    let call = cx.operations.call(id, 0);
    let op = Op::Delete { key, context: WriteContext::Known };
    let mut request = Request { level, left_ms, by_policy: false, ..Request::new(op) };
    let mut path = consensus.plan(cx, &request);
    if planted(Bug::EvictionAsksOneReplica) {
        (request.level, path) = (Consistency::One, Path::Plain);
    }
    if path == Path::Log {
        submit(cx, call, request);
    } else {
        cx.send_local(Seq(0), Message::Forward { call, partition, request: Box::new(request) });
    }
    (call, left_ms)
}

impl Weight {
    fn add(&mut self, other: Self) {
        (self.keys, self.bytes) = (self.keys + other.keys, self.bytes + other.bytes);
    }

    fn subtract(&mut self, other: Self) {
        (self.keys, self.bytes) = (self.keys - other.keys, self.bytes - other.bytes);
    }
}
