//! The log of a partition with one replica, which needs neither messages nor a vote.
//!
//! The writes of an entry are its only record, and a new ballot continues after the last of them.
//! The vote is stored beside them only if a retry could come after a restart.
//!
//! An idle leader runs a request of its own shard at once, without queues or a result for retries.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Leader;
use super::replies::{PendingReply, set_acks};
use super::requests::Waiter;
use super::round::{Evaluation, Snapshot};
use crate::api::Reply;
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::shard::calls::Fetch;
use crate::shard::consensus::commands::{self, Room};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::protocol::consensus::{LogEntry, Phase};
use crate::shard::replication::key_events;

/// The most keys of a request that runs at once.
const KEYS_MAX: usize = 8;

/// What became of a request that was to run at once.
pub(crate) enum AtOnce {
    /// The request has had no effect, and must be submitted.
    Declined,
    /// The request is applied. Send the reply once the partition's newest put is durable.
    Answered(Reply),
    /// A record had to come from the disk, so the caller is answered in the usual way.
    Proposed,
}

impl Leader {
    pub(crate) fn run_at_once(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        waiter: &mut Waiter,
    ) -> AtOnce {
        let mut snapshot = Snapshot::default();
        let Some(parent) = self.read_at_once(env, replica, waiter, &mut snapshot) else {
            return AtOnce::Declined;
        };
        let (head, read) = (&parent.head, (&mut snapshot, false));
        let state = (Room::default(), std::mem::take(&mut self.deletions));
        let mut evaluation = Evaluation::new(env, replica, head, None, read, state);
        let result = evaluation.run(env, waiter, &BTreeSet::new(), &mut self.requests);
        let Ok(Some(mut reply)) = result else {
            self.deletions = evaluation.into_deletions(env);
            return AtOnce::Declined;
        };
        self.requests.on_pages_written(evaluation.seal_pages(env));
        let key_events = evaluation.take_key_events(&waiter.job.task);
        let (entry, _) =
            evaluation.finish(env, self.proposer.term.id_after(head), &mut self.requests.intents);
        self.deletions = evaluation.into_deletions(env);
        if let Some(entry) = entry
            && !self.proposer.decide_alone(env, replica, head, &entry, &[])
        {
            self.proposer.propose(env, replica, entry);
            let pending = PendingReply::new(waiter, reply, key_events, false);
            let pending = vec![PendingReply { has_session: false, ..pending }];
            self.replies.push(pending, &self.proposer, self.proposer.next_serial(), false);
            return AtOnce::Proposed;
        }
        set_acks(&mut reply, || 1);
        let depends_on = env.owned().newest();
        key_events::announce(env.cx, depends_on, key_events);
        AtOnce::Answered(reply)
    }

    /// Reads the keys of a request and returns the newest entry, if the request can run at once.
    fn read_at_once(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        waiter: &Waiter,
        snapshot: &mut Snapshot,
    ) -> Option<Arc<LogEntry>> {
        let parent = self.proposer.entry_in(Phase::Decided)?;
        let (head, ballot) = (&parent.head, self.proposer.term.ballot);
        // While the last entry is being written, requests gather and share the next one.
        let is_free = env.owned().newest() <= env.cx.loopback.durable()
            && is_alone(env)
            && self.is_idle()
            && !self.proposer.may_need_rollback()
            && self.requests.blocked.is_idle()
            && (replica.highest, env.quorums.lowest_epoch()) == (ballot, ballot.epoch)
            && replica.may_lead(env)
            && env.has_applied(head.last)
            && !env.is_full()
            && !env.has_snapshots()
            && !env.cx.turn_budget.is_spent(env.now())
            && env.cx.table.undurable_bytes() <= UNDURABLE_BYTES_MAX
            && replica.results.load(env, head)
            && matches!(self.requests.intents.load(env), Fetch::Found(()))
            && self.requests.intents.is_idle();
        if !is_free {
            return None;
        }
        let (command, previous) = (waiter.job.task.command()?, waiter.job.previous);
        let needs_values =
            !commands::is_blind(command, previous) || commands::needs_values(command, previous);
        for (index, key) in waiter.job.task.keys().enumerate() {
            let Fetch::Found(object) = (index < KEYS_MAX).then(|| env.fetch(key, needs_values))?
            else {
                return None;
            };
            snapshot.objects.insert(key.clone(), object);
        }
        snapshot.hlc = env.cx.timestamp();
        Some(Arc::clone(parent))
    }
}

/// Whether the leader may decide entries without sending any message.
pub(super) fn is_alone(env: &Env<'_, '_>) -> bool {
    env.quorums.is_single() && env.quorums.allows_shortcuts() && env.cx.table.headroom().is_none()
}
