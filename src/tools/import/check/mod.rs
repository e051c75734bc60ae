//! Checks that an import is complete: by the keys that it has seen, and against the cluster.
//!
//! If the source has another number of keys than were read, Redis is scanned again for keys that
//! were missed. The exit code is 1 if it still has keys that cannot be read, or if Peerage has
//! fewer than were stored. Keys may expire meanwhile, and Peerage's number includes those that it
//! had before. Counting takes about 25 bytes of memory for each key.
//!
//! `--verify` then reads both sides again, and compares every type, value and TTL. It lists the
//! first 100 differences and exits with 1 if there is any, so keep the writers of both sides
//! stopped. TTLs may differ by 10 seconds. The idle times and statistics of streams are not
//! compared.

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
