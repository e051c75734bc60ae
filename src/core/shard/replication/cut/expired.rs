//! What a cut does with expired values, which a slower clock could show again if it only hid them.
//!
//! A cut judges expiry by the time at which its command began. A replica has the log delete what
//! had expired by then, as a strict read does, and its partition is not calm until that is done.
//!
//! A shard with many expired keys only hides them, because a count must not wait for all of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::{Op, Request};
use crate::hash::{PartitionId, Token};
use crate::limits::CUT_EXPIRED_KEYS_MAX;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Reader, log_requests};
use crate::shard::protocol::cut::Collect;
use crate::shard::replica::Lookup;
use crate::shard::replication::expiry;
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
}

impl Expired {
    /// Finds the keys, and asks the log to delete those that had expired by `unix_ms`.
    pub(super) fn find(cx: &mut Context<'_>, asked: &Collect, unix_ms: u64) -> Self {
        let mut found = Self::default();
        if unix_ms == 0 {
            return found;
        }
        expiry::catch_up(cx);
        let may_ask = cx.cuts.next_deletes <= cx.now.mono;
        for (token, partition) in few_tokens(cx, asked) {
            let mut entries = Vec::new();
            cx.table.page(token, token, 1, &mut entries);
            for entry in entries {
                let read = cx.loader.read(cx.table, &entry, Reader::Expiry).0;
                match read.filter(|(key, _)| asked.buckets.contains(&key.bucket)) {
                    Some((key, Lookup::Found(object))) => match object.absent_at_ms() {
                        Some(at_ms) if at_ms > unix_ms => {
                            *found.later.entry(partition).or_default() += 1;
                        }
                        Some(_) => {
                            found.undeleted.insert(partition);
                            if may_ask {
                                cx.cuts.next_deletes = cx.now.mono.plus_ms(RETRY_MS);
                                let (origin, get) = (cx.nobody(), Request::new(Op::Get { key }));
                                // A refusal leaves the value, so a later collect asks again.
                                _ = log_requests::submit_keyed(cx, origin, get);
                            }
                        }
                        None => {}
                    },
                    Some((_, Lookup::Cold)) => _ = found.undeleted.insert(partition),
                    Some((_, Lookup::Absent | Lookup::Unknown)) | None => {}
                }
            }
        }
        found
    }
}

/// The tokens of the expired keys that the log can delete; none if they are too many.
fn few_tokens(cx: &Context<'_>, asked: &Collect) -> Vec<(Token, PartitionId)> {
    let (Some(layout), expired) = (cx.view.layout(), &cx.partitions.expiring.expired) else {
        return Vec::new();
    };
    let has_log = |&bucket: &_| has_durable_expiry(layout, bucket);
    let buckets: Vec<_> = asked.buckets.iter().copied().filter(has_log).collect();
    let places =
        cx.partitions.iter().flat_map(|it| buckets.iter().map(|&bucket| (it.id(), bucket)));
    let places = places.filter(|&(partition, bucket)| expired.count(partition, bucket) > 0);
    let places: Vec<_> = places.collect();
    let count: u64 =
        places.iter().map(|&(partition, bucket)| expired.count(partition, bucket)).sum();
    if count > CUT_EXPIRED_KEYS_MAX || planted(Bug::ExpiryNotDurable) {
        return Vec::new();
    }
    let tokens = |(partition, bucket): (PartitionId, _)| {
        let tokens = expired.tokens(partition.tokens(layout.partitions), bucket);
        tokens.map(move |token| (token, partition))
    };
    places.into_iter().flat_map(tokens).collect()
}
