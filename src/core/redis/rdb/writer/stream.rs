//! Writes a stream with its consumer groups.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::draft::{Draft, Section};
use super::listpack::{Dialect, Listpack};
use super::{put_length, put_number, put_string};
use crate::api::collection::stream::{
    CONSUMERS, Consumer, ENTRIES, GROUPS, Group, Id, METADATA, Metadata, PENDING,
    PENDING_BY_CONSUMER, Pending, fields, with_prefix,
};
use crate::api::collection::{Pair, Trees};
use crate::redis::rdb::stream::SAME_FIELDS;

/// The entries in one listpack, as by default in Redis.
const NODE_ENTRIES: usize = 100;

/// What is known of a stream from its parts so far. Their entries ascend.
#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) dialect: Dialect,
    nodes: Section,
    entries: usize,
    first_id: Option<Id>,
    /// That of the last part, which covers every entry.
    metadata: Metadata,
    groups: BTreeMap<Bytes, (Group, Deliveries)>,
}

#[derive(Debug, Default)]
struct Deliveries {
    pending: Section,
    /// When each consumer was last seen, and the ids of its pending entries.
    consumers: BTreeMap<Bytes, (u64, Section)>,
}

impl Stream {
    pub(super) fn add(&mut self, draft: &mut Draft, trees: &Trees) {
        let entries: Vec<&Pair> = trees.range(ENTRIES, 0..usize::MAX).collect();
        for node in entries.chunks(NODE_ENTRIES) {
            draft.add(&mut self.nodes, |out| put_node(out, node, &mut self.dialect));
        }
        self.entries += entries.len();
        self.first_id = self.first_id.or(entries.first().map(|entry| Id::of_key(&entry.0)));
        if let Some((_, metadata)) = trees.range(METADATA, 0..1).next() {
            self.metadata = Metadata::decode(metadata);
        }
        for (name, value) in trees.range(GROUPS, 0..usize::MAX) {
            // Names are copied, because a slice would keep its whole part in memory.
            let group = Group::decode((Bytes::copy_from_slice(name), value.clone()));
            let known = self.groups.entry(group.name.clone());
            let (group, deliveries) = known.or_insert_with(|| (group, Deliveries::default()));
            deliveries.add(draft, trees, group);
        }
    }

    pub(super) fn finish(self, draft: &mut Draft) {
        let Self { nodes, entries, first_id, metadata, groups, .. } = self;
        draft.put_section(nodes);
        draft.put(|out| {
            put_length(out, entries);
            for id in [metadata.last_id, first_id.unwrap_or(Id::MIN), metadata.max_deleted_id] {
                put_id(out, id);
            }
            put_number(out, metadata.entries_added);
            put_length(out, groups.len());
        });
        for (group, Deliveries { pending, consumers }) in groups.into_values() {
            draft.put(|out| {
                put_string(out, &group.name);
                put_id(out, group.last_delivered_id);
                put_number(out, group.entries_read.unwrap_or(u64::MAX));
            });
            draft.put_section(pending);
            draft.put(|out| put_length(out, consumers.len()));
            for (name, (seen_ms, ids)) in consumers {
                draft.put(|out| {
                    put_string(out, &name);
                    out.extend(seen_ms.to_le_bytes());
                });
                draft.put_section(ids);
            }
        }
    }
}

impl Deliveries {
    fn add(&mut self, draft: &mut Draft, trees: &Trees, group: &Group) {
        let prefix = group.prefix(None);
        for pending in with_prefix(trees, PENDING, &prefix).map(Pending::decode) {
            draft.add(&mut self.pending, |out| {
                out.extend_from_slice(&pending.id.key(&[]));
                out.extend(pending.delivered_ms.to_le_bytes());
                put_number(out, pending.deliveries);
            });
        }
        for consumer in with_prefix(trees, CONSUMERS, &prefix).map(Consumer::decode) {
            let name = Bytes::copy_from_slice(&consumer.name);
            let (seen_ms, ids) = self.consumers.entry(name).or_default();
            *seen_ms = consumer.seen_ms;
            let own = group.prefix(Some(&consumer.name));
            for (key, _) in with_prefix(trees, PENDING_BY_CONSUMER, &own) {
                draft.add(ids, |out| out.extend_from_slice(&Id::of_key(key).key(&[])));
            }
        }
    }
}

/// The first entry gives the node its id, and the field names that the others may share.
fn put_node(out: &mut Vec<u8>, entries: &[&Pair], dialect: &mut Dialect) {
    let first = Id::of_key(&entries[0].0);
    let names: Vec<_> = fields(&entries[0].1).map(|(name, _)| name).collect();
    let mut node = Listpack::new(dialect);
    for count in [entries.len(), 0, names.len()] {
        node.number(count as u64);
    }
    for name in &names {
        node.string(name);
    }
    node.number(0);
    for (key, value) in entries {
        let (id, count) = (Id::of_key(key), fields(value).count() as u64);
        let shares_names = fields(value).map(|(name, _)| name).eq(names.iter().cloned());
        node.number(if shares_names { SAME_FIELDS.cast_unsigned() } else { 0 });
        node.number(id.ms.wrapping_sub(first.ms));
        node.number(id.sequence.wrapping_sub(first.sequence));
        if !shares_names {
            node.number(count);
        }
        for (name, value) in fields(value) {
            if !shares_names {
                node.string(&name);
            }
            node.string(&value);
        }
        // The elements of this entry so far, for reading backwards.
        node.number(if shares_names { 3 + count } else { 4 + 2 * count });
    }
    put_string(out, &first.key(&[]));
    node.put(out);
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_number(out, id.ms);
    put_number(out, id.sequence);
}
