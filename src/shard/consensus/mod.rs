//! A Paxos log per partition, for conditional writes and for primary-secondary mode.
//!
//! The replicas of a partition decide a sequence of slots. A slot is a batch of writes whose dots
//! belong to a reserved actor and are numbered consecutively. Only decided slots enter the store,
//! through the ordinary merge. So the store never needs an undo, and anti-entropy is both the
//! catch-up and the snapshot transfer. docs/conditional-writes.md describes the protocol.
//!
//! | where | what |
//! | --- | --- |
//! | `client/` | the coordinator: which requests use the log, and finding the leader |
//! | `leader/` | winning a ballot, reading and evaluating requests, holding replies back |
//! | `commands/` | what each command does, as a pure function of the keys that it reads |
//! | `acceptor`, `follower`, `last_vote` | what every replica does |
//! | `election`, `fitness` | failover; when a node should not lead |
//! | `quorums` | ring changes |
//! | `results`, `recent` | retries by clients; retries by coordinators |
//!
//! Messages are queued as they arrive and handled at the end of the turn, so that the requests of
//! one turn share a slot. Source: Lamport, "Paxos Made Simple", 2001; the pre-vote is from Ongaro,
//! "Consensus: Bridging Theory and Practice", 2014.

mod acceptor;
mod client;
mod commands;
mod election;
mod env;
mod fitness;
mod follower;
mod inspect;
mod last_vote;
mod leader;
mod log;
mod message;
mod nudges;
mod quorums;
mod recent;
mod results;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

pub(crate) use acceptor::ACCEPTOR_BUCKET;
pub(crate) use inspect::AcceptedSlot;
pub use message::Envelope;
pub(crate) use results::RESULT_BUCKET;

use super::{Message, Seq, Shard, StepContext, Table};
use crate::api::Replication;
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::hash::{PartitionId, Token};
use crate::time::Mono;
use client::Client;
use env::Env;
use fitness::Fitness;
use leader::POLL_MS;
use log::Log;
use message::{Body, Done};
use nudges::Nudges;
use quorums::Quorums;

/// The logs of one shard, and the requests that it has sent to logs.
#[derive(Debug, Default)]
pub(super) struct Consensus {
    logs: BTreeMap<PartitionId, Box<Log>>,
    client: Client,
    nudges: Nudges,
    /// Logs that have something to do in this turn.
    due: BTreeSet<PartitionId>,
    /// Logs that wait for a record from the disk.
    stalled: BTreeSet<PartitionId>,
    timers: BTreeSet<(Mono, PartitionId)>,
    /// Whether the stored acceptor records were looked at since the start.
    has_started: bool,
    /// Tokens of corrupt records, until the layout says whether they are acceptor records.
    damaged: Vec<Token>,
    /// Bytes of the result records in memory, without those of the log that is running.
    result_bytes: usize,
    /// The same for the results that exist only in memory.
    recent_bytes: usize,
    fitness: Fitness,
    replication: Option<Replication>,
    has_replication_news: bool,
}

impl Consensus {
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.timers.first().map(|&(at, _)| at).into_iter().chain(self.client.deadline()).min()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.due.is_empty() || self.nudges.can_start()
    }

    /// The memory of the results that are kept for retries, in bytes.
    pub(super) fn result_bytes(&self) -> usize {
        self.result_bytes
    }

    /// A record has come from the disk.
    pub(super) fn on_fetched(&mut self) {
        self.due.append(&mut self.stalled);
    }

    /// The log of a partition, which runs in this turn.
    fn wake(&mut self, partition: PartitionId) -> &mut Log {
        self.due.insert(partition);
        self.logs.entry(partition).or_default()
    }
}

impl Shard {
    /// Makes a secondary refuse writes with the name of the primary, instead of forwarding them.
    pub fn set_redirect(&mut self, redirects: bool) {
        self.consensus.client.redirects = redirects;
    }

    /// Makes this shard hand the logs that it leads to other replicas, because its node is about to
    /// stop. It serves requests as before.
    pub(crate) fn begin_stop(&mut self) {
        self.consensus.fitness.is_stopping = true;
        self.consensus.due.extend(self.consensus.logs.keys());
    }

    /// After [`Shard::begin_stop`]: whether every log that can be handed over has been.
    pub(crate) fn is_ready_to_stop(&self) -> bool {
        let Consensus { due, logs, .. } = &self.consensus;
        due.is_empty() && !logs.values().any(|log| log.is_handing_off())
    }

    /// What this shard knows about the primary. `None` in masterless mode, on every shard but the
    /// first, and on a node that holds no data.
    pub fn replication(&self) -> Option<&Replication> {
        self.consensus.replication.as_ref()
    }

    /// Whether [`Shard::replication`] has changed since the last call.
    pub fn take_replication_news(&mut self) -> bool {
        mem::take(&mut self.consensus.has_replication_news)
    }

    pub(super) fn on_consensus<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        Envelope { partition, body }: Envelope,
    ) {
        if let Body::Done { call, result } = body {
            return self.on_log_answer(step, from, call, result);
        }
        if let Body::Submit { call, .. } = body {
            if Some(from) != self.me() && !self.dedup.forwards.is_news(from, call) {
                return;
            }
            if self.log_quorums(partition).is_none() {
                let body = Body::Done { call, result: Done::Elsewhere(None) };
                return self.send_to_log(step, from, Envelope { partition, body });
            }
        }
        if self.log_quorums(partition).is_some() {
            self.consensus.wake(partition).receive(from, step.now.mono, body);
        }
    }

    pub(super) fn consensus_on_time<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        while let Some(&(at, partition)) = self.consensus.timers.first()
            && at <= step.now.mono
        {
            self.consensus.timers.pop_first();
            self.consensus.due.insert(partition);
        }
        self.retry_log_requests(step);
    }

    /// There is a new view: partitions may have come or gone, and leaders may be unreachable.
    pub(super) fn consensus_on_view<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        if !self.layout().is_some_and(Layout::has_level_2) {
            return;
        }
        let has_started = mem::replace(&mut self.consensus.has_started, true);
        let owned: Vec<_> =
            self.partitions.iter().map(|it| (it.id(), it.is_rebuilding())).collect();
        for (partition, is_rebuilding) in owned {
            let Some(quorums) = self.log_quorums(partition) else { continue };
            // A stored record may say that this replica must ask for its vote.
            let is_unread = !has_started && step.table.count(partition, ACCEPTOR_BUCKET) > 0;
            if is_rebuilding || is_unread || quorums.has_primary || quorums.target.is_some() {
                self.consensus.wake(partition).has_lost_data |= is_rebuilding;
            }
        }
        let logs = self.consensus.logs.keys().copied();
        let gone: Vec<_> = logs.filter(|&it| self.log_quorums(it).is_none()).collect();
        self.consensus.due.extend(gone);
        for token in mem::take(&mut self.consensus.damaged) {
            self.consensus_on_damage(token);
        }
        self.reroute_log_requests(step);
    }

    /// A record is corrupt. An acceptor record is written again, or the replica loses its vote.
    pub(super) fn consensus_on_damage(&mut self, token: Token) {
        let Some(layout) = self.layout() else { return self.consensus.damaged.push(token) };
        let partition = token.partition(layout.partitions);
        if partition.tokens(layout.partitions).0 == token && self.log_quorums(partition).is_some() {
            self.consensus.wake(partition).is_damaged = true;
        }
    }

    /// Whether a ring change must wait, because the new replica set does not hold the log yet.
    pub(super) fn awaits_log_handover(&self, partition: PartitionId) -> bool {
        let joint = self.log_quorums(partition).filter(|quorums| quorums.target.is_some());
        joint.is_some_and(|quorums| {
            let log = self.consensus.logs.get(&partition);
            !log.is_some_and(|log| log.is_handed_over(quorums.joint_epoch()))
        })
    }

    /// Runs the logs that have something to do, until none has.
    pub(super) fn run_logs<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        while self.consensus.has_work() {
            while let Some(partition) = self.consensus.due.pop_first() {
                self.run_log(step, partition);
                self.run_loopback(step);
            }
            self.start_nudges(step);
        }
    }

    fn run_log<T: Table>(&mut self, step: &mut StepContext<'_, T>, partition: PartitionId) {
        let Some(mut log) = self.consensus.logs.remove(&partition) else { return };
        if let Some(at) = log.wake.take() {
            self.consensus.timers.remove(&(at, partition));
        }
        self.consensus.result_bytes -= log.result_bytes();
        self.consensus.recent_bytes -= log.recent_bytes();
        let Some((quorums, me)) = self.log_quorums(partition).zip(self.me()) else {
            for (caller, result) in log.close() {
                let body = Body::Done { call: caller.call, result };
                self.send_to_log(step, caller.node, Envelope { partition, body });
            }
            return self.publish_replication(None);
        };
        let mut env = Env { shard: self, step, partition, quorums, me, is_stalled: false };
        let wake = log.advance(&mut env);
        let replication = quorums.has_primary.then(|| log.replication(&env));
        // A locked key is released without a word, so a stalled log also polls.
        let poll = env.is_stalled.then(|| env.now().plus_ms(POLL_MS));
        if poll.is_some() {
            self.consensus.stalled.insert(partition);
        }
        self.publish_replication(replication);
        log.wake = wake.into_iter().chain(poll).min();
        if log.is_used || log.wake.is_some() {
            self.consensus.timers.extend(log.wake.map(|at| (at, partition)));
            self.consensus.result_bytes += log.result_bytes();
            self.consensus.recent_bytes += log.recent_bytes();
            self.consensus.logs.insert(partition, log);
        }
    }

    /// The quorums of a partition's log, if this shard is one of its replicas.
    fn log_quorums(&self, partition: PartitionId) -> Option<Quorums> {
        let layout = self.layout().filter(|layout| layout.has_level_2())?;
        let (quorums, me) = (Quorums::of(layout, partition)?, self.me()?);
        let is_member = quorums.members().any(|node| node == me);
        (is_member && self.partitions.owned(partition).is_some()).then_some(quorums)
    }

    fn send_to_log<T: Table>(&mut self, step: &mut StepContext<'_, T>, to: NodeId, it: Envelope) {
        self.send(step, Seq(0), to, Message::Consensus(Box::new(it)));
    }

    fn publish_replication(&mut self, replication: Option<Replication>) {
        self.consensus.has_replication_news |= self.consensus.replication != replication;
        self.consensus.replication = replication;
    }
}
