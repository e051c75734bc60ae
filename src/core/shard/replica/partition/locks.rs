//! The keys that unfinished transactions have locked, as one replica knows them.
//!
//! A key is locked from when the replica hears of an entry with its intent, whether it votes or
//! not. It is free again once that entry can no longer be decided, or the log is applied up to a
//! ledger without the intent. Repair may bring that ledger ahead of the transaction's values.
//! If a forced removal has lost those values, the key is free once the log has restarted.
//!
//! A transaction within the partition locks its keys for one round instead (`guard.rs`).
//!
//! Nothing here is stored. A restart reads the ledger and the replica's vote.
//! `replication/holds/` makes plain requests wait for these locks.

use super::Partition;
use super::guard::Guards;
use crate::api::transaction::Arrival;
use crate::causality::{Actor, Dot, Object, PartitionClock, RoundId};
use crate::hash::{BucketId, PartitionId, Token};
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use crate::shard::protocol::consensus::{Ballot, LogEntry};
use crate::shard::protocol::ledger::{Intent, Ledger, Lock};
use crate::shard::protocol::owners::Owner;
use crate::shard::protocol::steps::AttemptId;
use crate::shard::replica::Duty;

#[derive(Debug, Default)]
pub(crate) struct Locks {
    pub(super) holders: Vec<Holder>,
    pub(crate) guards: Guards,
    /// The number of the last holder or guard.
    newest: u64,
    /// The ledger is still on disk, or corrupt.
    pub(crate) is_unread: bool,
    /// Whether a transaction that was prepared before this start may rely on this replica's locks.
    pub(crate) may_be_relied_on: bool,
}

/// The locks of one intent.
#[derive(Debug)]
pub(super) struct Holder {
    pub(super) id: AttemptId,
    owner: Owner,
    home: PartitionId,
    /// Orders the holders by when this replica heard of them.
    pub(super) number: u64,
    /// Sorted by token.
    pub(super) locks: Vec<Lock>,
    /// The buckets of a flush. It locks them as a whole, and none of their keys.
    flushed: Vec<BucketId>,
    pub(super) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The intent is in an entry with this ballot, index and last dot.
    Proposed((Ballot, u64), Dot),
    Stored,
    /// The ledger with this dot no longer lists the intent.
    Resolved(Dot),
}

/// An intent whose locks a replica has, whether it is in the stored ledger or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockingIntent {
    pub id: AttemptId,
    pub owner: Owner,
    pub home: PartitionId,
}

/// The keys of a partition that a request uses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Keys {
    At(Token),
    Of(BucketId),
    All,
}

impl Locks {
    /// Whether no key is locked, which is all that most requests need to ask.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.holders.is_empty() && !self.is_unread && self.guards.is_empty()
    }

    /// Whether one of these keys may be locked.
    #[inline]
    pub(crate) fn cover(&self, keys: Keys) -> bool {
        !self.is_empty() && (self.is_unread || self.cover_up_to(keys, self.newest))
    }

    /// Whether a key may have a lock for which the log waits too. It never waits for a guard.
    pub(crate) fn has_intent(&self, token: Token) -> bool {
        self.is_unread || self.holders.iter().any(|holder| holder.at(token).next().is_some())
    }

    /// Whether a flush may have removed the values that this replica has in a bucket.
    #[inline]
    pub(crate) fn has_flush(&self, bucket: BucketId) -> bool {
        self.holders.iter().any(|holder| holder.flushed.contains(&bucket))
            && !planted(Bug::FlushedKeyShown)
    }

    /// Whether one of these keys may have the intent of a transaction whose age is not `own`.
    pub(crate) fn has_intent_besides(&self, keys: Keys, own: Arrival) -> bool {
        let is_other = |holder: &Holder| holder.id.age != own && holder.covers(keys);
        self.is_unread || self.holders.iter().any(is_other)
    }

    /// Names the current locks, so that a request need not wait for later ones.
    pub(crate) fn newest(&self) -> u64 {
        self.newest
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.newest += 1;
        self.newest
    }

    /// Whether one of these keys still has a lock from when [`Locks::newest`] was `number`.
    pub(crate) fn cover_up_to(&self, keys: Keys, number: u64) -> bool {
        self.guards.cover_up_to(keys, number)
            || self
                .holders
                .iter()
                .filter(|holder| holder.number <= number)
                .any(|holder| holder.covers(keys))
    }

    /// The intents that lock keys, the oldest first.
    #[inline]
    pub(crate) fn intents(&self) -> impl Iterator<Item = LockingIntent> {
        self.holders.iter().map(|&Holder { id, owner, home, .. }| LockingIntent { id, owner, home })
    }

    /// The owner of the oldest intent that locks one of these keys.
    pub(crate) fn owner_of(&self, keys: Keys) -> Option<Owner> {
        self.holders.iter().find(|holder| holder.covers(keys)).map(|holder| holder.owner)
    }

    /// The homes of the intents that lock a token.
    pub(crate) fn homes_at(&self, token: Token) -> impl Iterator<Item = PartitionId> {
        let holders = self.holders.iter().filter(move |holder| holder.covers(Keys::At(token)));
        holders.map(|holder| holder.home)
    }

    /// Whether the stored ledger has the intent of this attempt.
    pub(crate) fn stores(&self, id: AttemptId) -> bool {
        self.holders.iter().any(|holder| holder.id == id && holder.stage == Stage::Stored)
    }

    /// The number of intents in the stored ledger.
    pub(crate) fn stored(&self) -> usize {
        self.holders.iter().filter(|holder| holder.stage == Stage::Stored).count()
    }

    /// The rounds that the coming values of a key will name (`causality/rounds.rs`).
    pub(super) fn rounds(&self, token: Token) -> impl Iterator<Item = RoundId> {
        self.holders.iter().flat_map(move |holder| holder.at(token)).filter_map(|lock| lock.round)
    }

    /// Locks the keys of the intents that an entry proposes.
    pub(super) fn on_entry(&mut self, ballot: Ballot, entry: &LogEntry) {
        self.guards.on_entry(ballot, &entry.head);
        let Some(ledger) = Ledger::item_in(entry).and_then(|item| Ledger::of(&item.object)) else {
            return;
        };
        let position = (ballot, entry.head.id.index);
        for intent in ledger.intents {
            let proposed = Stage::Proposed(position, entry.head.last);
            let holder = self.holder_of(intent, proposed);
            if matches!(holder.stage, Stage::Proposed(earlier, _) if earlier < position) {
                holder.stage = proposed;
            }
        }
    }

    /// Follows the stored ledger.
    pub(super) fn on_ledger(&mut self, object: &Object) {
        self.is_unread = false;
        let dot = object.dots().max().unwrap_or_default();
        let is_earlier = |holder: &&mut Holder| match holder.stage {
            Stage::Proposed(_, last) => last < dot,
            Stage::Stored => true,
            Stage::Resolved(_) => false,
        };
        self.holders
            .iter_mut()
            .filter(is_earlier)
            .for_each(|holder| holder.stage = Stage::Resolved(dot));
        for intent in Ledger::of(object).unwrap_or_default().intents {
            self.holder_of(intent, Stage::Stored).stage = Stage::Stored;
        }
    }

    /// The log has decided an entry under this actor, so it will fill no gap of an earlier one.
    /// The clock shows that only after the actor's first write.
    pub(super) fn on_log_actor(&mut self, actor: Actor) {
        self.holders
            .retain(|holder| !matches!(holder.stage, Stage::Resolved(dot) if dot.actor < actor));
    }

    /// Releases the locks that the log has passed. The log is `applied` up to this ballot and
    /// index, if known.
    pub(super) fn release(&mut self, clock: &PartitionClock, applied: Option<(Ballot, u64)>) {
        self.guards.release(clock, applied);
        if self.holders.is_empty() {
            return;
        }
        let position = clock.log_position();
        self.holders.retain(|holder| match holder.stage {
            Stage::Proposed(at, last) => applied < Some(at) && clock.base_of(last.actor) < last.seq,
            Stage::Stored => true,
            Stage::Resolved(dot) => position < dot,
        });
    }

    /// The holder of an intent, which begins at `stage` if it is new.
    fn holder_of(&mut self, intent: Intent, stage: Stage) -> &mut Holder {
        let Intent { id, locks, coordinator, home, flush, .. } = intent;
        if let Some(index) = self.holders.iter().position(|holder| holder.id == id) {
            let holder = &mut self.holders[index];
            if holder.locks != locks {
                // A step that was withdrawn has run again, in another round.
                let new =
                    locks.into_iter().filter(|lock| !holder.at(lock.token).any(|old| old == lock));
                let new: Vec<Lock> = new.collect();
                holder.locks.extend(new);
                holder.locks.order_by_key(|lock| lock.token);
            }
            return holder;
        }
        // A write that slipped in between two attempts would fail the second one too.
        let earlier =
            self.holders.iter().find(|holder| holder.id.age == id.age).map(|holder| holder.number);
        let number = earlier.unwrap_or_else(|| self.next_number());
        let (owner, home) = (Owner::new(coordinator, id.age), home.partition);
        let flushed = flush.map(|flush| flush.buckets).unwrap_or_default();
        self.holders.push(Holder { id, owner, home, number, locks, flushed, stage });
        self.holders.last_mut().expect("it was just added")
    }
}

impl Holder {
    fn covers(&self, keys: Keys) -> bool {
        match keys {
            Keys::At(token) => self.at(token).next().is_some(),
            Keys::Of(bucket) => {
                self.flushed.contains(&bucket)
                    || self.locks.iter().any(|lock| lock.bucket == bucket)
            }
            Keys::All => true,
        }
    }

    pub(super) fn at(&self, token: Token) -> impl Iterator<Item = &Lock> {
        let from = &self.locks[self.locks.partition_point(|lock| lock.token < token)..];
        from.iter().take_while(move |lock| lock.token == token)
    }
}

impl Partition {
    /// Whether this replica may have forgotten a lock that a transaction still relies on.
    #[inline]
    pub(crate) fn may_lack_locks(&self) -> bool {
        self.locks.may_be_relied_on
            && (self.locks.is_unread || self.doubt.is_total || !self.may(Duty::Vote))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::Key;

    #[test]
    fn a_lock_whose_values_never_arrive_ends_when_the_log_restarts() {
        let (key, mut locks, mut ledger) = (Key::plain("k"), Locks::default(), Object::default());
        ledger.entries.push(Ledger::entry_that_locks(&key, PartitionId(1), 1));
        locks.on_ledger(&ledger);
        locks.on_log_actor(Actor(2));
        assert_eq!(locks.stored(), 1, "only the finisher ends a stored intent");
        locks.on_ledger(&Object::of_event(Dot { actor: Actor(1), seq: 5 }));
        for (actor, is_locked) in [(1, true), (2, false)] {
            locks.on_log_actor(Actor(actor));
            locks.release(&PartitionClock::new(), None);
            assert_eq!(locks.cover(Keys::At(key.token)), is_locked);
        }
    }
}
