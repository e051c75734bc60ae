//! Gives a script more time once it has found more keys than a request may name.
//!
//! Reading them and running the script can take seconds, in which the leader is silent. So it tells
//! the coordinator to wait, and the other replicas not to take over.

use super::{Caller, Waiter};
use crate::api::RequestId;
use crate::limits::{BATCH_KEYS_MAX, LARGE_SCRIPT_TIMEOUT_MS, TURN_STEPS};
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Ballot, Body, Done, Job};
use crate::time::Mono;

/// How long a leader may be silent after it has announced a run, in milliseconds.
pub(crate) const BUSY_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(crate) struct LargeScripts {
    /// The scripts that have been given more time.
    prolonged: Vec<(Caller, Option<RequestId>)>,
    busy_until: Mono,
}

impl LargeScripts {
    /// Whether a large script may keep the leader and the other replicas from answering.
    pub(crate) fn is_busy(&self, now: Mono) -> bool {
        now < self.busy_until
    }

    /// Whether a job is a coordinator's retry of a prolonged script. The retry must not run,
    /// because the first attempt could outlast its result and apply the script again.
    pub(crate) fn repeats_prolonged(&self, job: &Job) -> bool {
        job.is_retry && job.has_node_id() && self.prolonged.iter().any(|(_, id)| *id == job.id)
    }

    /// Extends the deadline of a request that must run again, if the request is a large script.
    pub(crate) fn prolong(&mut self, env: &mut Env<'_, '_>, waiter: &mut Waiter, ballot: Ballot) {
        if waiter.job.task.keys().nth(BATCH_KEYS_MAX).is_none() || !env.cx.view.has_level_4() {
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
        for node in env.quorums.members() {
            env.send(node, Body::Busy(ballot));
        }
        // These messages must leave before the next run begins.
        env.cx.turn_budget.spend(now, TURN_STEPS);
    }
}
