//! What is excused: a disk said that it had stored an event, and had not, so that no node could
//! know of the loss.

use super::{Dots, Event, History};
use crate::hash::{Key, PartitionId};
use crate::sim::world::network::Place;

impl History {
    /// The disk of a node said that it has stored these events, and has not.
    pub(in crate::sim) fn were_not_stored(&mut self, place: Place, events: Vec<Event>) {
        for event in &events {
            if let Some(event) = self.events.get_mut(event) {
                event.copied.remove(&place);
            }
        }
        self.unstored.extend(events);
    }

    /// Whether a disk said that it had stored this event, and had not.
    pub(in crate::sim) fn was_not_stored(&self, event: Event) -> bool {
        self.unstored.contains(&event)
    }

    /// Keys of which a promise is broken, and no node could know.
    pub fn excused(&self) -> usize {
        self.excused.len()
    }

    /// Whether a disk that has lost nothing has stored the value of one of these events: then no
    /// other disk excuses its loss.
    pub(super) fn has_copy(&self, partition: PartitionId, dots: &Dots) -> bool {
        let mut events = dots.iter().filter_map(|dot| self.events.get(&(partition, *dot)));
        events.any(|event| !event.copied.is_empty())
    }

    /// Whether a copy of this write was lost in a way that no node could know of; its key is
    /// excused then.
    pub(super) fn excuses(&mut self, partition: PartitionId, key: &Key, dots: &Dots) -> bool {
        let excused = dots.iter().any(|&dot| self.unstored.contains(&(partition, dot)));
        if excused {
            self.excused.insert(key.clone());
        }
        excused
    }
}
