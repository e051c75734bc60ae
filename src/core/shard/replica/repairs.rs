//! When anti-entropy runs next, which corrupt records it must repair, and how fast it may send.
//!
//! This is the part of anti-entropy that every feature can reach: any read may find a corrupt
//! record, and hints and transfers share the rate limit.

use std::collections::{BTreeMap, BTreeSet};

use super::rate_limit::RateLimit;
use crate::hash::{Key, PartitionId, Token};
use crate::time::Mono;

/// Interval between rounds while there is work, in milliseconds.
pub(crate) const ROUND_MS: u64 = 500;

/// The repair work of one shard that is pending.
#[derive(Debug)]
pub(crate) struct RepairSchedule {
    /// Tokens of corrupt records to repair from the other replicas, with the keys seen at each
    /// token. A record may be too corrupt to reveal its own key.
    pub(crate) corrupt: BTreeMap<Token, BTreeSet<Key>>,
    /// The corrupt tokens that no replica could supply, and whether a client has since tried to
    /// overwrite each. Only then is the record given up, so that the next write succeeds.
    lost: BTreeMap<Token, bool>,
    /// Partitions for which a peer refused to help. They are retried, but do not keep the timer
    /// running.
    pub(crate) refused: BTreeSet<PartitionId>,
    pub(crate) next_round: Mono,
    /// Whether the next round has anything to do.
    pub(crate) is_awake: bool,
    pub(crate) rate_limit: RateLimit,
    /// The most keys in a range that replicas compare.
    pub(crate) range_keys: u16,
}

impl RepairSchedule {
    pub(crate) fn new(bytes_per_s: u64, range_keys: u16) -> Self {
        let (corrupt, refused, rate_limit) =
            (BTreeMap::new(), BTreeSet::new(), RateLimit::new(bytes_per_s));
        Self {
            corrupt,
            lost: BTreeMap::new(),
            refused,
            next_round: Mono(0),
            is_awake: false,
            rate_limit,
            range_keys,
        }
    }

    /// When the next round is due, if one is needed.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.is_awake.then_some(self.next_round)
    }

    /// Schedules a round after a write, a peer's rebuild or a change in reachability.
    pub(crate) fn wake(&mut self, now: Mono) {
        if !self.is_awake {
            self.refused.clear();
            self.is_awake = true;
            self.next_round = now.plus_ms(ROUND_MS);
        }
    }

    /// Notes the result of a token's repair, and returns whether that may replace a corrupt record.
    pub(crate) fn may_replace(&mut self, token: Token, has_source: bool) -> bool {
        let may = has_source || *self.lost.entry(token).or_default();
        if may {
            self.lost.remove(&token);
        }
        may
    }

    /// Notes that a request has met a corrupt record. Returns whether no replica could supply it.
    pub(crate) fn on_corrupt_key(&mut self, now: Mono, key: &Key, is_overwrite: bool) -> bool {
        let Some(is_given_up) = self.lost.get_mut(&key.token) else { return false };
        *is_given_up |= is_overwrite;
        self.add_corrupt(now, key.token, Some(key));
        true
    }

    /// Schedules the repair of a token whose record is corrupt, and of its key if that is known.
    pub(crate) fn add_corrupt(&mut self, now: Mono, token: Token, key: Option<&Key>) {
        self.corrupt.entry(token).or_default().extend(key.cloned());
        self.wake(now);
    }
}
