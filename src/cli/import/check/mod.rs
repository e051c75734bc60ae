//! Checks that an import is complete: by the keys that it has seen, and against the cluster.

mod contents;
mod ledger;
mod repeats;
mod target;
mod verify;

use std::hash::{DefaultHasher, Hash, Hasher};

pub(super) use contents::Contents;
pub(super) use ledger::Ledger;
pub(super) use repeats::Repeats;
pub(super) use target::{Counts, Target};
pub(super) use verify::Verifier;

/// Stands for a key or an element in a set of very many.
fn fingerprint(item: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    item.hash(&mut hasher);
    hasher.finish()
}
