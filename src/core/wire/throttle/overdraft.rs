//! Lets the shards of a node take turns with writes that are larger than their windows.
//!
//! Such a write must start some time. But shards share a disk, links and perhaps a single core, so
//! one for each shard can be more than the node finishes in time. It therefore needs the node's
//! *overdraft* for its class. Where large writes are quick, the windows soon grow to hold them.

use std::collections::VecDeque;

use super::demand::Class;
use crate::shard::ShardId;
use crate::time::Mono;

/// A shard loses the overdraft after so many milliseconds, because its write may be stuck.
pub(super) const LEASE_MS: u64 = 1_000;

/// The overdrafts of one node. Its shell lends them to each throttle that has a use for them.
#[derive(Debug, Default)]
pub struct Overdrafts(pub(super) [Overdraft; Class::ALL.len()]);

#[derive(Debug, Default)]
pub(super) struct Overdraft {
    /// The holder, and then the shards that wait.
    shards: VecDeque<ShardId>,
    expires: Mono,
}

/// What a lane knows about its place in that queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    None,
    Waiting,
    Granted,
    /// By the request with this number.
    Used(u32),
    /// That request has its reply.
    Spent,
}

impl Overdraft {
    pub(super) fn holder(&self) -> Option<ShardId> {
        self.shards.front().copied()
    }

    /// Returns the new state of a shard's claim.
    pub(super) fn update(
        &mut self,
        shard: ShardId,
        claim: Claim,
        is_wanted: bool,
        now: Mono,
    ) -> Claim {
        let holds = self.holder() == Some(shard);
        let is_used = holds && matches!(claim, Claim::Used(_));
        let is_returned = holds && !is_used && (claim == Claim::Spent || !is_wanted);
        if is_returned || now >= self.expires || self.shards.is_empty() {
            self.shards.pop_front();
            self.expires = now.plus_ms(LEASE_MS);
        } else if is_used {
            return claim;
        }
        if !is_wanted {
            self.shards.retain(|&other| other != shard);
            return Claim::None;
        }
        if !self.shards.contains(&shard) {
            self.shards.push_back(shard);
        }
        if self.holder() == Some(shard) { Claim::Granted } else { Claim::Waiting }
    }
}
