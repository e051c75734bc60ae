//! Loads the records that are not in memory, and knows who waits for each.
//!
//! A lookup of a cold record starts a disk read and returns at once. The record is certain to be in
//! memory only during the step of its `Input::Fetched`. In that step the router resumes the readers
//! that are noted here, and each repeats its lookup.
//!
//! Requests use [`fetch`], which also blocks the key, so that later inputs stay in order behind
//! them (`parked.rs`). Background work uses a [`Loader`], and delays no request.

use std::collections::BTreeSet;

use super::parked::WaitQueues;
use crate::causality::Object;
use crate::hash::{Key, Token};
use crate::seq::Seq;
use crate::shard::replica::{IndexEntry, Lookup, Table};

/// The most disk reads that one attempt of a request starts.
pub(crate) const COLD_READS_MAX: usize = 32;

/// The result of a local read.
pub(crate) enum Fetch<V> {
    Found(V),
    /// The record is on its way from the disk, or a batch has locked the key.
    Waiting,
    Corrupt,
}

/// The work that waits for records outside the queues of parked inputs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reader {
    RangeReads,
    Notifications,
    Expiry,
    Cut,
    ChunkSweeper,
    Eviction,
    HintRecovery,
    HintHandoff,
    RingPurge,
    SearchTexts,
    Locks,
    Consensus,
}

/// The tokens that each [`Reader`] waits for.
#[derive(Debug, Default)]
pub(crate) struct Loader {
    awaited: [BTreeSet<Token>; Reader::Consensus as usize + 1],
}

/// The stored object of a key, which is empty if there is none, and the put that it depends on.
/// After [`Fetch::Waiting`] the caller may park its input under the key's token.
#[inline]
pub(crate) fn fetch(
    table: &mut dyn Table,
    queues: &mut WaitQueues,
    key: &Key,
) -> (Fetch<Object>, Seq) {
    let (lookup, depends_on) = table.get(key);
    let fetched = match lookup {
        Lookup::Found(object) => Fetch::Found(object),
        Lookup::Absent => Fetch::Found(Object::default()),
        Lookup::Unknown => Fetch::Corrupt,
        Lookup::Cold => {
            queues.parked.await_record(key.token);
            Fetch::Waiting
        }
    };
    (fetched, depends_on)
}

/// Like `fetch`, but reads no large value if the key's outline `suffices`.
pub(crate) fn fetch_outline(
    table: &mut dyn Table,
    queues: &mut WaitQueues,
    key: &Key,
    suffices: fn(&Object) -> bool,
) -> (Fetch<Object>, Seq) {
    match table.get_outline(key) {
        (Lookup::Found(outline), seq) if suffices(&outline) => (Fetch::Found(outline), seq),
        (Lookup::Cold, seq) => {
            queues.parked.await_record(key.token);
            (Fetch::Waiting, seq)
        }
        (Lookup::Found(_) | Lookup::Absent | Lookup::Unknown, _) => fetch(table, queues, key),
    }
}

/// Starts to [load](Table::load) the records at these tokens. If any is cold, returns a token under
/// which the caller may park an input that will find them in memory.
pub(crate) fn fetch_batch(
    table: &mut dyn Table,
    queues: &mut WaitQueues,
    tokens: &[Token],
) -> Option<Token> {
    let mut entries = Vec::with_capacity(tokens.len());
    for &token in tokens {
        table.page(token, token, 1, &mut entries);
    }
    table.load(&entries, true).1.inspect(|&token| queues.parked.await_record(token))
}

impl Loader {
    /// [`Table::get`] for a reader that is to be resumed if the record is cold.
    pub(crate) fn get(
        &mut self,
        table: &mut dyn Table,
        key: &Key,
        reader: Reader,
    ) -> (Lookup, Seq) {
        let found = table.get(key);
        if found.0 == Lookup::Cold {
            self.wait(reader, key.token);
        }
        found
    }

    /// [`Table::read`] for a reader that is to be resumed if the record is cold.
    pub(crate) fn read(
        &mut self,
        table: &mut dyn Table,
        entry: &IndexEntry,
        reader: Reader,
    ) -> (Option<(Key, Lookup)>, Seq) {
        let found = table.read(entry);
        if matches!(found.0, Some((_, Lookup::Cold))) {
            self.wait(reader, entry.token);
        }
        found
    }

    /// Resumes `reader` when the disk read of `token` ends. That read must have been started
    /// already.
    pub(crate) fn wait(&mut self, reader: Reader, token: Token) {
        self.awaited[reader as usize].insert(token);
    }

    pub(crate) fn awaited(&self, reader: Reader) -> &BTreeSet<Token> {
        &self.awaited[reader as usize]
    }

    /// Ends the waits of a reader that has given its work up.
    pub(crate) fn cancel(&mut self, reader: Reader) {
        self.awaited[reader as usize].clear();
    }

    /// Ends a reader's wait for a token that has arrived. Returns whether there was one.
    pub(crate) fn take(&mut self, reader: Reader, token: Token) -> bool {
        self.awaited[reader as usize].remove(&token)
    }
}
