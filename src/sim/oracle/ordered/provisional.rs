//! Writes that a leader has put together with its deciding vote, and has lost with it in a crash.
//!
//! Nothing that depends on such a put has left its node, so the entry was never decided and its
//! dots may be given out again.

use std::rc::Rc;

use peerage_core::causality::ActorExt;
use peerage_core::shard::Record;

use crate::machines::Hosts;
use crate::oracle::GroundTruth;
use crate::oracle::write_observer::PutId;

/// Forgets the earlier meaning of a record's dots, if only a process that has ended knew it.
pub(crate) fn void_lost_writes(
    truth: &mut GroundTruth,
    hosts: &Hosts,
    put: PutId,
    record: &Record,
) {
    for &dot in record.dots.iter().filter(|dot| dot.actor.is_log()) {
        let event = (record.partition, dot);
        let first = truth.ordered.first_puts.remove(&event);
        let lost = first.filter(|&((place, pid, ..), _)| {
            (hosts[place].pid != pid || hosts[place].process.is_none())
                && !truth.is_on_disk(place, event)
        });
        let ordered = &mut truth.ordered;
        if let Some((lost_put, slot)) = lost {
            if ordered.proposals.get(&event).is_some_and(|(_, vote)| *vote == lost_put) {
                ordered.proposals.remove(&event);
            }
            let is_recovered =
                slot.zip(ordered.proposals.get(&event)).is_some_and(|(old, (new, _))| {
                    old.items == new.items
                        && new.items.iter().any(|it| it.key == record.key && it.dots.contains(&dot))
                });
            ordered.decided.remove(&event);
            if !is_recovered {
                truth.history.void(event);
            }
        }
        if !ordered.decided.contains_key(&event) {
            let slot = ordered.proposals.get(&event).map(|(slot, _)| Rc::clone(slot));
            ordered.first_puts.insert(event, (put, slot));
        }
    }
}
