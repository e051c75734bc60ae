//! What a shard remembers of its cuts, and the writes that wait for one (`replication/cut/`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::api::deadline::Deadline;
use crate::api::{Consistency, Request};
use crate::bounds::Bound;
use crate::causality::{NodeId, PartitionClock};
use crate::hash::{BucketId, PartitionId, Token};
use crate::limits::SPANNING_TIMEOUT_MS;
use crate::shard::protocol::{CallId, Ticket};
use crate::time::{Mono, earliest};

/// The sets of buckets whose last collect is remembered: each database, and a few more.
const REMEMBERED_MAX: usize = 24;
/// The listings that may be between two pages. Each has a number in the free bits of its cursor.
const LISTINGS_MAX: usize = 1_024;
const LISTING_NUMBERS: u64 = 2_047;
/// The backups whose cuts may be held at once. A further one replaces the oldest.
const HELD_MAX: usize = 8;
/// The longest pause within one site, in milliseconds, unless a transaction extends it.
pub(crate) const PAUSE_MS_MAX: u64 = 750;
/// The time within which a paused write with default settings is answered, in milliseconds.
const PATIENCE_MS: u64 = 4_000;
/// The writes that may wait at one shard. Further ones go ahead.
const PAUSED_MAX: usize = 16 * 1024;
/// How long a drain lasts after its last notice, in milliseconds. In all it lasts twice as long.
const DRAIN_MS: u64 = SPANNING_TIMEOUT_MS / 4;
const DRAIN_POLL_MS: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct Cuts {
    /// Random, so that versions of different starts differ.
    pub(crate) first_version: u32,
    pub(crate) pause: WritePause,
    pub(crate) drain: Drain,
    /// The cut whose pause this shard has extended last, and when.
    pub(crate) last_extension: (Option<CallId>, Mono),
    /// When to look for idle snapshots and listings.
    pub(crate) next_cleanup: Option<Mono>,
    /// The log was asked to delete the keys that had expired by this time, and may be asked again
    /// at `next_deletes`.
    pub(crate) deleted_upto_ms: u64,
    pub(crate) next_deletes: Mono,
    last_collects: BTreeMap<Vec<BucketId>, Arc<Collected>>,
    /// Each with the cursor of its next page, oldest first.
    listings: VecDeque<(Token, Mono, Arc<Cut>)>,
    last_listing: u64,
    /// Oldest first.
    held: VecDeque<HeldCut>,
}

/// The cut of a backup that is reading its last changes.
#[derive(Debug)]
pub(crate) struct HeldCut {
    /// Random, so that no other node or start takes it for one of its own.
    pub(crate) number: u64,
    pub(crate) id: CallId,
    pub(crate) buckets: Vec<BucketId>,
    pub(crate) collected: Arc<Collected>,
}

/// The result of one collect.
#[derive(Debug)]
pub(crate) struct Collected {
    pub(crate) ring_epoch: u32,
    pub(crate) partitions: Range<u32>,
    pub(crate) replicas: Vec<SmallVec<[ReplicaState; 3]>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaState {
    pub(crate) node: NodeId,
    pub(crate) version: u32,
    /// The replicas of a partition that have the same class have the same writes.
    pub(crate) class: usize,
}

/// The keys of some buckets at one instant.
#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) id: CallId,
    /// When its command began to look for a cut.
    pub(crate) since: Mono,
    pub(crate) snapshot: CallId,
    pub(crate) buckets: Vec<BucketId>,
    pub(crate) keys: u64,
    /// For a flush: each partition that stores keys, with their buckets and the writes so far.
    pub(crate) written: Vec<(PartitionId, Vec<BucketId>, PartitionClock)>,
    /// For each partition with keys, the replicas whose snapshots have them, the best first.
    pub(crate) sources: BTreeMap<u32, SmallVec<[NodeId; 3]>>,
    /// Set for a transaction, which confirms the cut later and closes it itself.
    pub(crate) collected: Option<Arc<Collected>>,
}

/// A period in which a shard starts no write. The gap before the next pause is as long, up to
/// [`PAUSE_MS_MAX`].
///
/// A write keeps half of its timeout, and goes ahead after [`longest_wait_ms`].
#[derive(Debug, Default)]
pub(crate) struct WritePause {
    /// The cuts that want the pause, each with its buckets or `None` for all.
    cuts: BTreeMap<CallId, Option<Vec<BucketId>>>,
    start: Mono,
    end: Mono,
    next_start: Mono,
    writes: Vec<PausedWrite>,
    /// When the first of them must go ahead.
    first_due: Option<Mono>,
    /// The writes that have gone ahead during this pause, and must not wait for it again.
    overdue: BTreeSet<Ticket>,
}

#[derive(Debug)]
struct PausedWrite {
    ticket: Ticket,
    request: Box<Request>,
    since: Mono,
}

/// A period in which a shard begins no transaction across partitions, for a backup. On a slow
/// network one of them outlasts a pause, but it can also wait longer than other writes. The gap
/// before the next drain is at least as long.
#[derive(Debug, Default)]
pub(crate) struct Drain {
    cut: Option<CallId>,
    start: Mono,
    end: Mono,
}

impl Drain {
    /// When to ask again, if a transaction must wait.
    pub(crate) fn next_poll(&self, now: Mono) -> Option<Mono> {
        (now < self.end).then(|| now.plus_ms(DRAIN_POLL_MS))
    }

    pub(crate) fn begin(&mut self, cut: CallId, now: Mono) {
        if now < self.end && self.cut == Some(cut) {
            self.end = now.min(self.start.plus_ms(DRAIN_MS)).plus_ms(DRAIN_MS);
        } else if now >= self.end.plus_ms(self.end.ms_since(self.start)) {
            *self = Self { cut: Some(cut), start: now, end: now.plus_ms(DRAIN_MS) };
        }
    }

    pub(crate) fn end(&mut self, cut: CallId, now: Mono) {
        if self.cut == Some(cut) {
            self.end = self.end.min(now);
        }
    }
}

impl Cuts {
    pub(crate) fn new(random: u64) -> Self {
        let first_version = u32::try_from(random >> u32::BITS).expect("half of the bits are left");
        Self { first_version, ..Self::default() }
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        earliest([self.pause.end(), self.pause.first_due, self.next_cleanup])
    }

    pub(crate) fn last_collect(&self, buckets: &[BucketId]) -> Option<Arc<Collected>> {
        self.last_collects.get(buckets).cloned()
    }

    pub(crate) fn remember(&mut self, buckets: &[BucketId], collected: Arc<Collected>) {
        self.last_collects.insert(buckets.to_vec(), collected);
        if self.last_collects.len() > REMEMBERED_MAX {
            self.last_collects.pop_last();
        }
    }

    /// Keeps a cut for the page that begins at `next`. Returns the cursor that finds it.
    pub(crate) fn keep(&mut self, cut: Arc<Cut>, next: Token, now: Mono) -> Token {
        self.last_listing = self.last_listing % LISTING_NUMBERS + 1;
        let cursor = Token(next.0 | self.last_listing);
        if self.listings.len() == LISTINGS_MAX {
            self.listings.pop_front();
        }
        self.listings.push_back((cursor, now, cut));
        self.plan_cleanup(now);
        cursor
    }

    pub(crate) fn take(&mut self, bucket: BucketId, cursor: Token) -> Option<Arc<Cut>> {
        let mut listings = self.listings.iter();
        let index = listings.position(|(at, _, cut)| *at == cursor && cut.buckets[0] == bucket)?;
        self.listings.remove(index).map(|(.., cut)| cut)
    }

    pub(crate) fn hold(&mut self, cut: HeldCut) {
        if self.held.len() == HELD_MAX {
            self.held.pop_front();
        }
        self.held.push_back(cut);
    }

    pub(crate) fn take_held(&mut self, number: u64) -> Option<HeldCut> {
        let index = self.held.iter().position(|cut| cut.number == number)?;
        self.held.remove(index)
    }

    pub(crate) fn plan_cleanup(&mut self, now: Mono) {
        self.next_cleanup.get_or_insert(now.plus_ms(Bound::SnapshotIdleMs.get()));
    }

    /// Returns whether any listing is left.
    pub(crate) fn drop_idle_listings(&mut self, now: Mono) -> bool {
        self.listings.retain(|&(_, since, _)| now.ms_since(since) < Bound::SnapshotIdleMs.get());
        !self.listings.is_empty()
    }
}

impl WritePause {
    /// When the pause ends at the latest; `None` if no cut wants one.
    #[inline]
    pub(crate) fn end(&self) -> Option<Mono> {
        (!self.cuts.is_empty()).then_some(self.end)
    }

    /// A cut that joins a pause does not make it longer.
    pub(crate) fn begin(
        &mut self,
        cut: CallId,
        buckets: Option<Vec<BucketId>>,
        ms: u64,
        now: Mono,
    ) {
        if self.cuts.is_empty() {
            self.start = now.max(self.next_start);
            self.end = self.start.plus_ms(ms);
        }
        self.cuts.insert(cut, buckets);
    }

    pub(crate) fn extend(&mut self, cut: CallId, ms: u64, now: Mono) {
        if self.cuts.contains_key(&cut) {
            self.end = self.end.max(now.plus_ms(ms));
        }
    }

    /// Whether a request must wait.
    #[inline]
    pub(crate) fn delays(&self, ticket: Ticket, request: &Request, now: Mono) -> bool {
        !self.cuts.is_empty()
            && request.op.is_write()
            && !self.overdue.contains(&ticket)
            && self.delays_write(request.op.bucket(), request.left_ms, now)
    }

    /// Whether a write must wait. None does if an ordinary pause could take half of its time.
    pub(crate) fn delays_write(&self, bucket: Option<BucketId>, left_ms: u32, now: Mono) -> bool {
        let covers = |buckets: &Option<Vec<BucketId>>| {
            let (Some(buckets), Some(bucket)) = (buckets, bucket) else { return buckets.is_none() };
            buckets.contains(&bucket)
        };
        self.start <= now
            && self.cuts.values().any(covers)
            && 2 * self.end.ms_since(now).min(PAUSE_MS_MAX) < u64::from(left_ms)
            && self.writes.len() < PAUSED_MAX
    }

    pub(crate) fn push(&mut self, ticket: Ticket, request: Box<Request>, now: Mono) {
        let write = PausedWrite { ticket, request, since: now };
        self.first_due = earliest([self.first_due, Some(write.due())]);
        self.writes.push(write);
    }

    /// Takes the writes that cannot wait any longer.
    pub(crate) fn take_urgent(&mut self, now: Mono) -> Vec<(Ticket, Box<Request>)> {
        if self.first_due.is_none_or(|due| now < due) {
            return Vec::new();
        }
        let is_due = |write: &mut PausedWrite| write.due() <= now;
        let urgent: Vec<_> = self.writes.extract_if(.., is_due).map(|it| it.resume(now)).collect();
        self.overdue.extend(urgent.iter().map(|&(ticket, _)| ticket));
        self.first_due = self.writes.iter().map(PausedWrite::due).min();
        urgent
    }

    /// Ends the pause of one cut, or with `None` of all. Returns the writes that may start.
    pub(crate) fn resume(&mut self, cut: Option<CallId>, now: Mono) -> Vec<(Ticket, Box<Request>)> {
        let was_wanted = !self.cuts.is_empty();
        self.cuts.retain(|&other, _| cut.is_some_and(|cut| cut != other));
        if !was_wanted || !self.cuts.is_empty() {
            return Vec::new();
        }
        self.next_start = self.start.max(now.plus_ms(now.ms_since(self.start).min(PAUSE_MS_MAX)));
        self.first_due = None;
        self.overdue.clear();
        self.writes.drain(..).map(|write| write.resume(now)).collect()
    }
}

/// How long a request with this timeout waits for a pause: half of it. One with default settings
/// is patient and may wait longer, as it would for a slow script in Redis.
pub(crate) fn longest_wait_ms(timeout_ms: u32, is_patient: bool) -> u64 {
    let half_ms = u64::from(timeout_ms / 2);
    if is_patient { half_ms.max(PATIENCE_MS.saturating_sub(half_ms)) } else { half_ms }
}

impl PausedWrite {
    fn due(&self) -> Mono {
        let is_patient =
            !self.request.is_timeout_chosen && self.request.level == Consistency::Strict;
        self.since.plus_ms(longest_wait_ms(self.request.left_ms, is_patient))
    }

    fn resume(mut self, now: Mono) -> (Ticket, Box<Request>) {
        let (left_ms, is_chosen) = (self.request.left_ms, self.request.is_timeout_chosen);
        let rest_ms = Deadline::after(self.since, left_ms).left_ms(now);
        self.request.left_ms = if is_chosen { rest_ms } else { rest_ms.max(left_ms / 2) };
        (self.ticket, self.request)
    }
}
