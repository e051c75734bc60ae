//! The scripts that EVALSHA can name. As in Redis this is a cache: a client that gets NOSCRIPT
//! sends the source again.
//!
//! A script that came only with another shard's request is hidden from clients. Otherwise a request
//! in flight could undo a SCRIPT FLUSH.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::limits::SCRIPT_CACHE_BYTES_MAX;
use crate::redis::script::{confinement, sha1_hex};
use crate::shard::protocol::consensus::Task;
use crate::shard::replica::{Charge, Meter};

/// The memory that a script takes besides its source, in bytes.
const OVERHEAD_BYTES: usize = 512;

#[derive(Debug, Default)]
pub(super) struct Scripts {
    /// Sources by their digests, in lower-case hexadecimal.
    sources: BTreeMap<Vec<u8>, Bytes>,
    /// The digests, oldest first.
    order: VecDeque<Vec<u8>>,
    /// The sources that are not hidden, so that a known one need not be hashed.
    known: BTreeSet<Bytes>,
    /// The digests of the hidden scripts.
    hidden: BTreeSet<Vec<u8>>,
    /// The sources and the digests of the scripts that use only their declared keys.
    confined: BTreeSet<Bytes>,
    charge: Charge,
    meter: Meter,
    pub(super) bytes_max: usize,
}

impl Scripts {
    pub(super) fn new(meter: Meter) -> Self {
        Self { meter, bytes_max: SCRIPT_CACHE_BYTES_MAX, ..Self::default() }
    }

    pub(super) fn get(&self, digest: &[u8]) -> Option<&Bytes> {
        let digest = digest.to_ascii_lowercase();
        self.sources.get(&digest).filter(|_| !self.hidden.contains(&digest))
    }

    pub(super) fn is_confined(&self, source_or_digest: &[u8]) -> bool {
        self.confined.contains(source_or_digest)
    }

    /// Fills in an omitted source from the cache, or caches one that is there.
    pub(super) fn attach(&mut self, digest: &[u8], source: &mut Bytes) {
        let is_omitted = Task::is_omitted(digest, source);
        let digest = digest.to_ascii_lowercase();
        match self.sources.get(&digest) {
            Some(cached) if is_omitted => source.clone_from(cached),
            None if !is_omitted => {
                self.store(digest.clone(), source);
                self.hidden.insert(digest);
            }
            Some(_) | None => {}
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self { bytes_max: self.bytes_max, ..Self::new(self.meter.clone()) };
    }

    /// Caches a script, and returns whether it is new to clients.
    pub(super) fn insert(&mut self, source: &[u8]) -> bool {
        if self.known.contains(source) {
            return false;
        }
        let digest = sha1_hex(source).into_bytes();
        if !self.sources.contains_key(&digest) {
            self.store(digest.clone(), source);
        } else if !self.hidden.remove(&digest) {
            return false;
        }
        self.known.insert(self.sources[&digest].clone())
    }

    /// Adds a new script. The oldest ones make room for it.
    fn store(&mut self, digest: Vec<u8>, source: &[u8]) {
        self.charge.add(&self.meter, OVERHEAD_BYTES + source.len());
        while self.charge.bytes() > self.bytes_max
            && let Some(oldest) = self.order.pop_front()
        {
            let source = self.sources.remove(&oldest).expect("each digest has its source");
            self.known.remove(&source);
            self.hidden.remove(&oldest);
            self.confined.remove(&source);
            self.confined.remove(oldest.as_slice());
            self.charge.release(OVERHEAD_BYTES + source.len());
        }
        let source = Bytes::copy_from_slice(source);
        if confinement::is_confined(&source) {
            self.confined.extend([source.clone(), Bytes::from(digest.clone())]);
        }
        self.sources.insert(digest.clone(), source);
        self.order.push_back(digest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_from_a_coordinator_is_hidden_until_a_client_loads_it() {
        let (mut scripts, source) = (Scripts::new(Meter::default()), Bytes::from("return 1"));
        let (digest, mut omitted) = (sha1_hex(&source).into_bytes(), Bytes::new());
        scripts.attach(&digest, &mut omitted);
        assert!(omitted.is_empty());
        scripts.attach(&digest, &mut source.clone());
        scripts.attach(&digest, &mut omitted);
        assert_eq!((&omitted, scripts.get(&digest)), (&source, None));
        assert!(scripts.insert(&source));
        assert_eq!(scripts.get(&digest), Some(&source));
        assert_eq!(scripts.meter.bytes(), OVERHEAD_BYTES + source.len());
    }

    #[test]
    fn the_oldest_script_makes_room_for_a_new_one() {
        let mut scripts = Scripts::new(Meter::default());
        let sources = [b'a', b'b', b'c'].map(|byte| vec![byte; SCRIPT_CACHE_BYTES_MAX / 3]);
        assert!(sources.iter().all(|source| scripts.insert(source)));
        assert!(!scripts.insert(&sources[2]));
        let is_cached =
            |it: &Vec<u8>| scripts.get(sha1_hex(it).to_uppercase().as_bytes()).is_some();
        assert_eq!(sources.each_ref().map(is_cached), [false, true, true]);
    }
}
