//! The discrete-event queue, ordered by time and then by insertion.
//!
//! The heap holds only keys; the events, which are large, stay in a slab. Time, insertion number
//! and slot are packed into one integer, because the heap compares two keys at every step.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A queue of events.
#[derive(Debug)]
pub(crate) struct EventQueue<T> {
    order: BinaryHeap<Reverse<u128>>,
    slots: Vec<Option<T>>,
    free: Vec<u32>,
    planned: u32,
}

impl<T> Default for EventQueue<T> {
    fn default() -> Self {
        Self { order: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), planned: 0 }
    }
}

impl<T> EventQueue<T> {
    /// Schedules an event.
    pub(crate) fn plan(&mut self, at_us: u64, event: T) {
        self.planned = self.planned.checked_add(1).expect("no run has 2^32 events");
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1)
                .expect("fewer events are queued than were scheduled")
        });
        self.slots[slot as usize] = Some(event);
        let order = u64::from(self.planned) << 32 | u64::from(slot);
        self.order.push(Reverse(u128::from(at_us) << 64 | u128::from(order)));
    }

    /// Moves some events to a later time.
    pub(crate) fn defer(&mut self, by_us: u64, is_moved: impl Fn(&T) -> bool) {
        let mut order = std::mem::take(&mut self.order).into_vec();
        for Reverse(key) in &mut order {
            let slot = usize::try_from(*key & u128::from(u32::MAX)).expect("32 bits are left");
            if self.slots[slot].as_ref().is_some_and(&is_moved) {
                *key += u128::from(by_us) << 64;
            }
        }
        self.order = order.into();
    }

    /// Pops the next event and its time, if it is due by `until_us`.
    pub(crate) fn take_due(&mut self, until_us: u64) -> Option<(u64, T)> {
        let Reverse(next) = *self.order.peek()?;
        let at_us = u64::try_from(next >> 64).expect("half of 128 bits is 64 bits");
        if at_us > until_us {
            return None;
        }
        self.order.pop();
        let slot = u32::try_from(next & u128::from(u32::MAX)).expect("32 bits are left");
        self.free.push(slot);
        Some((at_us, self.slots[slot as usize].take().expect("a queued event is in its slot")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_and_then_by_insertion() {
        let mut queue = EventQueue::default();
        for (at_us, name) in [(7, "c"), (3, "a"), (7, "d"), (3, "b"), (9, "late")] {
            queue.plan(at_us, name);
        }
        let first = queue.take_due(8);
        queue.plan(7, "e");
        let mut taken: Vec<_> = first.into_iter().collect();
        taken.extend(std::iter::from_fn(|| queue.take_due(8)));
        assert_eq!(taken, [(3, "a"), (3, "b"), (7, "c"), (7, "d"), (7, "e")]);
        assert_eq!(queue.take_due(9), Some((9, "late")));
        assert_eq!(queue.take_due(u64::MAX), None);
    }
}
