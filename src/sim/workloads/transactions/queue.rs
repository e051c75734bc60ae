//! A job queue: producers add each job to a list, a sorted set and a stream in one transaction, and
//! consumers wait for jobs with BLMOVE.
//!
//! - M5: every acknowledged job is in the queue or was taken, and none is taken twice.

use std::collections::{BTreeMap, BTreeSet};

use super::oracle::Fate;
use crate::clients::resp::replies::Reply;

pub(super) const NO_JOB_LOST: &str = "M5 every job is queued or taken once";

const WAITING: &str = "log:{queue}waiting";
const TAKEN: &str = "log:{queue}taken";
const RANKED: &str = "log:{queue}ranked";
const EVENTS: &str = "log:{queue}events";

/// What the clients were told.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) jobs: BTreeMap<u64, Fate>,
    /// The jobs that consumers received.
    pub(super) received: Vec<u64>,
    /// The attempts to take one that may have succeeded without a reply.
    pub(super) unanswered: usize,
}

pub(super) fn produce(job: u64) -> [String; 3] {
    [
        format!("RPUSH {WAITING} {job}"),
        format!("ZADD {RANKED} {job} {job}"),
        format!("XADD {EVENTS} * job {job}"),
    ]
}

pub(super) fn consume() -> String {
    format!("BLMOVE {WAITING} {TAKEN} LEFT RIGHT 0.2")
}

pub(super) fn read_all() -> [String; 4] {
    [
        format!("LRANGE {WAITING} 0 -1"),
        format!("LRANGE {TAKEN} 0 -1"),
        format!("ZRANGE {RANKED} 0 -1"),
        format!("XLEN {EVENTS}"),
    ]
}

impl Queue {
    /// What is wrong with the results of [`read_all`] at the end of a run, if anything.
    pub(super) fn contradiction(&self, results: &[Reply]) -> Option<String> {
        let numbers = |index: usize| -> Vec<u64> {
            results
                .get(index)
                .into_iter()
                .flat_map(Reply::items)
                .filter_map(Reply::number)
                .collect()
        };
        let (taken, ranked) = (numbers(1), numbers(2));
        let mut listed = [numbers(0), taken.clone()].concat();
        listed.sort_unstable();
        let events = results.get(3).and_then(Reply::number);
        if listed != ranked || events != Some(listed.len() as u64) {
            return Some(format!("lists: {listed:?}; sorted set: {ranked:?}; stream: {events:?}"));
        }
        let is_wrong = |(job, fate): &(&u64, &Fate)| match fate {
            Fate::Applied(_) => !listed.contains(job),
            Fate::Refused => listed.contains(job),
            Fate::Unknown => false,
        };
        if let Some((job, fate)) = self.jobs.iter().find(is_wrong) {
            return Some(format!("job {job} is {fate:?}, but the lists hold {listed:?}"));
        }
        let Self { received, unanswered, .. } = self;
        let is_distinct = received.iter().collect::<BTreeSet<_>>().len() == received.len();
        let is_explained = taken.len() <= received.len() + unanswered
            && received.iter().all(|job| taken.contains(job));
        (!is_distinct || !is_explained).then(|| {
            format!("{taken:?} were taken, but {received:?} received and {unanswered} unanswered")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(received: &[u64], [waiting, taken]: [&[u64]; 2]) -> bool {
        let jobs = [(1, Fate::Applied(0)), (2, Fate::Unknown), (3, Fate::Refused)].into();
        let queue = Queue { jobs, received: received.to_vec(), unanswered: 0 };
        let array = |jobs: &[u64]| {
            Reply::Array(jobs.iter().map(|it| Reply::Text(it.to_string())).collect())
        };
        let all: BTreeSet<u64> = waiting.iter().chain(taken).copied().collect();
        let ranked = array(&all.iter().copied().collect::<Vec<_>>());
        let results = [array(waiting), array(taken), ranked, Reply::Text(all.len().to_string())];
        queue.contradiction(&results).is_none()
    }

    #[test]
    fn a_lost_repeated_or_silently_taken_job_is_a_violation() {
        assert!(is_allowed(&[1], [&[2], &[1]]));
        assert!(!is_allowed(&[], [&[2], &[]]), "an acknowledged job is lost");
        assert!(!is_allowed(&[], [&[1, 3], &[]]), "a refused job is there");
        assert!(!is_allowed(&[1], [&[1], &[1]]), "a job is in both lists");
        assert!(!is_allowed(&[1, 1], [&[], &[1]]), "a job was received twice");
        assert!(!is_allowed(&[], [&[], &[1]]), "a job was taken for nobody");
    }
}
