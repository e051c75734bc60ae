//! Turns what a key shows into the siblings of a reply. The rule is in `causality/visibility.rs`.
//!
//! A reply may wait for the disk or for earlier replies. So each sibling carries the time at which
//! it is gone, and whoever uses a read calls [`Read::hide_expired`] first.

use super::convergent::entries::merged;
use super::{Merge, Read};
use crate::causality::{Entry, Object};
use crate::planted::{Bug, planted};

/// The visible siblings of an object, the winner first, or the one value that its parts make. A
/// hash lacks the fields that are due at `unix_ms`.
pub(crate) fn shown(object: &Object, unix_ms: u64) -> Vec<Entry> {
    let mut siblings = merged(object).map_or_else(|| object.siblings(), |value| vec![value]);
    for entry in &mut siblings {
        entry.hide_due_fields(unix_ms);
    }
    siblings
}

/// The siblings for a read at `unix_ms`.
#[inline]
pub(crate) fn shown_at(mut object: Object, unix_ms: u64) -> Vec<Entry> {
    if object.entries.len() > 1 || object.has_parts() {
        object.hide_expired(unix_ms);
        return shown(&object, unix_ms);
    }
    if planted(Bug::ExpiredShown) {
        return object.entries;
    }
    object.entries.pop_if(|only| only.is_expired(unix_ms));
    object.entries
}

impl Read {
    /// A read without context or clocks. The merge rule is looked up only if there are siblings.
    pub(crate) fn of_object(
        object: &Object,
        unix_ms: u64,
        rule: impl FnOnce() -> Option<Merge>,
    ) -> Self {
        Self::of(shown(object, unix_ms), if object.entries.len() > 1 { rule() } else { None })
    }

    /// Removes the siblings and the fields that have expired at `unix_ms`.
    #[inline]
    pub(crate) fn hide_expired(&mut self, unix_ms: u64) {
        self.siblings.retain(|entry| !entry.is_expired(unix_ms));
        self.siblings.iter_mut().for_each(|entry| entry.hide_due_fields(unix_ms));
    }
}
