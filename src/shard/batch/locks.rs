//! The part of this shard in a batch of its node: holds keys until every shard holds its own, then
//! writes them as one part of one group.
//!
//! Invariants: a batch asks its shards in ascending order, and a shard takes its keys one by one in
//! the order of the ring; so all batches of a node take their keys in one order, and none waits for
//! another in a circle. A key is held before the next one is waited for, and what was read of it is
//! kept: a large record may leave memory again before the next cold one has come. Once all shards
//! hold, nothing can refuse any more.
//!
//! The keys are let go when the part is put, not only when it is durable: who reads a new value is
//! answered when the whole group is durable, and by then every other part was put too. So a reader
//! that saw one new value finds no older value of another key of the batch at this node.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::api::{BatchKind, Fault, Item};
use crate::causality::{Entry, NodeId, Object, VersionVector};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{SHARDS_MAX, UNDURABLE_BYTES_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::dedup::requests::Named;
use crate::shard::dispatch::parked::{Queue, Waiting};
use crate::shard::message::{CallId, HoldWork, Message, Nack, ReplicaItem};
use crate::shard::partition::{Made, Seen, Write};
use crate::shard::replica::REPLICATED_BYTES_MAX;
use crate::shard::table::{Group, Lookup, Record, Records};
use crate::shard::{Seq, Shard, StepContext, Table, coordinator};

/// A batch asks at most so many shards to hold.
pub(in crate::shard) const HOLD_QUESTIONS: usize = SHARDS_MAX as usize;

/// The batches that this shard has a part in.
#[derive(Debug, Default)]
pub(in crate::shard) struct BatchLocks {
    parts: BTreeMap<u64, Part>,
}

/// The names of a part.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct Address {
    /// Names the answer once all keys are held.
    pub call: CallId,
    /// A partition of this shard.
    pub partition: PartitionId,
    /// Names the batch among the shards of this node.
    pub batch: u64,
}

/// The keys of one batch at this shard.
#[derive(Debug)]
struct Part {
    address: Address,
    /// Whether it is a part of a logged batch.
    is_owed: bool,
    /// What is still to be held, the next one last.
    left: Vec<Change>,
    /// What is held, each with the object that the table holds meanwhile.
    taken: Vec<(Change, Object)>,
}

/// What happens to one key.
#[derive(Debug)]
enum Change {
    Put(PartitionId, Write),
    Merge(PartitionId, ReplicaItem),
}

impl Shard {
    /// Begins to hold the keys of a batch.
    pub(in crate::shard) fn on_hold<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        address: Address,
        work: HoldWork,
    ) {
        if Some(from) != self.me() {
            return;
        }
        if let Err(fault) = self.check_part(step, &work) {
            return self.answer_hold(step, address, Some(fault));
        }
        let is_owed = matches!(&work, HoldWork::Put { kind, .. } if kind.is_owed());
        let mut left: Vec<Change> = match work {
            HoldWork::Put { rid, given, attempt, kind, items } => items
                .into_iter()
                .map(|(partition, Item { key, value, expiry })| {
                    let (seen, hlc) = match kind {
                        // Nobody can tell what it would have replaced then: clocks may be wrong.
                        BatchKind::Finish(logged) => (Seen::Upto(VersionVector::new()), logged),
                        BatchKind::Any | BatchKind::Isolated | BatchKind::Part => {
                            (Seen::All, self.clock.tick(step.now))
                        }
                    };
                    let named = given.map(|id| Named::of_item(id, kind, &key, &value));
                    let keeps_losers = self.keeps_losers(&key);
                    let (value, done, keeps_value) = (Some(value), None, false);
                    let write = Write {
                        key,
                        value,
                        expiry,
                        seen,
                        hlc,
                        rid,
                        named,
                        attempt,
                        done,
                        keeps_value,
                        keeps_losers,
                    };
                    Change::Put(partition, write)
                })
                .collect(),
            HoldWork::Merge(items) => {
                items.into_iter().map(|(partition, item)| Change::Merge(partition, item)).collect()
            }
        };
        left.sort_unstable_by(|one, other| other.key().cmp(one.key()));
        let taken = Vec::with_capacity(left.len());
        let replaced =
            self.batches.locks.parts.insert(address.batch, Part { address, is_owed, left, taken });
        assert!(replaced.is_none(), "a batch asks each shard once");
        self.gather(step, address.batch);
    }

    /// Goes on holding keys, until one is blocked or all are held.
    pub(in crate::shard) fn gather<T: Table>(&mut self, step: &mut StepContext<'_, T>, batch: u64) {
        let Some(mut part) = self.batches.locks.parts.remove(&batch) else { return };
        while let Some(change) = part.left.last() {
            let token = change.key().token;
            // Two keys of one token are held as one.
            let is_held = part.taken.last().is_some_and(|(last, _)| last.key().token == token);
            if !is_held && self.queues.parked.blocks(token) {
                sometimes!("a batch waited for a key");
                return self.wait_for(step, token, batch, part);
            }
            let row_len =
                self.replica_set(change.partition()).map_or(0, |replica_set| replica_set.len());
            let mut stored = match step.table.get(change.key()).0 {
                Lookup::Found(object) => object,
                Lookup::Absent => Object::default(),
                // The last copy has nobody to learn from; a new value is better than none.
                Lookup::Unknown if row_len == 1 => Object::default(),
                Lookup::Unknown => {
                    self.refuse(step, &part, Fault::Damaged { damaged: 1 });
                    return;
                }
                Lookup::Cold => {
                    self.queues.parked.await_record(token);
                    return self.wait_for(step, token, batch, part);
                }
            };
            if !is_held {
                self.queues.parked.hold(token);
            }
            let mut change = part.left.pop().expect("it was there just now");
            if let Change::Put(_, write) = &mut change {
                // Another try may have been done, or denied, while this one waited for its keys.
                if let Err(fault) = self.check_named(token, write.named)
                    && !(part.is_owed && is_reuse(&fault))
                {
                    if !is_held {
                        part.taken.push((change, stored));
                    }
                    self.refuse(step, &part, fault);
                    return;
                }
                write.done = self.done(token, write.named);
            }
            let owned = self.partitions.owned(change.partition()).expect("it was checked as owned");
            if !matches!(&change, Change::Put(_, write) if owned.has_noted(write, &stored)) {
                change.leave_out_what_goes(&mut stored);
            }
            part.taken.push((change, stored));
        }
        let address = part.address;
        self.batches.locks.parts.insert(batch, part);
        self.answer_hold(step, address, None);
    }

    /// The keys of this part will not be held: too much waits, or the wait was too long.
    pub(in crate::shard) fn refuse_part<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        batch: u64,
        why: Nack,
    ) {
        if let Some(part) = self.batches.locks.parts.remove(&batch) {
            let fault = self.fault_of(why);
            self.refuse(step, &part, fault);
        }
    }

    /// Every shard holds: writes this part.
    pub(in crate::shard) fn on_apply<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        call: CallId,
        batch: u64,
        parts: u16,
    ) {
        if Some(from) != self.me() {
            return;
        }
        let part = self.batches.locks.parts.remove(&batch).expect("what is applied was held");
        assert!(part.left.is_empty(), "a batch is applied when all its keys are held");
        let tokens = part.tokens();
        let mut records = Records::with_capacity(part.taken.len());
        let mut items = Vec::new();
        let mut unchanged = None;
        for (change, stored) in part.taken {
            let (record, item) = self.change(step, change, &stored);
            match record {
                Ok(record) => records.push(Box::new(record)),
                Err(again) => unchanged = unchanged.or(Some(again)),
            }
            items.extend(item);
        }
        if records.is_empty() {
            // The log waits for as many parts as there are shards, so an empty one would stop it.
            records.extend(unchanged.map(Box::new));
        }
        let group = (parts > 1).then_some(Group { id: batch, parts });
        let depends_on = self.partitions.store(step.table, records, group);
        self.let_go(tokens);
        self.send_home(step, depends_on, Message::Applied { call, items });
    }

    /// The batch will not be done.
    pub(in crate::shard) fn on_release(&mut self, from: NodeId, batch: u64) {
        if Some(from) == self.me()
            && let Some(part) = self.batches.locks.parts.remove(&batch)
        {
            self.let_go(part.tokens());
        }
    }

    /// The record of a change, or the one that stands already where it changes nothing; and what
    /// other nodes must merge.
    fn change<T: Table>(
        &mut self,
        step: &StepContext<'_, T>,
        change: Change,
        stored: &Object,
    ) -> (Result<Record, Record>, Option<(PartitionId, ReplicaItem)>) {
        let (key, partition) = (change.key().clone(), change.partition());
        let (record, item) = match change {
            Change::Put(_, write) => {
                let owned = self.partitions.owned_mut(partition).expect("it was checked as owned");
                let minted = owned.mint(stored.clone(), write, step.now.unix_ms);
                if let Some(stamp) = minted.stamp() {
                    self.dedup.requests.note(key.token, stamp, step.now.mono);
                }
                let (record, item) = match minted.made {
                    Made::Change(record) => {
                        let item = owned.item(&record);
                        (Some(*record), item)
                    }
                    Made::Nothing(item, noted) => (noted.map(|record| *record), *item),
                };
                (record, Some((partition, item)))
            }
            Change::Merge(_, item) => {
                let newest = item.object.entries.iter().map(|entry| entry.hlc).max();
                if newest.is_some_and(|hlc| !self.clock.observe(hlc, step.now)) {
                    self.counters.clock_skews += 1;
                }
                (self.absorb(step.now.mono, partition, Some(stored.clone()), item), None)
            }
        };
        let stands = || Record::without_event(key, partition, stored.clone());
        (record.ok_or_else(stands), item)
    }

    /// Whether this shard can do its part.
    fn check_part<T: Table>(
        &self,
        step: &StepContext<'_, T>,
        work: &HoldWork,
    ) -> Result<(), Fault> {
        let undurable = step.table.undurable_bytes();
        let too_much = || Err(coordinator::overloaded("too many writes wait for the disk"));
        match work {
            HoldWork::Put { given, kind, items, .. } => {
                for (partition, Item { key, value, .. }) in items {
                    let named = given.map(|id| Named::of_item(id, *kind, key, value));
                    match self.check_named(key.token, named) {
                        Err(fault) if kind.is_owed() && is_reuse(&fault) => {
                            sometimes!("a part of a logged batch was owed under a used id");
                        }
                        checked => checked?,
                    }
                    let owned = self.partitions.owned(*partition);
                    let owned = owned.ok_or_else(|| self.fault_of(Nack::NotOwner))?;
                    if let Some(why) = owned.why_not_minting() {
                        return Err(self.unavailable_here(why));
                    }
                }
                if undurable > UNDURABLE_BYTES_MAX {
                    return too_much();
                }
                if step.table.is_full() {
                    return Err(Fault::DiskFull);
                }
                if step.table.is_out_of_memory() {
                    return Err(Fault::OutOfMemory);
                }
            }
            HoldWork::Merge(items) => {
                let layout = self.layout().ok_or_else(|| self.fault_of(Nack::NotOwner))?;
                for (partition, item) in items {
                    let is_right = item.key.token.partition(layout.partitions) == *partition;
                    if !is_right || self.partitions.owned(*partition).is_none() {
                        return Err(self.fault_of(Nack::NotOwner));
                    }
                }
                if undurable > REPLICATED_BYTES_MAX {
                    return too_much();
                }
                let has_values = items.iter().any(|(_, item)| !item.object.entries.is_empty());
                if has_values && step.table.is_full() {
                    return Err(Fault::DiskFull);
                }
                if has_values && step.table.is_out_of_memory() {
                    return Err(Fault::OutOfMemory);
                }
            }
        }
        Ok(())
    }

    /// Lets a part wait, behind what came before it, for a token that is blocked.
    fn wait_for<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        token: Token,
        batch: u64,
        part: Part,
    ) {
        self.batches.locks.parts.insert(batch, part);
        self.park(step, token, Waiting::Part { batch });
    }

    fn refuse<T: Table>(&mut self, step: &mut StepContext<'_, T>, part: &Part, fault: Fault) {
        self.let_go(part.tokens());
        self.answer_hold(step, part.address, Some(fault));
    }

    fn answer_hold<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        address: Address,
        refusal: Option<Fault>,
    ) {
        let Address { call, partition, .. } = address;
        self.send_home(step, Seq(0), Message::Held { call, partition, refusal });
    }

    fn let_go(&mut self, tokens: Vec<Token>) {
        for token in tokens {
            if self.queues.parked.release(token) {
                self.queues.freed.push_back((token, Queue::Record));
            }
        }
    }
}

/// Whether a write was refused because its id belongs to another request.
fn is_reuse(fault: &Fault) -> bool {
    matches!(fault, Fault::RequestIdReused { .. }) && !planted(Bug::OwedPartRefused)
}

impl BatchLocks {
    /// Number of batches that this shard has a part in.
    pub(in crate::shard) fn len(&self) -> usize {
        self.parts.len()
    }
}

impl Part {
    /// The tokens that it holds, each once.
    fn tokens(&self) -> Vec<Token> {
        let mut tokens: Vec<Token> =
            self.taken.iter().map(|(change, _)| change.key().token).collect();
        tokens.dedup();
        tokens
    }
}

impl Change {
    fn key(&self) -> &Key {
        match self {
            Self::Put(_, write) => &write.key,
            Self::Merge(_, item) => &item.key,
        }
    }

    fn partition(&self) -> PartitionId {
        match self {
            Self::Put(partition, _) | Self::Merge(partition, _) => *partition,
        }
    }

    /// Takes away the payloads of those siblings that this change will replace: a batch of ten
    /// thousand keys would keep as many old values in memory while it waits. An empty part of one
    /// would keep all of it.
    fn leave_out_what_goes(&self, stored: &mut Object) {
        match self {
            // Where an earlier try of this request has come through, the object stays as it is.
            Self::Put(_, write) if write.done.is_some() => {}
            Self::Put(_, write) => {
                let is_try = |rid: u64| write.rid != 0 && rid == write.rid;
                if !stored.entries.iter().any(|entry| is_try(entry.rid)) {
                    let goes = |entry: &&mut Entry| write.seen.replaces(entry);
                    let empty = |entry: &mut Entry| entry.payload = Bytes::new();
                    stored.entries.iter_mut().filter(goes).for_each(empty);
                }
            }
            Self::Merge(_, item) => {
                for entry in &mut stored.entries {
                    let stays = item.object.dots().any(|dot| dot == entry.dot);
                    if !stays && item.object.ctx.covers(entry.dot) {
                        entry.payload = Bytes::new();
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Attempt, Expiry, RequestId};
    use crate::causality::{Actor, Dot, Entry};
    use crate::shard::table::Stamp;
    use crate::time::Hlc;

    /// A request that was done before changes nothing, so the values that were written since then
    /// stay, though it would have replaced them.
    #[test]
    fn only_a_write_that_is_carried_out_lets_go_of_what_it_replaces() {
        let dot = Dot { actor: Actor(1), seq: 1 };
        let stamp =
            Stamp { id: RequestId(7), at_ms: 1, dot, print: 1, existed: false, owed: false };
        let left = |done: Option<Stamp>| {
            let (key, value) = (Key::plain("k"), Some(Bytes::from_static(b"again")));
            let (expiry, seen, hlc) = (Expiry::Never, Seen::All, Hlc(1));
            let (rid, named, keeps_value, keeps_losers) = (0, None, false, false);
            let write = Write {
                key,
                value,
                expiry,
                seen,
                hlc,
                rid,
                named,
                attempt: Attempt::First,
                done,
                keeps_value,
                keeps_losers,
            };
            let later = Entry::register(dot, Hlc(2), Bytes::from_static(b"later"));
            let mut stored = Object { entries: vec![later], ..Object::default() };
            Change::Put(PartitionId(0), write).leave_out_what_goes(&mut stored);
            stored.entries[0].payload.clone()
        };
        assert_eq!(left(Some(stamp)), "later");
        assert_eq!(left(None), "");
    }
}
