//! The lock that one round of the consensus log has on its keys (`consensus/leader/guard.rs`).
//!
//! Rounds run one after the other, so a replica keeps only the newest guard. A guard ends when the
//! log is applied up to the round's position, when the leader says that the round wrote nothing, or
//! when the log answers a barrier that began after the guard.

use smallvec::SmallVec;

use super::Partition;
use super::locks::Keys;
use crate::causality::{Dot, PartitionClock};
use crate::hash::{BucketId, Key, Token};
use crate::shard::protocol::consensus::{Ballot, GuardId, Head};

#[derive(Debug, Default)]
pub(crate) struct Guards {
    open: Option<Guard>,
    /// The highest guard id seen so far, kept so that a late message cannot reopen an ended guard.
    newest: Option<GuardId>,
    before_start: BeforeStart,
}

#[derive(Debug)]
struct Guard {
    /// The ballot and the index of the round's entry, and (in `last`) the entry's last dot once it
    /// is known.
    position: (Ballot, u64),
    last: Option<Dot>,
    /// The tokens of the locked keys, sorted.
    tokens: SmallVec<[Token; 2]>,
    buckets: SmallVec<[BucketId; 2]>,
    /// The guard's place among the locks of the partition.
    number: u64,
    /// The last barrier that began before the guard.
    barrier: u32,
}

/// What a replica knows about the guard that it had when it stopped.
#[derive(Debug, Default, PartialEq, Eq)]
enum BeforeStart {
    #[default]
    Nothing,
    /// There may have been a guard, on any key.
    Forgotten,
    Ended,
}

impl Guards {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_none() && !self.is_forgotten()
    }

    #[inline]
    pub(crate) fn is_forgotten(&self) -> bool {
        self.before_start == BeforeStart::Forgotten
    }

    /// Whether no guard from before this start matters any more.
    pub(crate) fn has_recovered(&self) -> bool {
        self.before_start == BeforeStart::Ended
    }

    pub(super) fn cover_up_to(&self, keys: Keys, number: u64) -> bool {
        let covers = |guard: &Guard| match keys {
            Keys::At(token) => guard.tokens.binary_search(&token).is_ok(),
            Keys::Of(bucket) => guard.buckets.contains(&bucket),
            Keys::All => true,
        };
        self.is_forgotten()
            || self.open.as_ref().filter(|guard| guard.number <= number).is_some_and(covers)
    }

    /// Locks every key until the log has answered a barrier of this start.
    pub(crate) fn assume_forgotten(&mut self) {
        if self.before_start == BeforeStart::Nothing {
            self.before_start = BeforeStart::Forgotten;
        }
    }

    pub(crate) fn end_forgotten(&mut self) {
        self.before_start = BeforeStart::Ended;
    }

    /// Ends this guard or an earlier one.
    pub(crate) fn end(&mut self, id: GuardId) {
        if self.newest <= Some(id) {
            (self.open, self.newest) = (None, Some(id));
        }
    }

    /// The log has answered the barrier with this number.
    pub(crate) fn on_barrier(&mut self, number: u32) {
        self.open.take_if(|guard| guard.barrier < number);
        self.end_forgotten();
    }

    #[inline]
    pub(super) fn on_entry(&mut self, ballot: Ballot, head: &Head) {
        if let Some(guard) =
            self.open.as_mut().filter(|guard| guard.position == (ballot, head.id.index))
        {
            guard.last = Some(head.last);
        }
    }

    /// Ends a guard that the log has passed. The log is `applied` up to this ballot and index, if
    /// known.
    pub(super) fn release(&mut self, clock: &PartitionClock, applied: Option<(Ballot, u64)>) {
        let has_applied = |dot: Dot| clock.base_of(dot.actor) >= dot.seq;
        self.open.take_if(|guard| {
            guard.last.is_some_and(has_applied) || applied >= Some(guard.position)
        });
    }
}

impl Partition {
    /// Begins the guard of the round whose entry gets this index, or adds keys to it.
    pub(crate) fn guard<'k>(
        &mut self,
        id: GuardId,
        index: u64,
        keys: impl Iterator<Item = &'k Key>,
    ) {
        if self.locks.guards.newest < Some(id) {
            let (number, barrier) = (self.locks.next_number(), self.retries.last_barrier());
            let (position, tokens, buckets) =
                ((id.ballot, index), SmallVec::new(), SmallVec::new());
            let guard = Guard { position, last: None, tokens, buckets, number, barrier };
            (self.locks.guards.open, self.locks.guards.newest) = (Some(guard), Some(id));
        }
        if self.locks.guards.newest == Some(id)
            && let Some(guard) = &mut self.locks.guards.open
        {
            for key in keys {
                guard.tokens.push(key.token);
                if !guard.buckets.contains(&key.bucket) {
                    guard.buckets.push(key.bucket);
                }
            }
            if guard.tokens.len() > 1 {
                guard.tokens.sort_unstable();
                guard.tokens.dedup();
            }
        }
    }
}
