//! The invariants that a late reply violates, and when a checker client may ask again instead.

use std::collections::BTreeMap;

use peerage_core::hash::Key;

use super::GroundTruth;
use super::catch_up::position;
use crate::machines::{Hosts, Process};
use crate::scenario::{Context, Request};

/// The error codes of a timeout; `damaged` if only corrupt replicas answered in time.
pub(crate) const LATE: [&str; 4] = ["unavailable", "timed_out", "outcome_unknown", "damaged"];
/// The invariant that an unresponsive core violates.
pub(crate) const MAJORITY_IS_LIVE: &str = "V1 a healed majority is live";

pub(crate) const SITE_IS_LIVE: &str = "V3 a healthy site serves local requests";

pub(crate) const IS_AVAILABLE: &str = "V6 one healthy replica serves available requests";

/// The time that a log may take to decide an open vote after a catch-up: a repeated offer, and
/// three round trips between sites.
const DECISION_US: u64 = 1_500_000;

/// Checker requests to retry after a timeout or a retryable error. If every disk operation takes
/// 100 ms, an occasional timeout is acceptable, but the core must answer eventually.
#[derive(Debug, Default)]
pub(crate) struct CheckerRetries {
    pub(crate) until_us: u64,
    pub(crate) requests: Vec<Request>,
    /// When the read of each key was last seen to wait for a catch-up.
    held_us: BTreeMap<Key, u64>,
    repeated_probes: u64,
}

impl CheckerRetries {
    /// A write in place of one that was late. The oracles tell writes apart by their values.
    pub(crate) fn another_probe(&mut self, key: Key) -> Request {
        self.repeated_probes += 1;
        let value = format!("{} again {}", key.bytes.escape_ascii(), self.repeated_probes).into();
        Request::Set { key, value, context: Context::Absent, ttl_us: 0 }
    }

    /// Whether a catch-up has held a read so recently that its log may not have decided yet.
    pub(crate) fn was_just_held(&self, key: &Key, now_us: u64) -> bool {
        self.held_us.get(key).is_some_and(|&at_us| now_us <= at_us + DECISION_US)
    }

    /// Whether a checker client asks again after a log did not answer in time. An election or a
    /// catch-up may be under way, but it must end before the deadline.
    pub(crate) fn takes(
        &mut self,
        now_us: u64,
        invariant: &str,
        request: &Request,
        code: &str,
    ) -> bool {
        let is_retried =
            invariant == MAJORITY_IS_LIVE && LATE.contains(&code) && now_us < self.until_us;
        self.requests.extend(is_retried.then(|| request.clone()));
        is_retried
    }
}

pub(crate) fn probe(truth: &GroundTruth, key: Key) -> Request {
    let value = format!("{} w{}", key.bytes.escape_ascii(), truth.writes).into();
    Request::Set { key, value, context: Context::Absent, ttl_us: 0 }
}

/// Notes whether a read that is under way waits for a catch-up now.
pub(crate) fn watch_read(truth: &mut GroundTruth, hosts: &Hosts, key: &Key, now_us: u64) {
    if awaits_catch_up(truth, hosts, key) || is_locked_behind(truth, hosts, key) {
        truth.retries.held_us.insert(key.clone(), now_us);
    }
}

/// Whether a replica has an open vote on a key, while a running one is behind it. The write may
/// have been acknowledged, and the log cannot decide it before enough replicas have caught up.
fn awaits_catch_up(truth: &GroundTruth, hosts: &Hosts, key: &Key) -> bool {
    let partition = truth.partition(key);
    let processes = || hosts.iter().filter_map(|host| host.process.as_ref());
    let clocks = || processes().filter_map(|it| Some((it, it.ready_replica(partition)?.1)));
    let mut voters = clocks().filter(|(it, _)| it.is_in_doubt(partition, key.token));
    voters.any(|(_, ahead)| clocks().any(|(_, behind)| behind.lacks(ahead) > 0))
}

/// Whether a replica has a lock on a key, while a running one is behind in the key's log or in that
/// of the lock's home. The lock ends only with entries that enough replicas have caught up to.
fn is_locked_behind(truth: &GroundTruth, hosts: &Hosts, key: &Key) -> bool {
    let partition = truth.partition(key);
    let has_laggard = |partition| {
        let positions = || (0..hosts.len()).filter_map(|place| position(hosts, place, partition));
        positions().min() < positions().max()
    };
    let processes = hosts.iter().filter_map(|host| host.process.as_ref());
    let shards = processes.flat_map(Process::running_shards);
    let mut holders = shards.filter(|shard| shard.has_lock(partition, key.token));
    holders.any(|shard| {
        shard.homes_of_locks(partition, key.token).into_iter().chain([partition]).any(has_laggard)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catch_up_explains_a_late_read_of_its_key_until_the_log_can_have_decided() {
        let held_us = [(Key::plain("held"), 1_000_000)].into();
        let retries = CheckerRetries { held_us, ..CheckerRetries::default() };
        let explains = |key, at_us| retries.was_just_held(&Key::plain(key), at_us);
        assert!(explains("held", 1_700_000));
        assert!(!explains("held", 3_000_000) && !explains("other", 1_700_000));
    }
}
