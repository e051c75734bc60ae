//! When keys last changed, kept only while some client tracks keys (`features/tracking/`).
//!
//! A put only appends here. The table of times has a fixed size, so keys share its cells, and it
//! may name a time that is too late but never one that is too early.

use bytes::Bytes;

use crate::api::{Cause, chunk_owner};
use crate::causality::Dot;
use crate::hash::{Key, Token};
use crate::redis::tracking::{KeyChange, Prefixes};
use crate::shard::replica::Record;
use crate::time::Mono;

const CELLS: usize = 4 * 1024;
/// The counters of the Bloom filter of watched tokens.
const COUNTERS: usize = 128 * 1024;

#[derive(Debug)]
pub(crate) struct RecentChanges {
    cells: Vec<Cell>,
    /// The changes that are not in the cells yet.
    undated: Vec<Token>,
    /// A counter that has reached its maximum stays there.
    watched: Vec<u8>,
    pub(crate) prefixes: Prefixes,
    /// The changes that somebody may want to hear of.
    pub(crate) wanted: Vec<KeyChange>,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    token: Token,
    changed_at: Mono,
    others_changed_at: Mono,
}

impl RecentChanges {
    pub(crate) const BYTES: usize = CELLS * size_of::<Cell>() + COUNTERS;

    pub(crate) fn new(now: Mono) -> Self {
        Self {
            cells: vec![Cell { token: Token(0), changed_at: now, others_changed_at: now }; CELLS],
            undated: Vec::new(),
            watched: vec![0; COUNTERS],
            prefixes: Prefixes::default(),
            wanted: Vec::new(),
        }
    }

    pub(crate) fn on_put(&mut self, record: &Record) {
        if record.cause != Cause::Notes || !record.removed.is_empty() {
            self.on_change(&record.key, &record.dots);
        }
    }

    pub(crate) fn on_change(&mut self, key: &Key, dots: &[Dot]) {
        if key.bucket.is_internal() {
            // Repair may deliver a chunk after its head has been reported.
            if let Some(owner) = chunk_owner(key).filter(|owner| !owner.bucket.is_internal()) {
                self.on_change(&owner, dots);
            }
            return;
        }
        self.undated.push(key.token);
        let is_followed = self.prefixes.matches(&key.bytes);
        if is_followed || self.watched[index(key.token, COUNTERS)] > 0 {
            // A copy, since the original may pin a whole request.
            let name = is_followed.then(|| (key.bucket, Bytes::copy_from_slice(&key.bytes)));
            self.wanted.push(KeyChange { token: key.token, name, dots: dots.to_vec() });
        }
    }

    /// Dates the changes since the last call.
    pub(crate) fn date(&mut self, now: Mono) {
        for token in self.undated.drain(..) {
            let cell = &mut self.cells[index(token, CELLS)];
            if cell.token != token {
                (cell.token, cell.others_changed_at) = (token, cell.changed_at);
            }
            cell.changed_at = now;
        }
    }

    /// A time after which no key of this token has changed.
    pub(crate) fn last_change(&mut self, token: Token, now: Mono) -> Mono {
        self.date(now);
        let cell = &self.cells[index(token, CELLS)];
        if cell.token == token { cell.changed_at } else { cell.others_changed_at }
    }

    /// Counts one more watcher of a token, or one less.
    pub(crate) fn count_watcher(&mut self, token: Token, is_added: bool) {
        let counter = &mut self.watched[index(token, COUNTERS)];
        if *counter < u8::MAX {
            *counter = if is_added { *counter + 1 } else { *counter - 1 };
        }
    }
}

fn index(token: Token, length: usize) -> usize {
    usize::try_from(token.0 % length as u64).expect("it is below a length")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_change_is_dated_too_early_and_the_newest_is_exact() {
        let mut recent = RecentChanges::new(Mono(1));
        let keys: Vec<Key> = (0..3 * CELLS).map(|it| Key::plain(it.to_string())).collect();
        for (time, key) in (2..).map(Mono).zip(&keys) {
            recent.on_change(key, &[]);
            assert_eq!(recent.last_change(key.token, time), time);
        }
        for (time, key) in (2..).map(Mono).zip(&keys) {
            assert!(recent.last_change(key.token, Mono(u64::MAX)) >= time);
        }
        assert_eq!(recent.wanted, []);
    }
}
