//! Compares all keys of a partition with what other members hold, where clocks say that something
//! is missing here and nobody can name the keys; and where this replica lost an unknown part.
//!
//! Range by range, in the order of the ring: everybody lists keys and events without values; what
//! differs is read from the others, merged, and put here. In the end this replica takes over the
//! clock that they had at the beginning, for then it holds what that says (rule R2). After damage
//! it is Ready again, if it heard as many Ready members as meet every majority (rule R5), or all
//! members: where several have lost something, nobody knows more than what is left at all of them.
//!
//! Of a damaged record often only the token is known. Then that token alone is compared, with all
//! other members, and nothing is taken over but the keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use bytes::Bytes;

use crate::api::{Cause, Scan};
use crate::causality::{Dot, NodeId, Object, PartitionClock, VersionVector, merge};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::WRITE_TIMEOUT_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::dispatch::Operation;
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::{Message, Nack, PageOf, ReadAnswer, ReplicaItem};
use crate::shard::partition::Partition;
use crate::shard::{Seq, Shard, StepContext, Table};
use crate::time::Mono;

/// Keys that are merged at a time.
const WINDOW: usize = 32;
/// Longest time without any answer, in milliseconds: a list may have to be read from a slow disk.
const PATIENCE_MS: u32 = 5 * WRITE_TIMEOUT_MS;
/// Questions of one slot: one for each member of a row, this one included.
const MEMBERS: usize = 8;
/// Slots that question numbers have room for; the first one is for lists.
const SLOTS: usize = 65_536 / MEMBERS;

/// A comparison that waits for answers.
#[derive(Debug)]
pub(in crate::shard) struct KeyCompareOp {
    id: OperationId,
    partition: PartitionId,
    /// This node, then those that it compares itself with.
    members: Vec<NodeId>,
    /// Whether these are all members of the row, so that they can make good what is damaged here.
    is_of_all: bool,
    /// The damaged token, where it is only about that one.
    only: Option<Token>,
    /// Members that are being rebuilt themselves, by their numbers: they say what is left there.
    rebuilding: BTreeSet<usize>,
    /// Whether another member holds a value of a key that was merged.
    is_claimed: bool,
    /// Where the range begins.
    from: Token,
    /// Whether the first range is listed: what the others knew then is what counts.
    has_begun: bool,
    /// What each member holds in the range.
    lists: Vec<Option<List>>,
    /// Keys that differ.
    left: VecDeque<Key>,
    /// Keys that are being merged, by their slots.
    merging: BTreeMap<usize, Merging>,
    slot: usize,
    /// What the others knew when the first range was listed.
    known: PartitionClock,
    /// Events of the keys that were found here.
    held: PartitionClock,
    deadline: Mono,
}

/// What a member holds in a range.
#[derive(Debug)]
struct List {
    /// Objects as they are stored, without values: the context is what the clock does not say.
    items: BTreeMap<Key, Object>,
    /// The first token that is not in it; `None` = the partition is at its end.
    next: Option<Token>,
}

/// A key that differs.
#[derive(Debug)]
struct Merging {
    key: Key,
    merged: Object,
    /// Members that have not said yet what they hold.
    asked: BTreeSet<usize>,
}

impl Shard {
    /// Begins to compare a partition, or one damaged token of it, with some other members.
    pub(super) fn begin_comparing<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
        only: Option<(Token, &BTreeSet<Key>)>,
        others: &[NodeId],
    ) {
        let (Some(me), Some(layout)) = (self.me(), self.layout()) else { return };
        let from = only.map_or(partition.tokens(layout.partitions).0, |(token, _)| token);
        let is_of_all = layout.row(partition).len() == others.len() + 1;
        let comparing = KeyCompareOp {
            id: self.operations.open(),
            partition,
            members: [&[me], others].concat(),
            is_of_all,
            only: only.map(|(token, _)| token),
            rebuilding: BTreeSet::new(),
            is_claimed: false,
            from,
            has_begun: false,
            lists: Vec::new(),
            left: only.into_iter().flat_map(|(_, keys)| keys).cloned().collect(),
            merging: BTreeMap::new(),
            slot: 0,
            known: PartitionClock::new(),
            held: PartitionClock::new(),
            deadline: step.now.mono,
        };
        self.anti_entropy.comparing.insert(partition);
        let id = comparing.id;
        let comparing = comparing.list(self, step);
        self.wait(id, Some(Operation::KeyCompare(Box::new(comparing))));
    }

    /// Nobody compares the keys of a partition any more.
    fn end_comparing(&mut self, partition: PartitionId) {
        self.anti_entropy.comparing.remove(&partition);
        if let Some(owned) = self.partitions.owned_mut(partition) {
            owned.comparison = None;
        }
    }
}

impl KeyCompareOp {
    /// When it wants to be woken.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.deadline
    }

    /// A member lists what it holds, from where the range begins.
    pub(in crate::shard) fn on_page<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        (request_index, from): (usize, NodeId),
        (items, known, next): (Vec<(Key, Object)>, PartitionClock, Option<Token>),
        refusal: Option<Nack>,
    ) -> Option<Box<Self>> {
        if self.members.get(request_index) != Some(&from) || self.lists[request_index].is_some() {
            return Some(self);
        }
        if let Some(why) = refusal {
            if why == Nack::Rebuilding {
                // It is being rebuilt itself, and tells when that is over.
                shard.anti_entropy.refused.insert(self.partition);
            }
            return self.give_up(shard);
        }
        self.progress(step);
        if request_index > 0 && !self.has_begun && self.only.is_none() {
            let owned = shard.partitions.owned_mut(self.partition)?;
            let comparison = owned.comparison.as_mut().expect("it began with the first list");
            comparison.learn(&known.bases());
            self.known.join(&known);
            // Whoever knows no event has no record that could be damaged.
            if known.is_empty() {
                self.rebuilding.insert(request_index);
            }
        }
        self.lists[request_index] = Some(List { items: items.into_iter().collect(), next });
        if self.lists.iter().any(Option::is_none) {
            return Some(self);
        }
        self.has_begun = true;
        self.find_differences(shard);
        self.advance(shard, step)
    }

    /// A member says what it holds of a key that differs.
    pub(in crate::shard) fn on_read<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        request_index: usize,
        answer: ReadAnswer,
    ) -> Option<Box<Self>> {
        let (slot, member) = (request_index / MEMBERS, request_index % MEMBERS);
        let Some(merging) = self.merging.get_mut(&slot) else { return Some(self) };
        if !merging.asked.remove(&member) {
            return Some(self);
        }
        let object = match answer {
            ReadAnswer::Object(object) => object,
            // What is left there, and it claims nothing more.
            ReadAnswer::Unknown(left)
                if self.only.is_some() || self.rebuilding.contains(&member) =>
            {
                left
            }
            ReadAnswer::Unknown(_) | ReadAnswer::Digest(_) | ReadAnswer::Refused(_) => {
                return self.give_up(shard);
            }
        };
        merging.merged = merge(&merging.merged, &object);
        self.progress(step);
        self.store(shard, step, slot);
        Some(self)
    }

    /// What was merged is on stable storage here, or cannot be.
    pub(in crate::shard) fn on_ack<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        request_index: usize,
        refusal: Option<Nack>,
    ) -> Option<Box<Self>> {
        if self.merging.remove(&(request_index / MEMBERS)).is_none() {
            return Some(self);
        }
        match refusal {
            // A damaged record says that it is one, so its clock may know more.
            None | Some(Nack::Rebuilding) => {}
            Some(_) => return self.give_up(shard),
        }
        self.progress(step);
        self.advance(shard, step)
    }

    /// Nobody has answered for long.
    pub(in crate::shard) fn on_timer(self: Box<Self>, shard: &mut Shard) -> Option<Box<Self>> {
        self.give_up(shard)
    }

    /// Other nodes can be reached now than before.
    pub(in crate::shard) fn on_reach(self: Box<Self>, shard: &mut Shard) -> Option<Box<Self>> {
        let is_lost = self.members.iter().any(|&node| !shard.reaches(node));
        if is_lost { self.give_up(shard) } else { Some(self) }
    }

    fn give_up(self: Box<Self>, shard: &mut Shard) -> Option<Box<Self>> {
        shard.end_comparing(self.partition);
        if let Some(token) = self.only {
            let keys = self.left.into_iter().chain(self.merging.into_values().map(|it| it.key));
            shard.anti_entropy.damaged.entry(token).or_default().extend(keys);
        }
        None
    }

    fn progress<T: Table>(&mut self, step: &StepContext<'_, T>) {
        self.deadline = step.now.mono.plus_ms(u64::from(PATIENCE_MS));
    }

    /// Asks everybody what they hold, from where the range begins.
    fn list<T: Table>(mut self, shard: &mut Shard, step: &mut StepContext<'_, T>) -> Self {
        self.progress(step);
        self.lists = self.members.iter().map(|_| None).collect();
        // From now on it is noted what is put: this replica lists its keys before others do.
        if self.only.is_none()
            && let Some(owned) = shard.partitions.owned_mut(self.partition)
        {
            owned.comparison.get_or_insert_default().begin_range();
        }
        let owned = shard.partitions.owned(self.partition);
        let hears_all = self.is_of_all && owned.is_some_and(Partition::is_rebuilding);
        for (request_index, &node) in self.members.iter().enumerate() {
            let of = match self.only {
                Some(_) => PageOf::Token,
                None if hears_all && request_index > 0 => PageOf::Remains,
                None => PageOf::Replica,
            };
            let message = Message::Page {
                call: shard.operations.call(self.id, request_index),
                partition: self.partition,
                scan: Scan {
                    bucket: BucketId(0),
                    cursor: self.from,
                    limit: shard.anti_entropy.config.range_keys.into(),
                    prefix: Bytes::new(),
                    pattern: Bytes::new(),
                    values: false,
                },
                of,
                left_ms: PATIENCE_MS,
            };
            shard.send(step, Seq(0), node, message);
        }
        self
    }

    /// The first token behind the range that everybody has listed; `None` = there is none.
    fn end(&self) -> Option<Token> {
        self.lists.iter().flatten().filter_map(|list| list.next).min()
    }

    /// Finds the keys of which another member knows more than this replica.
    fn find_differences(&mut self, shard: &Shard) {
        let end = self.end();
        let mut lists = self.lists.iter().flatten();
        let Some(mine) = lists.next() else { return };
        let is_listed = |key: &&Key| end.is_none_or(|end| key.token < end);
        // What this replica will know of every key, once it has taken over what the others knew.
        let mut clock = self.known.bases();
        let Some(owned) = shard.partitions.owned(self.partition) else { return };
        clock.join(&owned.clock().bases());
        let nothing = Object::default();
        let mut differing = BTreeSet::new();
        for theirs in lists {
            for key in mine.items.keys().chain(theirs.items.keys()).filter(is_listed) {
                let here = mine.items.get(key).unwrap_or(&nothing);
                let there = theirs.items.get(key).unwrap_or(&nothing);
                let is_cut = !here.ctx.is_empty() && owned.is_cut(key.token);
                if is_cut || knows_more(there, here, &self.known, &clock) {
                    differing.insert(key.clone());
                }
            }
        }
        mine.items.values().flat_map(Object::dots).for_each(|dot| self.held.add(dot));
        differing.retain(|key| !planted(Bug::ClockBeforeData) && !self.left.contains(key));
        self.left.extend(differing);
    }

    /// Merges what is left of the range, then goes on with the next one.
    fn advance<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Box<Self>> {
        loop {
            while self.merging.len() < WINDOW
                && let Some(key) = self.left.pop_front()
            {
                self.ask(shard, step, key);
            }
            if !self.merging.is_empty() {
                return Some(self);
            }
            if let Some(token) = self.only {
                sometimes!("a damaged token was made good by all other members");
                // Where nobody had anything, nothing was made good, and nobody misses it.
                if !self.is_claimed {
                    shard.partitions.unclaimed.insert(token);
                }
                shard.end_comparing(self.partition);
                shard.make_next_good(step, token);
                return None;
            }
            let end = self.end();
            let owned = shard.partitions.owned_mut(self.partition)?;
            let comparison = owned.comparison.as_mut().expect("it began with the first list");
            self.left.extend(comparison.end_range(end));
            if !self.left.is_empty() {
                sometimes!("a key was put while it was compared");
                continue;
            }
            let Some(next) = end else { break };
            self.from = next;
            return Some(Box::new(self.list(shard, step)));
        }
        self.finish(shard, step);
        None
    }

    /// Asks every other member what it holds of a key.
    fn ask<T: Table>(&mut self, shard: &mut Shard, step: &mut StepContext<'_, T>, key: Key) {
        self.slot = self.slot % (SLOTS - 1) + 1;
        for (member, &node) in self.members.iter().enumerate().skip(1) {
            let message = Message::Read {
                call: shard.operations.call(self.id, self.slot * MEMBERS + member),
                partition: self.partition,
                key: key.clone(),
                full_up_to: u32::MAX,
                left_ms: PATIENCE_MS,
                session: None,
                write: None,
            };
            shard.send(step, Seq(0), node, message);
        }
        let asked = (1..self.members.len()).collect();
        self.merging.insert(self.slot, Merging { key, merged: Object::default(), asked });
    }

    /// Puts a key here once everybody has said what they hold of it.
    fn store<T: Table>(&mut self, shard: &mut Shard, step: &mut StepContext<'_, T>, slot: usize) {
        let Some(merging) = self.merging.get_mut(&slot).filter(|it| it.asked.is_empty()) else {
            return;
        };
        let (key, object) = (merging.key.clone(), mem::take(&mut merging.merged));
        self.is_claimed |= !object.entries.is_empty();
        let message = Message::Replicate {
            call: shard.operations.call(self.id, slot * MEMBERS),
            partition: self.partition,
            left_ms: PATIENCE_MS,
            items: vec![ReplicaItem { key, object, dots: Vec::new(), stamp: None }],
            repair: self.is_of_all,
            cause: Cause::Comparison,
        };
        shard.send_home(step, Seq(0), message);
    }

    /// All keys are merged, and on stable storage: this replica knows what the others knew.
    fn finish<T: Table>(mut self: Box<Self>, shard: &mut Shard, step: &mut StepContext<'_, T>) {
        let owned = shard.partitions.owned_mut(self.partition).expect("it is owned, see above");
        sometimes!("a replica compared its keys with another one", owned.is_ready());
        sometimes!("a replica that had lost something is whole again", !owned.is_ready());
        self.known.join(&self.held);
        shard.partitions.adopt(step.table, self.partition, &self.known);
        shard.end_comparing(self.partition);
        for &other in &self.members[1..] {
            shard.compare(step, (self.partition, other), true);
        }
        shard.report_rebuilt(step);
    }
}

/// Whether another member holds an event of a key that is not held here; or knows one that is, and
/// holds it no more; or knows of the key what no clock says. The last comes of a delete by a client
/// who had seen more than its leader: with the event of the delete alone, what it deleted would
/// stay here, or come back.
fn knows_more(
    there: &Object,
    here: &Object,
    known: &PartitionClock,
    clock: &VersionVector,
) -> bool {
    let has = |object: &Object, dot: Dot| object.dots().any(|it| it == dot);
    let beyond = if planted(Bug::ResidueNotCompared) { &VersionVector::new() } else { &there.ctx };
    let is_gone = |dot| !has(there, dot) && (known.contains(dot) || beyond.covers(dot));
    let is_news = |(actor, seq)| {
        let dot = Dot { actor, seq };
        !clock.covers(dot) && !here.ctx.covers(dot)
    };
    there.dots().any(|dot| !has(here, dot))
        || here.dots().any(is_gone)
        || beyond.iter().any(is_news)
}
