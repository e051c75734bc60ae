//! Logs of batches whose keys lie on several groups of nodes, and who finishes them when their
//! coordinator does not.
//!
//! A log is an ordinary key of a bucket that no client can name: its name is the id of the
//! request, its value holds the whole batch, and it is written and deleted by quorum like any other
//! key. So it is as durable as what it promises, every member of its row comes to know it, and
//! nothing is left of it in the end. A log that is still there after a while has lost its
//! coordinator: a member of its row then finishes the batch (`coordinator/logged.rs`), the first
//! one of the row first.
//!
//! Source: the batch log of Cassandra, where it is a table of its own; here it is a key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{Expiry, Fault, Item, RequestId};
use crate::causality::Object;
use crate::hash::{BucketId, Key};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::dedup::requests::Named;
use crate::shard::{Shard, StepContext, Table};
use crate::time::Mono;

/// The bucket of the logs.
pub const BATCH_LOG_BUCKET: BucketId = BucketId(u32::MAX);

/// The first member of a row waits so long for a coordinator, each other one a step longer; in
/// milliseconds.
const PATIENCE_MS: u64 = 10_000;
const PATIENCE_STEP_MS: u64 = 2_000;
/// How long the coordinator may take, in milliseconds: it has given up before somebody finishes its
/// batch, so no part is written late of a batch that was acknowledged.
pub(in crate::shard) const COORDINATOR_MS_MAX: u32 = 9_000;
/// How long a node that comes back waits before it goes on with what it began itself: until its
/// peers have been found, in milliseconds.
const OWN_PATIENCE_MS: u64 = 2_000;
const _: () = assert!((COORDINATOR_MS_MAX as u64) < PATIENCE_MS);
/// Versions of the value of a log: all values end at one time, or each at its own.
const VERSION_COMMON: u8 = 1;
const VERSION_ENDS: u8 = 2;

/// What a log says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::shard) struct BatchLog {
    /// The request, whose mark all parts carry.
    pub(in crate::shard) request_id: RequestId,
    /// What is written. No end is counted from now, for nobody knows when the batch is finished.
    pub(in crate::shard) items: Vec<Item>,
}

/// The value of the key of a log. In version 2 the ends of the items follow.
#[derive(Serialize, Deserialize)]
struct Written {
    version: u8,
    request_id: RequestId,
    items: Vec<(Key, Bytes)>,
    /// When all of them end; in version 2 it says nothing.
    expiry: Expiry,
}

/// The logs that this shard holds, each with the time at which it finishes the batch.
#[derive(Debug, Default)]
pub(in crate::shard) struct BatchLogs {
    due: BTreeMap<Key, Mono>,
    timers: BTreeSet<(Mono, Key)>,
}

impl BatchLog {
    /// The log of a request.
    pub(in crate::shard) fn new(request_id: RequestId, items: Vec<Item>) -> Self {
        let is_counted = |item: &Item| matches!(item.expiry, Expiry::After(_));
        assert!(!items.iter().any(is_counted), "a log says when, not how long");
        Self { request_id, items }
    }

    /// The key of the log of a request.
    pub(in crate::shard) fn key(request_id: RequestId) -> Key {
        Key::new(BATCH_LOG_BUCKET, Bytes::copy_from_slice(&request_id.0.to_be_bytes()))
    }

    /// The value of its key.
    pub(in crate::shard) fn encode(&self) -> Bytes {
        let ends: Vec<Expiry> = self.items.iter().map(|item| item.expiry).collect();
        let expiry = ends.first().copied().unwrap_or_default();
        let is_common = ends.iter().all(|end| *end == expiry);
        let version = if is_common { VERSION_COMMON } else { VERSION_ENDS };
        let items = self.items.iter().map(|item| (item.key.clone(), item.value.clone())).collect();
        let written = Written { version, request_id: self.request_id, items, expiry };
        let encoded = if is_common {
            postcard::to_stdvec(&written)
        } else {
            postcard::to_stdvec(&(written, ends))
        };
        encoded.expect("a batch in memory can be encoded").into()
    }

    /// The log of this value; `None` = it is none of these versions.
    pub(in crate::shard) fn decode(value: &[u8]) -> Option<Self> {
        let (written, rest) = postcard::take_from_bytes::<Written>(value).ok()?;
        let Written { version, request_id, items, expiry } = written;
        let ends = match version {
            VERSION_COMMON => vec![expiry; items.len()],
            VERSION_ENDS => postcard::from_bytes(rest).ok()?,
            _ => return None,
        };
        let items = items.into_iter().zip(ends);
        let items = items.map(|((key, value), expiry)| Item { key, value, expiry }).collect();
        Some(Self { request_id, items })
    }
}

impl Shard {
    /// Refuses a log whose id belongs to another request, as far as this shard remembers: once the
    /// log is written, its parts are owed.
    pub(in crate::shard) fn check_log(&self, value: Option<&Bytes>) -> Result<(), Fault> {
        let Some(log) = value.and_then(|value| BatchLog::decode(value)) else { return Ok(()) };
        let BatchLog { request_id, items } = log;
        for Item { key, value, .. } in items.iter().filter(|_| request_id.is_given()) {
            self.check_named(key.token, Some(Named::of_part(request_id, key, value)))?;
        }
        Ok(())
    }
}

/// Refuses a log that would take the place of that of another batch: nobody would finish the parts
/// of the first one.
pub(in crate::shard) fn check_replaced(
    stored: &Object,
    value: Option<&Bytes>,
) -> Result<(), Fault> {
    let Some(new) = value.and_then(|value| BatchLog::decode(value)) else { return Ok(()) };
    let mut held = stored.entries.iter().filter_map(|entry| BatchLog::decode(&entry.payload));
    // Two tries count their ends from different times.
    let is_same = |(one, other): (&Item, &Item)| one.key == other.key && one.value == other.value;
    let is_new = |log: BatchLog| {
        log.items.len() != new.items.len() || !log.items.iter().zip(&new.items).all(is_same)
    };
    if held.any(is_new) {
        sometimes!("the log of a batch kept its place from another one");
        return Err(Fault::RequestIdReused { request_id: new.request_id });
    }
    Ok(())
}

impl BatchLogs {
    /// Number of logs that are held.
    pub(in crate::shard) fn len(&self) -> usize {
        self.due.len()
    }

    /// When the next batch is to be finished.
    pub(in crate::shard) fn deadline(&self) -> Option<Mono> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// A log is held, whose batch is to be finished at this time.
    pub(in crate::shard) fn set(&mut self, log: Key, at: Mono) {
        self.forget(&log);
        self.timers.insert((at, log.clone()));
        self.due.insert(log, at);
    }

    /// A log is gone.
    pub(in crate::shard) fn forget(&mut self, log: &Key) {
        if let Some((log, at)) = self.due.remove_entry(log) {
            self.timers.remove(&(at, log));
        }
    }

    /// The log of a batch that is to be finished now.
    fn take_due(&mut self, now: Mono) -> Option<Key> {
        self.timers.first().filter(|(at, _)| *at <= now)?;
        let (_, log) = self.timers.pop_first()?;
        self.due.remove(&log);
        Some(log)
    }
}

impl Shard {
    /// Takes note of the logs that this step has put or taken away.
    pub(in crate::shard) fn note_batch_logs<T: Table>(&mut self, step: &StepContext<'_, T>) {
        for (log, is_held) in self.partitions.take_batch_logs() {
            if !is_held {
                self.batches.logs.forget(&log);
            } else if !self.batches.logs.due.contains_key(&log) {
                let at = step.now.mono.plus_ms(self.patience_with(&log, false));
                self.batches.logs.set(log, at);
            }
        }
    }

    /// Takes note of a log that the disk held when this process started.
    pub(in crate::shard) fn recall_batch_log(&mut self, now: Mono, log: Key, is_own: bool) {
        sometimes!("a batch was found in the log after a restart");
        let at = now.plus_ms(self.patience_with(&log, is_own));
        self.batches.logs.set(log, at);
    }

    /// Finishes the batches whose coordinators have been away for too long.
    pub(in crate::shard) fn finish_batches<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        while let Some(log) = self.batches.logs.take_due(step.now.mono) {
            if planted(Bug::BatchLeftHalf) {
                continue;
            }
            self.finish_batch(step, log);
        }
    }

    /// How long the coordinator of a batch is waited for.
    fn patience_with(&self, log: &Key, is_own: bool) -> u64 {
        if is_own {
            return OWN_PATIENCE_MS;
        }
        let replica_set =
            self.layout().map(|layout| layout.row(log.token.partition(layout.partitions)));
        let place = replica_set
            .and_then(|replica_set| replica_set.iter().position(|&node| Some(node) == self.me()));
        let steps = u64::try_from(place.unwrap_or(0)).expect("rows are short");
        PATIENCE_MS + steps * PATIENCE_STEP_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_keeps_the_end_of_each_value() {
        let item = |name: &'static str, expiry| Item { expiry, ..Item::new(Key::plain(name), "v") };
        for ends in [[Expiry::At(7), Expiry::At(7)], [Expiry::At(7), Expiry::Never]] {
            let log = BatchLog::new(RequestId(5), vec![item("a", ends[0]), item("b", ends[1])]);
            let value = log.encode();
            assert_eq!(BatchLog::decode(&value), Some(log));
            assert_eq!(BatchLog::decode(&value[..value.len() - 1]), None);
        }
        assert_eq!(BatchLog::decode(&[9, 0, 0, 0]), None);
    }
}
