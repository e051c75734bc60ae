//! Retry markers: how a write removes an attempt that none of its participants has seen.
//!
//! Two leaders that execute the same request mint two dots, and a network partition may isolate one
//! of them. No context from the other side can cover that dot. But both values have the same
//! *name*, a hash of the request id and the value. A retry therefore records the name in the key's
//! context, and a delete flags that marker. A value is dropped wherever it meets its flagged
//! marker.
//!
//! A marker is a dot whose actor is the name and which has two events, `RETRIED` and then
//! `DELETED`. Markers are thus joined, stored and sent like any context entry, and no clock ever
//! covers one. `partition/retry_markers.rs` describes their garbage collection.
//!
//! A marker is flagged only by a delete, by the consensus log, or by a write whose context names
//! the request. If every write did, two requests applied in opposite orders on two replicas would
//! remove each other and leave nothing. But an object with a marker and no value of that name has
//! replaced the request too. It drops another attempt if each of its own values *follows* that
//! attempt: the attempt's side has not replaced the value, and the value ranks higher or was never
//! retried. Requests that have replaced each other stay as siblings. `partition/retry_model.rs`
//! checks this rule. The scheme is original to Peerage.
//!
//! At `strict`, a SET without a context has only one plain attempt, and the log flags its marker
//! (`shard/consensus/commands/retried_set.rs`). Otherwise retry markers do not cover these cases:
//!
//! * A plain overwrite that was itself retried, or did not know of the retry, may not remove an
//!   attempt with a later timestamp than its own. That takes a wrong clock or a paused replica.
//! * A key holds a limited number of markers. Below `quorum`, the first attempt of a further retry
//!   **can outlive a delete** (`dedup/marker_limit.rs`).
//! * So can a write that had no acknowledged attempt before the delete began, or that the client
//!   resent without an id or under a new one. These cannot be told from concurrent writes.
//! * A DELETE with a context flags the markers that its leader holds and those that the context
//!   names. A leader that missed the retry may have neither. The same applies to a DELETE at level
//!   `one`, and to any leader while the retry is on less than a majority.
//!
//! A DELETE without a context at level `all` needs no marker: it reads every replica that answers
//! in time, and is refused while one is down.

use super::{Actor, Dot, Dots, EXPIRY_TAG, Entry, Object, VersionVector};
use crate::bounds::Bound;
use crate::hash::fold;
use crate::planted::{Bug, planted};

/// Sequence numbers that no real actor will ever reach.
const RETRIED: u64 = 0xffff_ffff_0000_0001;
pub(super) const DELETED: u64 = RETRIED + 1;
/// Two copies of a value still read as one if at most this many retried changes of expiry separate
/// them.
const RENAMES_MAX: usize = 16;

impl Actor {
    /// The name shared by all attempts of the request with fingerprint `rid` that writes `payload`.
    pub fn of_attempts(rid: u64, payload: &[u8]) -> Self {
        Self(fold(crc32c::crc32c(payload).into(), rid))
    }
}

impl Dot {
    /// Whether this dot is a retry marker, or marks a round of the log, instead of being an event.
    pub fn is_retry_marker(self) -> bool {
        (RETRIED..=super::rounds::LAST).contains(&self.seq)
    }
}

impl Entry {
    /// The name shared with the other attempts of the same request, if there can be any.
    pub fn name(&self) -> Option<Actor> {
        (self.rid != 0).then(|| Actor::of_attempts(self.rid, &self.payload))
    }

    /// Whether changes of expiry have derived this entry's fingerprint from that of `other`.
    pub(super) fn renames(&self, other: &Self) -> bool {
        let derived = std::iter::successors(Some(other.fingerprint()), |&rid| Some(renamed(rid)));
        derived.take(RENAMES_MAX).any(|rid| rid == self.rid)
    }

    /// Drops the value but preserves the name, which works because the CRC of no bytes is 0.
    pub fn leave_out_value(&mut self) {
        if self.tag == EXPIRY_TAG {
            return;
        }
        self.rid = self.name().map_or(0, |name| name.0);
        self.payload.clear();
        if self.is_part() {
            self.path.clear();
        }
    }
}

impl VersionVector {
    /// The retry markers in this vector.
    pub fn retry_markers(&self) -> impl Iterator<Item = Dot> + '_ {
        self.iter().map(|(actor, seq)| Dot { actor, seq }).filter(|dot| dot.is_retry_marker())
    }

    /// Whether there are retry markers. There rarely are, which saves computing names.
    pub fn has_retry_markers(&self) -> bool {
        self.retry_markers().next().is_some()
    }

    /// Removes the retry markers for which `goes` is true.
    pub fn drop_retry_markers(&mut self, goes: impl Fn(Dot) -> bool) {
        self.retain(|actor, seq| {
            let dot = Dot { actor, seq };
            !(dot.is_retry_marker() && goes(dot))
        });
    }

    /// Adds a retry marker for `name`, unless the marker limit is reached.
    pub fn add_retry_marker(&mut self, name: Actor) {
        if self.has_room_for_marker() {
            self.raise(name, RETRIED);
        }
    }

    /// Adds a retry marker for a request that is known to have two attempts, even at the limit.
    pub(crate) fn mark_duplicate(&mut self, name: Actor) {
        self.raise(name, RETRIED);
    }

    pub(crate) fn has_room_for_marker(&self) -> bool {
        self.retry_markers().count() < Bound::RetryMarkers.count()
    }

    /// Whether any marker names a request, and not a round.
    fn has_names(&self) -> bool {
        self.retry_markers().any(|marker| !marker.is_round_marker())
    }

    /// Marks the request `name` as deleted, unless the marker limit is reached.
    pub(crate) fn flag_retry_marker(&mut self, name: Actor) {
        self.add_retry_marker(name);
        if self.get(name) == RETRIED {
            self.raise(name, DELETED);
        }
    }

    /// Whether `entry` is an attempt of a request that was retried.
    pub(crate) fn marks(&self, entry: &Entry) -> bool {
        self.has_names() && entry.name().is_some_and(|name| self.get(name) != 0)
    }

    /// Whether `entry` is an attempt of a request whose value was deleted, or was written by a
    /// round of the log that a delete has overtaken.
    pub fn deletes(&self, entry: &Entry) -> bool {
        self.has_retry_markers()
            && (self.has_names() && entry.name().is_some_and(|name| self.get(name) == DELETED)
                || self.deletes_round_of(entry))
    }
}

impl Object {
    /// Whether `attempt`, a sibling of `other`, is left over from a request that this object has
    /// replaced.
    pub(crate) fn outdates(&self, attempt: &Entry, other: &Self) -> bool {
        if planted(Bug::FirstAttemptSurvives) {
            return false;
        }
        // The log and a change of expiry keep the timestamp of what they replace.
        let is_derived = |value: &Entry| {
            (value.dot.actor.is_log() || value.rid == renamed(attempt.rid))
                && !other.supersedes(value.dot)
        };
        // A stand-in (`Object::of_event`) has no timestamp and no name, so it may be any attempt.
        let is_only_attempt =
            |value: &Entry| value.hlc.0 != 0 && !self.ctx.marks(value) && !other.ctx.marks(value);
        let follows = |value: &Entry| {
            !other.supersedes(value.dot)
                && !other.has_replaced(value, self)
                && (value.rank() > attempt.rank()
                    || self.ctx.marks(attempt) && is_only_attempt(value))
        };
        self.has_replaced(attempt, other)
            && (self.entries.iter().any(is_derived) || self.entries.iter().all(follows))
    }

    /// Whether this object has held an attempt of the same retried request as `attempt`, and holds
    /// none now. Its own marker shows that, or a dot among the siblings of `other`.
    fn has_replaced(&self, attempt: &Entry, other: &Self) -> bool {
        let Some(name) = attempt.name().filter(|_| !attempt.dot.actor.is_log()) else {
            return false;
        };
        // A read through the log clears the values that its leader has, which changes their names.
        let may_be_attempt = |value: &Entry| {
            !value.dot.actor.is_log() && (value.rid == attempt.rid || value.name() == Some(name))
        };
        // A client may have used the id again, for another value.
        let was_held = |value: &Entry| {
            may_be_attempt(value)
                && (value.name() == Some(name) || value.payload.is_empty())
                && self.supersedes(value.dot)
        };
        (self.ctx.get(name) != 0 || other.ctx.get(name) != 0 && other.entries.iter().any(was_held))
            && !self.entries.iter().any(|value| value.dot == attempt.dot || may_be_attempt(value))
    }

    /// The fingerprint that a sibling gets with a new expiry. The fingerprint changes if the
    /// sibling's write was retried, so that the attempts with the old expiry count as replaced.
    pub(crate) fn renewed_fingerprint(&self, entry: &Entry) -> u64 {
        if self.ctx.marks(entry) { renamed(entry.rid) } else { entry.fingerprint() }
    }

    /// Prepares a delete of the siblings that the delete has `seen`. Flags their retry markers and
    /// those in `token`, or all markers if no sibling will remain. Returns the dots of the removed
    /// attempts.
    pub fn delete_attempts(
        &mut self,
        seen: impl Fn(&Entry) -> bool,
        token: &VersionVector,
    ) -> Dots {
        token.retry_markers().for_each(|marker| self.ctx.add_retry_marker(marker.actor));
        if !self.ctx.has_retry_markers() {
            return Dots::new();
        }
        let of_seen = self.entries.iter().filter(|entry| seen(entry)).filter_map(Entry::name);
        let names: Vec<Actor> =
            of_seen.chain(token.retry_markers().map(|marker| marker.actor)).collect();
        let leaves_nothing = self.entries.iter().all(seen);
        for Dot { actor: name, .. } in self.ctx.clone().retry_markers() {
            if leaves_nothing || names.contains(&name) {
                self.ctx.raise(name, DELETED);
            }
        }
        let gone = self.entries.extract_if(.., |entry| self.ctx.deletes(entry));
        gone.map(|entry| entry.dot).collect()
    }
}

fn renamed(rid: u64) -> u64 {
    fold(rid, RETRIED).max(1)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::causality::{merge, put, reconcile};
    use crate::limits::RETRY_MARKERS_MAX;
    use crate::time::Hlc;

    /// `held` after `leader` has overwritten it with a retry of the request `rid`.
    fn retried(held: &Object, leader: u64, rid: u64, value: &'static str) -> Object {
        let dot = Dot { actor: Actor(leader), seq: held.ctx.get(Actor(leader)) + 1 };
        let entry = Entry { rid, ..Entry::register(dot, Hlc(1), Bytes::from(value)) };
        let mut object = put(held.clone(), dot, &held.dots().collect(), Some(entry)).object;
        object.ctx.add_retry_marker(Actor::of_attempts(rid, value.as_bytes()));
        object
    }

    fn deleted(mut held: Object) -> Object {
        held.delete_attempts(|_| true, &VersionVector::new());
        held
    }

    #[test]
    fn replacing_one_value_leaves_another_with_the_same_request_id() {
        let first = retried(&Object::default(), 1, 7, "first");
        let other = retried(&Object::default(), 2, 7, "other");
        let merged = reconcile(&reconcile(&first, &other), &retried(&other, 2, 8, "later"));
        let values: Vec<_> = merged.entries.iter().map(|it| &it.payload).collect();
        assert_eq!(values, ["first", "later"]);
    }

    #[test]
    fn a_concurrent_value_does_not_make_two_requests_in_opposite_orders_remove_each_other() {
        // Actors without a node tag would be those of a log.
        let [n1, n2, n3] = [1, 2, 3].map(|tag| tag << 32);
        let one = retried(&retried(&Object::default(), n1, 7, "b"), n1, 8, "c");
        let other = retried(&retried(&Object::default(), n2, 8, "c"), n2, 7, "b");
        let one = reconcile(&one, &retried(&Object::default(), n3, 9, "concurrent"));
        for merged in [reconcile(&one, &other), reconcile(&other, &one)] {
            let values: Vec<_> = merged.entries.iter().map(|it| &it.payload).collect();
            assert_eq!(values, ["c", "b", "concurrent"]);
        }
    }

    #[test]
    fn two_changes_of_expiry_read_as_one_value_if_only_one_knew_of_its_retry() {
        let first = retried(&Object::default(), 1, 7, "v");
        let copy = |leader, rid| Entry {
            dot: Dot { actor: Actor(leader), seq: 1 },
            rid,
            ..first.entries[0].clone()
        };
        let entries = vec![copy(2, 7), copy(3, first.renewed_fingerprint(&first.entries[0]))];
        assert_eq!(Object { entries, ..Object::default() }.visible().len(), 1);
    }

    #[test]
    fn an_overwrite_removes_an_attempt_that_a_paused_node_dates_later() {
        let [n1, n2] = [1, 2].map(|tag| tag << 32);
        let retry = retried(&Object::default(), n1, 7, "old");
        let dot = Dot { actor: Actor(n1), seq: 9 };
        let new = Entry::register(dot, Hlc(100), Bytes::from_static(b"new"));
        let overwritten = put(retry.clone(), dot, &retry.cover(), Some(new)).object;
        let mut late = retried(&Object::default(), n2, 7, "old");
        late.ctx.drop_retry_markers(|_| true);
        for entry in &mut late.entries {
            entry.hlc = Hlc(200);
        }
        assert_eq!(reconcile(&late, &overwritten).entries, overwritten.entries);
    }

    #[test]
    fn a_concurrent_value_does_not_remove_the_higher_of_two_mutual_requests() {
        let [n1, n2, n3] = [1, 2, 3].map(|tag| tag << 32);
        let lower = retried(&retried(&Object::default(), n1, 7, "b"), n1, 8, "c");
        let higher = retried(&retried(&Object::default(), n2, 8, "c"), n2, 7, "b");
        let third = merge(&lower, &retried(&Object::default(), n3, 9, "concurrent"));
        let merged = reconcile(&merge(&lower, &higher), &third);
        assert!(merged.entries.iter().any(|it| it.payload == "b"));
    }

    #[test]
    fn a_concurrent_value_does_not_remove_a_retry_that_replaced_its_own_successor() {
        let [n1, n2, n3] = [1, 2, 3].map(|tag| tag << 32);
        let written = |held: &Object, leader, seen: &VersionVector, value: &'static str| {
            let dot = Dot { actor: Actor(leader), seq: 2 };
            put(held.clone(), dot, seen, Some(Entry::register(dot, Hlc(1), value.into()))).object
        };
        let first = retried(&Object::default(), n1, 7, "retried");
        let successor = written(&first, n1, &first.cover(), "successor");
        let retry = retried(&successor, n2, 7, "retried");
        let siblings = written(&successor, n3, &VersionVector::new(), "concurrent");
        let merged = reconcile(&siblings, &retry);
        let values: Vec<_> = merged.entries.iter().map(|it| &it.payload).collect();
        assert_eq!(values, ["retried", "concurrent"]);
    }

    #[test]
    fn a_stand_in_does_not_replace_the_attempt_that_it_stands_for() {
        let whole = retried(&Object::default(), 1 << 32, 7, "v");
        let stand_in =
            Object { ctx: whole.ctx.clone(), ..Object::of_event(whole.dots().next().unwrap()) };
        assert_eq!(reconcile(&whole, &stand_in), whole);
    }

    #[test]
    fn a_delete_removes_all_attempts_in_any_merge_order() {
        let [one, other] = [1, 2].map(|leader| retried(&Object::default(), leader, 5, "v"));
        let gone = deleted(other.clone());
        let attempts_first = reconcile(&reconcile(&one, &other), &gone);
        assert_eq!(attempts_first, reconcile(&reconcile(&gone, &one), &other));
        assert_eq!(attempts_first.entries, []);
    }

    #[test]
    fn a_delete_keeps_other_requests_and_other_values_with_the_same_id() {
        let gone = deleted(retried(&Object::default(), 1, 5, "v"));
        for (rid, value, left) in [(5, "v", 0), (6, "v", 1), (5, "w", 1), (5, "", 1)] {
            let mut other = retried(&Object::default(), 2, rid, value);
            assert_eq!(reconcile(&gone, &other).entries.len(), left, "{rid} {value}");
            other.entries.iter_mut().for_each(Entry::leave_out_value);
            assert_eq!(reconcile(&gone, &other).entries.len(), left, "{rid} {value}, left out");
        }
    }

    #[test]
    fn deletes_that_saw_neither_of_two_requests_keep_both() {
        let mut here = retried(&retried(&Object::default(), 1, 5, "v"), 1, 6, "w");
        let mut there = retried(&retried(&Object::default(), 2, 6, "w"), 2, 5, "v");
        for side in [&mut here, &mut there] {
            side.delete_attempts(|_| false, &VersionVector::new());
        }
        assert_eq!(reconcile(&here, &there).entries.len(), 2);
    }

    #[test]
    fn a_context_carries_a_retry_marker_to_a_leader_that_missed_it() {
        let [one, read] = [1, 2].map(|leader| retried(&Object::default(), leader, 5, "v"));
        let mut at_leader = Object::default();
        at_leader.delete_attempts(|_| false, &read.cover());
        assert_eq!(reconcile(&at_leader, &one).entries, []);
    }

    #[test]
    fn retry_markers_are_bounded_and_hidden_from_the_vector_clock() {
        let object = (1..1_000).fold(Object::default(), |held, rid| retried(&held, 1, rid, "v"));
        assert_eq!(object.ctx.retry_markers().count(), RETRY_MARKERS_MAX);
        assert_eq!(object.vector_clock().len(), 1);
    }
}
