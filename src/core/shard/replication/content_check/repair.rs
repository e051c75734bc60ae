//! Repairs this replica's copies of some suspect keys, if no write in flight explains them.
//!
//! The clocks of a busy partition are never equal, so the [stages](RepairStage) show instead that
//! all copies of one key reflect the same events. Throughout, a key is dropped as soon as a record
//! is put here at its token. For a key that remains:
//!
//! * Every holder had this replica's events before its copy was read.
//! * This replica has since gained every event that any holder had afterwards, and none was of this
//!   key. That includes an event whose effect a read repair had brought ahead of it.
//!
//! The repair keeps the dots of the versions, so that a concurrent write still replaces them. It
//! also mints a dot of its own, by which change feeds learn of it.

use std::collections::BTreeSet;
use std::mem;

use super::verdict::{Purges, corrected};
use super::{ContentCheck, TIMEOUT_MS};
use crate::api::Cause;
use crate::causality::{Dots, NodeId, Object, PartitionClock};
use crate::hash::{Key, PartitionId};
use crate::limits::CONTENT_CHECK_KEYS_MAX;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::{CallId, Message, ReadAnswer, Seq};
use crate::shard::replica::Duty;
use crate::shard::replica::repairs::ROUND_MS;
use crate::shard::replication::anti_entropy::send_to_holders;
use crate::time::Mono;

/// A repair that is waiting for the holders.
#[derive(Debug)]
pub(super) struct RepairOp {
    id: OperationId,
    partition: PartitionId,
    /// This node, followed by the other holders.
    holders: Vec<NodeId>,
    /// Each key with the copy of each holder.
    suspects: Vec<(Key, Vec<Option<Object>>)>,
    stage: RepairStage,
    /// The requests that the stage waits for. Each has its own index, in groups of one per holder.
    awaited: BTreeSet<usize>,
    /// This replica's clock at the start, and later joined with those of all holders.
    clock: PartitionClock,
    next_poll: Mono,
    deadline: Mono,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RepairStage {
    /// Waits until every holder has the events that this replica had at the start.
    AwaitingHolders,
    ReadingCopies,
    ReadingClocks,
    /// Waits until this replica has the events of the holders' clocks.
    CatchingUp,
}

/// The request groups: the clocks before and after the copies are read, and then one for each key.
const CLOCKS_BEFORE: usize = 0;
const CLOCKS_AFTER: usize = 1;
const FIRST_KEY: usize = 2;

impl Operation for RepairOp {
    type Owner = ContentCheck;

    fn wake(&self) -> Mono {
        self.next_poll
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        check: &mut ContentCheck,
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, message) => self.on_answer(by.request_index, message),
            Event::Timer if cx.now.mono < self.deadline => self.poll(cx),
            Event::ViewChange if self.holders.iter().all(|&node| cx.view.reaches(node)) => {}
            Event::Timer | Event::ViewChange | Event::RingChange => return self.end(cx, check),
        }
        self.advance(cx, check)
    }
}

impl RepairOp {
    pub(super) fn begin(
        cx: &mut Context<'_>,
        check: &mut ContentCheck,
        partition: PartitionId,
        keys: BTreeSet<Key>,
    ) {
        let mut holders = cx.view.holders(partition).to_vec();
        let own = holders.iter().position(|&node| cx.view.is_me(node));
        let Some((owned, own)) = cx.partitions.owned_mut(partition).zip(own) else {
            return check.pause(cx);
        };
        holders.swap(0, own);
        let keys = keys.into_iter().take(2 * usize::from(CONTENT_CHECK_KEYS_MAX));
        let suspects: Vec<_> = keys.map(|key| (key, vec![None; holders.len()])).collect();
        owned.dot_log.unchanged.extend(suspects.iter().map(|(key, _)| key.token));
        // The first poll is delayed, because most suspects are written again by then.
        let repair = Self {
            id: cx.operations.open(),
            partition,
            awaited: (1..holders.len()).collect(),
            holders,
            suspects,
            stage: RepairStage::AwaitingHolders,
            clock: owned.clock().clone(),
            next_poll: cx.now.mono.plus_ms(ROUND_MS),
            deadline: cx.now.mono.plus_ms(TIMEOUT_MS.into()),
        };
        cx.wait(repair.id, Some(Box::new(repair)));
    }

    /// Asks for the clocks that are still awaited.
    fn poll(&mut self, cx: &mut Context<'_>) {
        self.next_poll = cx.now.mono.plus_ms(ROUND_MS);
        for &index in self.awaited.range(..FIRST_KEY * self.holders.len()) {
            self.send(cx, index, |call| Message::Verify { call, partition: self.partition });
        }
    }

    fn send(&self, cx: &mut Context<'_>, index: usize, message: impl FnOnce(CallId) -> Message) {
        let message = message(cx.operations.call(self.id, index));
        cx.send(Seq(0), self.holders[index % self.holders.len()], message);
    }

    fn on_answer(&mut self, index: usize, message: Message) {
        if !self.awaited.contains(&index) {
            return;
        }
        match (index / self.holders.len(), message) {
            (CLOCKS_BEFORE, Message::VerifyReply { clock: Some(clock), .. })
                if clock.includes(&self.clock) => {}
            (CLOCKS_AFTER, Message::VerifyReply { clock: Some(clock), .. }) => {
                self.clock.join(&clock);
            }
            (group @ FIRST_KEY.., Message::ReadReply { answer, .. }) => {
                if let ReadAnswer::Object(copy) = answer {
                    self.suspects[group - FIRST_KEY].1[index % self.holders.len()] = Some(copy);
                }
            }
            _ => return,
        }
        self.awaited.remove(&index);
    }

    /// Begins the next stage, if this one is complete.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>, check: &mut ContentCheck) -> Next<Self> {
        let owned = cx.partitions.able_to(Duty::SpreadRemoval, self.partition);
        let Some(owned) = owned.filter(|owned| !owned.dot_log.unchanged.is_empty()) else {
            sometimes!("a content check left a difference to writes in flight", owned.is_some());
            return self.end(cx, check);
        };
        if !self.awaited.is_empty() {
            return Some(self);
        }
        self.suspects.retain(|(key, _)| owned.dot_log.unchanged.contains(&key.token));
        let holders = self.holders.len();
        match self.stage {
            RepairStage::AwaitingHolders => {
                self.stage = RepairStage::ReadingCopies;
                for index in FIRST_KEY * holders..(FIRST_KEY + self.suspects.len()) * holders {
                    let key = self.suspects[index / holders - FIRST_KEY].0.clone();
                    let read = |call| Message::read_object(call, self.partition, key, TIMEOUT_MS);
                    self.send(cx, index, read);
                    self.awaited.insert(index);
                }
            }
            RepairStage::ReadingCopies => {
                self.stage = RepairStage::ReadingClocks;
                self.awaited.extend((0..holders).map(|holder| CLOCKS_AFTER * holders + holder));
                self.poll(cx);
            }
            RepairStage::ReadingClocks | RepairStage::CatchingUp => {
                self.stage = RepairStage::CatchingUp;
                let mut has_caught_up = owned.clock().includes(&self.clock);
                if planted(Bug::LagTakenForDivergence) {
                    has_caught_up = true;
                }
                if has_caught_up {
                    self.repair(cx, check);
                    return self.end(cx, check);
                }
            }
        }
        Some(self)
    }

    /// Rewrites the keys whose copy here is wrong.
    fn repair(&mut self, cx: &mut Context<'_>, check: &mut ContentCheck) {
        let mut repaired = Vec::new();
        let purges = Purges {
            until_ms: cx.clocks.highest_purge_ms.max(cx.now.unix_ms),
            inherited: check.inherited.get(&self.partition).unwrap_or(&self.clock),
        };
        for (key, copies) in mem::take(&mut self.suspects) {
            let Some(copies) = copies.into_iter().collect::<Option<Vec<_>>>() else { continue };
            let Some(object) = corrected(&copies, &self.clock, purges) else { continue };
            let is_free = cx.may(Duty::StoreValues)
                && !cx.queues.parked.blocks(key.token)
                && !cx.repairs.corrupt.contains_key(&key.token);
            let owned = cx.partitions.owned_mut(self.partition).expect("the caller has checked");
            if !is_free || owned.comparison.is_some() || !owned.may(Duty::LeadWrite) {
                continue;
            }
            sometimes!("a content check repaired a key");
            let dots = Dots::from_iter([owned.next_dot()]);
            let mut record = owned.led_record(key.clone(), &copies[0], object, dots);
            record.cause = Cause::Comparison;
            let item = owned.item(&record);
            let depends_on = cx.partitions.store(cx.table, [record].into(), None);
            // Otherwise a second wrong replica might pass the event on, with its own copy.
            send_to_holders(cx, self.partition, depends_on, &[item]);
            check.repairs += 1;
            repaired.push(key);
        }
        if !repaired.is_empty() {
            check.last_repaired = repaired;
        }
    }

    fn end(&self, cx: &mut Context<'_>, check: &mut ContentCheck) -> Next<Self> {
        if let Some(owned) = cx.partitions.owned_mut(self.partition) {
            owned.dot_log.unchanged.clear();
        }
        check.pause(cx);
        None
    }
}
