//! The short path for GET and SET on the only replica of a key, which has no quorum to collect.
//!
//! A connection with nothing in flight calls its shard directly, without a request or a reply. The
//! shard declines whatever is not plain, and that command then takes the ordinary path.

use bytes::Bytes;

use super::Shard;
use crate::api::collection::Kind;
use crate::api::deadline::Deadline;
use crate::api::{Expiry, Policy, Reply, RequestId, databases};
use crate::causality::{Entry, Object};
use crate::hash::{BucketId, Key, PartitionId, Token, slot};
use crate::limits::WRITE_TIMEOUT_MS;
use crate::planted::{Bug, planted};
use crate::shard::protocol::{Late, Origin, Output, Seq, Ticket};
use crate::shard::replica::{Duty, Keys, Lookup, Table, Write, WriteEffect};
use crate::time::Now;

/// A command must take the ordinary path. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Declined;

/// A shard with its store, as a connection sees it between two turns.
pub trait Direct {
    /// Whether the keys of a bucket may be used directly. The other methods rely on this.
    fn admits(&mut self, now: Now, bucket: BucketId) -> bool;

    /// The epoch of the shard's layout.
    fn epoch(&self) -> Option<u64>;

    /// Whether a key of this name belongs to this shard. That is known without hashing it.
    fn owns(&self, name: &[u8]) -> bool;

    /// The string that a key holds, if it has no siblings and is durable and in memory.
    fn get(&mut self, now: Now, key: &Key) -> Result<Option<Entry>, Declined>;

    /// The newest put in the partition of a key, unless the key must take the ordinary path.
    fn newest_put(&self, key: &Key) -> Option<Seq>;

    /// Stores a string without an expiry.
    fn set(&mut self, now: Now, key: &Key, value: Bytes) -> Result<(), Declined>;

    /// Replies to a ticket once all that was set is durable. A turn must follow.
    fn acknowledge(&mut self, now: Now, ticket: Ticket);
}

impl Shard {
    pub(crate) fn admits_direct(&mut self, now: Now, bucket: BucketId) -> bool {
        let view = &self.shared.view;
        let Some(layout) =
            view.layout().filter(|layout| layout.replica_set(PartitionId(0)).len() == 1)
        else {
            return false;
        };
        self.shared.clocks.advance(now);
        !view.has_primary()
            && view.refused.is_none()
            && !self.features.bootstrap.is_awaited
            && self.features.evictor.is_off(view)
            && (layout.buckets.has(bucket) || databases().contains(&bucket))
            && layout.buckets.policy_in_effect(bucket) == Policy::default()
            && !layout.extension.partitioning.changed.contains(&bucket)
            && layout.conversion(bucket).is_none()
            && !layout.is_linearizable(bucket)
            && !layout.is_convergent(bucket)
    }

    pub(crate) fn layout_epoch(&self) -> Option<u64> {
        self.shared.view.layout().map(|layout| layout.epoch)
    }

    pub(crate) fn owns_name(&self, name: &[u8]) -> bool {
        let (partitions, view) = (&self.shared.partitions, &self.shared.view);
        view.layout().is_some_and(|layout| {
            partitions.shards() == 1 && layout.roles.len() == 1
                || partitions
                    .owned(Token::of_slot(slot(name)).0.partition(layout.partitions))
                    .is_some()
        })
    }

    pub(crate) fn get_direct(
        &self,
        now: Now,
        table: &mut dyn Table,
        key: &Key,
    ) -> Result<Option<Entry>, Declined> {
        self.direct_partition(key)?;
        let (lookup, depends_on) = table.get(key);
        let mut entries = in_memory(lookup)?.entries;
        let (entry, has_siblings) = (entries.pop(), !entries.is_empty());
        let mut is_durable = depends_on <= self.shared.loopback.durable();
        if planted(Bug::ReplyBeforeDurable) {
            is_durable = true;
        }
        if has_siblings
            || !is_durable
            || entry
                .as_ref()
                .is_some_and(|entry| entry.is_part() || Kind::of(entry) != Kind::String)
        {
            return Err(Declined);
        }
        let is_expired = |it: &Entry| it.is_expired(self.shared.clocks.cluster_time(now).unix_ms);
        // The level of the read decides what an expiry needs.
        if entry.as_ref().is_some_and(is_expired) { Err(Declined) } else { Ok(entry) }
    }

    pub(crate) fn newest_direct_put(&self, key: &Key) -> Option<Seq> {
        Some(self.shared.partitions.owned(self.direct_partition(key).ok()?)?.newest())
    }

    pub(crate) fn set_direct(
        &mut self,
        now: Now,
        table: &mut dyn Table,
        out: &mut Output,
        key: &Key,
        value: Bytes,
    ) -> Result<(), Declined> {
        let partition = self.direct_partition(key)?;
        let mut cx = self.shared.context(now, table, out);
        let has_room = super::disk_queue::has_room(&cx)
            && cx.may(Duty::StoreValues)
            && cx.cuts.pause.end().is_none();
        if !has_room || cx.partitions.stream.wants_key_events || cx.view.merge_rule(key).is_some() {
            return Err(Declined);
        }
        let stored = match cx.table.plain_event(key) {
            Some(dot) => Object::of_event(dot),
            None => in_memory(cx.table.get(key).0)?,
        };
        let write = Write::new(key.clone(), Some(value), Expiry::Never, cx.timestamp());
        let owned = cx.partitions.owned_mut(partition).filter(|owned| owned.may(Duty::LeadWrite));
        let WriteEffect::Change(record) =
            owned.ok_or(Declined)?.mint(stored, write, cx.now.unix_ms).effect
        else {
            unreachable!("a write without an id is no retry");
        };
        cx.partitions.store(cx.table, [record].into(), None);
        Ok(())
    }

    pub(crate) fn acknowledge_direct(
        &mut self,
        now: Now,
        table: &mut dyn Table,
        out: &mut Output,
        ticket: Ticket,
    ) {
        let mut cx = self.shared.context(now, table, out);
        let reply = Reply::BatchWritten { count: 0, isolated: false, events: Vec::new() };
        let (depends_on, deadline) =
            (cx.partitions.newest, Deadline::after(now.mono, WRITE_TIMEOUT_MS));
        cx.answer_by(
            Origin::Client(ticket),
            depends_on,
            reply,
            deadline,
            Late::Unknown(RequestId(0)),
        );
        self.features.observers.catch_up(&mut cx);
        cx.end_step();
    }

    /// The partition of a key that is stored only here, and for which nothing waits.
    fn direct_partition(&self, key: &Key) -> Result<PartitionId, Declined> {
        let (shared, queues) = (&self.shared, &self.shared.queues);
        let partition = key.token.partition(shared.view.layout().ok_or(Declined)?.partitions);
        let is_free = matches!(shared.view.replicas(partition), &[only] if shared.view.is_me(only))
            && shared.view.joint_replicas(partition).is_none()
            && shared.partitions.able_to(Duty::ServeReads, partition).is_some_and(|owned| {
                !owned.locks.cover(Keys::At(key.token)) && !owned.locks.has_flush(key.bucket)
            })
            && !queues.parked.blocks(key.token)
            && !queues.behind.blocks(key.token);
        is_free.then_some(partition).ok_or(Declined)
    }
}

fn in_memory(lookup: Lookup) -> Result<Object, Declined> {
    match lookup {
        Lookup::Found(object) => Ok(object),
        Lookup::Absent => Ok(Object::default()),
        Lookup::Cold | Lookup::Unknown => Err(Declined),
    }
}
