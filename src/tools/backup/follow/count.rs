//! Counts the keys of a restore point, which a feed may report many times.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, DefaultHasher, Hash, Hasher};

/// The keys that are remembered. Any further one counts as often as it is reported.
const REMEMBERED_MAX: usize = 1 << 20;

/// The keys that an increment changes, or that a full backup holds.
#[derive(Default)]
pub(super) struct KeyCount {
    pub(super) is_full: bool,
    hashes: HashSet<u64, BuildHasherDefault<DefaultHasher>>,
    others: u64,
}

impl KeyCount {
    pub(super) fn add(&mut self, bucket: &str, key: &[u8], exists: bool) {
        let mut hasher = DefaultHasher::new();
        (bucket, key).hash(&mut hasher);
        let hash = hasher.finish();
        if self.is_full && !exists {
            self.hashes.remove(&hash);
        } else if self.hashes.len() < REMEMBERED_MAX {
            self.hashes.insert(hash);
        } else if !self.hashes.contains(&hash) {
            self.others += 1;
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.hashes.len() as u64 + self.others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_once_and_a_deleted_one_only_in_an_increment() {
        for (is_full, total) in [(false, 2), (true, 1)] {
            let mut count = KeyCount { is_full, ..KeyCount::default() };
            for (bucket, exists) in [("a", true), ("a", true), ("b", true), ("b", false)] {
                count.add(bucket, b"key", exists);
            }
            assert_eq!(count.total(), total);
        }
    }
}
