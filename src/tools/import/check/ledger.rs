//! The keys that were read from a server, and until when the cluster must have each.

use std::collections::BTreeMap;
use std::time::Duration;

use super::fingerprint;
use super::verify::TTL_TOLERANCE;

/// For each bucket, the fingerprints of its keys with their expiries in seconds of the import.
#[derive(Debug, Default)]
pub(in crate::tools::import) struct Ledger(BTreeMap<String, BTreeMap<u64, u32>>);

impl Ledger {
    /// Notes a key that expires at this time of the import, if at all.
    pub(in crate::tools::import) fn add(
        &mut self,
        bucket: &str,
        key: &[u8],
        expiry: Option<Duration>,
    ) {
        let seconds = expiry.and_then(|it| it.as_secs().try_into().ok()).unwrap_or(u32::MAX);
        if let Some(keys) = self.0.get_mut(bucket) {
            keys.insert(fingerprint(key), seconds);
        } else {
            self.0.insert(bucket.to_owned(), BTreeMap::from([(fingerprint(key), seconds)]));
        }
    }

    /// Notes a key whose presence in the cluster needs no further check.
    pub(in crate::tools::import) fn add_left_out(&mut self, bucket: &str, key: &[u8]) {
        self.add(bucket, key, Some(Duration::ZERO));
    }

    pub(in crate::tools::import) fn remove(&mut self, bucket: &str, key: &[u8]) {
        if let Some(keys) = self.0.get_mut(bucket) {
            keys.remove(&fingerprint(key));
        }
    }

    /// Moves the keys of a bucket into a ledger of their own.
    pub(in crate::tools::import) fn take(&mut self, bucket: &str) -> Self {
        Self(self.0.remove_entry(bucket).into_iter().collect())
    }

    pub(in crate::tools::import) fn has(&self, bucket: &str, key: &[u8]) -> bool {
        self.0.get(bucket).is_some_and(|keys| keys.contains_key(&fingerprint(key)))
    }

    pub(in crate::tools::import) fn count(&self, bucket: &str) -> u64 {
        self.0.get(bucket).map_or(0, |keys| keys.len() as u64)
    }

    /// The number of keys that cannot have expired at this time of the import.
    pub(super) fn count_alive(&self, bucket: &str, now: Duration) -> u64 {
        let expiries = self.0.get(bucket).into_iter().flat_map(BTreeMap::values);
        expiries.filter(|&&seconds| outlasts(seconds, now)).count() as u64
    }

    pub(super) fn is_alive(&self, bucket: &str, key: &[u8], now: Duration) -> bool {
        let expiry = self.0.get(bucket).and_then(|keys| keys.get(&fingerprint(key)));
        expiry.is_some_and(|&seconds| outlasts(seconds, now))
    }
}

fn outlasts(expiry_seconds: u32, now: Duration) -> bool {
    u64::from(expiry_seconds) > (now + TTL_TOLERANCE).as_secs()
}
