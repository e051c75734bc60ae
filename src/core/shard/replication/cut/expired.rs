//! What a replica does with its expired values when it reports for a cut.
//!
//! A collect names the time by which expiry is judged (`instant.rs`). A replica has the log
//! *delete* what had expired by then, as a strict read does, and its partition is not calm until
//! that is done.
//!
//! A cache has too many expired keys for that, so the cut *hides* them instead. So does a
//! convergent bucket. The replica's list of expired keys is then corrected for those that it has
//! yet to examine, and for those that it has examined after the time of the cut.

use std::collections::{BTreeMap, BTreeSet};

use crate::causality::Object;
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::CUT_EXPIRED_KEYS_MAX;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Reader, log_requests};
use crate::shard::protocol::cut::{Collect, ExpiryState};
use crate::shard::replica::{Duty, Lookup};
use crate::shard::view::plan::has_durable_expiry;

/// The pause before the log is asked for the same deletes again, in milliseconds.
const RETRY_MS: u64 = 50;
/// The most keys that one collect examines. With more, it waits for the purge to examine them.
const EXAMINED_MAX: usize = 8 * 1024;

/// The expired keys that one collect has found at a shard.
#[derive(Debug, Default)]
pub(crate) struct Expired {
    /// The state of all partitions, and those that are pending besides.
    state: ExpiryState,
    pending: BTreeSet<PartitionId>,
    /// What each partition must add to its count of the keys that are not listed as expired.
    corrections: BTreeMap<PartitionId, i64>,
    /// A snapshot hides the values that had expired by this time; `None` if the log deletes them.
    pub(super) hidden_upto_ms: Option<u64>,
}

impl Expired {
    /// Finds the keys that had expired at the time of a collect, and may ask the log to delete
    /// them.
    pub(super) fn find(cx: &mut Context<'_>, asked: &Collect) -> Self {
        let unix_ms = asked.unix_ms.min(cx.now.unix_ms);
        let mut found = Self { hidden_upto_ms: Some(unix_ms), ..Self::default() };
        let (Some(layout), &[bucket], 1..) = (cx.view.layout(), &asked.buckets[..], unix_ms) else {
            return found;
        };
        let deletes = !asked.hides_expired
            && has_durable_expiry(layout, bucket)
            && !planted(Bug::ExpiryNotDurable);
        found.hidden_upto_ms.take_if(|_| deletes);
        let Some(tokens) = doubtful_tokens(cx, bucket, found.hidden_upto_ms) else {
            // The list is also ahead of the cut if the clock has gone back.
            cx.partitions.expiring.follow_clock(cx.now.unix_ms);
            found.state = if deletes { ExpiryState::TooMany } else { ExpiryState::Pending };
            return found;
        };
        let asked_upto_ms = (cx.now.mono < cx.cuts.next_deletes).then_some(cx.cuts.deleted_upto_ms);
        for (token, partition) in tokens {
            let Some((key, object)) = found.read(cx, bucket, token, partition) else { continue };
            if deletes && object.absent_at_ms().is_some_and(|at_ms| at_ms <= unix_ms) {
                found.pending.insert(partition);
                if object.absent_at_ms() > asked_upto_ms {
                    cx.cuts.deleted_upto_ms = unix_ms;
                    delete(cx, key);
                }
            } else if !object.entries.is_empty() {
                let is_listed = cx.partitions.expiring.expired.contains(token);
                *found.corrections.entry(partition).or_default() +=
                    i64::from(is_listed) - i64::from(object.has_only_expired(unix_ms));
            }
        }
        found
    }

    pub(super) fn state(&self, partition: PartitionId) -> ExpiryState {
        if self.pending.contains(&partition) { ExpiryState::Pending } else { self.state }
    }

    pub(super) fn correction(&self, partition: PartitionId) -> i64 {
        self.corrections.get(&partition).copied().unwrap_or(0)
    }

    /// The bucket's key at a token. Its partition is pending while a record there is on the disk.
    fn read(
        &mut self,
        cx: &mut Context<'_>,
        bucket: BucketId,
        token: Token,
        partition: PartitionId,
    ) -> Option<(Key, Object)> {
        let mut entries = Vec::new();
        cx.table.page(token, token, 1, &mut entries);
        entries.retain(|entry| !cx.table.is_outside(entry, bucket));
        for entry in entries {
            match cx.loader.read(cx.table, &entry, Reader::Expiry).0 {
                Some((key, Lookup::Found(object))) if key.bucket == bucket => {
                    return Some((key, object));
                }
                Some((_, Lookup::Cold)) => {
                    self.pending.insert(partition);
                    let deletes = self.hidden_upto_ms.is_none();
                    if deletes && cx.partitions.expiring.expired.contains(token) {
                        cx.loader.wait(Reader::Cut, token);
                    }
                }
                Some((_, Lookup::Found(_) | Lookup::Absent | Lookup::Unknown)) | None => {}
            }
        }
        None
    }
}

/// Asks the log to delete an expired key whose record has just been read for a collect. A record
/// that does not fit the cache is on the disk again by the next collect.
pub(crate) fn on_fetched(cx: &mut Context<'_>, token: Token) {
    let mut entries = Vec::new();
    cx.table.page(token, token, 1, &mut entries);
    for entry in entries {
        if let Some((key, Lookup::Found(object))) = cx.table.read(&entry).0
            && cx.view.layout().is_some_and(|layout| has_durable_expiry(layout, key.bucket))
            && object.absent_at_ms().is_some_and(|at_ms| at_ms <= cx.now.unix_ms)
        {
            _ = log_requests::delete_if_expired(cx, key);
        }
    }
}

/// If the log fails, a later collect asks again.
fn delete(cx: &mut Context<'_>, key: Key) {
    cx.cuts.next_deletes = cx.now.mono.plus_ms(RETRY_MS);
    _ = log_requests::delete_if_expired(cx, key);
}

/// The tokens that a collect must examine; `None` if there are too many.
fn doubtful_tokens(
    cx: &Context<'_>,
    bucket: BucketId,
    hidden_upto_ms: Option<u64>,
) -> Option<BTreeMap<Token, PartitionId>> {
    let (ring_size, expiring) = (cx.view.layout()?.partitions, &cx.partitions.expiring);
    let (listed, max): (Box<dyn Iterator<Item = Token>>, _) = match hidden_upto_ms {
        Some(unix_ms) => (Box::new(expiring.expired.added_after(unix_ms)?), EXAMINED_MAX),
        None => (Box::new(expiring.expired.tokens(bucket, ring_size)), CUT_EXPIRED_KEYS_MAX),
    };
    let being_read = cx.loader.awaited(Reader::Expiry).iter().copied();
    let tokens = listed.chain(expiring.overdue(cx.now.unix_ms)).chain(being_read);
    let placed = tokens.map(|token| (token, token.partition(ring_size)));
    let served = placed.filter(|&(_, id)| {
        cx.partitions.able_to(Duty::ServeReads, id).is_some() && cx.table.count(id, bucket) > 0
    });
    let tokens: Vec<_> = served.take(max + 1).collect();
    (tokens.len() <= max).then(|| tokens.into_iter().collect())
}
