//! Which siblings of a key a restore writes. The plan and the writer both ask here.
//!
//! Replicas merge any number of siblings, but refuse a write beyond the limits. So after a network
//! partition, a backup can have more of them than a restore can write.

use peerage_core::limits::{SIBLING_BYTES_MAX, SIBLINGS_MAX, VALUE_BYTES_CEILING};

use crate::tools::pages::{Stored, Version};

/// What matters about the siblings of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Conflict {
    has_collection: bool,
    /// Whether a read showed the result of a merge rule, and not the winner.
    is_merged: bool,
    exceeds_limits: bool,
}

/// What a bucket does with siblings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SiblingPolicy {
    /// It orders all writes, so it has none.
    Ordered,
    /// It merges them as the bucket of the backup did, or does not.
    SameRules,
    OtherRules,
}

/// The values of a key that are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    All,
    Newest,
    /// Only the value that a read showed, for this reason.
    Shown(&'static str),
}

impl Conflict {
    /// `None` for a key without siblings.
    pub(super) fn of(record: &Stored) -> Option<Self> {
        let winner = record.siblings.first()?;
        Some(Self {
            has_collection: record.has_typed_sibling(),
            is_merged: record.shown.value != winner.value && is_writable(&record.shown),
            exceeds_limits: within_limits(record.siblings.iter()).count() < record.siblings.len(),
        })
    }
}

impl SiblingPolicy {
    pub(super) fn keeps(self, conflict: Conflict) -> Kept {
        if self == Self::Ordered {
            Kept::Shown("its writes are ordered, which leaves no siblings")
        } else if conflict.has_collection {
            Kept::Shown("a collection cannot be written as a sibling")
        } else if conflict.is_merged && self == Self::OtherRules {
            Kept::Shown("its merge rules are not those of the backup")
        } else if conflict.is_merged && conflict.exceeds_limits {
            Kept::Shown("siblings beyond the limits are merged by their rule")
        } else if conflict.exceeds_limits {
            Kept::Newest
        } else {
            Kept::All
        }
    }

    /// The versions of a key to write at `now_ms`, the oldest first.
    pub(super) fn versions(self, record: &Stored, now_ms: u64) -> Vec<&Version> {
        if let Some(Kept::All | Kept::Newest) = Conflict::of(record).map(|it| self.keeps(it)) {
            let live = record.siblings.iter().filter(|it| is_live(it, now_ms));
            let mut kept: Vec<_> = within_limits(live).collect();
            kept.reverse();
            return kept;
        }
        shown(record, now_ms).into_iter().collect()
    }
}

/// The one value that stands for a key at `now_ms`; `None` if the key has expired.
pub(super) fn shown(record: &Stored, now_ms: u64) -> Option<&Version> {
    let mut versions = std::iter::once(&record.shown).chain(&record.siblings);
    versions.find(|it| is_live(it, now_ms) && is_writable(it))
}

fn is_live(version: &Version, now_ms: u64) -> bool {
    version.expires_ms.is_none_or(|ms| ms > now_ms)
}

/// A merge rule can produce a longer string than any node stores.
fn is_writable(version: &Version) -> bool {
    version.kind.is_some() || version.value.len() <= VALUE_BYTES_CEILING
}

fn within_limits<'a>(
    newest_first: impl Iterator<Item = &'a Version>,
) -> impl Iterator<Item = &'a Version> {
    let mut bytes = 0;
    newest_first.take(SIBLINGS_MAX).take_while(move |it| {
        bytes += it.value.len();
        bytes <= SIBLING_BYTES_MAX
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_live_siblings_are_kept_up_to_the_limit_on_bytes() {
        let version = |it| Version {
            kind: None,
            expires_ms: (it == 1).then_some(5),
            value: vec![it; SIBLING_BYTES_MAX / 3],
        };
        let siblings = (0..5).map(version).collect();
        let record = Stored { key: Vec::new(), shown: version(0), siblings };
        let policy = SiblingPolicy::SameRules;
        assert_eq!(policy.keeps(Conflict::of(&record).unwrap()), Kept::Newest);
        let kept: Vec<_> = policy.versions(&record, 5).iter().map(|it| it.value[0]).collect();
        assert_eq!(kept, [3, 2, 0]);
    }
}
