//! What a backup lacks. The backup itself records that, so no later command takes it for complete.

use std::collections::BTreeSet;

use super::keys::{put_bytes, take_bytes};
use crate::tools::failure::Failure;
use crate::tools::text::{counted, printable_cut};

/// The keys that a message names for each kind of omission.
const NAMES_MAX: usize = 10;

/// A key that the cluster had, and that a backup lacks in whole or in part.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Omission {
    pub(crate) lacks: Lacks,
    pub(crate) bucket: String,
    pub(crate) key: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lacks {
    /// The whole key, which is a damaged collection.
    Collection = 1,
    /// Some siblings, because one of its values is a large collection.
    Siblings = 2,
}

impl Lacks {
    pub(crate) fn of(self, bucket: &str, key: &[u8]) -> Omission {
        Omission { lacks: self, bucket: bucket.into(), key: key.into() }
    }
}

impl Omission {
    /// The payload of its frame: one byte for [`Lacks`], the bucket with its length, and the key.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut payload = vec![self.lacks as u8];
        put_bytes(&mut payload, self.bucket.as_bytes());
        payload.extend_from_slice(&self.key);
        payload
    }

    pub(super) fn decode(mut payload: &[u8]) -> Option<Self> {
        let tag = *payload.split_off_first()?;
        let lacks = [Lacks::Collection, Lacks::Siblings].into_iter().find(|it| *it as u8 == tag)?;
        let bucket = str::from_utf8(take_bytes(&mut payload)?).ok()?;
        Some(lacks.of(bucket, payload))
    }
}

/// Fails, and names the keys, if anything was left out.
pub(crate) fn require_none(omitted: &BTreeSet<Omission>) -> Result<(), Failure> {
    let describe = |lacks: Lacks| {
        let keys = || omitted.iter().filter(|it| it.lacks == lacks);
        let count = Some(keys().count()).filter(|&count| count > 0)?;
        let name = |it: &Omission| format!("'{}' in {}", printable_cut(&it.key, 60), it.bucket);
        let names = keys().take(NAMES_MAX).map(name).collect::<Vec<_>>().join(", ");
        let more = if count > NAMES_MAX { ", ..." } else { "" };
        Some(match lacks {
            Lacks::Collection => format!(
                "{} ({names}{more}); `peerage salvage` copies what is left of one",
                counted(count, "damaged collection")
            ),
            Lacks::Siblings => format!(
                "some siblings of {} with a large collection ({names}{more}); a write to such a \
                 key resolves them",
                counted(count, "key")
            ),
        })
    };
    let parts: Vec<_> =
        [Lacks::Collection, Lacks::Siblings].into_iter().filter_map(describe).collect();
    if parts.is_empty() {
        return Ok(());
    }
    Err(Failure::Damaged(format!("the backup lacks {}", parts.join(". It also lacks "))))
}
