//! Checks that an import is complete: by the keys that it has seen, and against the cluster.
//!
//! If the source has another number of keys than were read, Redis is scanned again for keys that
//! were missed. The exit code is 1 if it still has keys that cannot be read, or if Peerage has
//! fewer than were stored. Keys may expire meanwhile, and Peerage's number includes those that it
//! had before. Counting takes about 25 bytes of memory for each key.
//!
//! `--verify` then reads both sides again, and compares every type, value and TTL. A key that
//! only one side has is a difference too. It lists the first 100 differences and exits with 1 if
//! there is any, so keep the writers of both sides stopped. TTLs may differ by 10 seconds. The idle
//! times and statistics of streams are not compared.

mod contents;
mod existing;
mod ledger;
mod repeats;
mod target;
mod verify;

use std::hash::{DefaultHasher, Hash, Hasher};

pub(super) use contents::Contents;
pub(super) use existing::{Action, Current, ExistingKeys, key_of};
pub(crate) use existing::{ExtraKeys, Policy};
pub(super) use ledger::Ledger;
pub(super) use repeats::{KEYS_MAX as REPEATED_KEYS_MAX, Repeats};
pub(super) use target::{Counts, Target};
pub(super) use verify::Verifier;

/// Stands for a key or an element in a set of very many.
fn fingerprint(item: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    item.hash(&mut hasher);
    hasher.finish()
}
