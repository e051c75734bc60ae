//! Gives a request more time once it turns out to be large: a script that has found more keys than
//! a batch may have, or a command that is about to read much of a collection.
//!
//! Reading those keys and running the script can take seconds, in which the leader is silent. So
//! the leader tells the coordinator to wait, and the other replicas not to take over. A request
//! that is large from the start has its time already, and only the other replicas need to be told.

use super::{Caller, Waiter};
use crate::api::RequestId;
use crate::api::size::Size;
use crate::limits::{BATCH_KEYS_MAX, TURN_STEPS};
use crate::shard::calls::OperationId;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Ballot, Body, Done, Job};
use crate::time::Mono;

/// How long a leader may be silent after it has announced a run, in milliseconds.
pub(crate) const BUSY_MS: u64 = 10_000;
/// How often the leader repeats that announcement, in milliseconds.
const RENEWAL_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct LargeScripts {
    /// The scripts that have been given more time.
    prolonged: Vec<(Caller, Option<RequestId>)>,
    busy_until: Mono,
    /// Whether a large request has arrived since the last round began.
    has_unannounced: bool,
}

impl LargeScripts {
    /// Whether a large script may keep the leader and the other replicas from answering.
    pub(crate) fn is_busy(&self, now: Mono) -> bool {
        now < self.busy_until
    }

    /// Whether a request is a coordinator's repeat of a prolonged one, and so must not run. A read
    /// would do its work twice. The first attempt of a write could outlast the result of the
    /// repeat, and be applied again.
    pub(crate) fn repeats_prolonged(&self, Waiter { job, caller, .. }: &Waiter) -> bool {
        self.prolonged.iter().any(|(first, id)| {
            if job.task.is_write() {
                job.is_retry && job.has_node_id() && *id == job.id
            } else {
                first.node == caller.node && OperationId::are_sibling_calls(first.call, caller.call)
            }
        })
    }

    /// Extends the deadline of a request that must run again, if the request is large.
    pub(crate) fn prolong(&mut self, env: &mut Env<'_, '_>, waiter: &mut Waiter, ballot: Ballot) {
        if waiter.job.task.keys().nth(BATCH_KEYS_MAX).is_none() && !waiter.pages.is_large {
            return;
        }
        let (now, caller) = (env.now(), &mut waiter.caller);
        self.prolonged.retain(|(other, _)| !other.deadline.has_passed(now));
        let is_new = self
            .prolonged
            .iter()
            .all(|(other, _)| (other.node, other.call) != (caller.node, caller.call));
        // The result of a coordinator's earlier attempt would be forgotten meanwhile.
        if is_new && !(waiter.job.is_retry && waiter.job.has_node_id()) {
            caller.deadline = caller.deadline.for_large_script();
            caller.answer(env, Done::Prolonged);
            self.prolonged.push((*caller, waiter.job.id));
        }
        self.announce(env, ballot);
    }

    /// Notes a new request, whose size is `bytes`.
    #[inline]
    pub(super) fn on_request(&mut self, job: &Job, bytes: usize) {
        // Every key or command takes a byte.
        if bytes > BATCH_KEYS_MAX {
            let of_step = || Size { keys: job.task.keys().count(), ..Size::of_bytes(bytes) };
            self.has_unannounced |=
                job.task.command().map_or_else(of_step, Size::of_command).is_large();
        }
    }

    #[inline]
    pub(crate) fn before_round(&mut self, env: &mut Env<'_, '_>, ballot: Ballot) {
        if std::mem::take(&mut self.has_unannounced) {
            self.stay_busy(env, ballot);
        }
    }

    /// Tells the other replicas that the leader is busy, unless it has just done so.
    #[cold]
    pub(crate) fn stay_busy(&mut self, env: &mut Env<'_, '_>, ballot: Ballot) {
        if !self.is_busy(env.now().plus_ms(BUSY_MS - RENEWAL_MS)) {
            self.announce(env, ballot);
        }
    }

    fn announce(&mut self, env: &mut Env<'_, '_>, ballot: Ballot) {
        let now = env.now();
        self.busy_until = now.plus_ms(BUSY_MS);
        for node in env.quorums.members() {
            env.send(node, Body::Busy(ballot));
        }
        // These messages must leave before the next run begins.
        env.cx.turn_budget.spend(now, TURN_STEPS);
    }
}
