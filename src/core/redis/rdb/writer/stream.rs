//! Writes a stream with its consumer groups.

use super::listpack::Listpack;
use super::{put_length, put_number, put_string};
use crate::api::collection::stream::{
    CONSUMERS, Consumer, ENTRIES, GROUPS, Group, Id, METADATA, Metadata, PENDING,
    PENDING_BY_CONSUMER, Pending, fields, with_prefix,
};
use crate::api::collection::{Pair, Trees};
use crate::redis::rdb::stream::SAME_FIELDS;

/// The entries in one listpack, as by default in Redis.
const NODE_ENTRIES: usize = 100;

pub(super) fn put(out: &mut Vec<u8>, trees: &Trees) {
    let entries: Vec<&Pair> = trees.range(ENTRIES, 0..usize::MAX).collect();
    put_length(out, entries.len().div_ceil(NODE_ENTRIES));
    entries.chunks(NODE_ENTRIES).for_each(|node| put_node(out, node));
    put_length(out, entries.len());
    let metadata = trees.range(METADATA, 0..1).next().map(|pair| Metadata::decode(&pair.1));
    let Metadata { last_id, max_deleted_id, entries_added } = metadata.unwrap_or_default();
    let first_id = entries.first().map_or(Id::MIN, |entry| Id::of_key(&entry.0));
    for id in [last_id, first_id, max_deleted_id] {
        put_id(out, id);
    }
    put_number(out, entries_added);
    put_length(out, trees.len(GROUPS));
    for pair in trees.range(GROUPS, 0..usize::MAX) {
        put_group(out, trees, &Group::decode(pair.clone()));
    }
}

/// The first entry gives the node its id, and the field names that the others may share.
fn put_node(out: &mut Vec<u8>, entries: &[&Pair]) {
    let first = Id::of_key(&entries[0].0);
    let names: Vec<_> = fields(&entries[0].1).map(|(name, _)| name).collect();
    let mut node = Listpack::default();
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

fn put_group(out: &mut Vec<u8>, trees: &Trees, group: &Group) {
    put_string(out, &group.name);
    put_id(out, group.last_delivered_id);
    put_number(out, group.entries_read.unwrap_or(u64::MAX));
    let prefix = group.prefix(None);
    put_length(out, with_prefix(trees, PENDING, &prefix).count());
    for pending in with_prefix(trees, PENDING, &prefix).map(Pending::decode) {
        out.extend_from_slice(&pending.id.key(&[]));
        out.extend(pending.delivered_ms.to_le_bytes());
        put_number(out, pending.deliveries);
    }
    put_length(out, with_prefix(trees, CONSUMERS, &prefix).count());
    for consumer in with_prefix(trees, CONSUMERS, &prefix).map(Consumer::decode) {
        put_string(out, &consumer.name);
        out.extend(consumer.seen_ms.to_le_bytes());
        let own = group.prefix(Some(&consumer.name));
        put_length(out, with_prefix(trees, PENDING_BY_CONSUMER, &own).count());
        for (key, _) in with_prefix(trees, PENDING_BY_CONSUMER, &own) {
            out.extend_from_slice(&Id::of_key(key).key(&[]));
        }
    }
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_number(out, id.ms);
    put_number(out, id.sequence);
}
