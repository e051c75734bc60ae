//! What a key shows, given its siblings and their expiry times. Every reader asks here.
//!
//! 1. An expiry time of 0 means never. Otherwise a value is gone from that millisecond on.
//! 2. A sibling expires at its own time, or with an overwrite that outranks it, whichever is first.
//!    An overwritten value of the consensus log is never shown (`overwrite.rs`).
//! 3. The remaining siblings are *live*. The highest timestamp wins, and then the highest dot.
//! 4. Of several live copies of one value, only the newest is shown. Expiry comes first, so an
//!    expired copy never hides a live one. Concurrent changes of expiry are equally new, and the
//!    one that lasts longest is shown, because the value is there until then.
//! 5. The parts of a convergent value are live together or not at all (`parts.rs`).
//! 6. A key without a live sibling is absent. Tombstones and metadata show nothing.
//!
//! [`Object::visible`] and [`Object::siblings`] know no time, so call [`Object::hide_expired`]
//! first. `api/shown.rs` turns the result into a reply.

use std::cmp::Reverse;

use super::{Dot, Entry, FIELD_TTLS_TAG, Object};
use crate::time::Hlc;

/// Whether a value with this expiry time is gone at `unix_ms`.
#[inline]
pub(crate) fn has_expired(expiry_ms: u64, unix_ms: u64) -> bool {
    expiry_ms != 0 && expiry_ms <= unix_ms
}

/// An expiry time in a form that can be compared: "never" is later than any other.
#[inline]
pub(crate) fn lasts_until_ms(expiry_ms: u64) -> u64 {
    if expiry_ms == 0 { u64::MAX } else { expiry_ms }
}

impl Entry {
    /// Whether the entry has expired at `unix_ms`. The expiry time itself counts as expired.
    pub fn is_expired(&self, unix_ms: u64) -> bool {
        has_expired(self.expiry_ms, unix_ms)
    }

    /// The order of siblings, in which the last one wins.
    pub(crate) fn rank(&self) -> (Hlc, Dot) {
        (self.hlc, self.dot)
    }
}

impl Object {
    /// The sibling with the highest timestamp, then the highest dot, even if it has expired.
    pub fn winner(&self) -> Option<&Entry> {
        self.entries.iter().max_by_key(|entry| entry.rank())
    }

    /// The sibling that plain reads show at `unix_ms`: the winner among those not yet expired.
    pub(crate) fn live_winner(&self, unix_ms: u64) -> Option<&Entry> {
        if let [only] = &self.entries[..]
            && !only.is_part()
        {
            return (!only.is_expired(unix_ms)).then_some(only);
        }
        let winner = self.live(unix_ms).max_by_key(|entry| entry.rank())?;
        Some(if self.entries.len() > 1 { self.longest_copy(winner) } else { winner })
    }

    /// Whether plain reads at `unix_ms` show the sibling with this dot, or another attempt of its
    /// request.
    pub(crate) fn shows_write(&self, dot: Dot, unix_ms: u64) -> bool {
        self.live_winner(unix_ms).is_some_and(|winner| {
            let is_attempt = |entry: &Entry| entry.is_copy_of(winner) && entry.hlc != winner.hlc;
            winner.dot == dot || self.entries.iter().any(|it| it.dot == dot && is_attempt(it))
        })
    }

    /// The copy of a sibling's write that has the latest expiry.
    #[cold]
    fn longest_copy<'a>(&'a self, entry: &'a Entry) -> &'a Entry {
        let end_ms = |copy: &&Entry| lasts_until_ms(self.expiry_ms_of(copy));
        let is_longer = |copy: &&Entry| {
            copy.expiry_ms != entry.expiry_ms
                && copy.is_same_write(entry)
                && end_ms(copy) > end_ms(&entry)
                && !self.is_overwritten(copy)
        };
        self.entries.iter().filter(is_longer).max_by_key(end_ms).unwrap_or(entry)
    }

    /// The siblings that have neither expired at `unix_ms` nor been overwritten.
    pub(crate) fn live(&self, unix_ms: u64) -> impl Iterator<Item = &Entry> + Clone {
        let is_present = self.has_parts().then(|| self.is_present(unix_ms));
        self.values()
            .filter(move |entry| is_present.unwrap_or_else(|| self.is_live(entry, unix_ms)))
    }

    /// Whether a sibling has neither expired at `unix_ms` nor been overwritten.
    fn is_live(&self, entry: &Entry, unix_ms: u64) -> bool {
        !has_expired(self.expiry_ms_of(entry), unix_ms) && !self.is_overwritten(entry)
    }

    /// Whether an overwrite hides a sibling at all times.
    pub(crate) fn is_overwritten(&self, entry: &Entry) -> bool {
        entry.dot.actor.is_log() && self.entries.iter().any(|other| other.overwrites(entry))
    }

    /// When a sibling expires, by itself or with an overwrite; 0 means never.
    pub(crate) fn expiry_ms_of(&self, entry: &Entry) -> u64 {
        if self.entries.len() < 2 || entry.is_part() {
            return entry.expiry_ms;
        }
        let deciding = self.entries.iter().filter(|sibling| sibling.outlasts(entry)).chain([entry]);
        deciding.map(|sibling| sibling.expiry_ms).filter(|&at_ms| at_ms != 0).min().unwrap_or(0)
    }

    /// Whether a convergent value exists at this time.
    pub(crate) fn is_present(&self, unix_ms: u64) -> bool {
        self.has_value() && !has_expired(self.joint_expiry_ms(), unix_ms)
    }

    /// Removes the siblings that have expired at `unix_ms`, and those that they had overwritten.
    /// For display only: other replicas still hold them.
    pub fn hide_expired(&mut self, unix_ms: u64) {
        if self.has_parts() {
            let is_present = self.is_present(unix_ms);
            return self.entries.retain(|_| is_present);
        }
        let expired: Vec<Entry> =
            self.entries.extract_if(.., |entry| entry.is_expired(unix_ms)).collect();
        self.entries.retain(|entry| !expired.iter().any(|other| other.outlasts(entry)));
    }

    /// The siblings that a reader sees: the winner, then the losers in the same order. Of several
    /// copies of one value, only the newest is included.
    pub fn visible(&self) -> Vec<&Entry> {
        let mut shown: Vec<&Entry> =
            self.values().filter(|entry| !self.is_overwritten(entry)).collect();
        shown.sort_unstable_by_key(|entry| Reverse(entry.rank()));
        let mut index = 0;
        while let Some((entry, later)) = shown.get(index).zip(shown.get(..index)) {
            if later.iter().any(|other| other.is_copy_of(entry)) {
                shown.remove(index);
            } else {
                index += 1;
            }
        }
        if shown.len() < self.entries.len() && !self.has_parts() {
            for entry in &mut shown {
                *entry = self.longest_copy(entry);
            }
        }
        shown
    }

    /// The visible siblings for a reply, each with the time at which it is gone.
    pub(crate) fn siblings(&self) -> Vec<Entry> {
        let shown = |entry: &Entry| Entry { expiry_ms: self.expiry_ms_of(entry), ..entry.clone() };
        self.visible().into_iter().map(shown).collect()
    }

    /// A copy without the siblings that have expired at `unix_ms`.
    pub(crate) fn unexpired(&self, unix_ms: u64) -> Self {
        let mut object = self.clone();
        object.hide_expired(unix_ms);
        object
    }

    /// The winner among some of the live siblings of a key that is not convergent.
    pub(crate) fn live_winner_among(
        &self,
        unix_ms: u64,
        is_chosen: impl Fn(&Entry) -> bool,
    ) -> Option<&Entry> {
        let live =
            self.entries.iter().filter(|entry| is_chosen(entry) && self.is_live(entry, unix_ms));
        live.max_by_key(|entry| entry.rank())
    }

    /// The number of visible siblings. A convergent value counts as one.
    #[inline]
    pub(crate) fn visible_count(&self) -> usize {
        let is_single = self.entries.len() < 2 || self.has_parts();
        if is_single { self.has_value().into() } else { self.visible().len() }
    }

    /// Whether the key is absent at `unix_ms`, although it still has entries to purge.
    pub(crate) fn has_only_expired(&self, unix_ms: u64) -> bool {
        !self.entries.is_empty() && self.live_winner(unix_ms).is_none()
    }

    /// When the key becomes absent by itself: `None` if it has no value, or one without a TTL.
    pub(crate) fn absent_at_ms(&self) -> Option<u64> {
        if self.has_parts() {
            return self.expiries().next();
        }
        let ends = self.live(0).map(|entry| lasts_until_ms(self.expiry_ms_of(entry)));
        ends.max().filter(|&at_ms| at_ms != u64::MAX)
    }

    /// Whether the type and the expiry that a read shows are the same without the payloads.
    pub(crate) fn outline_suffices(&self) -> bool {
        let may_end_early = |entry: &Entry| entry.tag == FIELD_TTLS_TAG && entry.expiry_ms != 0;
        !self.has_parts() && !self.expiry_needs_values() && !self.entries.iter().any(may_end_early)
    }

    /// Whether the payloads decide which siblings are live, because a copy outlives an overwrite.
    pub(crate) fn expiry_needs_values(&self) -> bool {
        let mut expiries = self.entries.iter().map(|entry| entry.expiry_ms);
        expiries.next().is_some_and(|first_ms| expiries.any(|at_ms| at_ms != first_ms))
            && !self.has_parts()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::causality::{Actor, EXPIRY_TAG, NodeTag, Overwrite, PART_TAG_MIN};

    const TIMES_MS: [u64; 4] = [9, 10, 19, 20];

    /// A sibling in the model. Writes of equal values are copies.
    #[derive(Clone, Copy, Debug)]
    struct Write {
        value: u8,
        expiry_ms: u64,
        is_overwrite: bool,
        is_from_log: bool,
    }

    /// Every key of up to three siblings, in rising rank. At most one is from the log.
    fn keys() -> Vec<Vec<Write>> {
        let mut writes = Vec::new();
        for (value, is_from_log) in [(1, false), (2, false), (3, true)] {
            for (expiry_ms, is_overwrite) in
                [(0, false), (10, false), (10, true), (20, false), (20, true)]
            {
                writes.push(Write { value, expiry_ms, is_overwrite, is_from_log });
            }
        }
        let mut keys = vec![Vec::new()];
        for &first in &writes {
            keys.push(vec![first]);
            for &second in &writes {
                keys.push(vec![first, second]);
                keys.extend(writes.iter().map(|&third| vec![first, second, third]));
            }
        }
        keys.retain(|key| key.iter().filter(|write| write.is_from_log).count() < 2);
        keys
    }

    /// The values that a key shows, the winner first, found by replaying its writes in order.
    fn model(writes: &[Write], unix_ms: u64) -> Vec<u64> {
        let mut shown: Vec<Write> = Vec::new();
        for &write in writes {
            if write.is_overwrite {
                shown.retain(|older| !older.is_from_log);
            }
            if write.expiry_ms == 0 || unix_ms < write.expiry_ms {
                shown.retain(|older| older.value != write.value);
                shown.push(write);
            } else if write.is_overwrite {
                shown.retain(|older| older.value == write.value);
            }
        }
        shown.iter().rev().map(|write| write.value.into()).collect()
    }

    fn object_of(writes: &[Write]) -> Object {
        let mut object = Object::default();
        for (seq, write) in (1..).zip(writes) {
            let actor =
                if write.is_from_log { Actor::of_log(1) } else { Actor::new(NodeTag(1), 1) };
            let mut entry = Entry::register(Dot { actor, seq }, Hlc(seq), vec![write.value].into());
            (entry.expiry_ms, entry.rid) = (write.expiry_ms, write.value.into());
            entry.mark_as(if write.is_overwrite { Overwrite::AllValues } else { Overwrite::None });
            object.entries.push(entry);
        }
        object
    }

    #[test]
    fn every_way_to_read_a_key_agrees_with_the_model() {
        for writes in keys() {
            let object = object_of(&writes);
            for unix_ms in TIMES_MS {
                let (expected, case) = (model(&writes, unix_ms), (&writes, unix_ms));
                let unexpired = object.unexpired(unix_ms);
                let shown: Vec<u64> = unexpired.siblings().iter().map(|entry| entry.rid).collect();
                assert_eq!(shown, expected, "{case:?}");
                assert_eq!(unexpired.visible_count(), expected.len(), "{case:?}");
                assert_eq!(unexpired.entries.is_empty(), expected.is_empty(), "{case:?}");

                let winner = object.live_winner(unix_ms);
                assert_eq!(winner.map(|entry| &entry.rid), expected.first(), "{case:?}");
                assert_eq!(object.live_winner_among(unix_ms, |_| true), winner, "{case:?}");

                let is_gone = expected.is_empty() && !writes.is_empty();
                let is_due = object.absent_at_ms().is_some_and(|at_ms| at_ms <= unix_ms);
                assert_eq!([object.has_only_expired(unix_ms), is_due], [is_gone; 2], "{case:?}");
            }
        }
    }

    #[test]
    fn an_outline_that_suffices_has_the_same_winner() {
        for object in keys().iter().map(|writes| object_of(writes)).filter(Object::outline_suffices)
        {
            let mut outline = object.clone();
            outline.entries.iter_mut().for_each(Entry::leave_out_value);
            for unix_ms in TIMES_MS {
                let winner = |object: &Object| object.live_winner(unix_ms).map(Entry::rank);
                assert_eq!(winner(&outline), winner(&object), "{object:?}");
            }
        }
    }

    #[test]
    fn a_convergent_value_expires_as_a_whole_and_its_metadata_shows_nothing() {
        let part = |seq, tag, expiry_ms| {
            let dot = Dot { actor: Actor::new(NodeTag(1), 1), seq };
            Entry { expiry_ms, tag, ..Entry::register(dot, Hlc(seq), Bytes::new()) }
        };
        let entries =
            vec![part(1, PART_TAG_MIN, 10), part(2, PART_TAG_MIN, 0), part(3, EXPIRY_TAG, 20)];
        let mut object = Object { entries, ..Object::default() };
        assert_eq!(TIMES_MS.map(|at_ms| object.live(at_ms).count()), [2, 2, 2, 0]);
        assert_eq!(TIMES_MS.map(|at_ms| object.unexpired(at_ms).visible_count()), [1, 1, 1, 0]);
        assert_eq!(object.absent_at_ms(), Some(20));

        object.entries.retain(Entry::is_metadata);
        assert!(object.has_only_expired(0));
        assert_eq!((object.visible_count(), object.absent_at_ms()), (0, None));
    }

    #[test]
    fn a_value_without_an_expiry_lasts_longest() {
        for (short_ms, long_ms) in [(10, 20), (10, 0)] {
            assert!(lasts_until_ms(short_ms) < lasts_until_ms(long_ms));
        }
    }
}
