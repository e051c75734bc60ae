//! VERIFY by keys: checks whether the replicas of a partition hold the same versions of every key.
//!
//! Range by range, each replica lists its keys and dots, with a digest of each value. For keys
//! whose dots differ, each replica then reports its versions and vector clock, which shows which
//! replica is behind. This finds what a clock comparison cannot: bit rot, or a clock that claims
//! more than its replica holds.

use std::collections::{BTreeMap, BTreeSet};

use super::contents::{self, Version};
use crate::api::deadline::Deadline;
use crate::api::{Compared, Fault, Holding, Reply, Standing, Verified};
use crate::causality::{Dot, Object, has_expired};
use crate::hash::{BucketId, Key, PartitionId, SLOTS, Token};
use crate::limits::WRITE_TIMEOUT_MS;
use crate::ordering::CollectMap;
use crate::shard::calls::{
    CallState, Collector, Context, Event, Next, Operation, OperationId, Patience,
};
use crate::shard::protocol::{CallId, Message, Origin, PageOf, Seq};
use crate::shard::replication::{AntiEntropy, full_page};
use crate::shard::view::{REPLICA_SET_MAX, ShardView};
use crate::time::{Hlc, Mono};

/// Delay before differing keys are rechecked, in milliseconds.
const SETTLING_MS: u64 = 2_000;
/// Timeout for one listing, which may have to be read from a slow disk.
const TIMEOUT_MS: u32 = 5 * WRITE_TIMEOUT_MS;
/// Maximum number of keys to recheck. Beyond that, it is only known that the listings differ.
const SUSPECTS_MAX: usize = 1_000;
/// Request indexes per key: one for each replica.
const REQUESTS_PER_ITEM: usize = REPLICA_SET_MAX;
/// Listings after which a comparison of contents ends at the next hash slot, to stay within its
/// timeout.
const LISTINGS_MAX: u32 = if cfg!(test) { 1 } else { 64 };

/// Which differences a comparison reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// All differences that are still there after a delay.
    Keys,
    /// Only differences that no write in flight explains. This comparison needs no delay, and its
    /// cursors are hash slots.
    Contents,
}

/// A key comparison that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct VerifyKeysOp {
    id: OperationId,
    origin: Origin,
    partition: PartitionId,
    /// Each replica's listing of the current range: keys with their dots, and where it stops.
    /// Its timer serves all stages.
    lists: Collector<List>,
    standings: Vec<Standing>,
    /// Keys that differed, with each replica's report from the recheck.
    suspects: BTreeMap<Key, Vec<Option<Holding>>>,
    stage: VerifyStage,
    equal_ms: u64,
    depth: Depth,
    /// Where the current range begins, and how many ranges have been listed.
    cursor: Token,
    listings: u32,
    /// The cursor of the reply.
    next: Option<PartitionId>,
}

type List = (BTreeMap<Key, Vec<Version>>, Option<Token>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VerifyStage {
    Listing,
    Settling,
    Asking,
}

impl Operation for VerifyKeysOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.lists.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::PageReply { items, next, refusal, .. })
                if self.stage == VerifyStage::Listing && self.lists.call_of(by).is_some() =>
            {
                if refusal.is_some() {
                    self.standings[by.request_index] = Standing::Rebuilding;
                }
                self.lists.update(by, CallState::of(refusal, (versions(items), next)));
            }
            Event::Answer(by, Message::ExplainReply { holding, .. }) => {
                let (index, by) = by.in_group(REQUESTS_PER_ITEM);
                if self.stage == VerifyStage::Asking
                    && self.lists.call_of(by).is_some()
                    && let Some(answers) = self.suspects.values_mut().nth(index)
                {
                    answers[by.request_index] = Some(holding);
                }
            }
            Event::Timer => return self.on_timer(cx),
            Event::ViewChange => self.drop_unreachable(cx.view),
            Event::Answer(..) | Event::RingChange => return Some(self),
        }
        self.advance(cx)
    }
}

impl VerifyKeysOp {
    /// Begins to compare the keys of a partition.
    pub(super) fn begin(
        cx: &mut Context<'_>,
        anti_entropy: &AntiEntropy,
        origin: Origin,
        deadline: Deadline,
        depth: Depth,
        from: PartitionId,
    ) -> Result<(), Fault> {
        let layout = cx.view.require_layout()?;
        let units = if depth == Depth::Contents { SLOTS } else { layout.partitions };
        let cursor = from.tokens(units).0;
        let partition = cursor.partition(layout.partitions);
        let next = partition.tokens(layout.partitions).1.0.checked_add(1);
        let next = next.map(|token| Token(token).partition(units));
        let replica_set = cx.view.replica_set(partition).ok_or_else(|| cx.view.no_cluster())?;
        let mut operation = Box::new(Self {
            id: cx.operations.open(),
            origin,
            partition,
            standings: vec![Standing::Equal; replica_set.len()],
            lists: Collector::of_all(replica_set.to_vec(), cx.now.mono, deadline),
            suspects: BTreeMap::new(),
            stage: VerifyStage::Listing,
            equal_ms: anti_entropy.equal_ms(cx.view, partition),
            depth,
            cursor,
            listings: 0,
            next,
        });
        operation.drop_unreachable(cx.view);
        if depth == Depth::Contents && replica_set.len() == 1 {
            operation.finish(cx);
        } else {
            cx.start(operation.id, operation, |operation, cx| operation.list(cx, cursor));
        }
        Ok(())
    }

    /// Whether a replica still takes part: it is reachable and answering.
    fn counts(&self, replica: usize) -> bool {
        matches!(self.standings[replica], Standing::Equal | Standing::Behind(_))
    }

    fn list(mut self: Box<Self>, cx: &mut Context<'_>, cursor: Token) -> Next<Self> {
        self.lists.wait(cx, Patience::Fixed(TIMEOUT_MS.into()));
        (self.cursor, self.listings) = (cursor, self.listings + 1);
        self.lists.iter_mut().for_each(|call| call.repeat(cx.now.mono));
        let partition = self.partition;
        self.send(cx, 0, |call| Message::AskDigests { call, partition, cursor });
        self.advance(cx)
    }

    /// A replica that becomes unreachable takes no further part, even if it comes back.
    fn drop_unreachable(&mut self, view: &ShardView) {
        for (standing, call) in self.standings.iter_mut().zip(self.lists.iter()) {
            if !view.reaches(call.node) {
                *standing = Standing::Silent;
            }
        }
    }

    /// Sends a request to each replica that takes part, with request indexes from `first` on.
    fn send(&self, cx: &mut Context<'_>, first: usize, message: impl Fn(CallId) -> Message) {
        for (replica, call) in
            self.lists.iter().enumerate().filter(|(index, _)| self.counts(*index))
        {
            cx.send(Seq(0), call.node, message(cx.operations.call(self.id, first + replica)));
        }
    }

    /// Starts the recheck, or times out silent replicas.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.stage == VerifyStage::Settling && !self.lists.deadline().has_passed(cx.now.mono) {
            return self.ask(cx);
        }
        for replica in 0..self.lists.len() {
            if self.counts(replica) && self.is_waited_for(replica) {
                self.standings[replica] = Standing::Silent;
            }
        }
        if self.lists.is_expired(cx.now.mono) {
            // The remaining keys were not compared, so no replica may be reported as equal.
            self.standings.iter_mut().for_each(|standing| *standing = Standing::Silent);
            return self.finish(cx);
        }
        self.advance(cx)
    }

    fn is_waited_for(&self, replica: usize) -> bool {
        match self.stage {
            VerifyStage::Listing => self.lists[replica].is_waiting(),
            VerifyStage::Settling => false,
            VerifyStage::Asking => self.suspects.values().any(|answers| answers[replica].is_none()),
        }
    }

    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let mut replicas = 0..self.lists.len();
        let is_open = replicas.any(|replica| self.counts(replica) && self.is_waited_for(replica));
        if is_open || self.stage == VerifyStage::Settling {
            return Some(self);
        }
        if self.stage == VerifyStage::Asking {
            self.count_differences();
            return self.finish(cx);
        }
        let next = self.find_suspects(cx.now.unix_ms);
        if let Some(next) = next {
            return self.list(cx, next);
        }
        if self.suspects.is_empty() {
            return self.finish(cx);
        }
        if self.depth == Depth::Contents {
            return self.ask(cx);
        }
        self.stage = VerifyStage::Settling;
        self.lists.wait(cx, Patience::Fixed(SETTLING_MS));
        Some(self)
    }

    /// Records the differing keys of this range. Returns the start of the next range.
    fn find_suspects(&mut self, unix_ms: u64) -> Option<Token> {
        let counted = self.lists.iter().enumerate().filter(|(replica, _)| self.counts(*replica));
        let lists: Vec<_> = counted.filter_map(|(at, call)| Some((at, call.answer()?))).collect();
        let next = lists.iter().filter_map(|(_, (_, next))| *next).min();
        let may_stop = self.depth == Depth::Contents && self.listings >= LISTINGS_MAX;
        let stop = next.map(Token::slot).filter(|&slot| may_stop && slot > self.cursor.slot());
        let end = stop.map(|slot| Token::of_slot(slot).0).or(next);
        let keys = lists.iter().flat_map(|(_, (keys, _))| keys.keys());
        let keys: BTreeSet<&Key> =
            keys.filter(|key| end.is_none_or(|end| key.token < end)).collect();
        for key in keys {
            let held =
                lists.iter().map(|(_, (keys, _))| keys.get(key).map_or(&[][..], Vec::as_slice));
            let held: Vec<&[Version]> = held.collect();
            if held.windows(2).all(|pair| pair[0] == pair[1]) {
                continue;
            }
            // Replicas remove an expired value at different times, and without a write.
            let expires = |version: &Version| has_expired(version.expiry_ms, unix_ms + SETTLING_MS);
            let mut is_counted =
                self.depth == Depth::Contents && held.iter().copied().flatten().any(expires);
            for ((replica, _), mine) in lists.iter().zip(&held) {
                if contents::has_other_value(mine, &held) {
                    self.standings[*replica] =
                        Standing::Behind(self.standings[*replica].lacks() + 1);
                    is_counted = true;
                }
            }
            if !is_counted && self.suspects.len() < SUSPECTS_MAX {
                self.suspects.insert(key.clone(), vec![None; self.lists.len()]);
            }
        }
        self.next = stop.map(PartitionId).or(self.next);
        next.filter(|_| stop.is_none())
    }

    fn ask(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.stage = VerifyStage::Asking;
        self.lists.wait(cx, Patience::Fixed(TIMEOUT_MS.into()));
        for (index, key) in self.suspects.keys().enumerate() {
            let ask = |call| Message::Explain { call, partition: self.partition, key: key.clone() };
            self.send(cx, index * REQUESTS_PER_ITEM, ask);
        }
        self.advance(cx)
    }

    /// Counts, for each replica, the keys on which it is behind.
    fn count_differences(&mut self) {
        for answers in self.suspects.values() {
            for (replica, answer) in answers.iter().enumerate() {
                let others = answers.iter().flatten();
                let is_behind = answer.as_ref().is_some_and(|mine| match self.depth {
                    Depth::Keys => others.clone().any(|other| is_behind(mine, other)),
                    Depth::Contents => contents::has_other_siblings(mine, others.clone()),
                });
                if is_behind {
                    self.standings[replica] = Standing::Behind(self.standings[replica].lacks() + 1);
                }
            }
        }
        let is_equal = self.standings.iter().all(|standing| *standing == Standing::Equal);
        if is_equal && self.depth == Depth::Keys && self.suspects.len() >= SUSPECTS_MAX {
            // More keys may differ, and those were not rechecked.
            self.standings.fill(Standing::Silent);
        }
    }

    fn finish(&self, cx: &mut Context<'_>) -> Next<Self> {
        let standings = self.standings.iter().copied();
        let compared = compared(cx, self.partition, self.equal_ms, &self.lists, standings);
        let reply = Reply::Verified(Verified { partitions: vec![compared], next: self.next });
        cx.finish(self.origin, reply)
    }
}

/// The versions of the keys in a listing.
fn versions(items: Vec<(Key, Object)>) -> BTreeMap<Key, Vec<Version>> {
    let held = items.into_iter().filter(|(_, object)| !object.entries.is_empty());
    held.map(|(key, object)| (key, object.entries.into_iter().map(Version::of).collect()))
        .collect_map()
}

/// The report on a partition, whose replicas were last known to be equal at `equal_ms`.
pub(super) fn compared<A>(
    cx: &Context<'_>,
    partition: PartitionId,
    equal_ms: u64,
    replicas: &Collector<A>,
    standings: impl Iterator<Item = Standing>,
) -> Compared {
    let replicas = replicas.iter().map(|call| cx.view.name(call.node)).zip(standings).collect();
    let compared = Compared { partition, equal_ms, replicas };
    if compared.is_equal() { Compared { equal_ms: cx.now.unix_ms, ..compared } } else { compared }
}

/// The request for a page of a replica's keys with their values.
pub(crate) fn listing(call: CallId, partition: PartitionId, cursor: Token) -> Message {
    let scan = full_page(BucketId(0), cursor, true);
    Message::Page { call, partition, scan, of: PageOf::Replica, left_ms: TIMEOUT_MS }
}

/// Whether a replica has never seen a version that another holds, holds a version that the other
/// has superseded, or cannot read its own record. Equal clocks with different siblings mean that
/// one of the two lost data; there is no way to tell which, so both count as behind.
fn is_behind(mine: &Holding, other: &Holding) -> bool {
    let Holding::Versions { siblings: mine, vector_clock: known, .. } = mine else { return true };
    let Holding::Versions { siblings: theirs, vector_clock, .. } = other else { return false };
    let beyond = |held: &[(Dot, Hlc, u64)], other: &[(Dot, Hlc, u64)]| -> Vec<Dot> {
        let dots = held.iter().map(|sibling| sibling.0);
        dots.filter(|&dot| other.iter().all(|sibling| sibling.0 != dot)).collect()
    };
    let (lacked, stale) = (beyond(theirs, mine), beyond(mine, theirs));
    let is_torn = known == vector_clock && lacked.len() + stale.len() > 0;
    is_torn
        || lacked.into_iter().any(|dot| !known.covers(dot))
        || stale.into_iter().any(|dot| vector_clock.covers(dot))
}
