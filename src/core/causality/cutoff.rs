//! Tells the values that were set after some moment from those that may hold older data.
//!
//! A new dot is not enough, because INCR and EXPIRE give an old value one. Their timestamps tell:
//!
//! * A change of expiry keeps the timestamp of its value, and has a request fingerprint.
//! * Where the log is ordered with plain writes, it keeps the timestamp that it read or backdates.
//! * Elsewhere the log gives an odd timestamp to a plain SET, and an even one to any other write.
//!   `SET XX` and `GETSET` are not plain: their client has seen that the old value was still there.
//!
//! Whatever is uncertain counts as old, so a wrong clock cannot make old data outlast a flush.

use serde::{Deserialize, Serialize};

use super::{Entry, PartitionClock, written_ms};
use crate::planted::{Bug, planted};
use crate::time::Hlc;

/// What a quorum of one partition's replicas knew at some moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cutoff {
    /// The writes that they had stored or voted for.
    pub(crate) events: PartitionClock,
    /// The latest reading of their clocks.
    pub(crate) time: Hlc,
    /// No timestamp of those writes is later.
    pub(crate) newest: Hlc,
    /// Whether one of them did not know what it had voted for.
    pub(crate) has_unknown_vote: bool,
}

impl Cutoff {
    pub(crate) fn join(&mut self, other: &Self) {
        self.events.join(&other.events);
        self.time = self.time.max(other.time);
        self.newest = self.newest.max(other.newest);
        self.has_unknown_vote |= other.has_unknown_vote;
    }

    /// Whether all these versions existed already. This needs only their dots.
    pub(crate) fn covers(&self, entries: &[Entry]) -> bool {
        entries.iter().all(|entry| self.events.contains(entry.dot))
    }

    /// Whether a version is a string that stems from a later SET. `is_ordered` says whether the log
    /// is ordered with the plain writes of its key.
    pub(crate) fn spares(&self, entry: &Entry, is_ordered: bool) -> bool {
        if self.events.contains(entry.dot) {
            return false;
        }
        if planted(Bug::FlushSparesChangedValue) {
            return true;
        }
        if planted(Bug::FlushDeletesLaterSet) {
            return false;
        }
        if entry.tag != 0 || entry.hlc <= self.time {
            return false;
        }
        if !entry.dot.actor.is_log() {
            return entry.rid == 0 || entry.hlc > self.newest;
        }
        let stems_from_set = if is_ordered {
            written_ms(entry.dot, entry.hlc) == entry.hlc.unix_ms()
        } else {
            entry.hlc == Self::marked(entry.hlc, true)
        };
        stems_from_set && entry.hlc > self.newest && !self.has_unknown_vote
    }

    /// Whether the winner among a key's versions is spared. Otherwise none of them is.
    pub(crate) fn spares_key(&self, entries: &[Entry], is_ordered: bool) -> bool {
        let winner = entries.iter().max_by_key(|entry| entry.rank());
        winner.is_some_and(|winner| self.spares(winner, is_ordered))
    }

    /// The timestamp for a write of a log that is not ordered with plain writes.
    pub(crate) fn marked(hlc: Hlc, is_set: bool) -> Hlc {
        Hlc(hlc.0 & !1 | u64::from(is_set))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot, NodeTag};

    #[test]
    fn a_value_from_a_fast_clock_is_old_even_with_a_new_expiry() {
        let actor = Actor::new(NodeTag(1), 1);
        let at = |seq, ms| Entry::register(Dot { actor, seq }, Hlc::from_unix_ms(ms), "v".into());
        let old = at(1, 9_000);
        let mut cutoff =
            Cutoff { time: Hlc::from_unix_ms(10), newest: old.hlc, ..Cutoff::default() };
        cutoff.events.add(old.dot);
        let (renewed, set) = (Entry { rid: old.fingerprint(), ..at(2, 9_000) }, at(3, 11));
        assert_eq!(
            [&old, &renewed, &set].map(|entry| cutoff.spares(entry, true)),
            [false, false, true]
        );
        assert!(!cutoff.spares_key(&[old, set], true), "a hidden value must not appear");
    }
}
