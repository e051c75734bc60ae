//! The batch log, which makes a batch atomic across replica groups, and the timers that replay it
//! when its coordinator fails.
//!
//! A batch log is an ordinary key in a bucket that clients cannot name. The key is the request id
//! and the value is the whole batch. It is written and deleted by quorum like any other key, so it
//! is as durable as the writes that it promises, reaches all its replicas, and leaves nothing
//! behind. A log that still exists after a timeout has lost its coordinator. One of its replicas
//! then replays the batch (`logged.rs`); replicas take turns in preference order. The log of a
//! batch at `local` needs only a quorum of its site, whose name follows the request id in the key.
//!
//! Source: Cassandra's batch log, which is a separate table rather than a key.
//!
//! A replay begins after 10 to 14 s, so a coordinator has at most 9 s whatever its timeout is.
//! Another site replays a batch at `local` only while it reaches a majority in every site.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::logged::LoggedBatchOp;
use crate::api::{Consistency, Expiry, Fault, Item, RequestId};
use crate::causality::Object;
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::Context;
use crate::shard::protocol::BATCH_LOG_BUCKET;
use crate::shard::replica::WriteIdentity;
use crate::shard::replication::dedup::old_ids;
use crate::shard::view::{Demand, Quorum, ShardView};
use crate::time::Mono;

/// The first replica waits this many milliseconds before replaying a batch; each later replica
/// waits one step longer.
const TIMEOUT_MS: u64 = 10_000;
const TIMEOUT_STEP_MS: u64 = 2_000;
/// The coordinator's maximum timeout, in milliseconds. It gives up before any replica starts a
/// replay, so an acknowledged batch is never replayed.
pub(crate) const COORDINATOR_MS_MAX: u32 = 9_000;
/// Delay before a restarted node replays its own batches, in milliseconds: long enough to find its
/// peers.
const OWN_TIMEOUT_MS: u64 = 2_000;
const _: () = assert!((COORDINATOR_MS_MAX as u64) < TIMEOUT_MS);
/// Batch log formats: one expiry shared by all items; one per item; the latter with deletions.
const VERSION_COMMON: u8 = 1;
const VERSION_EXPIRIES: u8 = 2;
const VERSION_DELETIONS: u8 = 3;

/// The contents of a batch log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BatchLog {
    /// The request id, whose fingerprint all parts carry.
    pub(crate) request_id: RequestId,
    /// The writes. Their expiry times are absolute, because a replay may happen at any time.
    pub(crate) items: Vec<Item>,
    pub(crate) deletions: Vec<Deletion>,
}

/// A delete in a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deletion {
    pub(crate) key: Key,
    /// The context token of the versions that the delete removes, so that a replay removes no later
    /// ones.
    pub(crate) context: Bytes,
}

/// The stored form of a batch log. From version 2 on the per-item expiries follow it, and in
/// version 3 then the deletions.
#[derive(Serialize, Deserialize)]
struct Encoded {
    version: u8,
    request_id: RequestId,
    items: Vec<(Key, Bytes)>,
    /// The shared expiry; unused in version 2.
    expiry: Expiry,
}

/// The batch logs on this shard, each with its replay time.
#[derive(Debug, Default)]
pub(crate) struct BatchLogs {
    due: BTreeMap<Key, Mono>,
    timers: BTreeSet<(Mono, Key)>,
}

impl BatchLog {
    /// The log of a request.
    pub(crate) fn new(request_id: RequestId, items: Vec<Item>) -> Self {
        let is_counted = |item: &Item| matches!(item.expiry, Expiry::After(_));
        assert!(!items.iter().any(is_counted), "a batch log holds absolute expiries");
        Self { request_id, items, deletions: Vec::new() }
    }

    /// The key of the log of a request.
    pub(crate) fn key(request_id: RequestId) -> Key {
        Key::new(BATCH_LOG_BUCKET, Bytes::copy_from_slice(&request_id.0.to_be_bytes()))
    }

    /// The key of the log of a request at `local`. It also names the coordinator's site.
    pub(crate) fn local_key(request_id: RequestId, site: &str) -> Key {
        Key::new(BATCH_LOG_BUCKET, [&request_id.0.to_be_bytes(), site.as_bytes()].concat().into())
    }

    /// The level at which this node reads, replays and deletes a log. The log of a batch at `local`
    /// is deleted in its own site first, so another site replays it only after asking that site.
    pub(crate) fn demand(view: &ShardView, log: &Key) -> Demand {
        let site = log.bytes.get(size_of::<u128>()..).unwrap_or_default();
        if planted(Bug::BatchReplayedAbroad) && !site.is_empty() {
            return Demand::at(Consistency::Local);
        }
        Demand::at(if site.is_empty() {
            Consistency::Quorum
        } else if site == view.own_site_name().as_bytes() {
            Consistency::Local
        } else {
            Consistency::Each
        })
    }

    /// Encodes the log as the value of its key.
    pub(crate) fn encode(&self) -> Bytes {
        let expiries: Vec<Expiry> = self.items.iter().map(|item| item.expiry).collect();
        let expiry = expiries.first().copied().unwrap_or_default();
        let is_common = expiries.iter().all(|other| *other == expiry);
        let version = match (self.deletions.is_empty(), is_common) {
            (true, true) => VERSION_COMMON,
            (true, false) => VERSION_EXPIRIES,
            (false, _) => VERSION_DELETIONS,
        };
        let items = self.items.iter().map(|item| (item.key.clone(), item.value.clone())).collect();
        let stored_log = Encoded { version, request_id: self.request_id, items, expiry };
        let encoded = match version {
            VERSION_COMMON => postcard::to_stdvec(&stored_log),
            VERSION_EXPIRIES => postcard::to_stdvec(&(stored_log, expiries)),
            _ => postcard::to_stdvec(&(stored_log, expiries, &self.deletions)),
        };
        encoded.expect("a batch in memory can be encoded").into()
    }

    /// Decodes a log; `None` if it is malformed or has an unknown version.
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let (stored_log, rest) = postcard::take_from_bytes::<Encoded>(value).ok()?;
        let Encoded { version, request_id, items, expiry } = stored_log;
        let (expiries, deletions) = match version {
            VERSION_COMMON => (vec![expiry; items.len()], Vec::new()),
            VERSION_EXPIRIES => (postcard::from_bytes(rest).ok()?, Vec::new()),
            VERSION_DELETIONS => postcard::from_bytes(rest).ok()?,
            _ => return None,
        };
        let items = items.into_iter().zip(expiries);
        let items = items.map(|((key, value), expiry)| Item { key, value, expiry }).collect();
        Some(Self { request_id, items, deletions })
    }
}

/// Refuses a batch log whose id this shard knows from a different request, or may have forgotten.
/// The check must come now, because once the log is written its parts must be applied.
pub(crate) fn check_batch_log(
    cx: &Context<'_>,
    partition: PartitionId,
    value: Option<&Bytes>,
) -> Result<(), Fault> {
    let Some(log) = value.and_then(|value| BatchLog::decode(value)) else { return Ok(()) };
    let BatchLog { request_id, items, .. } = log;
    for Item { key, value, .. } in items.iter().filter(|_| request_id.is_given()) {
        cx.requests
            .check_identity(key.token, Some(WriteIdentity::of_part(request_id, key, value)))?;
    }
    old_ids::check(cx, partition, request_id)
}

/// How long to wait for a batch's coordinator before replaying.
fn replay_delay_ms(view: &ShardView, log: &Key, is_own: bool) -> u64 {
    if is_own {
        return OWN_TIMEOUT_MS;
    }
    let replicas = view.place(log).map(|place| place.replica_set).ok();
    let demand = BatchLog::demand(view, log);
    let place = replicas.and_then(|set| {
        Quorum::new(view, demand, &set).members().position(|node| view.is_me(node))
    });
    let steps = u64::try_from(place.unwrap_or(0)).expect("replica sets are short");
    TIMEOUT_MS + steps * TIMEOUT_STEP_MS
}

/// Whether a value is the log of a batch that only deletes, for which a full node has room too.
pub(crate) fn is_log_of_deletes(key: &Key, value: &[u8]) -> bool {
    key.bucket == BATCH_LOG_BUCKET
        && BatchLog::decode(value).is_some_and(|log| log.items.is_empty())
}

/// Refuses a batch log that would overwrite the log of a different batch, which would then never be
/// completed.
pub(crate) fn check_replaced(stored: &Object, value: Option<&Bytes>) -> Result<(), Fault> {
    let Some(new) = value.and_then(|value| BatchLog::decode(value)) else { return Ok(()) };
    let mut held = stored.entries.iter().filter_map(|entry| BatchLog::decode(&entry.payload));
    // Ignore expiries: two attempts resolve the same TTL to different times.
    let is_same = |(one, other): (&Item, &Item)| one.key == other.key && one.value == other.value;
    let is_new = |log: BatchLog| {
        log.items.len() != new.items.len() || !log.items.iter().zip(&new.items).all(is_same)
    };
    if held.any(is_new) {
        sometimes!("a batch log was not overwritten by another batch");
        return Err(Fault::RequestIdReused { request_id: new.request_id });
    }
    Ok(())
}

impl BatchLogs {
    /// Number of logs that are held.
    pub(crate) fn len(&self) -> usize {
        self.due.len()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.due.keys()
    }

    /// When the next replay is due.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Schedules the replay of a log.
    pub(crate) fn set(&mut self, log: Key, at: Mono) {
        self.forget(&log);
        self.timers.insert((at, log.clone()));
        self.due.insert(log, at);
    }

    /// Cancels the replay of a log.
    pub(crate) fn forget(&mut self, log: &Key) {
        if let Some((log, at)) = self.due.remove_entry(log) {
            self.timers.remove(&(at, log));
        }
    }

    /// Takes the next log whose replay is due.
    fn take_due(&mut self, now: Mono) -> Option<Key> {
        self.timers.first().filter(|(at, _)| *at <= now)?;
        let (_, log) = self.timers.pop_first()?;
        self.due.remove(&log);
        Some(log)
    }

    /// Updates the replay timers for the logs that this step wrote or deleted.
    pub(crate) fn update(&mut self, cx: &mut Context<'_>) {
        for (log, is_held) in cx.partitions.take_batch_logs() {
            if !is_held {
                self.forget(&log);
            } else if !self.due.contains_key(&log) {
                let at = cx.now.mono.plus_ms(replay_delay_ms(cx.view, &log, false));
                self.set(log, at);
            }
        }
    }

    /// Schedules the replay of a log found on disk at startup.
    pub(super) fn recover(&mut self, view: &ShardView, now: Mono, log: Key, is_own: bool) {
        sometimes!("a batch log was recovered after a restart");
        let at = now.plus_ms(replay_delay_ms(view, &log, is_own));
        self.set(log, at);
    }

    /// Replays the batches whose coordinators have timed out.
    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>) {
        while let Some(log) = self.take_due(cx.now.mono) {
            if planted(Bug::BatchLeftHalf) {
                continue;
            }
            LoggedBatchOp::replay(cx, self, log);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_log_keeps_the_expiry_of_each_value() {
        let item = |name: &'static str, expiry| Item { expiry, ..Item::new(Key::plain(name), "v") };
        for expiries in [[Expiry::At(7), Expiry::At(7)], [Expiry::At(7), Expiry::Never]] {
            let log =
                BatchLog::new(RequestId(5), vec![item("a", expiries[0]), item("b", expiries[1])]);
            let value = log.encode();
            assert_eq!(BatchLog::decode(&value), Some(log));
            assert_eq!(BatchLog::decode(&value[..value.len() - 1]), None);
        }
        assert_eq!(BatchLog::decode(&[9, 0, 0, 0]), None);
    }
}
