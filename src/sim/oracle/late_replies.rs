//! The invariants that a late reply violates, and when a checker client may ask again instead.

use peerage_core::hash::Key;

use super::GroundTruth;
use crate::machines::Hosts;
use crate::scenario::{Context, Request};

/// The error codes of a timeout; `damaged` if only corrupt replicas answered in time.
pub(crate) const LATE: [&str; 4] = ["unavailable", "timed_out", "outcome_unknown", "damaged"];
/// The invariant that an unresponsive core violates.
pub(crate) const MAJORITY_IS_LIVE: &str = "V1 a healed majority is live";

pub(crate) const SITE_IS_LIVE: &str = "V3 a healthy site serves local requests";

pub(crate) const IS_AVAILABLE: &str = "V6 one healthy replica serves available requests";

/// Checker requests to retry after a timeout or a retryable error. If every disk operation takes
/// 100 ms, an occasional timeout is acceptable, but the core must answer eventually.
#[derive(Debug, Default)]
pub(crate) struct CheckerRetries {
    pub(crate) until_us: u64,
    pub(crate) requests: Vec<Request>,
}

impl CheckerRetries {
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

/// Whether a replica has an open vote on a key, while a running one is behind it. The write may
/// have been acknowledged, and the log cannot decide it before enough replicas have caught up.
pub(crate) fn awaits_catch_up(truth: &GroundTruth, hosts: &Hosts, key: &Key) -> bool {
    let partition = truth.partition(key);
    let processes = || hosts.iter().filter_map(|host| host.process.as_ref());
    let clocks = || processes().filter_map(|it| Some((it, it.ready_replica(partition)?.1)));
    let mut voters = clocks().filter(|(it, _)| it.is_in_doubt(partition, key.token));
    voters.any(|(_, ahead)| clocks().any(|(_, behind)| behind.lacks(ahead) > 0))
}
