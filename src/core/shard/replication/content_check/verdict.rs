//! Decides what a key should hold, from copies that reflect the same events and still differ.
//!
//! A merge cannot do that. A replica that has silently lost a version looks like one that has seen
//! it deleted, so a merge would remove the version everywhere. The copies vote instead:
//!
//! * A version stays unless most copies lack it. A tie keeps it, because a value that returns can
//!   be deleted again, and a lost one is gone.
//! * One copy is enough to remove a version if its context shows a cause: a marker for it, or an
//!   event that is in no clock. Losing a record adds nothing to a context.
//! * Of different contents under one dot, the most frequent wins. In a tie each replica keeps its
//!   own, since either may be the only right one.
//!
//! A difference that a purge can explain is left alone, because a purged value must not return. A
//! fast clock can purge a value at any time, and a replica knows only its own purges since startup.
//! So a version of a key with a TTL is restored only if all others hold it, and [`Purges`] shows
//! that this replica has not purged it.

use std::collections::BTreeSet;

use crate::causality::{Dot, Entry, Object, PartitionClock, VersionVector};
use crate::planted::{Bug, planted};

/// What this replica may have purged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Purges<'a> {
    /// Any value that expires by this time.
    pub(super) until_ms: u64,
    /// The values of these events, whenever they expire.
    pub(super) inherited: &'a PartitionClock,
}

/// The object that must replace the first of the filled `copies`, if that one is wrong. `clock` has
/// the events of all their holders.
pub(super) fn corrected(
    copies: &[Object],
    clock: &PartitionClock,
    purges: Purges<'_>,
) -> Option<Object> {
    let (own, mut right, mut dots) = (copies.first()?, Object::default(), BTreeSet::new());
    for copy in copies {
        right.ctx.join(&copy.ctx);
        dots.extend(copy.dots());
    }
    right.entries.extend(dots.into_iter().filter_map(|dot| elected(copies, dot, clock)).cloned());
    let may_be_purged = |dot| {
        let holding = || copies.iter().filter(move |copy| version(copy, dot).is_some());
        let is_only_missing_here =
            version(own, dot).is_none() && holding().count() + 1 == copies.len();
        holding().flat_map(Object::expiries).any(|at_ms| {
            !is_only_missing_here || at_ms <= purges.until_ms || purges.inherited.contains(dot)
        })
    };
    let differs = |entry: &Entry, other: &Object| match version(other, entry.dot) {
        Some(theirs) => !is_same(entry, theirs),
        None => !may_be_purged(entry.dot),
    };
    let is_wrong = own.values().any(|entry| differs(entry, &right))
        || right.values().any(|entry| differs(entry, own));
    is_wrong.then_some(right)
}

/// The version that the key should have under a dot, if any.
fn elected<'a>(copies: &'a [Object], dot: Dot, clock: &PartitionClock) -> Option<&'a Entry> {
    let held = || copies.iter().filter_map(|copy| version(copy, dot));
    let lacking = || copies.iter().filter(|copy| version(copy, dot).is_none());
    let concerns_version = |marker: Dot| {
        let ctx: VersionVector = [marker].into_iter().collect();
        held().any(|entry| ctx.deletes(entry) || ctx.marks(entry))
    };
    let is_cause = |(actor, seq)| {
        let event = Dot { actor, seq };
        !clock.contains(event)
            && (!event.is_retry_marker() || concerns_version(event))
            && !copies.iter().any(|copy| copy.ctx.covers(event) && version(copy, dot).is_some())
    };
    let has_cause = |copy: &Object| {
        if planted(Bug::RepairSpreadsLoss) {
            return true;
        }
        copy.ctx.iter().any(is_cause)
    };
    if lacking().count() > held().count()
        || lacking().any(|copy| copy.ctx.covers(dot) && has_cause(copy))
    {
        return None;
    }
    // In a tie this is the first, and so this replica's own.
    held().min_by_key(|entry| held().filter(|other| !is_same(entry, other)).count())
}

fn version(object: &Object, dot: Dot) -> Option<&Entry> {
    object.entries.get(object.entries.binary_search_by_key(&dot, |entry| entry.dot).ok()?)
}

/// Whether two versions are equal apart from their request ids, which the digests leave out too.
fn is_same(one: &Entry, other: &Entry) -> bool {
    *one == Entry { rid: one.rid, ..other.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Actor;
    use crate::time::Hlc;

    fn dot(seq: u64) -> Dot {
        Dot { actor: Actor(1 << 40), seq }
    }

    /// A copy that has seen five events.
    fn copy(versions: &[(u64, &'static str)]) -> Object {
        let entries =
            versions.iter().map(|&(seq, it)| Entry::register(dot(seq), Hlc(1), it.into()));
        Object { entries: entries.collect(), ctx: [dot(5)].into_iter().collect() }
    }

    fn verdict<const N: usize>(copies: [&Object; N]) -> Option<Object> {
        let inherited = &PartitionClock::upto(&[dot(1)].into_iter().collect());
        let purges = Purges { until_ms: 9, inherited };
        corrected(&copies.map(Object::clone), &PartitionClock::upto(&copy(&[]).ctx), purges)
    }

    #[test]
    fn only_the_outvoted_copy_changes() {
        let states = [copy(&[]), copy(&[(1, "old")]), copy(&[(2, "new")]), copy(&[(2, "odd")])];
        for most in &states {
            for odd in states.iter().filter(|odd| *odd != most) {
                assert_eq!(verdict([odd, most, most]).as_ref(), Some(most));
                assert_eq!(verdict([most, odd, most]), None);
            }
        }
    }

    #[test]
    fn a_tie_destroys_no_value() {
        let (lost, held, odd) = (copy(&[]), copy(&[(2, "new")]), copy(&[(2, "odd")]));
        assert_eq!(verdict([&lost, &held]).as_ref(), Some(&held));
        for pair in [[&held, &lost], [&held, &odd], [&odd, &held]] {
            assert_eq!(verdict(pair), None);
        }
    }

    #[test]
    fn a_delete_whose_event_was_lost_wins_against_a_majority() {
        let (mut deleted, held) = (copy(&[]), copy(&[(2, "new")]));
        deleted.ctx.raise_to(dot(6));
        assert_eq!(verdict([&deleted, &held, &held]), None);
        assert_eq!(verdict([&held, &held, &deleted]), Some(deleted));
    }

    #[test]
    fn a_value_with_a_ttl_returns_only_if_no_purge_explains_its_absence() {
        let (purged, stale, mut held) = (copy(&[]), copy(&[(1, "old")]), copy(&[(2, "new")]));
        held.entries[0].expiry_ms = 9;
        assert_eq!(verdict([&purged, &held, &held]), None);
        assert_eq!(verdict([&held, &purged, &purged]), None);
        assert_eq!(verdict([&stale, &held, &held]).as_ref(), Some(&held));
        held.entries[0].expiry_ms = 10;
        assert_eq!(verdict([&purged, &held, &held]).as_ref(), Some(&held));
        assert_eq!(verdict([&purged, &purged, &held, &held, &held]), None);
        assert_eq!(verdict([&held, &purged, &purged]), None);
        held.entries[0].dot = dot(1);
        assert_eq!(verdict([&purged, &held, &held]), None, "it is older than this process");
    }

    #[test]
    fn only_a_marker_for_the_version_explains_its_absence() {
        let (mut lacking, mut held) = (copy(&[]), copy(&[(2, "new")]));
        held.entries[0].rid = 7;
        lacking.ctx.raise_to(crate::causality::RoundId::new([1; 3], 1).pending_marker());
        lacking.ctx.add_retry_marker(Actor::of_attempts(8, b"new"));
        assert_eq!(verdict([&held, &held, &lacking]), None);
        lacking.ctx.add_retry_marker(Actor::of_attempts(7, b"new"));
        assert_eq!(verdict([&held, &held, &lacking]), Some(lacking));
    }
}
