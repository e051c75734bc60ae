//! Votes that stand in for values.
//!
//! A leader replies as soon as an entry is decided, which the other replicas hear only later. So a
//! quorum read may meet nothing of an acknowledged write but one replica's vote. That replica is
//! *in doubt* about the keys of the entry, and answers for them once it knows the entry's fate. A
//! replica that has lost its acceptor record, or not read it yet, is in doubt about every key.
//!
//! Doubt also holds back scans and counts of the partition, but never a read at `one` or `local`.
//! If the leader is silent for 250 ms meanwhile, the replica takes over.
//!
//! The leader instead replies only once a majority has applied the entry if there are two replicas,
//! during a ring change, for the first write of a log, and at the levels `all`, `local` and `each`.

use std::sync::Arc;

use crate::api::RequestId;
use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::hash::{BucketId, Token};
use crate::limits::SCAN_TIMEOUT_MS;
use crate::planted::{Bug, planted};
use crate::shard::protocol::consensus::{EntryId, LogEntry};
use crate::shard::protocol::{Message, PageOf};
use crate::shard::replica::{Duty, Partition};
use crate::time::Mono;

/// The fewest replicas among which votes stand in for values. Of two, either may be read alone.
pub(crate) const REPLICAS_MIN: usize = 3;

/// What a replica cannot vouch for.
#[derive(Debug, Default)]
pub(crate) struct Doubt {
    /// The replica does not know what it has voted for.
    pub(crate) is_total: bool,
    /// Its record is lost, and not just unread.
    pub(crate) is_lost: bool,
    /// The entry that the replica voted for, while its outcome is unknown.
    pub(crate) entry: Option<Arc<LogEntry>>,
}

/// The requests that wait for a replica's doubt to end, oldest first.
#[derive(Debug, Default)]
pub(crate) struct HeldReads(Vec<HeldRead>);

#[derive(Debug)]
struct HeldRead {
    from: NodeId,
    message: Message,
    since: Mono,
    /// The vote that the request waits for. A later entry cannot have been acknowledged before the
    /// request arrived.
    entry: Option<EntryId>,
}

impl Doubt {
    /// Whether the replica is in doubt about the keys of a token, or with `None` about any key.
    pub(crate) fn concerns(&self, owned: &Partition, token: Option<Token>) -> bool {
        let is_open = |entry: &LogEntry| {
            owned.clock().base_of(entry.head.last.actor) < entry.head.last.seq
                && token.is_none_or(|token| entry.items.iter().any(|item| item.key.token == token))
        };
        if planted(Bug::ReadIgnoresVote) || planted(Bug::LogReplyBeforeApplied) {
            return false;
        }
        // The first write of a log is acknowledged only once a majority has applied it.
        (self.is_total || self.entry.as_deref().is_some_and(is_open))
            && owned.may(Duty::Vote)
            && owned.clock().newest_log_actor().is_some()
    }

    /// Whether the replica is in doubt about a key of these buckets.
    pub(crate) fn concerns_buckets(&self, owned: &Partition, buckets: &[BucketId]) -> bool {
        let mut items = self.entry.iter().flat_map(|entry| entry.items.iter());
        self.concerns(owned, None)
            && (self.is_total || items.any(|item| buckets.contains(&item.key.bucket)))
    }

    /// Whether the replica acknowledges no write until it has its vote back, even if the log has
    /// never written anything (`replication/holds`).
    pub(crate) fn delays_writes(&self, owned: &Partition) -> bool {
        self.is_total && owned.locks.may_be_relied_on && owned.may(Duty::Vote)
    }

    pub(crate) fn holds_up(&self, owned: &Partition, read: &Message) -> bool {
        let token = if let Message::Read { key, .. } = read {
            Some(key.token)
        } else if let Message::Page { of: PageOf::Token, scan, .. } = read {
            if self.is_lost {
                // The log may be unable to readmit this replica before that repair is done.
                return false;
            }
            // The vote may be undecided until the replica that asks has repaired this token.
            Some(scan.cursor)
        } else {
            None
        };
        let precedes_write = matches!(read, Message::Read { write: Some(RequestId(0)), .. });
        self.concerns(owned, token) || precedes_write && self.delays_writes(owned)
    }

    fn entry_id(&self) -> Option<EntryId> {
        self.entry.as_ref().filter(|_| !self.is_total).map(|entry| entry.head.id)
    }
}

impl HeldReads {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// When the oldest request arrived.
    pub(crate) fn since(&self) -> Option<Mono> {
        self.0.first().map(|read| read.since)
    }

    pub(crate) fn push(&mut self, doubt: &Doubt, from: NodeId, message: Message, now: Mono) {
        self.0.push(HeldRead { from, message, since: now, entry: doubt.entry_id() });
    }

    /// Takes the requests that may go on, and drops those whose senders have given up.
    pub(crate) fn release(&mut self, owned: &Partition, now: Mono) -> Vec<(NodeId, Message)> {
        let (mut released, current) = (Vec::new(), owned.doubt.entry_id());
        for mut read in std::mem::take(&mut self.0) {
            let timeout_ms = read.message.left_ms().unwrap_or(SCAN_TIMEOUT_MS);
            let left_ms = Deadline::after(read.since, timeout_ms).left_ms(now);
            read.entry = read.entry.or(current);
            let is_same = owned.doubt.is_total || read.entry == current;
            if !is_same || !owned.doubt.holds_up(owned, &read.message) {
                read.message.set_left_ms(left_ms);
                released.push((read.from, read.message));
            } else if left_ms > 0 {
                self.0.push(read);
            }
        }
        released
    }
}
