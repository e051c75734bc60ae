//! Every short history of retried writes on three replicas, against a model of the right value.
//!
//! `laws.rs` checks that replicas agree, and this file checks what they agree on. The model knows
//! only requests, and which ones each has replaced. The replicas have forgotten every request id,
//! so retry markers alone must give these results:
//!
//! 1. In any history, a request is gone only if a delete or a remaining value has replaced it,
//!    directly or through other requests.
//! 2. If each request is retried until a majority has it, and the next begins after that, every
//!    majority shows the last one, wherever the failed attempts have stayed.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;

use super::*;
use crate::api::{Attempt, Expiry, RequestId};
use crate::causality::NodeTag;
use crate::shard::replica::requests::WriteIdentity;
use crate::time::Hlc;

/// Requests are numbered. This one is any delete, and each other one writes its own value.
const DELETE: u8 = 0;
const REQUESTS: u8 = 6;
const PAIRS: [(usize, usize); 6] = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];

/// A set of requests, with one bit for each.
type Requests = u8;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A replica leads an attempt of a request.
    Lead(usize, u8),
    /// The first replica sends its object to the second.
    Send(usize, usize),
}

#[derive(Clone, Debug, Default)]
struct Cluster {
    clocks: [PartitionClock; 3],
    stored: [Object; 3],
    time: u64,
    attempted: Requests,
    /// For each request, those that the leaders of its attempts had received.
    replaced: [Requests; REQUESTS as usize],
    /// For each replica, the requests that have reached it, even if only as replaced ones.
    received: [Requests; 3],
    history: Vec<Step>,
}

fn key() -> Key {
    Key { token: Token(0), bucket: BucketId::default(), bytes: Bytes::new(), mark: 0 }
}

fn actor(index: usize) -> Actor {
    Actor::new(NodeTag([1, 2, 3][index]), 1)
}

fn requests_in(object: &Object) -> Requests {
    object.entries.iter().fold(0, |set, entry| set | 1 << entry.rid)
}

impl Cluster {
    fn object(&self, index: usize) -> Object {
        fill(self.stored[index].clone(), &self.clocks[index])
    }

    /// Returns whether the step has stored anything.
    fn run(&mut self, step: Step) -> bool {
        let (Step::Lead(index, _) | Step::Send(_, index)) = step;
        let clock = self.clocks[index].clone();
        let mut replica = Partition::new(PartitionId(0), clock, State::Ready, DotLog::default());
        replica.dot_log.others = 1;
        replica.open(Some(actor(index)));
        let record = match step {
            Step::Lead(_, request) => self.lead(&mut replica, index, request),
            Step::Send(from, _) => {
                self.received[index] |= self.received[from];
                replica.absorb(Some(self.stored[index].clone()), self.item(from), false)
            }
        };
        let Some(record) = record else { return false };
        (self.clocks[index], self.stored[index]) = (replica.clock, record.object);
        self.history.push(step);
        true
    }

    fn after(&self, steps: &[Step]) -> Self {
        let mut next = self.clone();
        for &step in steps {
            next.run(step);
        }
        next
    }

    fn lead(&mut self, replica: &mut Partition, index: usize, request: u8) -> Option<Record> {
        self.time += 1;
        let mut write = Write::new(key(), None, Expiry::Never, Hlc(self.time));
        if request != DELETE {
            let id = RequestId(request.into());
            (write.value, write.rid) = (Some(Bytes::from_static(b"value")), request.into());
            write.identity = Some(WriteIdentity { id, fingerprint: 1, in_logged_batch: false });
            if self.attempted & 1 << request != 0 {
                write.attempt = Attempt::Again;
            }
        }
        let minted = replica.mint(self.stored[index].clone(), write, 0);
        if !minted.is_repeated {
            self.replaced[usize::from(request)] |= self.received[index];
        }
        self.attempted |= 1 << request;
        self.received[index] |= 1 << request;
        match minted.effect {
            WriteEffect::Change(record) => Some(*record),
            WriteEffect::Nothing(_, marked) => marked.map(|record| *record),
        }
    }

    fn item(&self, from: usize) -> ReplicaItem {
        let clock = &self.clocks[from];
        let events = |actor| (1..=clock.highest_of(actor)).map(move |seq| Dot { actor, seq });
        let dots = (0..3).map(actor).flat_map(events).collect();
        ReplicaItem { dots, ..ReplicaItem::of_state(key(), self.object(from)) }
    }

    /// The value on which the replicas end up.
    fn converged(&self) -> Object {
        let mut cluster = self.clone();
        let round = [Step::Send(0, 1), Step::Send(1, 2), Step::Send(2, 0)];
        let is_quiet = (0..9).any(|_| round.map(|step| cluster.run(step)) == [false; 3]);
        assert!(is_quiet, "no convergence: {:?}", self.history);
        cluster.object(0)
    }

    fn check_nothing_is_lost(&self) {
        let mut explained = requests_in(&self.converged()) | 1 << DELETE;
        for request in (0..REQUESTS).flat_map(|_| 0..REQUESTS) {
            if explained & 1 << request != 0 {
                explained |= self.replaced[usize::from(request)];
            }
        }
        assert_eq!(self.attempted & !explained, 0, "a request is lost: {:?}", self.history);
    }

    fn check_every_majority_shows(&self, request: u8) {
        let reads = [0, 1, 2].map(|one| reconcile(&self.object(one), &self.object((one + 1) % 3)));
        for read in reads.iter().chain([&self.converged()]) {
            let shown = read.winner().map_or(DELETE.into(), |winner| winner.rid);
            assert_eq!(shown, u64::from(request), "{:?}", self.history);
        }
    }

    /// Every way in which a request can reach a majority, after at most one failed attempt.
    fn settle(&self, request: u8) -> Vec<Self> {
        let mut starts = vec![self.clone()];
        if request != DELETE {
            starts.extend((0..3).map(|index| self.after(&[Step::Lead(index, request)])));
        }
        // It does not matter which majority begins.
        let majorities = if self.history.is_empty() { &PAIRS[..1] } else { &PAIRS[..] };
        let mut ends = Vec::new();
        for &(leader, other) in majorities {
            let steps =
                [Step::Send(other, leader), Step::Lead(leader, request), Step::Send(leader, other)];
            // Only a delete reads first.
            let steps = &steps[usize::from(request != DELETE)..];
            ends.extend(starts.iter().map(|start| start.after(steps)));
        }
        ends
    }

    fn fingerprint(&self) -> u64 {
        let clocks = self.clocks.each_ref().map(PartitionClock::digest);
        let state = (clocks, &self.stored, self.replaced, self.received);
        BuildHasherDefault::<DefaultHasher>::default().hash_one(state)
    }
}

/// Checks the first result on all histories that add up to `length` steps to `start`. Returns the
/// number of states.
fn check_any_order(start: &[Step], requests: &[u8], length: usize) -> usize {
    let mut steps = PAIRS.map(|(from, to)| Step::Send(from, to)).to_vec();
    steps.extend(requests.iter().flat_map(|&request| [0, 1, 2].map(|at| Step::Lead(at, request))));
    let (mut seen, mut states) = (HashSet::new(), vec![Cluster::default().after(start)]);
    for _ in 0..length + usize::from(crate::fuzz::is_full()) {
        for state in std::mem::take(&mut states) {
            for &step in &steps {
                let mut next = state.clone();
                if next.run(step) && seen.insert(next.fingerprint()) {
                    next.check_nothing_is_lost();
                    states.push(next);
                }
            }
        }
    }
    eprintln!("{} states", seen.len());
    seen.len()
}

#[test]
fn no_order_of_attempts_and_deletes_loses_a_request() {
    assert!(check_any_order(&[Step::Lead(0, 1)], &[DELETE, 1, 2], 4) > 1_000);
}

#[test]
fn three_requests_do_not_remove_each_other_in_a_circle() {
    let overwritten_retry =
        [Step::Lead(0, 1), Step::Lead(0, 1), Step::Lead(0, 2), Step::Send(0, 1)];
    let start = [&overwritten_retry[..], &[Step::Lead(1, 3)]].concat();
    assert!(check_any_order(&start, &[1, 3], 4) > 1_000);
}

#[test]
fn every_majority_shows_the_last_of_the_requests_that_were_settled_in_turn() {
    let (mut seen, mut states) = (HashSet::new(), vec![Cluster::default()]);
    for number in 1..=if crate::fuzz::is_full() { 4 } else { 3 } {
        for state in std::mem::take(&mut states) {
            for request in [number, DELETE] {
                for next in state.settle(request) {
                    if seen.insert(next.fingerprint()) {
                        next.check_every_majority_shows(request);
                        states.push(next);
                    }
                }
            }
        }
    }
    eprintln!("{} states", seen.len());
    assert!(seen.len() > 1_000);
}
