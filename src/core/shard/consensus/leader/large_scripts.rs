//! Gives a script more time once it has found more keys than a request may name.
//!
//! Reading them and running the script can take seconds, in which the leader is silent. So it tells
//! the coordinator to wait, and the other replicas not to take over.

use super::Leader;
use super::replies::Waiter;
use crate::limits::{BATCH_KEYS_MAX, LARGE_SCRIPT_TIMEOUT_MS, TURN_STEPS};
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Body, Done, Job};

/// How long a leader may be silent after it has announced a run, in milliseconds.
pub(crate) const BUSY_MS: u64 = 10_000;

impl Leader {
    /// Whether a job is a coordinator's retry of a script that was prolonged. It must not run,
    /// because the first attempt could outlast its result and apply the script again.
    pub(super) fn repeats_prolonged(&self, job: &Job) -> bool {
        job.is_retry && job.has_node_id() && self.prolonged.iter().any(|(_, id)| *id == job.id)
    }

    /// Call it when a request has to run again.
    pub(super) fn prolong_if_large(&mut self, env: &mut Env<'_, '_>, waiter: &mut Waiter) {
        if waiter.job.task.keys().nth(BATCH_KEYS_MAX).is_none() || !env.has_level_4() {
            return;
        }
        let (now, caller) = (env.now(), &mut waiter.caller);
        self.prolonged.retain(|(it, _)| it.deadline > now);
        let is_new =
            self.prolonged.iter().all(|(it, _)| (it.node, it.call) != (caller.node, caller.call));
        // The result of a coordinator's earlier attempt would be forgotten meanwhile.
        if is_new && !(waiter.job.is_retry && waiter.job.has_node_id()) {
            caller.deadline = caller.deadline.plus_ms(LARGE_SCRIPT_TIMEOUT_MS);
            caller.answer(env, Done::Prolonged);
            self.prolonged.push((*caller, waiter.job.id));
        }
        self.busy_until = now.plus_ms(BUSY_MS);
        let quorums = env.quorums;
        for node in quorums.members() {
            env.send(node, Body::Busy(self.ballot));
        }
        // These messages must leave before the next run begins.
        env.cx.turn_budget.spend(now, TURN_STEPS);
    }
}
