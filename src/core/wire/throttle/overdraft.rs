//! A window of large writes that the shards of a node share.
//!
//! A write of any size must start some time. But shards share a disk, links and perhaps a single
//! core, so one for each shard can be more than the node finishes in time. Unless a shard's own
//! window would hold all of those, a large write needs a lease from the node's *overdraft* for its
//! class. There is one lease at first, and more while the writes stay quick. Shards take turns.

use std::collections::{BTreeMap, VecDeque};

use super::demand::Class;
use crate::shard::ShardId;
use crate::time::Mono;

/// A lease ends after so many milliseconds, because its write may be stuck. If it ended before the
/// usual timeout, writes would start at a fixed rate, however slowly they finish.
pub(super) const LEASE_MS: u64 = 3_000;
/// The time that a write should take at most, in milliseconds.
const TARGET_MS: u64 = 600;
/// An overdraft that nobody has asked for in so many milliseconds starts afresh.
const IDLE_MS: u64 = 2_000;

/// The overdrafts of one node. Its shell lends them to each throttle that has a use for them.
#[derive(Debug, Default)]
pub struct Overdrafts(pub(super) [Overdraft; 2 * Class::ALL.len()]);

#[derive(Debug, Default)]
pub(super) struct Overdraft {
    /// By shard and request number; `None` = not used yet.
    leases: BTreeMap<(ShardId, Option<u32>), Lease>,
    leases_max: u64,
    queue: VecDeque<ShardId>,
    idle_at: Mono,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    since: Mono,
    /// The leases at that time, with this one.
    load: u64,
}

/// A lane's side of the overdraft.
#[derive(Debug, Default)]
pub(super) struct Claim {
    is_wanted: bool,
    pub(super) is_granted: bool,
    /// The request that has taken the granted lease since the last update.
    taken_by: Option<u32>,
    /// The requests with leases, and whether they have succeeded, once they have ended.
    requests: Vec<(u32, Option<bool>)>,
}

impl Claim {
    pub(super) fn is_active(&self) -> bool {
        self.is_wanted || !self.requests.is_empty()
    }

    pub(super) fn take_lease(&mut self, number: u32) {
        (self.is_granted, self.taken_by) = (false, Some(number));
        self.requests.push((number, None));
    }

    #[inline]
    pub(super) fn on_reply(&mut self, number: u32, is_success: bool) {
        if let Some((_, outcome)) = self.requests.iter_mut().find(|it| it.0 == number) {
            *outcome = Some(is_success);
        }
    }
}

impl Overdraft {
    /// Brings a shard's claim up to date, and adds any other shards that get leases to `woken`.
    pub(super) fn update(
        &mut self,
        (shard, claim): (ShardId, &mut Claim),
        is_wanted: bool,
        now: Mono,
        woken: &mut Vec<ShardId>,
    ) {
        if !is_wanted && !claim.is_active() {
            return;
        }
        self.expire(now);
        let unused = (shard, None);
        if let Some(number) = claim.taken_by.take()
            && let Some(lease) = self.leases.remove(&unused)
        {
            self.leases.insert((shard, Some(number)), lease);
        }
        for (number, outcome) in claim.requests.extract_if(.., |it| it.1.is_some()) {
            let key = (shard, Some(number));
            let Some(lease) = self.leases.remove(&key) else { continue };
            if outcome == Some(true) {
                self.resize(lease, now);
            } else if now.ms_since(lease.since) > LEASE_MS / 2 {
                // The replicas may still be working on a write that has timed out.
                self.leases.insert(key, lease);
            }
        }
        if !is_wanted {
            self.leases.remove(&unused);
            self.queue.retain(|&other| other != shard);
        } else if !self.leases.contains_key(&unused) && !self.queue.contains(&shard) {
            self.queue.push_back(shard);
        }
        for load in (1..=self.leases_max).skip(self.leases.len()) {
            let Some(next) = self.queue.pop_front() else { break };
            self.leases.insert((next, None), Lease { since: now, load });
            woken.extend((next != shard).then_some(next));
        }
        (claim.is_wanted, claim.is_granted) = (is_wanted, self.leases.contains_key(&unused));
    }

    fn expire(&mut self, now: Mono) {
        let before = self.leases.len();
        self.leases.retain(|_, lease| now.ms_since(lease.since) < LEASE_MS);
        if self.leases.len() < before || now >= self.idle_at {
            self.leases_max = 1;
        }
        self.idle_at = now.plus_ms(IDLE_MS);
    }

    fn resize(&mut self, lease: Lease, now: Mono) {
        let took_ms = now.ms_since(lease.since).max(1);
        let fitting = ((lease.load * TARGET_MS + took_ms / 2) / took_ms).clamp(1, 2 * lease.load);
        if took_ms > TARGET_MS {
            self.leases_max = self.leases_max.min(fitting);
        } else {
            self.leases_max = self.leases_max.max(fitting);
        }
    }
}
