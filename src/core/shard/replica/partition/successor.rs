//! The short path for the usual write of the consensus log, which needs no merge.
//!
//! If a write is the next event of the log, has seen all that this replica holds of its key, and
//! has seen nothing that this replica lacks, then the merge is that write with an empty context.

use super::Partition;
use crate::api::Cause;
use crate::causality::{Dot, Dots, Entry, Object, VersionVector};
use crate::shard::protocol::ReplicaItem;
use crate::shard::replica::Record;

impl Partition {
    /// Does what [`Partition::absorb`] would do for a write that needs no merge. Returns `None` for
    /// any other item. The stored object has these `siblings`, and must have no context.
    pub(crate) fn absorb_successor(
        &mut self,
        siblings: &[Entry],
        ReplicaItem { key, object, dots, stamp }: &ReplicaItem,
    ) -> Option<Box<Record>> {
        let &[dot] = dots.as_slice() else { return None };
        let is_known = |event: Dot| event.seq <= self.clock.base_of(event.actor);
        let mut seen = object.ctx.iter().map(|(actor, seq)| Dot { actor, seq });
        let is_successor = !self.is_rebuilding()
            && self.comparison.is_none()
            && !self.disputes.has_revived()
            && stamp.is_none()
            && dot.actor.is_log()
            && self.clock.base_of(dot.actor).checked_add(1) == Some(dot.seq)
            && object.entries.iter().all(|entry| entry.dot == dot && entry.origin().is_none())
            && seen.all(|event| event == dot || !event.is_retry_marker() && is_known(event))
            && siblings.iter().all(|old| object.ctx.covers(old.dot) && is_known(old.dot));
        if !is_successor {
            return None;
        }
        self.dropped.note(key, siblings, &object.entries);
        self.clock.add(dot);
        let mut removed = Dots::new();
        for old in siblings {
            removed.push(old.dot);
        }
        Some(Box::new(Record {
            key: key.clone(),
            partition: self.id,
            object: Object { entries: object.entries.clone(), ctx: VersionVector::new() },
            dots: Dots::from_buf([dot]),
            removed,
            stamp: None,
            cause: Cause::Write,
        }))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::causality::{Actor, NodeTag, PartitionClock};
    use crate::hash::Key;
    use crate::shard::replica::partition::State;
    use crate::time::Hlc;

    #[test]
    fn the_short_path_gives_the_record_and_the_clock_of_a_merge() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let actors = [Actor::of_log(1), Actor::new(NodeTag(1), 1)];
        let mut draw = |share: f64| -> Vec<Dot> {
            let dots = actors.map(|actor| Dot { actor, seq: rng.random_range(1..4) });
            dots.into_iter().filter(|_| rng.random_bool(share)).collect()
        };
        let object = |dots: &[Dot], ctx: Vec<Dot>| Object {
            entries: dots.iter().map(|&it| Entry::register(it, Hlc(1), "v".into())).collect(),
            ctx: ctx.into_iter().collect(),
        };
        let mut taken = 0;
        for round in 0..5_000 {
            let clock = PartitionClock::upto(&draw(0.9).into_iter().collect());
            let (stored, dots) = (object(&draw(0.4), Vec::new()), draw(0.5));
            let values = [dots.clone(), Vec::new(), draw(0.5)][round % 3].clone();
            let object = object(&values, [draw(0.6), dots.clone(), values.clone()].concat());
            let item = ReplicaItem { key: Key::plain("key"), object, dots, stamp: None };
            let actor = Some(Actor::new(NodeTag(2), 1));
            let [mut short, mut long] = [clock.clone(), clock].map(|clock| Partition {
                clock,
                state: State::Ready,
                actor,
                ..Partition::default()
            });
            if let Some(record) = short.absorb_successor(&stored.entries, &item) {
                assert_eq!(long.absorb(Some(stored), item, false), Some(*record));
                taken += 1;
            }
            assert_eq!(short.clock, long.clock);
        }
        assert!(taken > 30, "{taken}");
    }
}
