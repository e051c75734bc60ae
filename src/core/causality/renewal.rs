//! Renewals: how a change of expiry avoids reviving a value that was removed elsewhere.
//!
//! An EXPIRE writes the value again under a new dot, which a concurrent delete has not seen.
//! So the copy names its *origin*, the dot under which the value was first written. An object that
//! has seen the origin, and has neither it nor a renewal of it, has removed the value. Every
//! renewal is dropped where it meets such an object. The attempts of a retried write are one value,
//! so the renewal of any of them counts.
//!
//! A purge looks like such a removal, so it waits for the writes of a majority, in every site
//! (`expiry/horizon.rs`). It does not wait for every replica, or one dead node would keep all
//! expired values in memory. So an extension that reaches no majority before the old expiry is
//! lost. The levels `available`, `sloppy` and `one` accept that. At stronger levels, an extension
//! names its origin only if there are sites. Without sites, it meets every delete of a majority.

use super::{Actor, Dot, Entry, Object};
use crate::planted::{Bug, planted};

impl Entry {
    /// If this entry is a renewal, the dot under which its value was first written.
    pub(crate) fn origin(&self) -> Option<Dot> {
        let ([actor, seq], []) = self.path.get(1..)?.as_chunks() else { return None };
        let (actor, seq) = (Actor(u64::from_le_bytes(*actor)), u64::from_le_bytes(*seq));
        (!self.is_part()).then_some(Dot { actor, seq })
    }

    /// Whether both are one write, to which concurrent leaders have given an expiry.
    pub(crate) fn is_same_write(&self, other: &Self) -> bool {
        self.hlc == other.hlc && !self.is_part() && self.is_copy_of(other)
    }

    /// Whether both renew one value: under the same dot, or as two attempts of one request.
    fn renews_same_value(&self, other: &Self) -> bool {
        // A copy without its payload keeps only its name.
        let is_same_request = || {
            self.name().is_some() && self.name() == other.name()
                || self.payload == other.payload && (self.renames(other) || other.renames(self))
        };
        self.origin().is_some() && (self.origin() == other.origin() || is_same_request())
    }

    pub(crate) fn set_origin(&mut self, origin: Dot) {
        self.path = [self.overwrite().encoded(), &encode_dot(origin)].concat().into();
    }
}

impl Object {
    /// The origin for a renewal by the log, which replaces all siblings. There is none if a newer
    /// sibling has expired: a leader with a slower clock may renew that sibling, and each renewal
    /// would remove the other.
    pub(crate) fn origin_for(&self, renewed: &Entry) -> Option<Dot> {
        if planted(Bug::RenewalRevives) {
            return None;
        }
        (self.winner()?.hlc == renewed.hlc).then(|| renewed.origin().unwrap_or(renewed.dot))
    }

    /// Whether this object has removed the value that an entry renews.
    pub(crate) fn has_removed_origin(&self, entry: &Entry) -> bool {
        entry.origin().is_some_and(|origin| {
            self.supersedes(origin)
                && !self.entries.iter().any(|sibling| sibling.renews_same_value(entry))
        })
    }
}

/// The actor and then the number, little-endian.
pub(super) fn encode_dot(Dot { actor, seq }: Dot) -> [u8; 16] {
    (u128::from(seq) << 64 | u128::from(actor.0)).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{put, reconcile};
    use crate::time::Hlc;

    /// `held` after a write by `leader`, which has an origin if it is a renewal.
    fn written(held: &Object, leader: u64, value: Option<&str>, origin: Option<Dot>) -> Object {
        let dot = Dot { actor: Actor(leader), seq: held.ctx.get(Actor(leader)) + 1 };
        let mut entry = value.map(|it| Entry::register(dot, Hlc(1), it.to_owned().into()));
        entry.iter_mut().zip(origin).for_each(|(entry, origin)| entry.set_origin(origin));
        put(held.clone(), dot, &held.dots().collect(), entry).object
    }

    #[test]
    fn renewals_outlive_each_other_but_no_removal_in_any_order_of_merges() {
        let first = written(&Object::default(), 1, Some("old"), None);
        let renewed = |held, leader| written(held, leader, Some("old"), first.dots().next());
        let (one, other) = (renewed(&first, 2), renewed(&first, 3));
        assert_eq!(reconcile(&one, &other).entries.len(), 2);
        assert_eq!(reconcile(&first, &renewed(&one, 2)).entries.len(), 1);
        for (seen, value) in [(&first, None), (&one, None), (&first, Some("new"))] {
            let removed = written(seen, 4, value, None);
            assert_eq!(reconcile(&reconcile(&one, &other), &removed).entries, removed.entries);
            assert_eq!(reconcile(&one, &reconcile(&removed, &other)).entries, removed.entries);
        }
    }

    /// Each site renews its own attempt, and then drops the other site's as replaced.
    #[test]
    fn renewals_of_two_attempts_of_one_write_do_not_remove_each_other() {
        let [one, other] = [(1, 2), (2, 1)].map(|(leader, other_leader)| {
            let attempt = written(&Object::default(), leader, Some("value"), None);
            let mut renewed = written(&attempt, leader, Some("value"), attempt.dots().next());
            renewed.entries[0].rid = 7;
            renewed.ctx.raise(Actor(other_leader), 1);
            renewed
        });
        assert_eq!(reconcile(&one, &other).entries.len(), 2);

        let mut renamed = other.clone();
        renamed.ctx.add_retry_marker(other.entries[0].name().unwrap());
        renamed.entries[0].rid = renamed.renewed_fingerprint(&other.entries[0]);
        assert!(reconcile(&one, &renamed).entries.contains(&renamed.entries[0]));

        let deleted = written(&other, 2, None, None);
        assert!(reconcile(&one, &deleted).entries.is_empty());
    }
}
