//! The reader threads, which fetch cold records from disk so that shards never block on a read.
//!
//! A record missing from a shard's cache is often in the page cache. The shard reads such a record
//! itself if it is small, which is cheaper than two thread hand-overs.
//!
//! Scans and repairs queue hundreds of reads at once. Those take turns with the other reads, so a
//! request never waits for a whole batch, and a batch finishes under any load.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use peerage_core::shard::ShardId;
use peerage_core::store::{DiskDone, DiskOp, ReadRequest};

use super::shard::Mail;
use crate::data_dir::files::{DiskResult, Files};
use crate::shared::Shared;

/// Reader threads of a node. They sleep unless records are cold; two keep a disk busy while one of
/// them waits.
pub(crate) const READERS: usize = 2;

/// Reads for a shard pause while this many fetched bytes wait in its mailbox, so that a shard
/// slower than the disk cannot fill memory. It also bounds what one turn answers at once while
/// other clients wait: copying this much takes about a millisecond.
const FETCHED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The largest record that a shard reads itself, in bytes. It is small because a shard may do so
/// for every input of a turn.
const READ_NOW_BYTES_MAX: u32 = 8 * 1024;

/// Reads that wait for a thread.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    files: OnceLock<Files>,
    waiting: Mutex<Waiting>,
    wakeup: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The single reads, and those of batches.
    queues: [VecDeque<(ShardId, ReadRequest)>; 2],
    /// The index of the queue whose turn it is.
    turn: usize,
    /// Bytes that were read for a shard and that it has not taken yet.
    fetched: BTreeMap<ShardId, usize>,
}

impl Readers {
    /// Enables direct reads by shards from these files.
    pub(crate) fn open(&self, files: Files) {
        assert!(self.files.set(files).is_ok(), "a log is opened once");
    }

    /// Reads the record without blocking, if it is small and in the page cache.
    pub(crate) fn read_now(&self, request: &ReadRequest) -> Option<Bytes> {
        let &ReadRequest { file, offset, length, .. } = request;
        let files = self.files.get().filter(|_| length <= READ_NOW_BYTES_MAX)?;
        files.read_now(file, offset, length)
    }

    /// Queues a read; the result goes to the shard's mailbox.
    pub(crate) fn read(&self, shard: ShardId, request: ReadRequest, is_bulk: bool) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.queues[usize::from(is_bulk)].push_back((shard, request));
        drop(waiting);
        self.wakeup.notify_one();
    }

    /// Records that the shard took `bytes` fetched bytes from its mailbox.
    pub(crate) fn taken(&self, shard: ShardId, bytes: usize) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let fetched = waiting.fetched.entry(shard).or_default();
        let was_full = *fetched >= FETCHED_BYTES_MAX;
        *fetched = fetched.saturating_sub(bytes);
        let has_room = *fetched < FETCHED_BYTES_MAX;
        drop(waiting);
        if was_full && has_room {
            self.wakeup.notify_all();
        }
    }

    fn fetched(&self, shard: ShardId, bytes: usize) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        *waiting.fetched.entry(shard).or_default() += bytes;
    }

    /// Wakes every reader so that it notices that the node has stopped.
    pub(crate) fn wake(&self) {
        drop(self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        self.wakeup.notify_all();
    }

    fn next(&self, shared: &Shared) -> Option<(ShardId, ReadRequest)> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if shared.has_ended() {
                return None;
            }
            if let Some(next) = waiting.next() {
                return Some(next);
            }
            waiting = self.wakeup.wait(waiting).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Waiting {
    /// The oldest read whose shard has room for it, from each queue in turn.
    fn next(&mut self) -> Option<(ShardId, ReadRequest)> {
        let Self { queues, turn, fetched } = self;
        let has_room =
            |shard: &ShardId| fetched.get(shard).is_none_or(|&held| held < FETCHED_BYTES_MAX);
        [*turn, 1 - *turn].into_iter().find_map(|queue| {
            let index = queues[queue].iter().position(|(shard, _)| has_room(shard))?;
            *turn = 1 - queue;
            queues[queue].remove(index)
        })
    }
}

/// Serves reads until the node ends. Blocks.
pub(crate) fn run(shared: &Arc<Shared>, files: &Files) {
    while let Some((shard, request)) = shared.readers.next(shared) {
        let ReadRequest { id, file, offset, length } = request;
        let result = files.perform(DiskOp::Read { file, offset, length });
        if shared.stop_if_unreadable(files) {
            return;
        }
        shared.stats.metrics.cold_reads.increment();
        shared.readers.fetched(shard, bytes_of(&result));
        shared.shards[usize::from(shard.0)].post(Mail::Fetched(id, result), 0);
    }
}

/// Bytes that a completed read holds.
pub(crate) fn bytes_of(result: &DiskResult) -> usize {
    match result {
        Ok(DiskDone::Bytes(bytes)) => bytes.len(),
        Ok(DiskDone::Files(_) | DiskDone::Space { .. } | DiskDone::Done) | Err(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peerage_core::store::{FileName, ReadId};

    fn request(id: u64) -> ReadRequest {
        ReadRequest { id: ReadId(id), file: FileName::Segment(1), offset: 0, length: 1 }
    }

    #[test]
    fn single_reads_take_turns_with_those_of_a_batch() {
        let readers = Readers::default();
        for id in 1..=6 {
            readers.read(ShardId(0), request(id), id <= 4);
        }
        let mut waiting = readers.waiting.lock().unwrap();
        let order = std::iter::from_fn(|| waiting.next()).map(|(_, request)| request.id.0);
        assert_eq!(order.collect::<Vec<_>>(), [5, 1, 6, 2, 3, 4]);
    }

    #[test]
    fn reads_pause_until_a_shard_takes_its_results() {
        let readers = Readers::default();
        readers.read(ShardId(0), request(1), false);
        readers.read(ShardId(1), request(2), false);
        readers.fetched(ShardId(0), FETCHED_BYTES_MAX);
        // The other shard is not held up by it.
        let next = || {
            let mut waiting = readers.waiting.lock().unwrap();
            waiting.next().map(|(_, request)| request.id.0)
        };
        assert_eq!(next(), Some(2));
        assert_eq!(next(), None);
        readers.taken(ShardId(0), 1);
        assert_eq!(next(), Some(1));
    }
}
