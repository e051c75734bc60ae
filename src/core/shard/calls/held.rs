//! The reads and acknowledgements that wait for the locks of transactions.
//!
//! A request waits only for the locks that existed when it arrived. A later transaction is ordered
//! after the request, so a key that is never free starves no plain request.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::OperationId;
use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::shard::protocol::owners::Owner;
use crate::shard::protocol::{CallId, Message, Seq};
use crate::shard::replica::{Keys, Partition, Partitions};
use crate::time::Mono;

/// The waiting requests of a shard, oldest first.
#[derive(Debug, Default)]
pub(crate) struct HeldRequests {
    pub(crate) queue: Vec<Held>,
    /// When to recheck the requests, unless a put releases a lock sooner.
    pub(crate) deadline: Option<Mono>,
    pub(crate) next_inquiry: Mono,
    /// The operations of this shard whose reads a replica holds back.
    pub(crate) notices: BTreeMap<OperationId, LockNotice>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct LockNotice {
    pub(crate) replica: NodeId,
    pub(crate) owner: Owner,
    pub(crate) until: Mono,
}

#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) from: NodeId,
    pub(crate) request: HeldRequest,
    pub(crate) waits: Waits,
    pub(crate) since: Mono,
    pub(crate) next_notice: Mono,
    pub(crate) deadline: Deadline,
    /// When the read that precedes a write stops waiting for transactions that only read.
    pub(crate) preempts_at: Option<Mono>,
}

#[derive(Debug)]
pub(crate) enum HeldRequest {
    /// A read, page or count that has not run.
    Read(Box<Message>),
    /// The acknowledgement of a write, with the put that stores the write.
    Ack(CallId, Seq),
}

pub(crate) type Waits = SmallVec<[Wait; 1]>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    pub(crate) partition: PartitionId,
    /// The ring epoch in which the shard took the partition over.
    owned_since: u32,
    keys: Keys,
    /// The newest lock that counts; `None` until the replica knows its locks.
    upto: Option<u64>,
}

impl Wait {
    /// A wait for the current locks on some keys, which `are_known` or have yet to be found.
    pub(crate) fn new(owned: &Partition, keys: Keys, are_known: bool) -> Option<Self> {
        let mut wait = Self { partition: owned.id(), owned_since: owned.since, keys, upto: None };
        wait.goes_on(owned, are_known).then_some(wait)
    }

    /// Whether this wait is for a lock that the replica knows.
    pub(crate) fn has_lock(&self) -> bool {
        self.upto.is_some()
    }

    /// The owner of the intent that this wait is for, if there is one.
    pub(crate) fn owner(&self, partitions: &Partitions) -> Option<Owner> {
        partitions.owned(self.partition)?.locks.owner_of(self.keys)
    }

    fn goes_on(&mut self, owned: &Partition, are_known: bool) -> bool {
        self.upto = self.upto.or(are_known.then(|| owned.locks.newest()));
        self.upto.is_none_or(|number| owned.locks.cover_up_to(self.keys, number))
    }
}

impl Held {
    /// Drops the waits that are over. Returns `false` if a partition has left the shard.
    pub(crate) fn advance(&mut self, partitions: &Partitions) -> bool {
        while let Some(wait) = self.waits.last_mut() {
            let owned =
                partitions.owned(wait.partition).filter(|owned| owned.since == wait.owned_since);
            let Some(owned) = owned else { return false };
            let are_known = match self.request {
                HeldRequest::Read(_) => !owned.locks.is_unread,
                HeldRequest::Ack(..) => !owned.may_lack_locks(),
            };
            if wait.goes_on(owned, are_known) {
                break;
            }
            self.waits.pop();
        }
        true
    }
}
