//! The number of keys of each partition and bucket.

use crate::hash::{BucketId, PartitionId};

/// Each partition's list is at its number, and is sorted by bucket.
#[derive(Debug, Default)]
pub(in crate::store) struct KeyCounts(Vec<Vec<(BucketId, u64)>>);

impl KeyCounts {
    pub(super) fn get(&self, partition: PartitionId, bucket: BucketId) -> u64 {
        let Some(counts) = self.0.get(usize::from(partition.0)) else { return 0 };
        counts.binary_search_by_key(&bucket, |count| count.0).map_or(0, |index| counts[index].1)
    }

    pub(in crate::store) fn get_mut(
        &mut self,
        partition: PartitionId,
        bucket: BucketId,
    ) -> &mut u64 {
        let number = usize::from(partition.0);
        if self.0.len() <= number {
            self.0.resize_with(number + 1, Vec::new);
        }
        let counts = &mut self.0[number];
        let index = counts.binary_search_by_key(&bucket, |count| count.0).unwrap_or_else(|index| {
            counts.insert(index, (bucket, 0));
            index
        });
        &mut counts[index].1
    }

    pub(super) fn total(&self) -> u64 {
        self.0.iter().flatten().map(|(_, count)| count).sum()
    }
}
