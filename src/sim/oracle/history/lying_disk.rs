//! Excused violations: a disk acknowledged an event without storing it, so no node could detect the
//! loss.

use peerage_core::hash::{Key, PartitionId};

use super::dots::Dots;
use super::{Event, History};
use crate::scenario::Place;

impl History {
    /// Records that a node's disk acknowledged these events without storing them.
    pub(crate) fn note_lost(&mut self, place: Place, events: Vec<Event>) {
        for event in &events {
            if let Some(event) = self.events.get_mut(event) {
                event.copied.remove(&place);
            }
        }
        self.unstored.extend(events);
    }

    /// Whether a disk acknowledged this event without storing it.
    pub(crate) fn is_lost(&self, event: Event) -> bool {
        self.unstored.contains(&event)
    }

    /// The number of keys with a violation that no node could have detected.
    pub fn excused(&self) -> usize {
        self.excused.len()
    }

    /// Whether an intact disk has stored the value of one of these events. If so, another disk's
    /// fault does not excuse its loss.
    pub(super) fn has_copy(&self, partition: PartitionId, dots: &Dots) -> bool {
        let mut events = dots.iter().filter_map(|dot| self.events.get(&(partition, *dot)));
        events.any(|event| !event.copied.is_empty())
    }

    /// Whether a copy of this write was lost undetectably. If so, counts its key as excused.
    pub(super) fn excuses(&mut self, partition: PartitionId, key: &Key, dots: &Dots) -> bool {
        let excused = dots.iter().any(|&dot| self.unstored.contains(&(partition, dot)));
        if excused {
            self.excused.insert(key.clone());
        }
        excused
    }
}
