//! The stored form of the buckets: a map from ids to entries.
//!
//! Up to release 0.1.5 the default level was `sloppy`, or `local` with sites, and an entry does not
//! say whether its level was chosen. Later maps therefore have one more entry, the marker. In a map
//! without it, those two levels stand for today's default. Such a map is encoded again unchanged,
//! because the hash of a layout covers it, until the next change of a bucket converts it.

use std::collections::BTreeMap;

use super::{Bucket, Buckets, Policy};
use crate::api::Consistency;
use crate::hash::{BucketId, DEFAULT_BUCKET};

/// The name in the marker. To an earlier release, the marker is an empty bucket.
const MARKER: &str = "peerage.levels";

pub(super) type Entries = BTreeMap<BucketId, Bucket>;

pub(super) fn marker_id() -> BucketId {
    BucketId::named(MARKER)
}

impl From<Entries> for Buckets {
    fn from(mut entries: Entries) -> Self {
        let is_marked = entries.get(&marker_id()) == Some(&Bucket::named(MARKER));
        if is_marked {
            entries.remove(&marker_id());
        }
        Self { entries, has_old_defaults: !is_marked }
    }
}

impl From<Buckets> for Entries {
    fn from(Buckets { mut entries, has_old_defaults }: Buckets) -> Self {
        if !has_old_defaults {
            entries.insert(marker_id(), Bucket::named(MARKER));
        }
        entries
    }
}

impl Buckets {
    /// What the policy of an entry means today.
    #[inline]
    pub(super) fn in_effect(&self, policy: Policy) -> Policy {
        if self.has_old_defaults { without_old_default(policy) } else { policy }
    }

    /// Converts the entries of an earlier release. Returns whether they were such.
    pub(super) fn replace_old_defaults(&mut self) -> bool {
        if !std::mem::take(&mut self.has_old_defaults) {
            return false;
        }
        self.entries.remove(&marker_id());
        for bucket in self.entries.values_mut() {
            bucket.policy = without_old_default(bucket.policy);
        }
        true
    }

    /// The buckets whose level has changed with the default. `None` once they are converted.
    pub(crate) fn with_old_default(&self) -> Option<Vec<&str>> {
        let has_changed = |bucket: &&Bucket| self.in_effect(bucket.policy) != bucket.policy;
        let changed = self.entries.values().filter(has_changed).map(|it| it.name.as_str());
        let default = self.name_of(BucketId::default()).is_none().then_some(DEFAULT_BUCKET);
        let names = default.into_iter().chain(changed).chain(["the numbered databases"]);
        self.has_old_defaults.then(|| names.collect())
    }
}

fn without_old_default(mut policy: Policy) -> Policy {
    if matches!(policy.consistency(), Consistency::Sloppy | Consistency::Local) {
        policy.set_consistency(Consistency::default());
    }
    policy
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::BucketChange;

    /// The bytes of an earlier release, with a bucket named after each level.
    fn old_map() -> Vec<u8> {
        let entry = |&level: &Consistency| {
            let mut bucket = Bucket::named(level.name());
            bucket.policy.set_consistency(level);
            (BucketId::named(level.name()), bucket)
        };
        let entries: Entries = Consistency::VARIANTS.iter().map(entry).collect();
        postcard::to_stdvec(&entries).unwrap()
    }

    fn level_of(buckets: &Buckets, name: &str) -> &'static str {
        let level = buckets.policy_in_effect(BucketId::named(name)).consistency();
        assert_eq!(buckets.by_name()[name].policy.consistency(), level);
        level.name()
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
        let mut change = BucketChange { name: String::from("sloppy"), ..BucketChange::default() };
        change.set_consistency(Consistency::Sloppy);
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
