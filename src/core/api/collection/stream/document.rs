//! A whole stream as one JSON object: what other protocols show, and what a backup restores.
//!
//! Strings are written and read as bytes, so nothing is lost if they are not UTF-8.
//!
//! ```json
//! {"entries": [{"id": "5-0", "fields": [["job", "resize"]]}],
//!  "last_id": "5-0", "max_deleted_id": "0-0", "entries_added": 1,
//!  "groups": [{"name": "workers", "last_delivered_id": "5-0", "entries_read": 1,
//!              "consumers": [{"name": "w1", "seen_ms": 1700000000000,
//!                             "pending": [{"id": "5-0", "delivered_ms": 1700000000000,
//!                                          "deliveries": 1}]}]}]}
//! ```
//!
//! To store a stream in this form, only `entries` is required. Their ids must ascend.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;

use super::{
    CONSUMERS, Consumer, ENTRIES, GROUPS, Group, Id, METADATA, Metadata, PENDING,
    PENDING_BY_CONSUMER, Pending, encode_fields, fields,
};
use crate::api::collection::{Pair, Tree, Trees, put_quoted};

/// A stream in the form in which it is shown. The metadata defaults to that of a stream from which
/// nothing was removed.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Document {
    entries: Vec<EntryForm>,
    last_id: Option<Id>,
    #[serde(default)]
    max_deleted_id: Id,
    entries_added: Option<u64>,
    #[serde(default)]
    groups: Vec<GroupForm>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct EntryForm {
    id: Id,
    /// Not an object, because fields keep their order and may repeat.
    fields: Vec<Pair>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct GroupForm {
    name: Bytes,
    last_delivered_id: Id,
    entries_read: Option<u64>,
    #[serde(default)]
    consumers: Vec<ConsumerForm>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ConsumerForm {
    name: Bytes,
    seen_ms: u64,
    #[serde(default)]
    pending: Vec<PendingForm>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PendingForm {
    id: Id,
    delivered_ms: u64,
    deliveries: u64,
}

/// The pairs of all trees, in their stored order.
#[derive(Default)]
struct Pairs(BTreeMap<(usize, Bytes), Bytes>);

impl Document {
    /// The stored form, or the reason why no stream can be like this. It gives up beyond
    /// `bytes_max`, because each pending entry repeats names that the document has only once.
    pub(crate) fn into_trees(self, bytes_max: usize) -> Result<Trees, &'static str> {
        let top_id = self.entries.last().map_or(Id::MIN, |entry| entry.id);
        let length = self.entries.len() as u64;
        let metadata = Metadata {
            last_id: self.last_id.unwrap_or(top_id.max(self.max_deleted_id)),
            max_deleted_id: self.max_deleted_id,
            entries_added: self.entries_added.unwrap_or(length),
        };
        if metadata.last_id < top_id {
            return Err("its last_id is below the id of an entry");
        }
        if metadata.entries_added < length {
            return Err("its entries_added is below the number of its entries");
        }
        let (mut pairs, mut previous, mut room) = (Pairs::default(), Id::MIN, bytes_max);
        pairs.add(METADATA, metadata.encode())?;
        for EntryForm { id, fields } in self.entries {
            if id <= previous {
                return Err("the ids of its entries must ascend from above 0-0");
            }
            if fields.is_empty() {
                return Err("an entry has no field");
            }
            let parts = fields.into_iter().flat_map(|(name, value)| [name, value]);
            pairs.add(ENTRIES, (id.key(&[]), encode_fields(parts)))?;
            previous = id;
        }
        for group in self.groups {
            pairs.add_group(group, &mut room)?;
        }
        let mut trees = Trees::default();
        for ((tree, key), value) in pairs.0 {
            trees.insert_at(Tree(tree), usize::MAX, (key, value));
        }
        Ok(trees)
    }
}

impl Pairs {
    fn add(&mut self, tree: Tree, (key, value): Pair) -> Result<(), &'static str> {
        let old = self.0.insert((tree.0, key), value);
        old.map_or(Ok(()), |_| Err("it has a group, a consumer or a pending entry twice"))
    }

    fn add_group(&mut self, form: GroupForm, room: &mut usize) -> Result<(), &'static str> {
        let GroupForm { name, last_delivered_id, entries_read, consumers } = form;
        let group = Group { name, last_delivered_id, entries_read };
        self.add(GROUPS, group.encode())?;
        for ConsumerForm { name, seen_ms, pending } in consumers {
            let repeated = (group.name.len() + name.len()).saturating_mul(1 + pending.len());
            *room = room.checked_sub(repeated).ok_or("it is longer than value_bytes_max")?;
            for PendingForm { id, delivered_ms, deliveries } in pending {
                let pending = Pending { id, consumer: name.clone(), delivered_ms, deliveries };
                self.add(PENDING, pending.encode(&group))?;
                self.add(PENDING_BY_CONSUMER, (pending.consumer_key(&group), Bytes::new()))?;
            }
            self.add(CONSUMERS, Consumer { name, seen_ms }.encode(&group))?;
        }
        Ok(())
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let id = text.split_once('-').and_then(|(ms, sequence)| {
            Some(Self { ms: ms.parse().ok()?, sequence: sequence.parse().ok()? })
        });
        id.ok_or_else(|| serde::de::Error::custom("an id must be two numbers, such as \"5-0\""))
    }
}

/// The JSON text of a stream.
pub(crate) fn shown(trees: &Trees) -> Bytes {
    let mut text = b"{\"entries\":".to_vec();
    put_array(&mut text, with_prefix(trees, ENTRIES, &[]), |text, (key, value)| {
        text.extend(format!(r#"{{"id":"{}","fields":"#, Id::of_key(key)).bytes());
        put_array(text, fields(value), |text, (name, value)| {
            put_array(text, [name, value], |text, part| put_quoted(text, &part));
        });
        text.push(b'}');
    });
    let metadata = trees.range(METADATA, 0..1).next().map(|it| Metadata::decode(&it.1));
    let Metadata { last_id, max_deleted_id, entries_added } = metadata.unwrap_or_default();
    text.extend(format!(r#","last_id":"{last_id}","max_deleted_id":"{max_deleted_id}""#).bytes());
    text.extend(format!(r#","entries_added":{entries_added},"groups":"#).bytes());
    let groups = with_prefix(trees, GROUPS, &[]).cloned().map(Group::decode);
    put_array(&mut text, groups, |text, group| put_group(text, trees, &group));
    text.push(b'}');
    text.into()
}

fn put_group(text: &mut Vec<u8>, trees: &Trees, group: &Group) {
    let prefix = group.prefix(None);
    let mut by_consumer: BTreeMap<Bytes, Vec<Pending>> = BTreeMap::new();
    for pending in with_prefix(trees, PENDING, &prefix).map(Pending::decode) {
        by_consumer.entry(pending.consumer.clone()).or_default().push(pending);
    }
    text.extend(b"{\"name\":");
    put_quoted(text, &group.name);
    let read = group.entries_read.map_or(String::from("null"), |count| count.to_string());
    text.extend(format!(r#","last_delivered_id":"{}""#, group.last_delivered_id).bytes());
    text.extend(format!(r#","entries_read":{read},"consumers":"#).bytes());
    let consumers = with_prefix(trees, CONSUMERS, &prefix).map(Consumer::decode);
    put_array(text, consumers, |text, Consumer { name, seen_ms }| {
        text.extend(b"{\"name\":");
        put_quoted(text, &name);
        text.extend(format!(r#","seen_ms":{seen_ms},"pending":"#).bytes());
        put_array(text, by_consumer.remove(&name).unwrap_or_default(), |text, pending| {
            let Pending { id, delivered_ms, deliveries, .. } = pending;
            text.extend(format!(r#"{{"id":"{id}","delivered_ms":{delivered_ms}"#).bytes());
            text.extend(format!(r#","deliveries":{deliveries}}}"#).bytes());
        });
        text.push(b'}');
    });
    text.push(b'}');
}

/// The pairs of a tree whose keys begin with these bytes.
pub(crate) fn with_prefix<'a>(
    trees: &'a Trees,
    tree: Tree,
    prefix: &[u8],
) -> impl Iterator<Item = &'a Pair> {
    let start = trees.find(tree, prefix).unwrap_or_else(|rank| rank);
    trees.range(tree, start..usize::MAX).take_while(move |(key, _)| key.starts_with(prefix))
}

fn put_array<T>(
    text: &mut Vec<u8>,
    items: impl IntoIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    text.push(b'[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            text.push(b',');
        }
        put(text, item);
    }
    text.push(b']');
}
