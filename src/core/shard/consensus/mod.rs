//! A Paxos log per partition, for conditional writes and for primary-secondary mode.
//!
//! `shard/PROTOCOLS.md`, part 2, describes the protocol and how it is ordered with plain writes.
//! `tests/exhaustive/` checks that order. A Redis command such as HSET arrives as a transaction of
//! one command, whose handler (`redis/eval/`) the leader runs in `leader/round/evaluation.rs`.
//!
//! | where | what |
//! | --- | --- |
//! | `client/` | the coordinator: which requests use the log, and finding the leader |
//! | `leader/` | winning a ballot, reading and evaluating requests, holding replies back |
//! | `commands/` | what each command does, as a pure function of the keys that it reads |
//! | `intents/` | two-phase commit, for transactions across partitions |
//! | `log/` | what every replica does: voting, following and failover |
//! | `basis` | checking what a write in one round has read |
//! | `absent`, `unchanged/` | deletes that need no entry; values that need not be sent |
//! | `timers`, `decisions` | timers that logs share; decisions that wait for other traffic |
//! | `partition_map` | finding the state of a partition by its number |
//! | `fitness` | when a node should not lead |
//! | `pages`, `collector` | the pages of collections; when their garbage is collected |
//! | `page_cache` | the decoded pages that leaders keep between rounds |
//! | `snapshots/`, `undo` | what the log has replaced during a backup; and during a catch-up |
//! | `stalls` | finding the logs that do not answer, for health checks |
//! | `invariants` | what simulations check after each turn |
//! | `quorums` | whose votes count, also during ring changes |
//! | `results`, `recent` | retries by clients; retries by coordinators |
//! | `result_limit` | the memory of the results of all logs |
//!
//! Messages are queued as they arrive and handled at the end of the turn, so that the requests of
//! one turn share an entry. Source: Lamport, "Paxos Made Simple", 2001; the pre-vote is from
//! Ongaro, "Consensus: Bridging Theory and Practice", 2014.
//!
//! All requests of an entry share two round trips and one sync, or one round trip if the leader can
//! skip its majority read. Within one site that read asks the fastest majority, and the others
//! after 50 ms. Its answers also confirm the ballot. The messages of all logs for one peer leave as
//! one bundle (`wire/peer/bundle/`), and take one step at each receiving shard.
//!
//! The leader judges expiry by cluster time. An entry deletes the expired values that its commands
//! have seen, so no later leader shows them. A plain write that has lost to a value from the log
//! stays hidden when that value expires.

mod absent;
mod basis;
mod client;
mod collector;
pub(crate) mod commands;
mod decisions;
mod env;
mod fitness;
mod inspect;
mod intents;
mod invariants;
mod leader;
mod log;
mod nudges;
mod page_cache;
mod pages;
mod partition_map;
mod quorums;
mod recent;
mod result_limit;
mod results;
mod snapshots;
mod stalls;
#[cfg(test)]
mod tests;
mod timers;
mod unchanged;
mod undo;

use std::collections::BTreeSet;
use std::mem;

use crate::api::Replication;
use crate::causality::NodeId;
use crate::hash::{BucketId, PartitionId, Token};
use crate::limits::{COLLECTION_PAGE_BYTES, LOG_QUEUE_REQUESTS_MAX};
use crate::marks::sometimes;
use crate::shard::calls::{Context, refuse_message};
use crate::shard::protocol::consensus::{Body, Done, Envelope};
use crate::shard::protocol::{ACCEPTOR_BUCKET, LEDGER_BUCKET, Message, Nack, Route, Seq};
use crate::shard::replica::{Doubt, Forwards, Partition};
use crate::shard::replication::{AntiEntropy, ConsensusLogs};
use crate::time::{Mono, earliest};
use client::LogClient;
pub(crate) use client::routing;
pub(crate) use commands::answer_too_long;
pub(crate) use decisions::HeldDecisions;
use env::Env;
pub use inspect::{AcceptedEntry, ShownRound};
pub(crate) use intents::FlushingOp;
pub(crate) use invariants::ConsensusCheck;
use leader::POLL_MS;
use log::ConsensusLog;
pub(crate) use log::stored::value_bytes_min;
pub(crate) use pages::page_key;
use partition_map::{PartitionMap, PartitionQueue};
use quorums::Quorums;
use result_limit::ResultLimit;
pub(crate) use results::request_name;
use snapshots::Snapshots;
use timers::Timers;

/// The time between two evictions of old results from all logs (`recent.rs`), in milliseconds.
const EVICTION_MS: u64 = 1_000;

/// The consensus logs of which one shard is a replica, and its requests to any log.
#[derive(Debug, Default)]
pub(crate) struct Consensus {
    logs: PartitionMap<Box<ConsensusLog>>,
    pub(crate) client: LogClient,
    /// Logs that have something to do in this turn.
    due: PartitionQueue,
    /// Logs that wait for a record from the disk.
    stalled: BTreeSet<PartitionId>,
    timers: Timers<PartitionId>,
    /// Whether the stored acceptor records were looked at since the start.
    has_started: bool,
    /// Tokens of corrupt records, until the layout says whether they are acceptor records.
    damaged: Vec<Token>,
    /// The stored size of the loaded result records, without those of the log that is running.
    result_bytes: usize,
    /// Like `result_bytes`, for the results that exist only in memory.
    recent_bytes: usize,
    result_limit: ResultLimit,
    next_eviction: Option<Mono>,
    pub(crate) snapshots: Snapshots,
    pub(crate) page_cache: page_cache::PageCache,
    /// The size of the pages of collections, if it is not the usual one.
    pub(crate) page_bytes: Option<usize>,
    pub(crate) replication: Option<Replication>,
    pub(crate) has_replication_news: bool,
}

impl Consensus {
    pub(crate) fn deadline(&self) -> Option<Mono> {
        // A probe is always due at once.
        let timer = self.client.stalls.due.or(self.timers.deadline());
        earliest([timer, self.next_eviction, self.client.deadline(), self.snapshots.deadline])
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.due.is_empty() || self.client.nudges.can_start()
    }

    /// Drops results from memory until those of all logs fit their limit.
    fn limit_results(&mut self, cx: &Context<'_>) {
        let mut caches: Vec<_> = self.logs.values_mut().filter_map(|it| it.results_mut()).collect();
        self.result_limit.enforce(cx, &mut caches);
        self.result_bytes = caches.iter().map(|cache| cache.bytes()).sum();
        if self.result_limit.is_unfinished() {
            self.next_eviction.get_or_insert(cx.now.mono.plus_ms(EVICTION_MS));
        }
    }

    /// Wakes the logs whose undo logs have changed.
    pub(crate) fn wake_torn(&mut self, cx: &mut Context<'_>) {
        while let Some(partition) = cx.partitions.torn.pop() {
            if log_quorums(cx, partition).is_some() {
                self.wake(partition);
            }
        }
    }

    /// Has the finisher watch the partitions whose ledgers have brought their first intent.
    pub(crate) fn watch_locked(&mut self, cx: &mut Context<'_>) {
        while let Some(partition) = cx.partitions.newly_locked.pop() {
            self.client.finisher.watch(partition, cx.now.mono);
        }
    }

    pub(crate) fn has_overdue_lock(&self, cx: &Context<'_>) -> bool {
        self.client.finisher.has_overdue_lock(cx)
    }

    /// Takes the next log that has something to do in this turn.
    pub(crate) fn take_due(&mut self) -> Option<PartitionId> {
        self.due.pop()
    }

    /// Makes every log that is led here look for a successor.
    pub(crate) fn seek_successors(&mut self) {
        self.due.extend(self.logs.keys());
    }

    pub(crate) fn is_ready_to_stop(&self) -> bool {
        self.due.is_empty() && !self.logs.values().any(|log| log.is_handing_off())
    }

    /// Whether some log has an entry with writes to a bucket that are not applied here. Such a log
    /// is nudged, because an entry whose leader has gone stays undecided until another replica
    /// leads.
    pub(crate) fn finish_writes_to(&mut self, cx: &mut Context<'_>, bucket: BucketId) -> bool {
        let mut has_writes = false;
        for (id, log) in self.logs.iter() {
            if cx.partitions.owned(id).is_some_and(|owned| log.writes_to(bucket, owned.clock())) {
                self.client.nudges.request_after_silence(id);
                has_writes = true;
            }
        }
        has_writes
    }

    /// A record has come from the disk, or a tentative write no longer hides one.
    pub(crate) fn on_fetched(&mut self) {
        self.due.extend(mem::take(&mut self.stalled));
        self.client.finisher.on_fetched();
    }

    /// The log of a partition, which runs in this turn.
    fn wake(&mut self, partition: PartitionId) -> &mut ConsensusLog {
        self.due.push(partition);
        self.logs.entry(partition).get_or_insert_default()
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        forwards: &mut Forwards,
        from: NodeId,
        mut envelope: Box<Envelope>,
    ) {
        let partition = envelope.partition;
        if let Body::Done { call, result } = envelope.body {
            return client::on_answer(cx, &mut self.client, from, call, result);
        }
        if let Body::Owner(message) = envelope.body {
            return self.client.finisher.owners.on_message(cx, from, message);
        }
        if matches!(envelope.body, Body::AskRingEpoch) {
            let body = Body::RingEpoch(cx.view.ring_epoch());
            return send_to_log(cx, from, Envelope { partition, body });
        }
        // A log that exists finds out in its run whether this shard is still a replica.
        if let Some(log) = self.logs.get_mut(partition)
            && !matches!(envelope.body, Body::Submit { .. } | Body::Resubmit { .. })
        {
            if !log.absorbs(cx, from, &envelope.body) {
                log.receive(from, cx.now.mono, envelope);
                self.due.push(partition);
            }
            return;
        }
        let is_replica = log_quorums(cx, partition).is_some();
        if let Body::Submit { call, ref mut job, .. } | Body::Resubmit { call, ref mut job, .. } =
            envelope.body
        {
            if Some(from) != cx.view.me() && !forwards.is_news(from, call) {
                return;
            }
            if !is_replica || job.task.lacks_source() {
                let result = if is_replica { Done::NeedsSource } else { Done::Elsewhere(None) };
                let body = Body::Done { call, result };
                return send_to_log(cx, from, Envelope { partition, body });
            }
        }
        if is_replica {
            self.wake(partition).receive(from, cx.now.mono, envelope);
        }
    }

    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        while let Some(partitions) = self.timers.take_fired(now) {
            self.due.extend(partitions.into_iter().filter(|&id| {
                self.logs.get_mut(id).is_some_and(|log| self.timers.rings(id, &mut log.alarm, now))
            }));
        }
        if self.next_eviction.is_some_and(|due| due <= now) {
            self.recent_bytes = self.logs.values_mut().map(|log| log.evict_recent(now)).sum();
            self.next_eviction = (self.recent_bytes > 0).then(|| now.plus_ms(EVICTION_MS));
            if self.result_limit.is_unfinished() {
                self.limit_results(cx);
            }
        }
        client::on_timer(cx, &mut self.client);
        self.client.collector.on_timer(cx);
        self.client.finisher.on_timer(cx);
        self.client.stalls.on_timer(cx);
        self.client.nudges.request_barriers(cx);
        self.snapshots.expire(cx.now.mono);
    }

    /// There is a new view: partitions may have come or gone, and leaders may be unreachable.
    pub(crate) fn on_view(&mut self, cx: &mut Context<'_>) {
        if !cx.view.has_layout() {
            return;
        }
        let has_started = mem::replace(&mut self.has_started, true);
        let with_undo = cx.partitions.iter().filter(|owned| owned.undo.length() > 0);
        cx.partitions.torn = with_undo.map(Partition::id).collect();
        let owned: Vec<_> =
            cx.partitions.iter().map(|owned| (owned.id(), owned.is_rebuilding())).collect();
        for (partition, is_rebuilding) in owned {
            let Some(quorums) = log_quorums(cx, partition) else { continue };
            if cx.table.count(partition, LEDGER_BUCKET) > 0 {
                self.client.finisher.watch(partition, cx.now.mono);
            }
            // A stored record may say that this replica must ask for its vote.
            let is_unread = !has_started && cx.table.count(partition, ACCEPTOR_BUCKET) > 0;
            if is_unread
                && quorums.recovers_guards()
                && let Some(owned) = cx.partitions.owned_mut(partition)
            {
                owned.doubt.is_total = true;
            }
            if is_rebuilding || is_unread || quorums.has_primary || quorums.target.is_some() {
                self.wake(partition).has_lost_data |= is_rebuilding;
            }
        }
        let logs = self.logs.keys();
        let gone: Vec<_> = logs.filter(|&id| log_quorums(cx, id).is_none()).collect();
        self.due.extend(gone);
        for token in mem::take(&mut self.damaged) {
            self.on_corruption(cx, token);
        }
        self.client.collector.on_news();
        client::on_view(cx, &mut self.client);
    }

    /// A record is corrupt. An acceptor record is written again, or the replica loses its vote.
    pub(crate) fn on_corruption(&mut self, cx: &Context<'_>, token: Token) {
        let Some(layout) = cx.view.layout() else { return self.damaged.push(token) };
        let partition = token.partition(layout.partitions);
        self.page_cache.forget(partition);
        if partition.tokens(layout.partitions).0 == token && log_quorums(cx, partition).is_some() {
            self.wake(partition).is_damaged = true;
        }
    }

    /// The node that probably leads a log.
    pub(crate) fn leader_of(&self, partition: PartitionId, me: Option<NodeId>) -> Option<NodeId> {
        match &self.replication {
            Some(replication) => replication.primary,
            None if self.logs.get(partition).is_some_and(|log| log.has_leader()) => me,
            None => self.client.leaders.get(partition).copied(),
        }
    }

    /// Returns a request for a quorum read, unless it has to wait for the fate of a vote.
    pub(crate) fn unless_in_doubt(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        message: Message,
    ) -> Option<Message> {
        let Route::Partition(id) = message.route() else { return Some(message) };
        let Some(owned) =
            cx.partitions.owned(id).filter(|owned| owned.doubt.holds_up(owned, &message))
        else {
            return Some(message);
        };
        sometimes!("a read waited for the fate of a vote");
        let reads = &mut self.wake(id).held_reads;
        if reads.len() < LOG_QUEUE_REQUESTS_MAX {
            reads.push(&owned.doubt, from, message, cx.now.mono);
        } else {
            refuse_message(cx, from, &message, Nack::Overloaded);
        }
        None
    }

    /// Lets a log handle its messages and do what is due. Returns the reads that it held up.
    pub(crate) fn run(
        &mut self,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        partition: PartitionId,
    ) -> Vec<(NodeId, Message)> {
        let Some(log) = self.logs.get_mut(partition) else { return Vec::new() };
        self.result_bytes -= log.result_bytes();
        self.recent_bytes -= log.recent_bytes();
        let (Some(quorums), Some(me)) = (log_quorums(cx, partition), cx.view.me()) else {
            self.close(cx, partition);
            return Vec::new();
        };
        self.client.collector.on_news();
        let mut env = Env {
            index: cx.partitions.index(partition),
            cx,
            anti_entropy,
            client: &mut self.client,
            snapshots: &mut self.snapshots,
            page_cache: &mut self.page_cache,
            other_result_bytes: self.result_bytes,
            other_recent_bytes: self.recent_bytes,
            page_bytes: self.page_bytes.unwrap_or(COLLECTION_PAGE_BYTES),
            partition,
            quorums,
            me,
            is_stalled: false,
        };
        let wake = log.advance(&mut env);
        let released =
            log.held_reads.since().map(|_| log.held_reads.release(env.owned(), env.now()));
        env.is_stalled |= log.held_reads.since().is_some();
        let replication = quorums.has_primary.then(|| log.replication(&env));
        // Nothing wakes a log when a locked key is released, so a stalled log also polls.
        let poll = env.is_stalled.then(|| env.now().plus_ms(POLL_MS));
        if poll.is_some() {
            self.stalled.insert(partition);
        }
        let (wake, now) = (earliest([wake, poll]), env.now());
        self.timers.set(partition, &mut log.alarm, wake, now);
        if log.is_used || wake.is_some() {
            self.result_bytes += log.result_bytes();
            self.recent_bytes += log.recent_bytes();
        } else {
            self.logs.remove(partition);
        }
        if self.result_limit.is_exceeded(cx) {
            self.limit_results(cx);
        }
        if self.next_eviction.is_none() && self.recent_bytes > 0 {
            self.next_eviction = Some(now.plus_ms(EVICTION_MS));
        }
        if replication.is_some() || self.replication.is_some() {
            self.publish_replication(replication);
        }
        released.unwrap_or_default()
    }

    /// Ends the log of a partition of which this shard is no longer a replica.
    #[cold]
    fn close(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        for (caller, result) in self.logs.remove(partition).expect("it was just found").close(cx) {
            let body = Body::Done { call: caller.call, result };
            send_to_log(cx, caller.node, Envelope { partition, body });
        }
        if let Some(owned) = cx.partitions.owned_mut(partition) {
            owned.doubt = Doubt::default();
        }
        self.page_cache.forget(partition);
        self.publish_replication(None);
    }

    fn publish_replication(&mut self, replication: Option<Replication>) {
        self.has_replication_news |= self.replication != replication;
        self.replication = replication;
    }
}

/// The quorums of a partition's log, if this shard is one of its replicas.
#[inline(always)]
fn log_quorums<'a>(cx: &Context<'a>, partition: PartitionId) -> Option<Quorums<'a>> {
    let (quorums, me) = (Quorums::of(cx.view, partition)?, cx.view.me()?);
    let is_member =
        quorums.current.contains(&me) || quorums.target.is_some_and(|target| target.contains(&me));
    (is_member && cx.partitions.owned(partition).is_some()).then_some(quorums)
}

#[inline(always)]
fn send_to_log(cx: &mut Context<'_>, to: NodeId, envelope: Envelope) {
    cx.send_consensus(Seq(0), to, Box::new(envelope));
}

impl ConsensusLogs for Consensus {
    fn lacks_vote(&self, partition: PartitionId) -> bool {
        self.logs.get(partition).is_some_and(|log| log.lacks_vote())
    }

    fn awaits_handover(&self, cx: &Context<'_>, partition: PartitionId) -> bool {
        let joint = log_quorums(cx, partition).filter(|quorums| quorums.target.is_some());
        joint.is_some_and(|quorums| {
            let log = self.logs.get(partition);
            !log.is_some_and(|log| log.is_handed_over(quorums.joint_epoch()))
        })
    }
}
