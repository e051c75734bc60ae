//! An open stream: its entries, groups, consumers and pending entries, through a [`Cursor`].
//!
//! The two trees of pending entries change only here, and always together.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;

use super::ids;
use super::progress::StreamProgress;
use crate::api::Fault;
use crate::api::collection::stream::{
    CONSUMERS, Consumer, ENTRIES, GROUPS, Group, Id, METADATA, Metadata, PENDING,
    PENDING_BY_CONSUMER, Pending, fields,
};
use crate::api::collection::{Kind, Pair, Tree};
use crate::hash::Key;
use crate::redis::eval::{Cursor, Keyspace, Meter};
use crate::redis::{Refusal, Value};

/// The steps for one field of an entry in a reply, which stand for its memory too.
const FIELD_STEPS: u64 = 16;

pub(super) struct Stream<'a, 'c> {
    pub(super) cursor: &'a mut Cursor<'c>,
    meter: Meter,
    pub(super) now_ms: u64,
    is_trimmed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// Runs `work` on a stream. One that does not exist is empty, and is created by
/// [`Stream::set_metadata`].
pub(super) fn open<R>(
    keyspace: &mut Keyspace<'_>,
    key: &Key,
    work: impl FnOnce(&mut Stream<'_, '_>) -> Result<R, Refusal>,
) -> Result<R, Refusal> {
    let (meter, now_ms) = (keyspace.meter(), keyspace.unix_ms());
    let (result, events) = keyspace.open(key, Kind::Stream, |cursor| {
        let consumers = cursor.len(CONSUMERS);
        let mut stream = Stream { cursor, meter, now_ms, is_trimmed: false };
        let result = work(&mut stream)?;
        let created = (stream.cursor.len(CONSUMERS) > consumers).then_some("xgroup-createconsumer");
        Ok((result, [created, stream.is_trimmed.then_some("xtrim")]))
    })?;
    for name in events.into_iter().flatten() {
        keyspace.note_side_effect(key, name);
    }
    Ok(result)
}

impl Stream<'_, '_> {
    pub(super) fn exists(&self) -> bool {
        self.cursor.exists()
    }

    pub(super) fn len(&self) -> usize {
        self.cursor.len(ENTRIES)
    }

    pub(super) fn metadata(&mut self) -> Result<Metadata, Fault> {
        Ok(self.cursor.get(METADATA, &[])?.map(|it| Metadata::decode(&it)).unwrap_or_default())
    }

    pub(super) fn set_metadata(&mut self, metadata: Metadata) -> Result<(), Fault> {
        self.put(METADATA, metadata.encode())
    }

    pub(super) fn progress(&mut self) -> Result<StreamProgress, Fault> {
        let first_id = self.id_at(0)?.unwrap_or_default();
        Ok(StreamProgress { metadata: self.metadata()?, first_id, length: self.len() as u64 })
    }

    pub(super) fn id_at(&mut self, rank: usize) -> Result<Option<Id>, Fault> {
        Ok(self.cursor.at(ENTRIES, rank)?.map(|(key, _)| Id::of_key(&key)))
    }

    /// The number of entries with a lower id.
    pub(super) fn rank(&mut self, id: Id) -> Result<usize, Fault> {
        self.cursor.rank(ENTRIES, &id.key(&[]))
    }

    /// The encoded fields of an entry.
    pub(super) fn get(&mut self, id: Id) -> Result<Option<Bytes>, Fault> {
        self.cursor.get(ENTRIES, &id.key(&[]))
    }

    /// The first `count` entries of an interval in this order, with their encoded fields.
    pub(super) fn entries(
        &mut self,
        ids: RangeInclusive<Id>,
        count: usize,
        order: Order,
    ) -> Result<Vec<(Id, Bytes)>, Fault> {
        let start = self.rank(*ids.start())?;
        let end = ids.end().next().map_or(Ok(self.len()), |id| self.rank(id))?;
        let count = count.min(end.saturating_sub(start));
        let first = if order == Order::Ascending { start } else { end - count };
        let mut pairs = self.cursor.range(ENTRIES, first..first + count)?;
        if order == Order::Descending {
            pairs.reverse();
        }
        Ok(pairs.into_iter().map(|(key, value)| (Id::of_key(&key), value)).collect())
    }

    /// An entry as replies show it.
    pub(super) fn reply(&self, id: Id, value: &Bytes) -> Result<Value, Fault> {
        let mut parts = Vec::new();
        for (name, value) in fields(value) {
            self.meter.spend(FIELD_STEPS)?;
            parts.extend([Value::Bulk(name), Value::Bulk(value)]);
        }
        Ok(Value::Array(vec![ids::reply(id), Value::Array(parts)]))
    }

    pub(super) fn replies(&self, entries: &[(Id, Bytes)]) -> Result<Vec<Value>, Fault> {
        entries.iter().map(|(id, value)| self.reply(*id, value)).collect()
    }

    /// Adds an entry whose id is above all others.
    pub(super) fn append(&mut self, id: Id, value: Bytes) -> Result<(), Fault> {
        self.put(ENTRIES, (id.key(&[]), value))
    }

    /// Deletes an entry, and returns whether it existed.
    pub(super) fn delete(&mut self, id: Id) -> Result<bool, Fault> {
        let existed = self.cursor.remove(ENTRIES, &id.key(&[]))?.is_some();
        if existed {
            let old = self.metadata()?;
            self.set_metadata(Metadata { max_deleted_id: old.max_deleted_id.max(id), ..old })?;
        }
        Ok(existed)
    }

    /// Removes the entries with these ranks, which does not count as deleting them.
    pub(super) fn trim(&mut self, ranks: Range<usize>) -> Result<(), Fault> {
        self.is_trimmed |= !ranks.is_empty();
        self.cursor.remove_range(ENTRIES, ranks)
    }

    pub(super) fn group_count(&self) -> usize {
        self.cursor.len(GROUPS)
    }

    pub(super) fn groups(&mut self) -> Result<Vec<Group>, Fault> {
        let pairs = self.cursor.range(GROUPS, 0..self.group_count())?;
        Ok(pairs.into_iter().map(Group::decode).collect())
    }

    pub(super) fn group(&mut self, name: Bytes) -> Result<Option<Group>, Fault> {
        Ok(self.cursor.get(GROUPS, &name)?.map(|value| Group::decode((name, value))))
    }

    pub(super) fn set_group(&mut self, group: &Group) -> Result<(), Fault> {
        self.put(GROUPS, group.encode())
    }

    /// Deletes a group with its consumers and pending entries.
    pub(super) fn remove_group(&mut self, group: &Group) -> Result<(), Fault> {
        for tree in [CONSUMERS, PENDING, PENDING_BY_CONSUMER] {
            let ranks = self.ranks(tree, group.prefix(None))?;
            self.cursor.remove_range(tree, ranks)?;
        }
        self.cursor.remove(GROUPS, &group.name).map(drop)
    }

    pub(super) fn consumer_count(&mut self, group: &Group) -> Result<usize, Fault> {
        Ok(self.ranks(CONSUMERS, group.prefix(None))?.len())
    }

    pub(super) fn consumers(&mut self, group: &Group) -> Result<Vec<Consumer>, Fault> {
        let ranks = self.ranks(CONSUMERS, group.prefix(None))?;
        Ok(self.cursor.range(CONSUMERS, ranks)?.iter().map(Consumer::decode).collect())
    }

    pub(super) fn consumer(
        &mut self,
        group: &Group,
        name: &[u8],
    ) -> Result<Option<Consumer>, Fault> {
        let key = group.consumer_key(name);
        Ok(self.cursor.get(CONSUMERS, &key)?.map(|value| Consumer::decode(&(key, value))))
    }

    /// Notes that a consumer was seen now, and creates it if necessary.
    pub(super) fn see_consumer(&mut self, group: &Group, name: Bytes) -> Result<(), Fault> {
        self.put(CONSUMERS, Consumer { name, seen_ms: self.now_ms }.encode(group))
    }

    /// Deletes a consumer with its pending entries, and returns their number.
    pub(super) fn remove_consumer(&mut self, group: &Group, name: &[u8]) -> Result<usize, Fault> {
        let ranks = self.ranks(PENDING_BY_CONSUMER, group.prefix(Some(name)))?;
        let (removed, prefix) =
            (self.cursor.take_range(PENDING_BY_CONSUMER, ranks)?, group.prefix(None));
        for (key, _) in &removed {
            self.cursor.remove(PENDING, &Id::of_key(key).key(&prefix))?;
        }
        self.cursor.remove(CONSUMERS, &group.consumer_key(name))?;
        Ok(removed.len())
    }

    /// The number of pending entries of a group, or of one of its consumers.
    pub(super) fn pending_count(
        &mut self,
        group: &Group,
        consumer: Option<&[u8]>,
    ) -> Result<usize, Fault> {
        Ok(self.ranks(pending_tree(consumer), group.prefix(consumer))?.len())
    }

    /// The lowest and the highest pending id of a group.
    pub(super) fn pending_bounds(&mut self, group: &Group) -> Result<Option<[Id; 2]>, Fault> {
        let ranks = self.ranks(PENDING, group.prefix(None))?;
        if ranks.is_empty() {
            return Ok(None);
        }
        let first = self.cursor.at(PENDING, ranks.start)?;
        let both = first.zip(self.cursor.at(PENDING, ranks.end - 1)?);
        Ok(both.map(|(first, last)| [Id::of_key(&first.0), Id::of_key(&last.0)]))
    }

    pub(super) fn pending(&mut self, group: &Group, id: Id) -> Result<Option<Pending>, Fault> {
        let key = id.key(&group.prefix(None));
        Ok(self.cursor.get(PENDING, &key)?.map(|value| Pending::decode(&(key, value))))
    }

    pub(super) fn all_pending(&mut self, group: &Group) -> Result<Vec<Pending>, Fault> {
        let ranks = self.ranks(PENDING, group.prefix(None))?;
        Ok(self.cursor.range(PENDING, ranks)?.iter().map(Pending::decode).collect())
    }

    /// Takes the first pending entry of a group or consumer at or after `from`, and moves `from`
    /// past it. `None` is the position after the highest id.
    pub(super) fn next_pending(
        &mut self,
        group: &Group,
        consumer: Option<&[u8]>,
        from: &mut Option<Id>,
    ) -> Result<Option<Pending>, Fault> {
        let Some(start) = *from else { return Ok(None) };
        let (tree, prefix) = (pending_tree(consumer), group.prefix(consumer));
        let rank = self.cursor.rank(tree, &start.key(&prefix))?;
        let is_next = |(key, _): &Pair| key.starts_with(&prefix) && Id::of_key(key) >= start;
        let Some(pair) = self.cursor.at(tree, rank)?.filter(is_next) else { return Ok(None) };
        let id = Id::of_key(&pair.0);
        *from = id.next();
        if consumer.is_some() { self.pending(group, id) } else { Ok(Some(Pending::decode(&pair))) }
    }

    /// Adds or changes a pending entry, which its earlier consumer loses.
    pub(super) fn set_pending(&mut self, group: &Group, pending: &Pending) -> Result<(), Fault> {
        // Each pending entry copies both names, so their price bounds the memory.
        self.meter.spend((group.name.len() + pending.consumer.len()) as u64)?;
        self.remove_pending(group, pending.id)?;
        self.put(PENDING, pending.encode(group))?;
        self.put(PENDING_BY_CONSUMER, (pending.consumer_key(group), Bytes::new()))
    }

    /// Deletes a pending entry, and returns whether it existed.
    pub(super) fn remove_pending(&mut self, group: &Group, id: Id) -> Result<bool, Fault> {
        let key = id.key(&group.prefix(None));
        let Some(value) = self.cursor.remove(PENDING, &key)? else { return Ok(false) };
        let key = Pending::decode(&(key, value)).consumer_key(group);
        self.cursor.remove(PENDING_BY_CONSUMER, &key)?;
        Ok(true)
    }

    /// Whether a pending entry was last delivered at least so long ago.
    pub(super) fn is_idle(&self, pending: &Pending, idle_ms: u64) -> bool {
        self.now_ms.saturating_sub(pending.delivered_ms) >= idle_ms
    }

    pub(super) fn put(&mut self, tree: Tree, (key, value): Pair) -> Result<(), Fault> {
        self.cursor.insert(tree, key, value).map(drop)
    }

    /// The ranks of the keys that start with `prefix`.
    pub(super) fn ranks(&mut self, tree: Tree, mut prefix: Vec<u8>) -> Result<Range<usize>, Fault> {
        let start = self.cursor.rank(tree, &prefix)?;
        while prefix.pop_if(|byte| *byte == u8::MAX).is_some() {}
        *prefix.last_mut().expect("a prefix starts with a varint or a small tag") += 1;
        Ok(start..self.cursor.rank(tree, &prefix)?)
    }
}

fn pending_tree(consumer: Option<&[u8]>) -> Tree {
    if consumer.is_some() { PENDING_BY_CONSUMER } else { PENDING }
}
