//! Lists the keys of a single-partition bucket, for a transaction that runs KEYS or SCAN.
//!
//! The index holds no names, so the leader reads every record in the bucket's slot. It does that at
//! the start of a round, for the round's first request only. The log stands still meanwhile, and
//! nothing else writes such a bucket, so the listing is exact when that request runs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::local_read::ReadStop;
use crate::api::Command;
use crate::api::collection::Kind;
use crate::api::transaction::Listing;
use crate::hash::Token;
use crate::limits::LISTED_BYTES_MAX;
use crate::marks::sometimes;
use crate::redis::{aborted, cannot_list};
use crate::shard::calls::{COLD_READS_MAX, Reader};
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::Task;
use crate::shard::replica::{IndexEntry, Lookup};

/// Index entries fetched at a time.
const LOOK_AHEAD: usize = 256;
/// The steps that reading one record counts for in the budget of a turn.
const RECORD_STEPS: u64 = 100;
/// The memory that a listed key takes besides its name, in bytes.
const KEY_OVERHEAD_BYTES: usize = 100;

#[derive(Debug)]
pub(super) struct Lister {
    /// The next token to look up in the index; `None` at the end of the slot.
    cursor: Option<Token>,
    unread: VecDeque<IndexEntry>,
    listing: Listing,
    bytes: usize,
}

impl Lister {
    /// A lister for a request, if an earlier run of it has asked for one.
    pub(super) fn for_task(task: &Task) -> Option<Self> {
        let Command::Transaction(transaction) = task.command()? else { return None };
        transaction.needs_listing.then(|| Self {
            cursor: Some(transaction.bucket.confine(Token(0))),
            unread: VecDeque::new(),
            listing: Listing { bucket: transaction.bucket, keys: BTreeMap::new() },
            bytes: 0,
        })
    }

    pub(super) fn advance(&mut self, env: &mut Env<'_, '_>) -> Result<(), ReadStop> {
        if !self.listing.bucket.is_single_partition() && !env.quorums.has_primary {
            return Err(ReadStop::Refused(0, cannot_list()));
        }
        let mut cold = Vec::new();
        while cold.len() < COLD_READS_MAX && !env.cx.turn_budget.is_spent(env.now()) {
            let Some(entry) = self.next_entry(env) else { break };
            env.cx.turn_budget.spend(env.cx.now.mono, RECORD_STEPS);
            match env.cx.loader.read(env.cx.table, &entry, Reader::Consensus).0 {
                // Compaction or repair has moved the record.
                None => {
                    let mut entries = Vec::new();
                    env.cx.table.page(entry.token, entry.token, LOOK_AHEAD, &mut entries);
                    self.unread.extend(entries);
                }
                Some((_, Lookup::Cold)) => cold.push(entry),
                Some((_, Lookup::Unknown)) if !env.quorums.is_single() => {
                    env.cx.repairs.add_corrupt(env.cx.now.mono, entry.token, None);
                    return Err(ReadStop::Corrupt);
                }
                Some((mut key, Lookup::Found(object)))
                    if key.bucket == self.listing.bucket.id() =>
                {
                    let Some(winner) = object.winner() else { continue };
                    self.bytes += KEY_OVERHEAD_BYTES + key.bytes.len();
                    // The name is a slice of its record, which may be long.
                    key.bytes = key.bytes.to_vec().into();
                    self.listing.keys.insert(key, (Kind::of(winner), winner.expiry_ms));
                }
                Some(_) => {}
            }
            if self.bytes > LISTED_BYTES_MAX {
                let fault = aborted(format!(
                    "the bucket has too many keys to list them in a transaction or script \
                     ({LISTED_BYTES_MAX} bytes at most); send SCAN on its own"
                ));
                return Err(ReadStop::Refused(0, fault));
            }
        }
        env.is_stalled |= !cold.is_empty();
        cold.into_iter().rev().for_each(|entry| self.unread.push_front(entry));
        if self.unread.is_empty() && self.cursor.is_none() {
            Ok(())
        } else {
            Err(ReadStop::Waiting)
        }
    }

    pub(super) fn finish(self) -> Arc<Listing> {
        sometimes!("the leader of a log listed the keys of a bucket");
        Arc::new(self.listing)
    }

    fn next_entry(&mut self, env: &mut Env<'_, '_>) -> Option<IndexEntry> {
        if self.unread.is_empty() {
            let (last, mut entries) = (self.listing.bucket.confine(Token::MAX), Vec::new());
            env.cx.table.page(self.cursor?, last, LOOK_AHEAD, &mut entries);
            let reached = entries.last().map(|entry| entry.token).filter(|&token| token < last);
            self.cursor = reached.map(|token| Token(token.0 + 1));
            self.unread = entries.into();
        }
        self.unread.pop_front()
    }
}
