//! Copies: the removal of a value also removes it under its other dots.
//!
//! A retry (`retry.rs`) or a change of expiry (`renewal.rs`) stores one value under a further dot,
//! which a concurrent removal has not seen. Such a copy is *leftover* once it meets that removal.
//!
//! Finding leftovers cannot be associative. Say that A writes a value, sends it to B and deletes
//! it, while C applies a retry. Only B's version shows that the deleted dot and C's are one value,
//! and it is gone once B has merged A. To know in every order, a replica would have to keep the
//! names of all values that it ever removed.
//!
//! So [`merge`] leaves copies alone, and is a join. Removing a leftover is a write on top of it,
//! which a replica stores under a new dot (`shard/replica/partition/removals.rs`). Whether that
//! write happens may depend on the order of messages, but if it does, every replica gets it.

use super::{Entry, Object, merge};

/// Merges two objects, and removes the copies of the values that either has removed.
#[must_use]
pub(crate) fn reconcile(left: &Object, right: &Object) -> Object {
    let mut merged = merge(left, right);
    let has_markers = merged.ctx.has_retry_markers();
    let is_leftover = |entry: &Entry, side: &Object, other: &Object| {
        side.has_removed_origin(entry) || has_markers && side.outdates(entry, other)
    };
    merged
        .entries
        .retain(|entry| !is_leftover(entry, left, right) && !is_leftover(entry, right, left));
    merged
}
