//! The large collections whose heads a replica has dropped, until the collector takes them.
//!
//! This list only tells the collector where to look. The leader checks each collection, and
//! periodic sweeps find the rest.

use std::collections::BTreeMap;

use crate::api::collection::paged::{Generation, Head};
use crate::causality::Entry;
use crate::hash::Key;

/// The most heads that are kept for one partition.
const HEADS_MAX: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(crate) struct DroppedHeads {
    /// Each generation with the key that owned it.
    pub(crate) heads: BTreeMap<Generation, Key>,
    /// Whether one of them has expired, which each replica notices at its own time.
    pub(crate) has_expired: bool,
}

impl DroppedHeads {
    /// Notes the collections that a key has among the versions `before`, but not `after`.
    #[inline]
    pub(super) fn note(&mut self, key: &Key, before: &[Entry], after: &[Entry]) {
        for Head { generation, .. } in
            before.iter().filter(|entry| entry.tag != 0).filter_map(Head::of)
        {
            if after.iter().filter_map(Head::of).all(|head| head.generation != generation) {
                // The name is a slice of its request, which may be long.
                self.extend([(generation, key.detached())]);
            }
        }
    }

    pub(crate) fn extend(&mut self, heads: impl IntoIterator<Item = (Generation, Key)>) {
        self.heads.extend(heads.into_iter().take(HEADS_MAX - self.heads.len()));
    }
}
