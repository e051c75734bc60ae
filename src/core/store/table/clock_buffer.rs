//! Buffers durable dots before they are added to their partitions' clocks.
//!
//! Nearly every dot directly follows the previous one of its actor and partition. So dots are
//! collected as runs in a compact array and added a run at a time. Adding each dot by itself would
//! cost a CPU cache miss on the clock.

use std::ops::RangeInclusive;

use crate::causality::{Actor, Dot};
use crate::hash::PartitionId;
use crate::store::format::record::Clocks;

/// Actors buffered per partition at once: each replica of a typical replica set coordinates writes.
const LANES: usize = 3;

/// Per lane and partition, the dots not yet added to the clock.
#[derive(Debug, Default)]
pub(in crate::store) struct ClockBuffer([Vec<Run>; LANES]);

/// Consecutive dots of one actor; empty while `last` is 0.
#[derive(Clone, Copy, Debug, Default)]
struct Run {
    actor: Actor,
    first: u64,
    last: u64,
}

impl ClockBuffer {
    /// Buffers a record's new dots.
    pub(in crate::store) fn fold(
        &mut self,
        clocks: &mut Clocks,
        partition: PartitionId,
        dots: &[Dot],
    ) {
        if dots.is_empty() {
            // Create the clock anyway, so that a compaction also snapshots this partition.
            clocks.entry(partition).or_default();
        }
        for (actor, events) in dots.iter().filter_map(|&dot| self.add(partition, dot)) {
            clocks.entry(partition).or_default().add_run(actor, events);
        }
    }

    /// Brings the clocks up to date.
    pub(in crate::store) fn settle(&mut self, clocks: &mut Clocks) {
        for (partition, (actor, events)) in self.drain() {
            clocks.entry(partition).or_default().add_run(actor, events);
        }
    }

    /// Buffers a dot. If it displaces a run, returns that run, which must go into the clock now.
    fn add(
        &mut self,
        partition: PartitionId,
        Dot { actor, seq }: Dot,
    ) -> Option<(Actor, RangeInclusive<u64>)> {
        let place = usize::from(partition.0);
        let fits = |run: &Run| run.actor == actor || run.last == 0;
        let lane = self.0.iter().position(|runs| runs.get(place).is_none_or(fits));
        let runs = &mut self.0[lane.unwrap_or(0)];
        if runs.len() <= place {
            runs.resize(place + 1, Run::default());
        }
        let run = &mut runs[place];
        if run.actor == actor && run.last.checked_add(1) == Some(seq) && run.last > 0 {
            run.last = seq;
            return None;
        }
        std::mem::replace(run, Run { actor, first: seq, last: seq }).events()
    }

    /// Removes and returns all buffered runs.
    fn drain(&mut self) -> impl Iterator<Item = (PartitionId, (Actor, RangeInclusive<u64>))> {
        let partitions = || (0..=u16::MAX).map(PartitionId);
        let runs = self.0.iter_mut().flat_map(move |runs| partitions().zip(runs.drain(..)));
        runs.filter_map(|(partition, run)| Some((partition, run.events()?)))
    }
}

impl Run {
    fn events(self) -> Option<(Actor, RangeInclusive<u64>)> {
        (self.last > 0).then_some((self.actor, self.first..=self.last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_out_once_and_in_runs() {
        let mut gained = ClockBuffer::default();
        let mut add = |partition, actor, seq| {
            gained.add(PartitionId(partition), Dot { actor: Actor(actor), seq })
        };
        assert_eq!([add(1, 7, 3), add(4, 7, 1), add(1, 7, 4), add(1, 7, 5)], [const { None }; 4]);
        assert_eq!(add(1, 7, 9), Some((Actor(7), 3..=5)), "a gap ends a run");
        assert_eq!([add(1, 5, 1), add(1, 6, 1), add(1, 5, 2)], [const { None }; 3], "in turn");
        assert_eq!(add(1, 8, 10), Some((Actor(7), 9..=9)), "one actor too many");
        let rest: Vec<_> = gained.drain().collect();
        let expected = [(1, 8, 10..=10), (4, 7, 1..=1), (1, 5, 1..=2), (1, 6, 1..=1)]
            .map(|(partition, actor, events)| (PartitionId(partition), (Actor(actor), events)));
        assert_eq!(rest, expected);
        assert_eq!(gained.drain().count(), 0);
    }
}
