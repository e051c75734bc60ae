//! The events that faults have destroyed, and the violations that this excuses. Either a disk
//! acknowledged the event without storing it, or its only copy was lost.

use peerage_core::causality::Dot;
use peerage_core::hash::{Key, PartitionId};

use super::dots::Dots;
use super::{Event, History, Minted, WriteId};
use crate::scenario::Place;
use crate::trace::excuses::{Cause, Reason};
use crate::trace::reasons::{FORGOTTEN_PAST, LOST_WRITE};

impl History {
    /// Records that a fault has taken these events from a node's disk.
    pub(crate) fn note_lost(&mut self, fault: &'static str, place: Place, events: Vec<Event>) {
        let cause = Cause::new(fault, self.now_us..=self.now_us).at(place);
        for event in events {
            if let Some(event) = self.events.get_mut(&event) {
                event.copied.remove(&place);
            }
            self.unstored.entry(event).or_insert(cause);
        }
    }

    /// The same, where no copy that remains on another disk counts.
    pub(crate) fn note_gone(&mut self, fault: &'static str, place: Place, events: Vec<Event>) {
        for event in &events {
            if let Some(event) = self.events.get_mut(event) {
                event.copied.clear();
            }
        }
        self.note_lost(fault, place, events);
    }

    #[cfg(test)]
    pub(crate) fn forgot(&mut self, place: Place) {
        self.forgot_after("corruption", place);
    }

    /// Records that a fault made a node's knowledge of superseded events unreliable, like that of
    /// nodes with earlier faults. A repaired node knows the past of later events.
    pub(crate) fn forgot_after(&mut self, fault: &'static str, place: Place) {
        let cause = Cause::new(fault, self.now_us..=u64::MAX).at(place);
        self.forgetful.insert(place, cause);
        for event in self.events.values_mut() {
            event.copied.remove(&place);
            if event.holders.remove(&place) {
                event.disputed_by = Some(cause);
                event.past_is_forgotten |= event.holders.iter().all(|holder| {
                    self.forgetful.get(holder).is_some_and(|fault| event.at_us <= fault.until_us)
                });
            }
        }
    }

    pub(crate) fn note_repair(&mut self, place: Place) {
        if let Some(cause) = self.forgetful.get_mut(&place) {
            cause.until_us = self.now_us;
        }
    }

    /// Whether a fault has destroyed this event.
    pub(crate) fn is_lost(&self, event: Event) -> bool {
        self.unstored.contains_key(&event)
    }

    /// The fault that has destroyed one of these events.
    pub(crate) fn loss_among(&self, events: impl IntoIterator<Item = Event>) -> Option<Cause> {
        let cause = events.into_iter().find_map(|event| self.unstored.get(&event))?;
        Some(cause.until(self.now_us))
    }

    /// The fault that has destroyed an event of this write.
    pub(crate) fn loss_of_write(&self, id: WriteId) -> Option<Cause> {
        let home = self.keys.get(&self.writes.get(&id)?.key)?.home?;
        self.loss_among(self.dots_of(id).map(|dot| (home, dot)))
    }

    /// Excuses a violation of a key if a fault has destroyed one of its events, or all knowledge of
    /// what one replaced.
    pub(crate) fn excuse_by_losses(&mut self, key: &Key) -> bool {
        let loss = self.loss_of(key, |_, _| true);
        loss.is_some_and(|(reason, cause)| self.excuse(reason, key, Some(cause)))
    }

    /// Such a loss among the events of a key that matter.
    pub(super) fn loss_of(
        &self,
        key: &Key,
        matters: impl Fn(Dot, &Minted) -> bool,
    ) -> Option<(Reason, Cause)> {
        let facts = self.keys.get(key)?;
        let home = facts.home?;
        facts.dots.iter().find_map(|&dot| {
            let event = self.events.get(&(home, dot)).filter(|event| matters(dot, event))?;
            let lost = self.loss_among([(home, dot)]).map(|cause| (LOST_WRITE, cause));
            let forgotten = event.disputed_by.filter(|_| event.past_is_forgotten);
            lost.or(forgotten.map(|cause| (FORGOTTEN_PAST, cause.until(self.now_us))))
        })
    }

    /// The number of keys with a violation that no node could have detected.
    #[cfg(test)]
    pub(crate) fn excused(&self) -> usize {
        let excuses = self.excuses.iter().filter(|(reason, ..)| reason.is_of_lost_data());
        let mut keys = std::collections::BTreeSet::new();
        keys.extend(excuses.map(|(_, key, _)| key));
        keys.len()
    }

    /// Whether an intact disk has stored the value of one of these events. If so, another disk's
    /// fault does not excuse its loss.
    pub(super) fn has_copy(&self, partition: PartitionId, dots: &Dots) -> bool {
        let mut events = dots.iter().filter_map(|dot| self.events.get(&(partition, *dot)));
        events.any(|event| !event.copied.is_empty())
    }

    /// Excuses a violation of a key if a fault has destroyed one of these events.
    pub(super) fn excuses(&mut self, partition: PartitionId, key: &Key, dots: &Dots) -> bool {
        let cause = self.loss_among(dots.iter().map(|&dot| (partition, dot)));
        self.excuse(LOST_WRITE, key, cause)
    }
}
