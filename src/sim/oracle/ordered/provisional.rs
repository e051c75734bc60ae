//! The two cases in which a dot of a log may come to name another write.
//!
//! A leader has put writes together with its deciding vote, and has lost both in a crash. Nothing
//! that depends on such a put has left its node, so the entry was never decided.
//!
//! Or a majority was forced out after it had decided against the last vote of a survivor. The
//! survivor applies that vote, because it may just as well have been acknowledged.

use std::rc::Rc;

use peerage_core::shard::Record;

use crate::machines::Hosts;
use crate::oracle::GroundTruth;
use crate::oracle::write_observer::PutId;
use crate::scenario::Place;
use crate::trace::reasons::OUTVOTED;

/// Forgets the other meaning of a dot for which a node voted before a forced removal, if only
/// removed nodes have stored that.
pub(crate) fn void_forced_out_writes(
    truth: &mut GroundTruth,
    hosts: &Hosts,
    place: Place,
    record: &Record,
) {
    for &dot in record.dots.iter().filter(|dot| dot.actor.is_log()) {
        let event = (record.partition, dot);
        let Some(&cause) = truth.ordered.surviving_votes.get(&(place, event)) else { continue };
        let value = record.object.entries.iter().find(|it| it.dot == dot).map(|it| &it.payload);
        let differs = truth.ordered.decided.get(&event).is_some_and(|(key, first)| {
            *key != record.key || value.zip(first.as_ref()).is_some_and(|(one, other)| one != other)
        });
        let is_member = |&other: &Place| {
            truth.ring.newest.as_ref().is_some_and(|it| it.roles.contains_key(&hosts[other].node))
        };
        let is_kept = (0..hosts.len()).filter(is_member).any(|it| truth.ledger.has_held(it, event));
        if differs && !is_kept && truth.history.excuse(OUTVOTED, &record.key, Some(cause)) {
            let own = truth.ordered.last_votes.get(&(place, record.partition)).cloned();
            truth.ordered.decided.remove(&event);
            if let Some((proposal, own)) = truth.ordered.proposals.get_mut(&event).zip(own) {
                proposal.0 = own;
            }
            truth.history.void(event);
        }
    }
}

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
