//! The stored form of the buckets: a map from ids to entries. The hash of a layout covers it, so
//! [`Buckets`] holds the entries as they were read, and encodes them again unchanged.
//!
//! A stored policy has five levels. `local`, `each` and `available` are one of those with a
//! reserved value, above any replica count, in place of `r` and `w`. A policy with real numbers in
//! both therefore reads back as its [basic](Consistency::basic) level, which means the same.
//!
//! Up to release 0.1.5 the default level was `sloppy`, or `local` with sites, and an entry does not
//! say whether its level was chosen. Later maps therefore have one more entry, the marker. In a map
//! without it, those two levels stand for today's default, until the next change of a bucket
//! converts the map.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Bucket, Buckets, Concurrent, Policy};
use crate::api::{Consistency, Merge};
use crate::hash::{BucketId, DEFAULT_BUCKET};

/// The name in the marker, which is otherwise an entry with default settings.
const MARKER: &str = "peerage.levels";

/// The values of `r` and `w` that stand for a level: two beside `quorum`, and one beside `sloppy`.
const LOCAL: u8 = u8::MAX;
const EACH: u8 = u8::MAX - 1;
const AVAILABLE: u8 = u8::MAX;

pub(super) type Entries = BTreeMap<BucketId, Entry>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) policy: StoredPolicy,
    pub(super) rules: BTreeMap<String, Merge>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredPolicy {
    level: StoredLevel,
    r: Option<u8>,
    w: Option<u8>,
    view: Concurrent,
    value_bytes_max: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum StoredLevel {
    One,
    Sloppy,
    Quorum,
    Strict,
    All,
}

impl From<Policy> for StoredPolicy {
    fn from(Policy { level, r, w, view, value_bytes_max }: Policy) -> Self {
        let (level, reserved) = match level {
            Consistency::One => (StoredLevel::One, None),
            Consistency::Sloppy => (StoredLevel::Sloppy, None),
            Consistency::Quorum => (StoredLevel::Quorum, None),
            Consistency::Strict => (StoredLevel::Strict, None),
            Consistency::All => (StoredLevel::All, None),
            Consistency::Local => (StoredLevel::Quorum, Some(LOCAL)),
            Consistency::Each => (StoredLevel::Quorum, Some(EACH)),
            Consistency::Available => (StoredLevel::Sloppy, Some(AVAILABLE)),
        };
        Self { level, r: r.or(reserved), w: w.or(reserved), view, value_bytes_max }
    }
}

impl From<StoredPolicy> for Policy {
    #[inline]
    fn from(StoredPolicy { level, r, w, view, value_bytes_max }: StoredPolicy) -> Self {
        let decode = |number| match (level, number) {
            (StoredLevel::Quorum, Some(LOCAL)) => (Consistency::Local, None),
            (StoredLevel::Quorum, Some(EACH)) => (Consistency::Each, None),
            (StoredLevel::Sloppy, Some(AVAILABLE)) => (Consistency::Available, None),
            (StoredLevel::One, _) => (Consistency::One, number),
            (StoredLevel::Sloppy, _) => (Consistency::Sloppy, number),
            (StoredLevel::Quorum, _) => (Consistency::Quorum, number),
            (StoredLevel::Strict, _) => (Consistency::Strict, number),
            (StoredLevel::All, _) => (Consistency::All, number),
        };
        let (of_reads, r) = decode(r);
        let (of_writes, w) = decode(w);
        Self { level: of_reads.max(of_writes), r, w, view, value_bytes_max }
    }
}

impl From<Bucket> for Entry {
    fn from(Bucket { name, policy, rules }: Bucket) -> Self {
        Self { name, policy: policy.into(), rules }
    }
}

pub(super) fn marker_id() -> BucketId {
    BucketId::named(MARKER)
}

impl From<Entries> for Buckets {
    fn from(mut entries: Entries) -> Self {
        let is_marked = entries.get(&marker_id()) == Some(&Bucket::named(MARKER).into());
        if is_marked {
            entries.remove(&marker_id());
        }
        Self { entries, has_old_defaults: !is_marked }
    }
}

impl From<Buckets> for Entries {
    fn from(Buckets { mut entries, has_old_defaults }: Buckets) -> Self {
        if !has_old_defaults {
            entries.insert(marker_id(), Bucket::named(MARKER).into());
        }
        entries
    }
}

impl Buckets {
    /// What the policy of an entry means today.
    #[inline]
    pub(super) fn in_effect(&self, policy: StoredPolicy) -> Policy {
        if self.has_old_defaults { without_old_default(policy.into()) } else { policy.into() }
    }

    pub(super) fn bucket_in(&self, Entry { name, policy, rules }: &Entry) -> Bucket {
        Bucket { name: name.clone(), policy: self.in_effect(*policy), rules: rules.clone() }
    }

    /// Converts the entries of a map without the marker. Returns whether it was such a map.
    pub(super) fn replace_old_defaults(&mut self) -> bool {
        if !std::mem::take(&mut self.has_old_defaults) {
            return false;
        }
        self.entries.remove(&marker_id());
        for entry in self.entries.values_mut() {
            entry.policy = without_old_default(entry.policy.into()).into();
        }
        true
    }

    /// The buckets whose level has changed with the default. `None` once they are converted.
    pub(crate) fn with_old_default(&self) -> Option<Vec<&str>> {
        let has_changed = |entry: &&Entry| self.in_effect(entry.policy) != entry.policy.into();
        let changed = self.entries.values().filter(has_changed).map(|it| it.name.as_str());
        let default = self.name_of(BucketId::default()).is_none().then_some(DEFAULT_BUCKET);
        let names = default.into_iter().chain(changed).chain(["the numbered databases"]);
        self.has_old_defaults.then(|| names.collect())
    }
}

fn without_old_default(mut policy: Policy) -> Policy {
    if matches!(policy.level, Consistency::Sloppy | Consistency::Local) {
        policy.level = Consistency::default();
    }
    policy
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::BucketChange;

    /// A map without the marker, with a bucket named after each level.
    fn old_map() -> Vec<u8> {
        let entry = |&level: &Consistency| {
            let mut bucket = Bucket::named(level.name());
            bucket.policy.level = level;
            (BucketId::named(level.name()), bucket.into())
        };
        let entries: Entries = Consistency::VARIANTS.iter().map(entry).collect();
        postcard::to_stdvec(&entries).unwrap()
    }

    fn level_of(buckets: &Buckets, name: &str) -> &'static str {
        let level = buckets.policy_in_effect(BucketId::named(name)).level;
        assert_eq!(buckets.by_name()[name].policy.level, level);
        level.name()
    }

    #[test]
    fn a_policy_keeps_its_stored_bytes() {
        for (level, r, bytes) in [
            (Consistency::One, None, [0, 0, 0].as_slice()),
            (Consistency::Sloppy, None, &[1, 0, 0]),
            (Consistency::Quorum, None, &[2, 0, 0]),
            (Consistency::Strict, Some(2), &[3, 1, 2, 0]),
            (Consistency::All, None, &[4, 0, 0]),
            (Consistency::Local, None, &[2, 1, 255, 1, 255]),
            (Consistency::Each, Some(1), &[2, 1, 1, 1, 254]),
            (Consistency::Available, None, &[1, 1, 255, 1, 255]),
        ] {
            let view = Concurrent::Siblings;
            let policy = Policy { level, r, w: None, view, value_bytes_max: Some(9) };
            let bytes = [bytes, &[1, 1, 9]].concat();
            assert_eq!(postcard::to_stdvec(&StoredPolicy::from(policy)).unwrap(), bytes);
            assert_eq!(Policy::from(postcard::from_bytes::<StoredPolicy>(&bytes).unwrap()), policy);
        }
    }

    #[test]
    fn only_the_old_default_levels_become_strict_and_the_bytes_stay() {
        let buckets: Buckets = postcard::from_bytes(&old_map()).unwrap();
        for name in Consistency::VARIANTS.iter().map(|level| level.name()) {
            let expected = if ["sloppy", "local"].contains(&name) { "strict" } else { name };
            assert_eq!(level_of(&buckets, name), expected);
        }
        assert_eq!(postcard::to_stdvec(&buckets).unwrap(), old_map());
    }

    #[test]
    fn a_level_that_is_chosen_afterwards_stays_and_concerns_one_bucket() {
        let mut buckets: Buckets = postcard::from_bytes(&old_map()).unwrap();
        let (name, level) = (String::from("sloppy"), Some(Consistency::Sloppy));
        let change = BucketChange { name, level, ..BucketChange::default() };
        assert_eq!(buckets.change(&change, 3), Ok(true));
        let mut read: Buckets =
            postcard::from_bytes(&postcard::to_stdvec(&buckets).unwrap()).unwrap();
        assert_eq!(read, buckets);
        assert_eq!([level_of(&read, "sloppy"), level_of(&read, "local")], ["sloppy", "strict"]);
        assert_eq!(read.change(&change, 3), Ok(false));
        assert_eq!(read.with_old_default(), None);
        assert!(!read.by_name().contains_key(MARKER));
    }
}
