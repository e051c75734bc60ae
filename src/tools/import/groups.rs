//! Holds small collections back while the cluster is busy, to send those of a partition together.
//!
//! A collection is written through its partition's consensus log, and writes that arrive together
//! share one entry of it. This changes the order of writes, so it suits only distinct keys.

use std::collections::BTreeMap;

use peerage_core::hash;

/// The slots of one partition, in a ring of the default size. Smaller rings join such groups.
const GROUP_SLOTS: u16 = 16;
/// A group takes no more records than this, and a chunk no further group.
const GROUP_RECORDS: usize = 192;
/// Most memory for the records that are held, in bytes.
const HELD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Records that wait, by their partitions.
#[derive(Debug)]
pub(super) struct Groups<T> {
    /// Each group by the number of its first record.
    held: BTreeMap<u64, Group<T>>,
    /// That number for the group that takes the next record of each partition.
    open: BTreeMap<u16, u64>,
    records: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Group<T> {
    records: Vec<T>,
    bytes: usize,
}

/// What decides the place of a record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Label {
    number: u64,
    partition: u16,
    bytes: usize,
}

impl Label {
    pub(super) fn new(number: u64, key: &[u8], value_bytes: usize) -> Self {
        Self { number, partition: hash::slot(key) / GROUP_SLOTS, bytes: key.len() + value_bytes }
    }
}

impl<T> Groups<T> {
    pub(super) fn new() -> Self {
        Self { held: BTreeMap::new(), open: BTreeMap::new(), records: 0, bytes: 0 }
    }

    /// Adds a record, whose number must be above all earlier ones.
    pub(super) fn add(&mut self, label: Label, record: T) {
        let first = self.open.entry(label.partition).or_insert(label.number);
        if self.held.get(first).is_none_or(|group| group.records.len() == GROUP_RECORDS) {
            *first = label.number;
        }
        let group = self.held.entry(*first).or_insert(Group { records: Vec::new(), bytes: 0 });
        let bytes = size_of::<T>() + label.bytes;
        group.records.push(record);
        group.bytes += bytes;
        (self.records, self.bytes) = (self.records + 1, self.bytes + bytes);
    }

    /// Removes the oldest groups, which tend to be the largest. The oldest record comes first.
    pub(super) fn take_chunk(&mut self) -> Vec<T> {
        let mut chunk = Vec::new();
        while chunk.len() < GROUP_RECORDS
            && let Some((_, group)) = self.held.pop_first()
        {
            self.bytes -= group.bytes;
            chunk.extend(group.records);
        }
        self.records -= chunk.len();
        chunk
    }

    /// The number of the oldest record.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.held.keys().next().copied()
    }

    pub(super) fn has_chunk(&self) -> bool {
        self.records >= GROUP_RECORDS
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= HELD_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_has_one_partition_and_begins_with_the_oldest_record() {
        let (mut groups, count) = (Groups::new(), 4 * GROUP_RECORDS as u64);
        for number in 0..count {
            groups.add(Label::new(number, if number % 2 == 0 { b"a" } else { b"b" }, 1), number);
        }
        for oldest in [0, 1, count / 2, count / 2 + 1] {
            assert_eq!(groups.oldest(), Some(oldest));
            assert!(groups.take_chunk().into_iter().eq((oldest..).step_by(2).take(GROUP_RECORDS)));
        }
        assert_eq!((groups.oldest(), groups.records, groups.bytes), (None, 0, 0));
    }
}
