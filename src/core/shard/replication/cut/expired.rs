//! What a cut does with expired values, which a slower clock could show again if it only hid them.
//!
//! A cut judges expiry by the time at which its command began. A replica has the log delete what
//! had expired by then, as a strict read does, and its partition is not calm until that is done.
//!
//! A shard with many expired keys only hides them, because a count must not wait for all of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::{Op, Request};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::CUT_EXPIRED_KEYS_MAX;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Reader, log_requests};
use crate::shard::protocol::cut::Collect;
use crate::shard::replica::Lookup;
use crate::shard::view::plan::has_durable_expiry;

/// The pause before the log is asked for the same deletes again, in milliseconds.
const RETRY_MS: u64 = 50;

/// The expired keys that one collect has found at a shard.
#[derive(Debug, Default)]
pub(crate) struct Expired {
    /// The partitions that have yet to delete some.
    pub(crate) undeleted: BTreeSet<PartitionId>,
    /// How many keys of each partition have expired since the command began, and so still count.
    pub(crate) later: BTreeMap<PartitionId, u64>,
    /// A snapshot hides the values that had expired by this time, unless the log deletes them.
    pub(super) hidden_upto_ms: Option<u64>,
}

impl Expired {
    /// Finds the keys that had expired when the command began, and asks the log to delete them.
    pub(super) fn find(cx: &mut Context<'_>, asked: &Collect) -> Self {
        let unix_ms = asked.unix_ms.min(cx.now.unix_ms);
        let Some(tokens) = few_tokens(cx, asked, unix_ms) else {
            return Self { hidden_upto_ms: Some(unix_ms), ..Self::default() };
        };
        let (mut found, may_ask) = (Self::default(), cx.cuts.next_deletes <= cx.now.mono);
        for (token, partition) in tokens {
            let mut entries = Vec::new();
            cx.table.page(token, token, 1, &mut entries);
            for entry in entries {
                match cx.loader.read(cx.table, &entry, Reader::Expiry).0 {
                    Some((key, Lookup::Found(_))) if !asked.buckets.contains(&key.bucket) => {}
                    Some((key, Lookup::Found(object))) => match object.absent_at_ms() {
                        Some(at_ms) if at_ms <= unix_ms => {
                            found.undeleted.insert(partition);
                            if may_ask {
                                delete(cx, key);
                            }
                        }
                        Some(_) if cx.partitions.expiring.expired.contains(token) => {
                            *found.later.entry(partition).or_default() += 1;
                        }
                        Some(_) | None => {}
                    },
                    Some((_, Lookup::Cold)) => _ = found.undeleted.insert(partition),
                    Some((_, Lookup::Absent | Lookup::Unknown)) | None => {}
                }
            }
        }
        found
    }
}

/// The log deletes an expired value when it reads it. If it fails, a later collect asks again.
fn delete(cx: &mut Context<'_>, key: Key) {
    cx.cuts.next_deletes = cx.now.mono.plus_ms(RETRY_MS);
    let origin = cx.nobody();
    _ = log_requests::submit_keyed(cx, origin, Request::new(Op::Get { key }));
}

/// The tokens of the keys that may have expired; `None` if the log is not to delete them.
fn few_tokens(
    cx: &Context<'_>,
    asked: &Collect,
    unix_ms: u64,
) -> Option<BTreeMap<Token, PartitionId>> {
    let (layout, expiring) = (cx.view.layout()?, &cx.partitions.expiring);
    let &[bucket] = asked.buckets.as_slice() else { return None };
    if unix_ms == 0 || !has_durable_expiry(layout, bucket) || planted(Bug::ExpiryNotDurable) {
        return None;
    }
    let tokens =
        expiring.overdue(unix_ms).chain(expiring.expired.tokens(bucket, layout.partitions));
    let tokens: Vec<_> = tokens.take(CUT_EXPIRED_KEYS_MAX + 1).collect();
    let placed = tokens.iter().map(|&token| (token, token.partition(layout.partitions)));
    let owned = placed.filter(|&(_, partition)| cx.partitions.owned(partition).is_some());
    (tokens.len() <= CUT_EXPIRED_KEYS_MAX).then(|| owned.collect())
}
