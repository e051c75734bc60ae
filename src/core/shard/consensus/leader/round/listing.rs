//! Lists the keys of a single-partition bucket, for a transaction that runs KEYS or SCAN.
//!
//! The index holds no names, so the leader reads every record in the bucket's slot. It does that at
//! the start of a round, for the round's first request only. The log stands still meanwhile, and
//! nothing else writes such a bucket, so the listing is exact when that request runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::local_read::ReadStop;
use crate::api::Command;
use crate::api::collection::Kind;
use crate::api::transaction::Listing;
use crate::hash::Token;
use crate::limits::LISTED_BYTES_MAX;
use crate::marks::sometimes;
use crate::redis::{aborted, cannot_list};
use crate::shard::calls::{Reader, Selection, Walk};
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::Task;
use crate::shard::replica::Lookup;

/// The steps that reading one record counts for in the budget of a turn.
const RECORD_STEPS: u64 = 100;
/// The memory that a listed key takes besides its name, in bytes.
const KEY_OVERHEAD_BYTES: usize = 100;

#[derive(Debug)]
pub(super) struct Lister {
    walk: Walk,
    listing: Listing,
    bytes: usize,
}

impl Lister {
    /// A lister for a request, if an earlier run of it has asked for one.
    pub(super) fn for_task(task: &Task) -> Option<Self> {
        let Command::Transaction(transaction) = task.command()? else { return None };
        let tokens =
            || [Token(0), Token::MAX].map(|token| transaction.bucket.confine(token)).into();
        transaction.needs_listing.then(|| Self {
            walk: Walk::new(
                tokens(),
                Selection { bucket: Some(transaction.bucket.id()), values: true },
            ),
            listing: Listing { bucket: transaction.bucket, keys: BTreeMap::new(), coverage: None },
            bytes: 0,
        })
    }

    pub(super) fn advance(&mut self, env: &mut Env<'_, '_>) -> Result<(), ReadStop> {
        if !self.listing.bucket.is_single_partition() && !env.quorums.has_primary {
            return Err(ReadStop::Refused(0, cannot_list()));
        }
        while self.walk.position().is_some() {
            // Records that have arrived stay for this turn only.
            if self.walk.awaited().is_none() && env.cx.turn_budget.is_spent(env.now()) {
                return Err(ReadStop::Waiting);
            }
            let mut found = Vec::new();
            let examined =
                self.walk.step(env.cx, Reader::Consensus, usize::MAX, &|_, _| true, &mut found);
            env.cx.turn_budget.spend(env.cx.now.mono, RECORD_STEPS * examined as u64);
            for (mut key, lookup) in found {
                if let Lookup::Found(object) = lookup {
                    let Some(winner) = object.winner() else { continue };
                    self.bytes += KEY_OVERHEAD_BYTES + key.bytes.len();
                    // The name is a slice of its record, which may be long.
                    key.bytes = key.bytes.to_vec().into();
                    self.listing.keys.insert(key, (Kind::of(winner), winner.expiry_ms));
                } else if !env.quorums.is_single() {
                    env.cx.repairs.add_corrupt(env.cx.now.mono, key.token, None);
                    return Err(ReadStop::Corrupt);
                }
            }
            if self.bytes > LISTED_BYTES_MAX {
                let fault = aborted(format!(
                    "the bucket has too many keys to list them in a transaction or script \
                     ({LISTED_BYTES_MAX} bytes at most); send SCAN on its own"
                ));
                return Err(ReadStop::Refused(0, fault));
            }
            if self.walk.awaited().is_some() {
                env.is_stalled = true;
                return Err(ReadStop::Waiting);
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Arc<Listing> {
        sometimes!("the leader of a log listed the keys of a bucket");
        Arc::new(self.listing)
    }
}
