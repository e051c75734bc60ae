//! Key-by-key anti-entropy. It runs when the clocks show missing events whose keys no replica can
//! name, and when this replica has lost an unknown part of a partition.
//!
//! Range by range, in ring order, each replica lists its keys and dots without values. Keys that
//! differ are read from the other replicas, merged and stored. Finally this replica adopts the
//! clocks that the others had at the start, because it now holds everything they cover (rule R2).
//! After corruption it becomes Ready again once it has heard from enough Ready replicas to
//! intersect every majority (rule R5), or from all replicas: if several lost data, the union of
//! what they still hold is all that can be known.
//!
//! One replica, the source, adds the values that are missing here to its listing, so they need no
//! read of their own. Each key's name is needed only once: in a rebuild the source gives the names,
//! and otherwise this replica does. The other listings are abridged (`protocol/listing.rs`).
//!
//! For a corrupt record, often only the token is known. Then only that token is compared, against
//! all other replicas, and only keys are adopted, not clocks.
//!
//! A rebuild also needs enough replicas of its own site to meet every majority there. If this
//! replica has a version that the others do not know, it compares with every holder of the
//! partition, because any of them may know what that version replaced. A write that only this node
//! held survives, but may appear beside the value that it replaced. A delete that only this node
//! acknowledged may be undone, because its clock now has gaps.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use super::listing::{List, lost_removals, shorten, with_unnamed_keys};
use super::push::{KEYS_MAX, MESSAGE_BYTES};
use super::{AntiEntropy, FinishedComparison};
use crate::api::convergent::chunks::{CHUNK_BUCKET, chunk_owner};
use crate::api::{Cause, Scan};
use crate::causality::{Dot, NodeId, Object, PartitionClock, reconcile};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::WRITE_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Responder};
use crate::shard::protocol::listing::{AbridgedKey, Body, Listing};
use crate::shard::protocol::message::listed_bytes;
use crate::shard::protocol::{
    ACCEPTOR_BUCKET, Message, Nack, PageOf, ReadAnswer, ReplicaItem, Seq, Standing, UNDO_BUCKET,
};
use crate::shard::replica::{Duty, Partition};
use crate::shard::replication::ring::transfer;
use crate::shard::replication::serve::range_read::full_page;
use crate::time::Mono;

/// Maximum number of keys being merged at once.
const WINDOW: usize = 32;
/// With another site, the window grows up to this many keys, ...
const REMOTE_WINDOW: usize = 512;
/// ... as long as objects like the largest one so far would total at most this many bytes.
const REMOTE_WINDOW_BYTES: usize = 1024 * 1024;
/// The keys of a range within one site. A range is merged in one step, during which requests wait.
const NEAR_RANGE_KEYS: u16 = 256;
/// Inactivity timeout in milliseconds. A listing may have to be read from a slow disk.
const TIMEOUT_MS: u32 = 5 * WRITE_TIMEOUT_MS;
/// Request indexes per request group: one for each holder, including this one.
const REQUESTS_PER_GROUP: usize = 32;
/// Number of request groups that fit in the request index. Group 0 is for listings.
const GROUPS: usize = 65_536 / REQUESTS_PER_GROUP;
/// The index of the replica that lists values in a bulk copy.
const SOURCE: usize = 1;

/// What a key comparison covers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope<'a> {
    /// A partition in which this replica lacks events.
    Partition,
    /// A partition that was lost, or that a ring change asks for.
    Transfer,
    /// One corrupt token, with the keys that were seen at it.
    Token(Token, &'a BTreeSet<Key>),
}

/// A key comparison that is waiting for responses.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent of one another")]
pub(crate) struct KeyCompareOp {
    id: OperationId,
    partition: PartitionId,
    /// This node, followed by the replicas that it compares with.
    replicas: Vec<NodeId>,
    /// Whether `replicas` is the whole replica set, which is required to repair a corrupt record.
    has_all_replicas: bool,
    /// The corrupt token, if only that token is compared.
    only: Option<Token>,
    /// Indexes of the replicas that are rebuilding too. They report only their surviving data.
    rebuilding: BTreeSet<usize>,
    /// Whether another replica holds a value for any listed or merged key.
    is_claimed: bool,
    /// The start of the current range.
    from: Token,
    /// Whether the first range has been listed. The clocks sent with it are the ones to adopt.
    has_begun: bool,
    /// Each replica's listing of the current range.
    lists: Vec<Option<List>>,
    /// Differing keys that are still to be merged.
    left: VecDeque<Key>,
    /// Differing chunks, which are merged once their heads are.
    chunks: Vec<Key>,
    /// Keys being merged, by request group.
    merging: BTreeMap<usize, Merging>,
    /// The size of the largest object that was read, in bytes.
    largest_bytes: usize,
    group: usize,
    /// The request group of the listing requests of the current range.
    listing: usize,
    /// Whether this is the copy of a partition that was lost, or that a ring change asks for.
    is_transfer: bool,
    /// Whether a listing may include values: the partition is being rebuilt.
    may_be_bulk: bool,
    /// Whether the first of the other replicas lists its values too, because many keys of the last
    /// range were missing here. They are then written without a read of their own.
    is_bulk: bool,
    /// Whether this replica has a clock, so that the source can list just the values that it lacks.
    is_delta: bool,
    /// The most keys in a listing without values, if that is less than a whole range.
    limit: u16,
    /// The keys that are being written straight from a listing, by request group.
    copying: BTreeMap<usize, Vec<Key>>,
    /// When the rate limit allows the next range.
    resume: Option<Mono>,
    /// The join of the other replicas' clocks when the first range was listed.
    known: PartitionClock,
    /// The dots of the keys found on this replica that `known` lacks.
    held: PartitionClock,
    deadline: Mono,
}

/// A differing key that is being merged.
#[derive(Debug)]
struct Merging {
    key: Key,
    merged: Object,
    /// The versions that any of the other replicas holds.
    seen: BTreeSet<Dot>,
    /// Replicas that have not sent their object yet.
    asked: BTreeSet<usize>,
    /// Whether some replica was sure of its answer, so that an absent key is really absent.
    is_certain: bool,
}

impl AntiEntropy {
    /// Clears the comparison state of a partition.
    fn clear_comparison(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        self.comparing.remove(&partition);
        if let Some(owned) = cx.partitions.owned_mut(partition) {
            owned.comparison = None;
        }
    }
}

impl Operation for KeyCompareOp {
    type Owner = AntiEntropy;

    fn wake(&self) -> Mono {
        self.resume.unwrap_or(self.deadline)
    }

    fn step(
        self: Box<Self>,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, Message::PageReply { items, known, next, refusal, .. }) => {
                let listing = Listing { items, abridged: Vec::new(), known, next };
                let has_values = self.is_bulk;
                self.on_page(cx, anti_entropy, by, refusal.map_or(Ok(listing), Err), has_values)
            }
            Event::Answer(by, Message::Listing(message)) => match message.body {
                Body::Answer(listing) => self.on_page(cx, anti_entropy, by, Ok(listing), true),
                Body::Ask { .. } => Some(self),
            },
            Event::Answer(by, Message::ReadReply { answer, .. }) => {
                self.on_read(cx, anti_entropy, by.request_index, answer)
            }
            Event::Answer(by, Message::ReplicateAck { refusal, .. }) if cx.view.is_me(by.from) => {
                self.on_ack(cx, anti_entropy, by.request_index, refusal)
            }
            Event::Timer if self.resume.is_some() => Some(Box::new(self.list(cx))),
            Event::ViewChange if self.replicas.iter().all(|&node| cx.view.reaches(node)) => {
                Some(self)
            }
            // A participant is silent or unreachable, or may no longer be the right one.
            Event::Timer | Event::ViewChange | Event::RingChange => self.give_up(cx, anti_entropy),
            Event::Answer(..) => Some(self),
        }
    }
}

impl KeyCompareOp {
    /// Starts comparing a partition, or one corrupt token in it, with `others`.
    pub(super) fn begin(
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        partition: PartitionId,
        scope: Scope<'_>,
        others: &[NodeId],
    ) {
        let (Some(me), Some(layout)) = (cx.view.me(), cx.view.layout()) else { return };
        let only = if let Scope::Token(token, keys) = scope { Some((token, keys)) } else { None };
        let from = only.map_or(partition.tokens(layout.partitions).0, |(token, _)| token);
        let is_heard = |node: &NodeId| {
            *node == me || others.contains(node) || transfer::is_dead(cx.view, *node)
        };
        let has_all_replicas = only.is_some() || cx.view.replicas(partition).iter().all(is_heard);
        let is_transfer = matches!(scope, Scope::Transfer);
        let is_lost = cx.partitions.owned(partition).is_some_and(Partition::is_rebuilding);
        let is_bulk = is_transfer && is_lost;
        let comparing = Self {
            id: cx.operations.open(),
            partition,
            replicas: [&[me], others].concat(),
            has_all_replicas,
            only: only.map(|(token, _)| token),
            from,
            left: only.into_iter().flat_map(|(_, keys)| keys).cloned().collect(),
            is_transfer,
            may_be_bulk: is_bulk,
            is_bulk,
            is_delta: only.is_none() && !is_lost,
            limit: u16::MAX,
            deadline: cx.now.mono,
            ..Self::default()
        };
        anti_entropy.comparing.insert(partition);
        let comparing = comparing.list(cx);
        cx.wait(comparing.id, Some(Box::new(comparing)));
    }

    /// Records a replica's listing of the current range. `has_values` applies only to the source.
    fn on_page(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        by: Responder,
        page: Result<Listing, Nack>,
        has_values: bool,
    ) -> Next<Self> {
        let (group, Responder { request_index, from }) = by.in_group(REQUESTS_PER_GROUP);
        let is_awaited =
            group == self.listing && matches!(self.lists.get(request_index), Some(None));
        if self.replicas.get(request_index) != Some(&from) || !is_awaited {
            return Some(self);
        }
        if matches!(page, Err(Nack::Rebuilding | Nack::CorruptRecord)) {
            // That replica is rebuilding too, and will announce when it has finished.
            cx.repairs.refused.insert(self.partition);
        }
        let Ok(listing) = page else { return self.give_up(cx, anti_entropy) };
        let Listing { items, abridged, known, .. } = &listing;
        self.progress(cx);
        if request_index > 0 && !self.has_begun && self.only.is_none() {
            let owned = cx.partitions.owned_mut(self.partition);
            let Some(comparison) = owned.and_then(|owned| owned.comparison.as_mut()) else {
                return self.give_up(cx, anti_entropy);
            };
            comparison.learn(&known.bases());
            self.known.join(known);
            // A replica with an empty clock has no record that could be corrupt.
            if known.is_empty() {
                self.rebuilding.insert(request_index);
            }
        }
        if request_index > 0 {
            let bytes = items.iter().map(|(key, object)| listed_bytes(key, object)).sum::<usize>()
                + abridged.iter().map(AbridgedKey::bytes).sum::<usize>();
            cx.repairs.rate_limit.spend(cx.now.mono, MESSAGE_BYTES + bytes);
        }
        // A corrupt record that is still in the cache shows no difference, so no key is merged.
        if !planted(Bug::CachedRotTakenForAbsent) {
            self.is_claimed |=
                request_index > 0 && items.iter().any(|(_, object)| !object.entries.is_empty());
        }
        // A replica that is rebuilding names no clock, and cannot vouch for its contexts.
        let is_complete = has_values && request_index == SOURCE && !known.is_empty();
        self.lists[request_index] = Some(List::new(listing, is_complete));
        if !self.has_all_listings(cx) {
            return Some(self);
        }
        self.has_begun = true;
        if self.finds_orphans(cx) {
            return self.give_up(cx, anti_entropy);
        }
        if let Some(owned) = cx.partitions.owned_mut(self.partition).filter(|_| self.only.is_none())
        {
            let sources: Vec<_> = self.lists.iter().flatten().skip(1).collect();
            owned.disputes.add(lost_removals(&sources).cloned());
        }
        self.find_differences(cx);
        self.copy_listed(cx);
        self.advance(cx, anti_entropy)
    }

    /// Merges a replica's object for a differing key.
    fn on_read(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        request_index: usize,
        answer: ReadAnswer,
    ) -> Next<Self> {
        let (group, replica) =
            (request_index / REQUESTS_PER_GROUP, request_index % REQUESTS_PER_GROUP);
        let Some(merging) = self.merging.get_mut(&group) else { return Some(self) };
        if !merging.asked.remove(&replica) {
            return Some(self);
        }
        merging.is_certain |= matches!(answer, ReadAnswer::Object(_));
        let object = match answer {
            ReadAnswer::Object(object) => object,
            // The replica's surviving data, which makes no further causal claim.
            ReadAnswer::Unknown(left)
                if self.only.is_some() || self.rebuilding.contains(&replica) =>
            {
                left
            }
            ReadAnswer::Unknown(_) | ReadAnswer::Digest(_) | ReadAnswer::Refused(_) => {
                return self.give_up(cx, anti_entropy);
            }
        };
        let bytes = MESSAGE_BYTES + listed_bytes(&merging.key, &object);
        cx.repairs.rate_limit.spend(cx.now.mono, bytes);
        self.largest_bytes = self.largest_bytes.max(bytes);
        merging.seen.extend(object.dots());
        merging.merged = reconcile(&merging.merged, &object);
        self.progress(cx);
        self.store(cx, group);
        Some(self)
    }

    /// Handles the local acknowledgement or refusal of a merged object.
    fn on_ack(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        request_index: usize,
        refusal: Option<Nack>,
    ) -> Next<Self> {
        let group = request_index / REQUESTS_PER_GROUP;
        if let Some(keys) = self.copying.remove(&group) {
            // One key can get the whole message refused, so the keys are then merged one by one.
            self.left.extend(keys.into_iter().filter(|_| refusal.is_some()));
        } else if self.merging.remove(&group).is_none() {
            return Some(self);
        } else if refusal.is_some_and(|why| why != Nack::CorruptRecord) {
            // A corrupt record reports itself as corrupt, so the clock may safely run ahead of it.
            return self.give_up(cx, anti_entropy);
        }
        self.progress(cx);
        self.advance(cx, anti_entropy)
    }

    fn next_group(&mut self) -> usize {
        self.group = self.group % (GROUPS - 1) + 1;
        self.group
    }

    /// Merges the differing keys that the source has listed with their values, if it knows as much
    /// about them as any other replica. A rebuild takes only absent keys in this way. The remaining
    /// keys are read one by one.
    fn copy_listed(&mut self, cx: &mut Context<'_>) {
        let (range_end, settled) = (self.range_end(), self.settled_events(cx));
        let Some(owned) = cx.partitions.owned_mut(self.partition) else { return };
        let mut clock = self.known.bases();
        clock.join(&owned.clock().bases());
        let ([Some(mine), Some(source), others @ ..], Some(comparison)) =
            (self.lists.as_mut_slice(), &mut owned.comparison)
        else {
            return;
        };
        let listed = source.keys();
        self.limit = u16::MAX;
        if !source.is_complete {
            // A resumed copy first passes the keys that are already here, and then meets missing
            // ones.
            let missing = source.items.iter().filter(|(key, _)| mine.get(key).is_none()).count();
            self.is_bulk =
                self.may_be_bulk && !self.rebuilding.contains(&SOURCE) && 4 * missing >= listed;
            return;
        }
        let mut items = Vec::with_capacity(self.left.len());
        for key in mem::take(&mut self.left) {
            let is_best = |object: &&mut Object| {
                let mut theirs = others.iter().flatten();
                !theirs.any(|list| list.knows_more(&key, object, &self.known, &clock))
            };
            if (self.is_delta || mine.get(&key).is_none())
                && let Some(object) = source.get_mut(&key).filter(is_best)
            {
                comparison.expect_copy(&key);
                items.push(ReplicaItem::of_state(key, shorten(mem::take(object), &settled)));
            } else {
                self.left.push_back(key);
            }
        }
        self.is_bulk &= 4 * items.len() >= listed;
        // Large values make short ranges, and what the others list beyond a range is wasted.
        if (self.is_bulk || self.is_delta) && source.next == range_end {
            self.limit = u16::try_from(listed + listed / 8 + 1).unwrap_or(u16::MAX);
        }
        // A merge needs all the records that it replaces in memory at once.
        let keys_max = if self.is_delta { KEYS_MAX } else { usize::MAX };
        let mut rest = items.into_iter();
        while !rest.as_slice().is_empty() {
            let items: Vec<ReplicaItem> = rest.by_ref().take(keys_max).collect();
            let group = self.next_group();
            self.copying.insert(group, items.iter().map(|item| item.key.clone()).collect());
            let call = cx.operations.call(self.id, group * REQUESTS_PER_GROUP);
            let merge = Message::merge(call, self.partition, TIMEOUT_MS, items, Cause::Comparison);
            cx.send_local(Seq(0), merge);
        }
    }

    /// In a copy of the partition, the events that every other replica has and that this one will
    /// adopt. There are none unless all have listed the range.
    fn settled_events(&self, cx: &Context<'_>) -> PartitionClock {
        let hears = |node: &NodeId| self.replicas.contains(node);
        if !self.may_be_bulk || !cx.view.replicas(self.partition).iter().all(hears) {
            return PartitionClock::new();
        }
        let lists = self.lists.iter().flatten().skip(1);
        lists.fold(self.known.clone(), |common, list| common.common(&list.known))
    }

    fn give_up(self, cx: &mut Context<'_>, anti_entropy: &mut AntiEntropy) -> Next<Self> {
        anti_entropy.clear_comparison(cx, self.partition);
        if let Some(token) = self.only {
            let keys =
                self.left.into_iter().chain(self.merging.into_values().map(|merging| merging.key));
            cx.repairs.corrupt.entry(token).or_default().extend(keys);
            // The rounds of an idle shard have stopped by the time that a comparison times out.
            if !cx.repairs.refused.contains(&self.partition) {
                cx.repairs.wake(cx.now.mono);
            }
        }
        None
    }

    fn progress(&mut self, cx: &Context<'_>) {
        self.deadline = cx.now.mono.plus_ms(u64::from(TIMEOUT_MS));
    }

    /// Requests every participant's listing from the start of the current range.
    fn list(mut self, cx: &mut Context<'_>) -> Self {
        self.resume = cx.repairs.rate_limit.wait(cx.now.mono).filter(|_| self.only.is_none());
        if self.resume.is_some() {
            return self;
        }
        self.progress(cx);
        self.listing = self.next_group();
        self.lists = self.replicas.iter().map(|_| None).collect();
        // Track local writes from now on: this replica lists its keys before the others do.
        if self.only.is_none()
            && let Some(owned) = cx.partitions.owned_mut(self.partition)
        {
            owned.comparison.get_or_insert_default().begin_range();
        }
        let may_abridge = self.only.is_none();
        for index in 0..self.replicas.len() {
            let is_abridged = may_abridge && (index > SOURCE || index == SOURCE && self.is_delta);
            self.ask_for_listing(cx, index, is_abridged);
        }
        self
    }

    fn ask_for_listing(&self, cx: &mut Context<'_>, index: usize, is_abridged: bool) {
        let (partition, node) = (self.partition, self.replicas[index]);
        let owned = cx.partitions.owned(partition);
        let hears_all = self.has_all_replicas && owned.is_some_and(Partition::is_rebuilding);
        let is_replica = !self.is_transfer || cx.view.replicas(partition).contains(&node);
        let of = match self.only {
            Some(_) => PageOf::Token,
            None if index > 0 && (hears_all || !is_replica) => PageOf::Remains,
            None => PageOf::Replica,
        };
        let values = index == SOURCE && (self.is_bulk || is_abridged);
        let is_near = self.replicas[1..].iter().all(|&node| cx.view.is_near(node));
        let range = cx.repairs.range_keys.min(if is_near { NEAR_RANGE_KEYS } else { u16::MAX });
        let limit = if values { range } else { range.min(self.limit) };
        let scan = Scan { limit: limit.into(), ..full_page(BucketId(0), self.from, values) };
        let call = cx.operations.call(self.id, self.listing * REQUESTS_PER_GROUP + index);
        let message = if is_abridged {
            // This clock only selects the values to send, so it need not be durable.
            let seen = owned.filter(|_| values).map(|owned| owned.clock().clone());
            Body::Ask { partition, scan, of, left_ms: TIMEOUT_MS, seen }.into_message(call)
        } else {
            Message::Page { call, partition, scan, of, left_ms: TIMEOUT_MS }
        };
        // This replica's own vote may stay open until the record is repaired.
        let awaits_votes = self.only.is_some() && index > 0;
        cx.send(Seq(0), node, message.settled_if(awaits_votes));
    }

    /// Whether all listings of the range are here. One that has abridged a key which only its
    /// replica holds is requested again in full.
    fn has_all_listings(&mut self, cx: &mut Context<'_>) -> bool {
        if self.lists.iter().any(Option::is_none) {
            return false;
        }
        let unusable = with_unnamed_keys(&self.lists, self.range_end());
        for &index in &unusable {
            self.lists[index] = None;
            self.ask_for_listing(cx, index, false);
        }
        unusable.is_empty()
    }

    /// The first token after the range that all replicas have listed; `None` at the end of the
    /// partition.
    fn range_end(&self) -> Option<Token> {
        self.lists.iter().flatten().filter_map(|list| list.next).min()
    }

    /// Whether a rebuild must start again with every holder, because this range has a version that
    /// lost its context and that none of the sources knows. Passed on, it would become a sibling of
    /// what it replaced, and no clock would show that to a holder that knows better.
    fn finds_orphans(&self, cx: &mut Context<'_>) -> bool {
        let (Some(Some(mine)), Some(owned)) =
            (self.lists.first(), cx.partitions.owned_mut(self.partition))
        else {
            return false;
        };
        let is_unknown = |object: &Object| object.dots().any(|dot| !self.known.contains(dot));
        let mut remains = self.rebuilding.iter().filter_map(|&index| self.lists[index].as_ref());
        let is_orphan = |(key, object): &(Key, Object)| {
            (owned.has_lost_context(key.token) || owned.disputes.contains(key))
                && is_unknown(object)
        };
        // The sources may have been full when this node purged its former copy (`ring/purge.rs`).
        let lacks_claimed = || {
            if planted(Bug::RegainedCopyIncomplete) {
                return false;
            }
            let claimed = owned.rebuild().and_then(|rebuild| rebuild.claimed.as_ref());
            claimed.is_some_and(|claimed| self.known.lacks(claimed) > 0)
        };
        let mut finds = owned.is_rebuilding()
            && !transfer::living_holders(cx.view, self.partition)
                .all(|node| self.replicas.contains(&node))
            && (mine.items.iter().any(is_orphan)
                || lacks_claimed()
                || remains.any(|list| list.items.iter().any(|(_, object)| is_unknown(object))));
        if planted(Bug::RebuildKeepsOrphans) {
            finds = false;
        }
        sometimes!("a rebuild waited for every holder", finds);
        if finds {
            owned.rebuild_from_all_holders();
        }
        finds
    }

    /// Finds the keys about which another replica knows more than this one.
    fn find_differences(&mut self, cx: &Context<'_>) {
        let range_end = self.range_end();
        let mut lists = self.lists.iter().flatten();
        let Some(mine) = lists.next() else { return };
        let is_listed = |key: &Key| range_end.is_none_or(|range_end| key.token < range_end);
        // The bases that this replica will have once it adopts the other replicas' clocks.
        let mut clock = self.known.bases();
        let Some(owned) = cx.partitions.owned(self.partition) else { return };
        clock.join(&owned.clock().bases());
        let nothing = Object::default();
        let differs = |key: &Key, here: &Object| {
            !here.ctx.is_empty() && owned.has_lost_context(key.token)
                || lists.clone().any(|theirs| theirs.knows_more(key, here, &self.known, &clock))
        };
        let held = mine.items.iter().filter(|(key, here)| is_listed(key) && differs(key, here));
        let absent = lists.clone().flat_map(|theirs| &theirs.items).filter(|(key, there)| {
            is_listed(key)
                && mine.get(key).is_none()
                && (!there.entries.is_empty() || differs(key, &nothing))
        });
        let mut differing: BTreeSet<Key> = held.chain(absent).map(|(key, _)| key.clone()).collect();
        let dots = mine.items.iter().flat_map(|(_, object)| object.dots());
        dots.filter(|&dot| !self.known.contains(dot)).for_each(|dot| self.held.add(dot));
        // A member that is shown before its head has arrived would outlast a DEL.
        if self.only.is_none() && owned.may(Duty::BeSource) {
            self.chunks = differing.extract_if(.., |key| key.bucket == CHUNK_BUCKET).collect();
            differing.extend(self.chunks.iter().filter_map(chunk_owner));
        }
        if planted(Bug::ClockBeforeData) {
            differing.clear();
        }
        differing.retain(|key| !self.left.contains(key));
        self.left.extend(differing);
    }

    /// Merges the rest of the current range, then moves on to the next.
    fn advance(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
    ) -> Next<Self> {
        let is_far = self.replicas.iter().any(|&node| !cx.view.is_near(node));
        let fitting = REMOTE_WINDOW_BYTES.checked_div(self.largest_bytes).filter(|_| is_far);
        let window = fitting.map_or(WINDOW, |keys| keys.clamp(WINDOW, REMOTE_WINDOW));
        loop {
            while self.merging.len() < window
                && let Some(key) = self.left.pop_front()
            {
                // These records may be put during a comparison, and no other node's will do.
                if ![ACCEPTOR_BUCKET, UNDO_BUCKET].contains(&key.bucket) {
                    self.ask(cx, key);
                }
            }
            if !self.merging.is_empty() || !self.copying.is_empty() {
                return Some(self);
            }
            if !self.chunks.is_empty() {
                self.left.extend(mem::take(&mut self.chunks));
                continue;
            }
            if let Some(token) = self.only {
                sometimes!("a corrupt token was repaired from all other replicas");
                // No replica had a value, so there was nothing to repair and nothing is missing.
                if !self.is_claimed {
                    cx.partitions.unclaimed.insert(token);
                }
                anti_entropy.clear_comparison(cx, self.partition);
                anti_entropy.repair_next_token(cx, token);
                if !anti_entropy.comparing.contains(&self.partition) {
                    // A peer whose rebuild met the corrupt record resumes when it gets this clock.
                    for &other in &self.replicas[1..] {
                        anti_entropy.send_clock(cx, (self.partition, other), true);
                    }
                }
                return None;
            }
            let range_end = self.range_end();
            let owned = cx.partitions.owned_mut(self.partition);
            let Some(comparison) = owned.and_then(|owned| owned.comparison.as_mut()) else {
                return self.give_up(cx, anti_entropy);
            };
            self.left.extend(comparison.end_range(range_end));
            if !self.left.is_empty() {
                sometimes!("a key was put while it was compared");
                continue;
            }
            let Some(next) = range_end else { break };
            self.from = next;
            return Some(Box::new(self.list(cx)));
        }
        self.finish(cx, anti_entropy);
        None
    }

    /// Requests a key's object from every other participant.
    fn ask(&mut self, cx: &mut Context<'_>, key: Key) {
        self.next_group();
        for (replica, &node) in self.replicas.iter().enumerate().skip(1) {
            let call = cx.operations.call(self.id, self.group * REQUESTS_PER_GROUP + replica);
            let message = Message::read_object(call, self.partition, key.clone(), TIMEOUT_MS);
            cx.send(Seq(0), node, message);
        }
        let asked = (1..self.replicas.len()).collect();
        let (merged, seen) = (Object::default(), BTreeSet::new());
        self.merging.insert(self.group, Merging { key, merged, seen, asked, is_certain: false });
    }

    /// Stores a merged key once every participant has sent its object.
    fn store(&mut self, cx: &mut Context<'_>, group: usize) {
        let Some(merging) = self.merging.get_mut(&group).filter(|merging| merging.asked.is_empty())
        else {
            return;
        };
        let (key, object) = (merging.key.clone(), mem::take(&mut merging.merged));
        self.is_claimed |= !object.entries.is_empty();
        // No client could overwrite an internal record, so that one is given up at once.
        let mut has_source =
            merging.is_certain || !object.entries.is_empty() || key.bucket.is_internal();
        if planted(Bug::LostKeyRepairedAsAbsent) {
            has_source = true;
        }
        let may_replace = self.only.is_none_or(|token| cx.repairs.may_replace(token, has_source));
        let owned = cx.partitions.owned_mut(self.partition);
        if let Some(comparison) = owned.and_then(|owned| owned.comparison.as_mut()) {
            comparison.expect_copy(&key);
        }
        // This replica may have passed on a version that the repair removes, or another one may
        // still hold it. With its dot named, the removal becomes an event, which anti-entropy
        // spreads.
        let listed = self.lists.iter().flatten().next().filter(|_| self.only.is_some());
        let held = listed.and_then(|list| list.get(&key));
        let stale =
            merging.seen.iter().filter(|&&dot| self.only.is_some() && object.supersedes(dot));
        let dots = held.into_iter().flat_map(Object::dots).chain(stale.copied()).collect();
        let message = Message::Replicate {
            call: cx.operations.call(self.id, group * REQUESTS_PER_GROUP),
            partition: self.partition,
            left_ms: TIMEOUT_MS,
            items: vec![ReplicaItem { key, object, dots, stamp: None }],
            repair: self.has_all_replicas && may_replace,
            standing: Standing::Durable,
            cause: Cause::Comparison,
        };
        cx.send_local(Seq(0), message);
    }

    /// Adopts the other replicas' clocks, now that all keys are merged and durable.
    fn finish(mut self: Box<Self>, cx: &mut Context<'_>, anti_entropy: &mut AntiEntropy) {
        let owned = cx.partitions.owned_mut(self.partition).expect("it is owned, see above");
        sometimes!("a replica compared its keys with another one", owned.may(Duty::BeSource));
        sometimes!("a replica finished rebuilding after data loss", !owned.may(Duty::BeSource));
        let disputed = owned.disputes.take_for_repair();
        self.known.join(&self.held);
        cx.partitions.adopt(cx.table, self.partition, &self.known);
        for key in &disputed {
            cx.repairs.add_corrupt(cx.now.mono, key.token, Some(key));
        }
        anti_entropy.clear_comparison(cx, self.partition);
        // A peer that asked meanwhile probably has nothing more to give; if it has, it asks again.
        if let Some(node) = anti_entropy.requested.remove(&self.partition)
            && !self.replicas.contains(&node)
        {
            anti_entropy.send_clock(cx, (self.partition, node), true);
        }
        for &other in &self.replicas[1..] {
            anti_entropy.send_clock(cx, (self.partition, other), true);
            let peer = anti_entropy.pairs.entry((self.partition, other)).or_default();
            peer.is_merged = peer.merge_attempts > 0;
        }
        let sources = self.is_transfer.then(|| self.replicas[1..].to_vec());
        anti_entropy.finished = Some(FinishedComparison { partition: self.partition, sources });
    }
}
