//! The versions on which a leader has evaluated a round, and how another replica checks them.
//!
//! Of three replicas, the leader and any other are a majority. So if that one has nothing to add to
//! what the leader read, a majority read would have given the same result.

use serde::{Deserialize, Serialize};

use super::env::{COLD_READS_MAX, Env, Fetch};
use crate::causality::{ActorExt, Dots, Object, VersionVector};
use crate::hash::{HashedKey, Key};
use crate::planted::{Bug, ExtraBug, planted};
use crate::shard::Table;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Basis {
    /// The first broadcast that carries it.
    pub(super) serial: u64,
    pub(super) keys: Vec<KeyBasis>,
}

/// What the leader held of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyBasis {
    #[serde(with = "HashedKey")]
    pub(super) key: Key,
    dots: Dots,
    ctx: VersionVector,
    /// Whether the entry has the key, and so brings a replica that is behind up to date.
    pub(super) is_written: bool,
}

impl Basis {
    /// Whether this replica agrees. `None` = records are on their way from the disk, and the next
    /// call goes on after the keys that are `checked`.
    pub(super) fn check<T: Table>(
        &self,
        env: &mut Env<'_, '_, T>,
        checked: &mut usize,
    ) -> Option<bool> {
        if planted(ExtraBug::FollowerSkipsCheck) || planted(Bug::LogWithoutMajorityRead) {
            return Some(true);
        }
        let mut waiting = 0;
        for read in &self.keys[*checked..] {
            let has_plain_writes = !env.cx.view.is_linearizable(read.key.bucket);
            match env.fetch(&read.key, false) {
                Fetch::Found(own) if read.agrees(&own, has_plain_writes) => {
                    *checked += usize::from(waiting == 0);
                }
                Fetch::Found(_) | Fetch::Corrupt => return Some(false),
                Fetch::Waiting if waiting == COLD_READS_MAX => break,
                Fetch::Waiting => waiting += 1,
            }
        }
        (waiting == 0).then_some(true)
    }
}

impl KeyBasis {
    pub(super) fn new(key: &Key, object: &Object) -> Self {
        Self {
            key: key.clone(),
            dots: object.dots().collect(),
            ctx: object.ctx.clone(),
            is_written: false,
        }
    }

    fn agrees(&self, other: &Object, has_plain_writes: bool) -> bool {
        // Two empty objects can hide a plain delete that only one replica has seen.
        let is_exact = !self.dots.is_empty() || !has_plain_writes;
        let knows_more =
            other.dots().chain(other.ctx.retry_markers()).any(|dot| !self.ctx.covers(dot))
                || self.dots.iter().any(|&dot| other.supersedes(dot))
                || !is_exact && !self.ctx.dominates(&other.ctx);
        let knows_less = || {
            !other.dots().eq(self.dots.iter().copied())
                || !is_exact && !other.ctx.dominates(&self.ctx)
        };
        // A plain write that only the leader holds needs a retry marker (`majority_read.rs`).
        let catches_up = self.is_written
            && self.dots.iter().all(|&dot| dot.actor.is_log() || other.ctx.covers(dot));
        !knows_more && (catches_up || !knows_less() || planted(Bug::LogReadNotWrittenBack))
    }
}
