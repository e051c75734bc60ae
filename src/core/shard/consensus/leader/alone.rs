//! The log of a partition with one replica, which needs neither messages nor a vote.
//!
//! The writes of an entry are its only record, and a new ballot continues after the last of them.
//! The vote is stored beside them only if a retry could come after a restart.
//!
//! An idle leader runs a request of its own shard at once, without queues or a result for retries.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::evaluation::Evaluation;
use super::majority_read::Snapshot;
use super::replies::{PendingReply, RoundReplies, Waiter};
use super::rollback::Rollback;
use super::{Leader, Stage};
use crate::api::Reply;
use crate::limits::UNDURABLE_BYTES_MAX;
use crate::marks::sometimes;
use crate::shard::consensus::commands;
use crate::shard::consensus::commands::Room;
use crate::shard::consensus::env::{Env, Fetch};
use crate::shard::consensus::log::Replica;
use crate::shard::protocol::consensus::{EntryId, Head, LogEntry, Phase, Window};
use crate::shard::replication::key_events;

/// The most keys of a request that runs at once.
const KEYS_MAX: usize = 8;

/// What became of a request that was to run at once.
pub(crate) enum AtOnce {
    /// Nothing; it must be submitted.
    Declined,
    /// It is applied, and this may be sent once the partition's newest put is durable.
    Answered(Reply),
    /// A record had to come from the disk, so its caller is answered in the usual way.
    Proposed,
}

impl Leader {
    pub(crate) fn run_at_once(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        waiter: &mut Waiter,
    ) -> AtOnce {
        let Some((head, snapshot)) = self.read_at_once(env, replica, waiter) else {
            return AtOnce::Declined;
        };
        let (hlc, state) =
            (env.cx.timestamp(), (Room::default(), std::mem::take(&mut self.deletions)));
        let mut evaluation = Evaluation::new(env, replica, (head, hlc), (snapshot, false), state);
        let result = evaluation.run(env, waiter, &BTreeSet::new(), &mut self.blocked);
        self.deletions = evaluation.take_deletions();
        env.cx.turn_budget.spend(env.cx.now.mono, evaluation.steps());
        let Ok(Some(mut reply)) = result else { return AtOnce::Declined };
        self.on_pages_written(evaluation.seal_pages(env));
        let (key_events, id) = (
            evaluation.take_key_events(),
            EntryId { ballot: self.ballot, index: head.id.index + 1 },
        );
        if let Some(entry) = evaluation.finish(env, id).0.map(Arc::new)
            && !self.decide_alone(env, replica, (head, &entry), &[])
        {
            let (caller, reply, copies) = (waiter.caller, Box::new(reply), waiter.job.copies);
            self.replies.push(RoundReplies {
                pending: vec![PendingReply {
                    caller,
                    reply,
                    copies,
                    has_session: false,
                    key_events,
                    job: None,
                }],
                entry: Some(id),
                serial: self.serial + 1,
                is_safe: false,
                is_offered: false,
                votes_suffice: false,
                upto: entry.head.last,
            });
            self.propose(env, replica, (entry, Phase::Proposed));
            return AtOnce::Proposed;
        }
        if let Reply::Written(written) | Reply::Evaluated { written: Some(written), .. } =
            &mut reply
        {
            written.acks_home = 1;
        }
        let depends_on = env.owned().newest();
        key_events::announce(env.cx, depends_on, key_events);
        AtOnce::Answered(reply)
    }

    /// The last entry and the keys of a request, if nothing stands in its way.
    fn read_at_once(
        &self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        waiter: &Waiter,
    ) -> Option<(Head, Snapshot)> {
        let head = self.newest_entry()?.head;
        // While the last entry is being written, requests gather and share the next one.
        let is_free = env.owned().newest() <= env.cx.loopback.durable()
            && Self::is_alone(env)
            && self.is_idle()
            && matches!(self.rollback, Rollback::Done)
            && self.blocked.is_empty()
            && (replica.highest, env.quorums.lowest_epoch()) == (self.ballot, self.ballot.epoch)
            && replica.may_lead(env)
            && env.has_applied(head.last)
            && !env.is_full()
            && !env.has_snapshots()
            && !env.cx.turn_budget.is_spent(env.now())
            && env.cx.table.undurable_bytes() <= UNDURABLE_BYTES_MAX
            && replica.results.load(env, &head);
        let mut snapshot = is_free.then(Snapshot::default)?;
        let needs_values = !commands::is_blind(waiter.job.task.command()?, waiter.job.previous);
        for (index, key) in waiter.job.task.keys().enumerate() {
            let Fetch::Found(object) = (index < KEYS_MAX).then(|| env.fetch(key, needs_values))?
            else {
                return None;
            };
            snapshot.objects.insert(key.clone(), object);
        }
        Some((head, snapshot))
    }

    pub(super) fn is_alone(env: &Env<'_, '_>) -> bool {
        env.quorums.is_single()
            && env.quorums.allows_shortcuts()
            && env.cx.table.headroom().is_none()
    }

    /// Decides and applies the entry that follows `parent`. Returns whether all of it is applied.
    pub(super) fn decide_alone(
        &mut self,
        env: &mut Env<'_, '_>,
        replica: &mut Replica,
        (parent, entry): (Head, &Arc<LogEntry>),
        pending: &[PendingReply],
    ) -> bool {
        let has_records =
            Window { newest_ms: parent.window.newest_ms, ..entry.head.window } != parent.window;
        let is_implied = !has_records && pending.iter().all(|it| it.caller.node == env.me);
        sometimes!("a lone replica wrote a log entry without a vote", is_implied);
        let decided = Arc::new(entry.without_values());
        let kept = Arc::clone(if is_implied { &decided } else { entry });
        let is_applied =
            replica.acceptor.decide(env, (self.ballot, Arc::clone(entry)), kept, is_implied);
        if is_applied {
            replica.follower.recent.learn(entry, env.now());
            self.stage = Stage::Leading(decided, Phase::Decided);
        }
        is_applied
    }
}
