//! The scripts that EVALSHA can name. As in Redis this is a cache: a client that gets NOSCRIPT
//! sends the source again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::limits::SCRIPT_CACHE_BYTES_MAX;
use crate::redis::script::sha1_hex;

/// The memory that a script takes besides its source, in bytes.
const OVERHEAD_BYTES: usize = 256;

#[derive(Debug)]
pub(super) struct Scripts {
    /// Sources by their digests, in lower-case hexadecimal.
    sources: BTreeMap<Vec<u8>, Bytes>,
    /// The digests, oldest first.
    order: VecDeque<Vec<u8>>,
    /// The same sources, so that a known one need not be hashed.
    known: BTreeSet<Bytes>,
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
}

impl Default for Scripts {
    fn default() -> Self {
        let (sources, order) = (BTreeMap::new(), VecDeque::new());
        Self { sources, order, known: BTreeSet::new(), bytes: 0, bytes_max: SCRIPT_CACHE_BYTES_MAX }
    }
}

impl Scripts {
    pub(super) fn get(&self, digest: &[u8]) -> Option<&Bytes> {
        self.sources.get(&digest.to_ascii_lowercase())
    }

    pub(super) fn clear(&mut self) {
        *self = Self { bytes_max: self.bytes_max, ..Self::default() };
    }

    /// Caches a script, and returns whether it is new. The oldest ones make room for it.
    pub(super) fn insert(&mut self, source: &[u8]) -> bool {
        if self.known.contains(source) {
            return false;
        }
        let digest = sha1_hex(source).into_bytes();
        if self.sources.contains_key(&digest) {
            return false;
        }
        self.bytes += OVERHEAD_BYTES + source.len();
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.order.pop_front()
        {
            let source = self.sources.remove(&oldest).expect("each digest has its source");
            self.known.remove(&source);
            self.bytes -= OVERHEAD_BYTES + source.len();
        }
        let source = Bytes::copy_from_slice(source);
        self.known.insert(source.clone());
        self.sources.insert(digest.clone(), source);
        self.order.push_back(digest);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_script_makes_room_for_a_new_one() {
        let mut scripts = Scripts::default();
        let sources = [b'a', b'b', b'c'].map(|byte| vec![byte; SCRIPT_CACHE_BYTES_MAX / 3]);
        assert!(sources.iter().all(|source| scripts.insert(source)));
        assert!(!scripts.insert(&sources[2]));
        let is_cached =
            |it: &Vec<u8>| scripts.get(sha1_hex(it).to_uppercase().as_bytes()).is_some();
        assert_eq!(sources.each_ref().map(is_cached), [false, true, true]);
    }
}
