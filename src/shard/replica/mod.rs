//! What a member of a row does when asked: merges what it is sent, and says what it holds.
//!
//! A question that comes too late, or that this replica cannot answer, costs nothing and is
//! refused with the reason. A replica that is being rebuilt stores and acknowledges what it is
//! sent, and answers `Unknown` to every read.

pub(super) mod glob;
pub(super) mod range_read;

use sha2::{Digest, Sha256};

use super::dispatch::parked::Waiting;
use super::message::{Message, Nack, ReadAnswer, Recollection, ReplicaItem, Witness};
use super::{Lookup, Record, Records, Seq, Shard, StepContext, Table};
use crate::api::{Cause, Holding, Reply};
use crate::causality::{Dot, Entry, NodeId, Object, PartitionClock};
use crate::hash::{Key, PartitionId};
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// Replicates are refused above this: twice the bound for clients, so that a node which takes no
/// more writes of its own still keeps its promises to others.
pub(super) const REPLICATED_BYTES_MAX: usize = 2 * UNDURABLE_BYTES_MAX;

/// What this replica says about a key, now.
#[derive(Debug)]
pub(super) enum Local {
    /// An answer, and the put that it rests on.
    Answer(ReadAnswer, Seq),
    /// The key cannot be used yet: its record is on its way, or a batch holds it.
    Blocked,
}

/// The stored objects of some keys.
enum Stored {
    /// All of them, `None` for what is damaged, and the newest put that they rest on.
    All(Vec<Option<Object>>, Seq),
    /// One of them cannot be used yet; this is its position.
    Blocked(usize),
    /// One of them is damaged.
    Damaged,
}

impl Shard {
    /// Merges what another replica holds, and acknowledges it when it is durable here.
    pub(super) fn on_replicate<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        message: Message,
    ) {
        let Message::Replicate { call, partition, left_ms, items, repair, cause } = message else {
            unreachable!("the caller matched a Replicate");
        };
        if let Err(why) = self.accepts(step, partition, &items) {
            let is_told = !(planted(Bug::DiskFullAcknowledged) && why == Nack::DiskFull);
            return self.acknowledge(step, from, call, Seq(0), is_told.then_some(why));
        }
        let heals = repair.then_some(from);
        let (stored, depends_on) = match self.stored(step, partition, &items, heals) {
            Stored::All(stored, depends_on) => (stored, depends_on),
            Stored::Blocked(index) => {
                let token = items[index].key.token;
                let message = Message::Replicate { call, partition, left_ms, items, repair, cause };
                return self.park(step, token, Waiting::Peer { from, message });
            }
            Stored::Damaged => {
                return self.acknowledge(step, from, call, Seq(0), Some(Nack::Rebuilding));
            }
        };
        let newest = items.iter().flat_map(|item| &item.object.entries).map(|entry| entry.hlc);
        if newest.max().is_some_and(|hlc| !self.clock.observe(hlc, step.now)) {
            sometimes!("a timestamp too far ahead was not adopted");
            self.counters.clock_skews += 1;
        }
        let mut records = Records::with_capacity(items.len());
        for (item, stored) in items.into_iter().zip(stored) {
            let record = self.absorb(step.now.mono, partition, stored, item);
            records.extend(record.map(|record| Box::new(Record { cause, ..record })));
        }
        let owned = self.partitions.owned(partition).expect("it was accepted as owned");
        let is_late = |record: &Record| {
            cause == Cause::Write && record.dots.is_empty() && !record.removed.is_empty()
        };
        let late: Vec<ReplicaItem> = records
            .iter()
            .filter(|record| is_late(record))
            .map(|record| owned.item(record))
            .collect();
        // A duplicate waits for the put that made it one.
        let depends_on = if records.is_empty() {
            depends_on.max(owned.adopted())
        } else {
            self.partitions.store(step.table, records, None)
        };
        self.acknowledge(step, from, call, depends_on, None);
        self.pass_on(step, partition, depends_on, &late);
    }

    /// Merges an item, and remembers the request that it carries out. `None` = no news.
    pub(super) fn absorb(
        &mut self,
        now: Mono,
        partition: PartitionId,
        stored: Option<Object>,
        item: ReplicaItem,
    ) -> Option<Record> {
        let (token, stamp) = (item.key.token, item.stamp);
        let is_news = stamp.is_some_and(|stamp| self.dedup.requests.is_news(token, &stamp));
        if let Some(stamp) = stamp.filter(|_| is_news) {
            self.dedup.requests.note(token, stamp, now);
        }
        let owned = self.partitions.owned_mut(partition).expect("it was accepted as owned");
        owned.absorb(stored, item, is_news)
    }

    /// Says what this replica holds of a key.
    pub(super) fn on_read<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        message: Message,
    ) {
        let Message::Read { call, partition, key, full_up_to, left_ms, session, write } = message
        else {
            unreachable!("the caller matched a Read");
        };
        if let Some(owned) = self.partitions.owned(partition)
            && write.is_some_and(|id| self.dedup.requests.is_done(key.token, id))
        {
            let (answer, depends_on) = (ReadAnswer::Refused(Nack::Done), owned.newest());
            let message = Message::ReadReply { call, answer, witness: None };
            return self.send(step, depends_on, from, message);
        }
        match self.read_here(step, partition, &key, full_up_to, true) {
            Local::Answer(answer, depends_on) => {
                let (witness, of_all) = self.witness(partition, &key, session.as_deref());
                let message = Message::ReadReply { call, answer, witness };
                self.send(step, depends_on.max(of_all), from, message);
            }
            Local::Blocked => {
                let token = key.token;
                let message =
                    Message::Read { call, partition, key, full_up_to, left_ms, session, write };
                self.park(step, token, Waiting::Peer { from, message });
            }
        }
    }

    /// What the session of a reader is to know of a key that this replica has answered for, in the
    /// same step; and the put that this rests on.
    pub(super) fn witness(
        &self,
        partition: PartitionId,
        key: &Key,
        session: Option<&PartitionClock>,
    ) -> (Option<Box<Witness>>, Seq) {
        match (session, self.partitions.owned(partition)) {
            (Some(seen), Some(owned)) => {
                let (witness, depends_on) = owned.witness(key, seen);
                (Some(Box::new(witness)), depends_on)
            }
            _ => (None, Seq(0)),
        }
    }

    /// What this replica holds of a key: the object filled in this very step, or its digest where
    /// its payloads are longer than `full_up_to` together; for 0, the object without its payloads.
    /// Who neither merges it nor wants to know its context may take a single value as it is stored.
    pub(super) fn read_here<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
        key: &Key,
        full_up_to: u32,
        wants_context: bool,
    ) -> Local {
        let Some(owned) = self.partitions.owned(partition) else {
            return Local::Answer(ReadAnswer::Refused(Nack::NotOwner), Seq(0));
        };
        if self.queues.parked.blocks(key.token) {
            return Local::Blocked;
        }
        if full_up_to == 0
            && owned.is_ready()
            && let Some(dot) = step.table.plain_event(key)
        {
            // Who asks for no value costs no read of the disk.
            let object = owned.filled(key.token, Object::of_event(dot));
            return Local::Answer(ReadAnswer::Object(object), owned.newest());
        }
        let (lookup, depends_on) = step.table.get(key);
        let mut stored = match lookup {
            Lookup::Found(object) => object,
            Lookup::Absent => Object::default(),
            Lookup::Unknown => {
                sometimes!("a damaged record was answered as unknown");
                self.note_damaged(step.now.mono, key);
                return Local::Answer(ReadAnswer::Unknown(Object::default()), Seq(0));
            }
            Lookup::Cold => {
                self.queues.parked.await_record(key.token);
                return Local::Blocked;
            }
        };
        if !owned.is_ready() {
            return Local::Answer(ReadAnswer::Unknown(owned.filled(key.token, stored)), depends_on);
        }
        if !wants_context && stored.entries.len() == 1 {
            return Local::Answer(ReadAnswer::Object(stored), depends_on);
        }
        if full_up_to == 0 {
            stored.entries.iter_mut().for_each(Entry::leave_out_value);
        }
        let bytes: usize = stored.entries.iter().map(|entry| entry.payload.len()).sum();
        let answer = if u32::try_from(bytes).is_ok_and(|bytes| bytes <= full_up_to) {
            ReadAnswer::Object(owned.filled(key.token, stored))
        } else {
            ReadAnswer::Digest(digest(stored.dots()))
        };
        Local::Answer(answer, depends_on)
    }

    /// Whether these items may be merged here now.
    fn accepts<T: Table>(
        &self,
        step: &StepContext<'_, T>,
        partition: PartitionId,
        items: &[ReplicaItem],
    ) -> Result<(), Nack> {
        let layout = self.layout().ok_or(Nack::NotOwner)?;
        self.partitions.owned(partition).ok_or(Nack::NotOwner)?;
        if items.iter().any(|item| item.key.token.partition(layout.partitions) != partition) {
            return Err(Nack::NotOwner);
        }
        if step.table.undurable_bytes() > REPLICATED_BYTES_MAX {
            return Err(Nack::Overloaded);
        }
        let has_values = items.iter().any(|item| !item.object.entries.is_empty());
        if has_values && step.table.is_full() {
            sometimes!("a full disk refused what another replica sent");
            return Err(Nack::DiskFull);
        }
        if has_values && step.table.is_out_of_memory() {
            return Err(Nack::Overloaded);
        }
        Ok(())
    }

    fn stored<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
        items: &[ReplicaItem],
        repair: Option<NodeId>,
    ) -> Stored {
        let is_alone =
            self.replica_set(partition).is_some_and(|replica_set| replica_set.len() == 1);
        let mut objects = Vec::with_capacity(items.len());
        let mut newest = Seq(0);
        for (index, item) in items.iter().enumerate() {
            if self.queues.parked.blocks(item.key.token) {
                return Stored::Blocked(index);
            }
            let plain = step.table.plain_event(&item.key);
            if let Some(dot) = plain.filter(|&dot| item.object.supersedes(dot)) {
                // A value that is about to go need not be read.
                objects.push(Some(Object::of_event(dot)));
                continue;
            }
            let (lookup, depends_on) = step.table.get(&item.key);
            newest = newest.max(depends_on);
            match lookup {
                Lookup::Found(_) if repair.is_some() && planted(Bug::ReadRepairDowngrades) => {
                    objects.push(None);
                }
                Lookup::Found(object) => objects.push(Some(object)),
                Lookup::Absent => objects.push(Some(Object::default())),
                Lookup::Unknown
                    if is_alone || repair.is_some_and(|of| self.heals(of, partition, item)) =>
                {
                    objects.push(None);
                }
                Lookup::Unknown => {
                    self.note_damaged(step.now.mono, &item.key);
                    return Stored::Damaged;
                }
                Lookup::Cold => {
                    self.queues.parked.await_record(item.key.token);
                    return Stored::Blocked(index);
                }
            }
        }
        Stored::All(objects, newest)
    }

    /// Whether what all other members hold of a key may stand in for its damaged record. Once it
    /// does, this replica claims to know of the key what its clock covers. So the others must have
    /// been asked after the loss, as this replica does itself; or what they said must cover the
    /// clock, for a repair can be late by a write and another loss.
    fn heals(&self, from: NodeId, partition: PartitionId, item: &ReplicaItem) -> bool {
        let owned = self.partitions.owned(partition).expect("it was accepted as owned");
        Some(from) == self.me() || owned.clock().is_within(&item.object.ctx)
    }

    fn acknowledge<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        to: NodeId,
        call: super::CallId,
        depends_on: Seq,
        refusal: Option<Nack>,
    ) {
        self.send(step, depends_on, to, Message::ReplicateAck { call, refusal });
    }

    /// Tells the sender of a question that nothing was done with it. Answers are dropped.
    pub(super) fn refuse_message<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        message: &Message,
        why: Nack,
    ) {
        let answer = match *message {
            Message::Forward { call, .. } => {
                let reply = Box::new(Reply::Fault(self.fault_of(why)));
                Message::ForwardReply { call, reply }
            }
            Message::Replicate { call, .. }
            | Message::ReplicateBatch { call, .. }
            | Message::Hint { call, .. } => Message::ReplicateAck { call, refusal: Some(why) },
            Message::Read { call, .. } => {
                Message::ReadReply { call, answer: ReadAnswer::Refused(why), witness: None }
            }
            Message::Page { call, .. } => {
                let (items, known) = (Vec::new(), PartitionClock::new());
                Message::PageReply { call, items, known, next: None, refusal: Some(why) }
            }
            Message::Count { call, .. } => Message::CountReply { call, count: None, events: 0 },
            Message::Outcome { call, .. } => {
                Message::OutcomeReply { call, answer: Recollection::Unsure }
            }
            Message::Explain { call, .. } => {
                Message::ExplainReply { call, holding: Holding::Unknown }
            }
            Message::Verify { call, .. } => Message::VerifyReply { call, clock: None, equal_ms: 0 },
            Message::Hold { call, partition, .. } => {
                Message::Held { call, partition, refusal: Some(self.fault_of(why)) }
            }
            Message::Apply { .. }
            | Message::Release { .. }
            | Message::ClockSummary { .. }
            | Message::CompareKeys { .. }
            | Message::ForwardReply { .. }
            | Message::ReplicateAck { .. }
            | Message::ReadReply { .. }
            | Message::PageReply { .. }
            | Message::CountReply { .. }
            | Message::ExplainReply { .. }
            | Message::VerifyReply { .. }
            | Message::OutcomeReply { .. }
            | Message::Held { .. }
            | Message::Applied { .. } => return,
        };
        self.send(step, Seq(0), from, answer);
    }
}

/// The first 16 bytes of SHA-256 over sorted dots: actor, number, little-endian.
pub(super) fn digest(dots: impl Iterator<Item = Dot>) -> [u8; 16] {
    let mut hash = Sha256::new();
    for dot in dots {
        hash.update(dot.actor.0.to_le_bytes());
        hash.update(dot.seq.to_le_bytes());
    }
    let whole = hash.finalize();
    whole[..16].try_into().expect("a SHA-256 digest has 32 bytes")
}
