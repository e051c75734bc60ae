//! A Paxos log per partition, for conditional writes and for primary-secondary mode.
//!
//! The replicas of a partition decide a sequence of entries. An entry is a batch of writes whose
//! dots belong to a reserved actor and are numbered consecutively. Only decided entries enter the
//! store, through the ordinary merge. So anti-entropy is both the catch-up and the snapshot
//! transfer. docs/conditional-writes.md describes the protocol.
//!
//! | where | what |
//! | --- | --- |
//! | `client/` | the coordinator: which requests use the log, and finding the leader |
//! | `leader/` | winning a ballot, reading and evaluating requests, holding replies back |
//! | `commands/` | what each command does, as a pure function of the keys that it reads |
//! | `acceptor`, `follower`, `last_vote` | what every replica does |
//! | `basis`, `doubt` | a write in one round: checking what it has read; reads that meet a vote |
//! | `election`, `fitness` | failover; when a node should not lead |
//! | `pages`, `collector` | the pages of collections; when their garbage is collected |
//! | `snapshots`, `undo` | what the log has replaced during a backup; and during a catch-up |
//! | `quorums`, `copies` | ring changes; the levels `local` and `each` |
//! | `results`, `recent` | retries by clients; retries by coordinators |
//!
//! Messages are queued as they arrive and handled at the end of the turn, so that the requests of
//! one turn share an entry. Source: Lamport, "Paxos Made Simple", 2001; the pre-vote is from
//! Ongaro, "Consensus: Bridging Theory and Practice", 2014.

mod basis;
mod client;
mod collector;
mod commands;
mod copies;
mod env;
mod fitness;
mod inspect;
mod leader;
mod log;
mod message;
mod nudges;
mod pages;
mod quorums;
mod recent;
mod results;
mod snapshots;
#[cfg(test)]
mod tests;
pub(super) mod undo;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::anti_entropy::AntiEntropy;
use super::dedup::forwards::Forwards;
use super::message::{Nack, Route};
use super::partition::Partition;
use super::{Context, Message, Seq, Table, replica};
use crate::api::Replication;
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::hash::{BucketId, PartitionId, Token};
use crate::limits::{COLLECTION_PAGE_BYTES, LOG_QUEUE_REQUESTS_MAX};
use crate::marks::sometimes;
use crate::time::Mono;
use client::LogClient;
pub(super) use client::{Submitted, routing};
use env::Env;
use fitness::Fitness;
pub use inspect::AcceptedEntry;
use leader::POLL_MS;
use log::ConsensusLog;
pub use log::acceptor::ACCEPTOR_BUCKET;
pub(super) use log::doubt::Doubt;
pub(super) use message::Registration;
use message::{Body, Done};
pub use message::{Envelope, EnvelopeExt};
pub use pages::PAGE_BUCKET;
pub(super) use pages::page_key;
use quorums::Quorums;
pub use results::RESULT_BUCKET;
use snapshots::Snapshots;
pub use undo::UNDO_BUCKET;

/// The consensus logs of which one shard is a replica, and its requests to any log.
#[derive(Debug, Default)]
pub(super) struct Consensus {
    logs: BTreeMap<PartitionId, Box<ConsensusLog>>,
    pub(super) client: LogClient,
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
    snapshots: Snapshots,
    /// The size of the pages of collections, if it is not the usual one.
    pub(super) page_bytes: Option<usize>,
    pub(super) replication: Option<Replication>,
    pub(super) has_replication_news: bool,
}

impl Consensus {
    pub(super) fn deadline(&self) -> Option<Mono> {
        let timer = self.timers.first().map(|&(at, _)| at);
        [timer, self.client.deadline(), self.snapshots.deadline].into_iter().flatten().min()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.due.is_empty() || self.client.nudges.can_start()
    }

    /// The memory of the results that are kept for retries, in bytes.
    pub(super) fn result_bytes(&self) -> usize {
        self.result_bytes
    }

    /// Wakes the logs whose undo logs have changed.
    pub(super) fn wake_torn<T: Table>(&mut self, cx: &mut Context<'_, T>) {
        while let Some(partition) = cx.partitions.torn.pop() {
            if log_quorums(cx, partition).is_some() {
                self.wake(partition);
            }
        }
    }

    /// Takes the next log that has something to do in this turn.
    pub(super) fn take_due(&mut self) -> Option<PartitionId> {
        self.due.pop_first()
    }

    /// Makes every log that is led here look for a successor.
    pub(super) fn begin_stop(&mut self) {
        self.fitness.is_stopping = true;
        self.due.extend(self.logs.keys());
    }

    pub(super) fn is_ready_to_stop(&self) -> bool {
        self.due.is_empty() && !self.logs.values().any(|log| log.is_handing_off())
    }

    /// Whether some log has an entry with writes to a bucket that are not applied here. It is
    /// nudged, because an entry whose leader has gone stays undecided until another one leads.
    pub(super) fn finish_writes_to<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        bucket: BucketId,
    ) -> bool {
        let mut has_writes = false;
        for (&id, log) in &self.logs {
            if cx.partitions.owned(id).is_some_and(|owned| log.writes_to(bucket, owned.clock())) {
                self.client.nudges.request_after_silence(id);
                has_writes = true;
            }
        }
        has_writes
    }

    /// A record has come from the disk.
    pub(super) fn on_fetched(&mut self) {
        self.due.append(&mut self.stalled);
    }

    /// The log of a partition, which runs in this turn.
    fn wake(&mut self, partition: PartitionId) -> &mut ConsensusLog {
        self.due.insert(partition);
        self.logs.entry(partition).or_default()
    }

    pub(super) fn on_message<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        forwards: &mut Forwards,
        from: NodeId,
        envelope: Box<Envelope>,
    ) {
        let partition = envelope.partition;
        if let Body::Done { call, result } = envelope.body {
            return client::on_answer(cx, &mut self.client, from, call, result);
        }
        if matches!(envelope.body, Body::AskRingEpoch) {
            let body = Body::RingEpoch(cx.view.ring_epoch());
            return send_to_log(cx, from, Envelope { partition, body });
        }
        let is_replica = log_quorums(cx, partition).is_some();
        if let Body::Submit { call, .. } = envelope.body {
            if Some(from) != cx.view.me() && !forwards.is_news(from, call) {
                return;
            }
            if !is_replica {
                let body = Body::Done { call, result: Done::Elsewhere(None) };
                return send_to_log(cx, from, Envelope { partition, body });
            }
        }
        if is_replica {
            self.wake(partition).receive(from, cx.now.mono, envelope);
        }
    }

    pub(super) fn on_timer<T: Table>(&mut self, cx: &mut Context<'_, T>) {
        while let Some(&(at, partition)) = self.timers.first()
            && at <= cx.now.mono
        {
            self.timers.pop_first();
            self.wake(partition).wake = None;
        }
        client::on_timer(cx, &mut self.client);
        self.client.collector.on_timer(cx);
        self.snapshots.expire(cx.now.mono);
    }

    /// There is a new view: partitions may have come or gone, and leaders may be unreachable.
    pub(super) fn on_view<T: Table>(&mut self, cx: &mut Context<'_, T>) {
        if !cx.view.layout().is_some_and(Layout::has_level_2) {
            return;
        }
        let has_started = mem::replace(&mut self.has_started, true);
        let with_undo = cx.partitions.iter().filter(|it| it.undo.length() > 0);
        cx.partitions.torn = with_undo.map(Partition::id).collect();
        let owned: Vec<_> = cx.partitions.iter().map(|it| (it.id(), it.is_rebuilding())).collect();
        for (partition, is_rebuilding) in owned {
            let Some(quorums) = log_quorums(cx, partition) else { continue };
            // A stored record may say that this replica must ask for its vote.
            let is_unread = !has_started && cx.table.count(partition, ACCEPTOR_BUCKET) > 0;
            if is_unread
                && quorums.has_doubts()
                && let Some(owned) = cx.partitions.owned_mut(partition)
            {
                owned.doubt.is_total = true;
            }
            if is_rebuilding || is_unread || quorums.has_primary || quorums.target.is_some() {
                self.wake(partition).has_lost_data |= is_rebuilding;
            }
        }
        let logs = self.logs.keys().copied();
        let gone: Vec<_> = logs.filter(|&it| log_quorums(cx, it).is_none()).collect();
        self.due.extend(gone);
        for token in mem::take(&mut self.damaged) {
            self.on_corruption(cx, token);
        }
        self.client.collector.on_news();
        client::on_view(cx, &mut self.client);
    }

    /// A record is corrupt. An acceptor record is written again, or the replica loses its vote.
    pub(super) fn on_corruption<T: Table>(&mut self, cx: &Context<'_, T>, token: Token) {
        let Some(layout) = cx.view.layout() else { return self.damaged.push(token) };
        let partition = token.partition(layout.partitions);
        if partition.tokens(layout.partitions).0 == token && log_quorums(cx, partition).is_some() {
            self.wake(partition).is_damaged = true;
        }
    }

    /// The node that probably leads a log.
    pub(super) fn leader_of(&self, partition: PartitionId, me: Option<NodeId>) -> Option<NodeId> {
        match &self.replication {
            Some(replication) => replication.primary,
            None if self.logs.get(&partition).is_some_and(|log| log.has_leader()) => me,
            None => self.client.leaders.get(&partition).copied(),
        }
    }

    /// Whether this replica waits to be readmitted as a voter.
    pub(super) fn lacks_vote(&self, partition: PartitionId) -> bool {
        self.logs.get(&partition).is_some_and(|log| log.lacks_vote())
    }

    /// Whether a ring change must wait, because the new replica set does not hold the log yet.
    pub(super) fn awaits_handover<T: Table>(
        &self,
        cx: &Context<'_, T>,
        partition: PartitionId,
    ) -> bool {
        let joint = log_quorums(cx, partition).filter(|quorums| quorums.target.is_some());
        joint.is_some_and(|quorums| {
            let log = self.logs.get(&partition);
            !log.is_some_and(|log| log.is_handed_over(quorums.joint_epoch()))
        })
    }

    /// Returns a request for a quorum read, unless it has to wait for the fate of a vote.
    pub(super) fn unless_in_doubt<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        from: NodeId,
        message: Message,
    ) -> Option<Message> {
        let Route::Partition(id) = message.route() else { return Some(message) };
        let Some(owned) = cx.partitions.owned(id).filter(|it| it.doubt.holds_up(it, &message))
        else {
            return Some(message);
        };
        sometimes!("a read waited for the fate of a vote");
        let reads = &mut self.wake(id).held_reads;
        if reads.len() < LOG_QUEUE_REQUESTS_MAX {
            reads.push(&owned.doubt, from, message, cx.now.mono);
        } else {
            replica::refuse_message(cx, from, &message, Nack::Overloaded);
        }
        None
    }

    /// Lets a log handle its messages and do what is due. Returns the reads that it held up.
    pub(super) fn run<T: Table>(
        &mut self,
        cx: &mut Context<'_, T>,
        anti_entropy: &mut AntiEntropy,
        partition: PartitionId,
    ) -> Vec<(NodeId, Message)> {
        let Entry::Occupied(mut slot) = self.logs.entry(partition) else { return Vec::new() };
        let log = slot.get_mut();
        self.result_bytes -= log.result_bytes();
        self.recent_bytes -= log.recent_bytes();
        let Some((quorums, me)) = log_quorums(cx, partition).zip(cx.view.me()) else {
            if let Some(at) = log.wake {
                self.timers.remove(&(at, partition));
            }
            for (caller, result) in slot.remove().close() {
                let body = Body::Done { call: caller.call, result };
                send_to_log(cx, caller.node, Envelope { partition, body });
            }
            if let Some(owned) = cx.partitions.owned_mut(partition) {
                owned.doubt = Doubt::default();
            }
            self.publish_replication(None);
            return Vec::new();
        };
        self.client.collector.on_news();
        let mut env = Env {
            cx,
            anti_entropy,
            client: &mut self.client,
            fitness: &mut self.fitness,
            snapshots: &mut self.snapshots,
            other_result_bytes: self.result_bytes,
            other_recent_bytes: self.recent_bytes,
            page_bytes: self.page_bytes.unwrap_or(COLLECTION_PAGE_BYTES),
            partition,
            quorums,
            me,
            is_stalled: false,
        };
        let wake = log.advance(&mut env);
        let released = log.held_reads.release(env.owned(), env.now());
        env.is_stalled |= log.held_reads.since().is_some();
        let replication = quorums.has_primary.then(|| log.replication(&env));
        // A locked key is released without a word, so a stalled log also polls.
        let poll = env.is_stalled.then(|| env.now().plus_ms(POLL_MS));
        if poll.is_some() {
            self.stalled.insert(partition);
        }
        let wake = wake.into_iter().chain(poll).min();
        // A timer that fires early is cheaper than moving it for every request.
        let wake = wake.map(|at| {
            log.wake.filter(|it| *it > env.now().plus_ms(POLL_MS)).map_or(at, |it| it.min(at))
        });
        let scheduled = mem::replace(&mut log.wake, wake);
        if scheduled != wake {
            if let Some(at) = scheduled {
                self.timers.remove(&(at, partition));
            }
            self.timers.extend(wake.map(|at| (at, partition)));
        }
        if log.is_used || wake.is_some() {
            self.result_bytes += log.result_bytes();
            self.recent_bytes += log.recent_bytes();
        } else {
            slot.remove();
        }
        self.publish_replication(replication);
        released
    }

    fn publish_replication(&mut self, replication: Option<Replication>) {
        self.has_replication_news |= self.replication != replication;
        self.replication = replication;
    }
}

/// The quorums of a partition's log, if this shard is one of its replicas.
fn log_quorums<'a, T: Table>(cx: &Context<'a, T>, partition: PartitionId) -> Option<Quorums<'a>> {
    cx.view.layout().filter(|layout| layout.has_level_2())?;
    let (quorums, me) = (Quorums::of(cx.view, partition)?, cx.view.me()?);
    let is_member = quorums.members().any(|node| node == me);
    (is_member && cx.partitions.owned(partition).is_some()).then_some(quorums)
}

fn send_to_log<T: Table>(cx: &mut Context<'_, T>, to: NodeId, it: Envelope) {
    cx.send(Seq(0), to, Message::Consensus(Box::new(it)));
}
