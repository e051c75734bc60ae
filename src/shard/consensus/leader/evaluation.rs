//! Runs the requests of a round in order, and turns their writes and results into an entry.

use std::collections::BTreeSet;

use super::majority_read::Snapshot;
use crate::api::{Fault, Reply};
use crate::causality::merge;
use crate::hash::Key;
use crate::limits::{LOG_SLOT_BYTES, TURN_STEPS};
use crate::planted::{Bug, planted};
use crate::shard::Table;
use crate::shard::consensus::commands::{self, Deletions, Workspace};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::log::Replica;
use crate::shard::consensus::message::{EntryId, Head, Job, LogEntry, Task};
use crate::shard::consensus::results::RoundResults;
use crate::time::Hlc;

pub(super) struct Evaluation<'a> {
    workspace: Workspace,
    /// The last decided entry.
    head: Head,
    /// What was read, without the objects, which are in the workspace.
    snapshot: Snapshot,
    results: RoundResults<'a>,
    /// The keys that commands have looked at.
    seen: BTreeSet<Key>,
}

impl<'a> Evaluation<'a> {
    /// `no_room` says why new values are refused now, if they are.
    pub(super) fn new<T: Table>(
        env: &Env<'_, '_, T>,
        replica: &'a Replica,
        (head, hlc): (Head, Hlc),
        mut snapshot: Snapshot,
        (no_room, deletions): (Option<Fault>, Deletions),
    ) -> Self {
        let (time, objects) = ((env.cx.now.unix_ms, hlc), std::mem::take(&mut snapshot.objects));
        let mut workspace = Workspace::new(env.partition, time, head.last, objects);
        (workspace.no_room, workspace.deletions) = (no_room, deletions);
        workspace.has_level_3 = env.has_level_3();
        workspace.common_time = env.cx.clocks.write.common_time(hlc, env.now());
        let results =
            RoundResults::new(&replica.results, &replica.follower.recent, head, env.has_level_3());
        Self { workspace, head, snapshot, results, seen: BTreeSet::new() }
    }

    /// Whether the entry and the turn have room for another request.
    pub(super) fn takes_more(&self) -> bool {
        self.workspace.bytes() < LOG_SLOT_BYTES && self.steps() < TURN_STEPS
    }

    /// The work of its transactions so far.
    pub(super) fn steps(&self) -> u64 {
        self.workspace.steps
    }

    /// The leader's deletes, with those of this round.
    pub(super) fn take_deletions(&mut self) -> Deletions {
        std::mem::take(&mut self.workspace.deletions)
    }

    /// Evaluates one request. An error refuses this attempt only, and is not remembered.
    pub(super) fn run<T: Table>(
        &mut self,
        env: &Env<'_, '_, T>,
        job: &Job,
        corrupt: &BTreeSet<Key>,
    ) -> Result<Reply, Fault> {
        let command = match &job.task {
            Task::Run(command) => command,
            Task::Outcome { key, id } => {
                return Ok(Reply::Outcome(self.results.outcome((*id, key.token))));
            }
            Task::Barrier => return Ok(Reply::Count(0)),
        };
        if let Some(reply) = self.results.replay(job)
            && !planted(Bug::LogResultForgotten)
        {
            return Ok(reply);
        }
        let is_blind = commands::is_blind(command, job.previous);
        if !is_blind && command.keys().any(|key| corrupt.contains(key)) {
            return Err(Fault::Damaged { damaged: 1 });
        }
        self.workspace.meets_plain_writes =
            command.keys().all(|key| env.cx.view.orders_writes(key));
        let mut reply = commands::run(&mut self.workspace, command, job.previous);
        if let Reply::Fault(fault @ (Fault::DiskFull | Fault::OutOfMemory)) = reply {
            return Err(fault);
        }
        if !is_blind {
            self.seen.extend(command.keys().cloned());
        }
        if !job.has_session
            && let Reply::BatchWritten { events, .. } = &mut reply
        {
            *events = Vec::new();
        }
        self.results.remember(job, &reply);
        Ok(reply)
    }

    /// The entry of the round. `None` = nothing was written.
    pub(super) fn into_entry<T: Table>(
        self,
        env: &Env<'_, '_, T>,
        id: EntryId,
    ) -> Option<LogEntry> {
        let Self { mut workspace, head, snapshot, results, seen } = self;
        for key in &seen {
            workspace.settle(key, !snapshot.unsettled.contains(key));
        }
        if workspace.last() == head.last && results.is_empty() {
            return None;
        }
        let (window, carrier) = results.write(env, &mut workspace);
        let (before, last, adds) = (head.last, workspace.last(), workspace.adds());
        let mut items = workspace.into_items();
        for item in &mut items {
            if let Some(later) = snapshot.later.get(&item.key) {
                item.object = merge(&item.object, later);
            }
        }
        items.extend(carrier);
        Some(LogEntry {
            head: Head { id, parent: Some(head.id), before, last, window },
            items,
            adds,
        })
    }
}
