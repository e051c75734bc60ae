//! The coordinator's side of the log: it finds the leader and waits for its answer.
//!
//! A request goes to the replica that led the partition last. A replica that does not lead names
//! another. Reads, and writes with an id, are sent again when the leader is silent or gone. Every
//! write of a client has an id, its own or the coordinator's. A write without an id is sent again
//! only after an answer which says that it was not applied. The client gets a refusal only if every
//! attempt was answered that way; otherwise the outcome is unknown.

mod at_once;
pub(crate) mod routing;

use std::collections::BTreeMap;

use rand::RngExt;
use smallvec::SmallVec;

use super::absent;
use super::collector::Collector;
use super::commands::RetriedSet;
use super::intents::Finisher;
use super::log::REQUEST_ROUND_TRIPS;
use super::nudges::Nudges;
use super::partition_map::PartitionMap;
use super::quorums::Quorums;
use super::stalls::Stalls;
use super::timers::{Alarm, Timers};
use crate::api::deadline::Deadline;
use crate::api::size::Size;
use crate::api::{Fault, InternalReply, Rejection, Reply};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::log_requests::{Continuation, LogRequest};
use crate::shard::calls::{Context, OperationId, Patience, Work};
use crate::shard::protocol::consensus::{Body, Done, Envelope, Job};
use crate::shard::protocol::steps::{Action, Step, StepReply};
use crate::shard::protocol::{CallId, byte};
use crate::shard::replica::Condition;
use crate::shard::view::{Quorum, ShardView};
use crate::time::{Mono, earliest};

/// Shortest pause before another attempt, once a request has been passed on twice.
const BACKOFF_MS: u64 = 20;
/// The leader gives up this much earlier, so that its refusal arrives in time.
const MARGIN_MS: u32 = 150;

/// The requests that one shard has submitted to consensus logs.
#[derive(Debug, Default)]
pub(crate) struct LogClient {
    pub(super) nudges: Nudges,
    pub(super) collector: Collector,
    pub(super) finisher: Finisher,
    pub(crate) stalls: Stalls,
    pending: BTreeMap<OperationId, Box<Submission>>,
    timers: Timers<OperationId>,
    /// The node that led each partition last, as far as this shard knows.
    pub(super) leaders: PartitionMap<NodeId>,
    /// Whether a secondary refuses writes instead of forwarding them.
    pub(crate) redirects: bool,
}

/// A request on its way through the log.
#[derive(Debug)]
struct Submission {
    id: OperationId,
    partition: PartitionId,
    job: Box<Job>,
    continuation: Continuation,
    began: Mono,
    deadline: Deadline,
    /// When the next attempt is made, or the deadline.
    alarm: Alarm,
    attempts: u16,
    /// The attempts that have no answer, and where and when they went.
    open: SmallVec<[(u16, NodeId, Mono); 1]>,
    /// Whether an attempt that is not open any more may have been applied.
    is_uncertain: bool,
    /// Whether the request may outlast the results that replicas keep for retries.
    is_prolonged: bool,
    /// Whether a replica has asked for the sources of its scripts.
    sends_sources: bool,
    /// The first attempt that was sent while an earlier one may have been applied.
    first_retry: Option<u16>,
    /// Replicas that were silent or could not lead.
    avoid: Vec<NodeId>,
    /// The replica that named the current leader. If it is named in turn, neither of them leads.
    referrer: Option<NodeId>,
    refusal: Option<Fault>,
}

impl LogClient {
    /// Makes the first attempt of each request that was submitted since the last call.
    #[inline]
    pub(crate) fn start_submitted(&mut self, cx: &mut Context<'_>) {
        while let Some(submission) = cx.submitted.pop_front().map(Submission::new) {
            submission.attempt(cx, self);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        earliest([self.timers.deadline(), self.collector.deadline(), self.finisher.deadline()])
    }

    pub(super) fn set_leader(&mut self, partition: PartitionId, node: NodeId) {
        *self.leaders.entry(partition) = Some(node);
    }

    fn wait(&mut self, submission: Box<Submission>) {
        self.pending.insert(submission.id, submission);
    }

    fn take(&mut self, id: OperationId) -> Option<Box<Submission>> {
        self.pending.remove(&id)
    }
}

pub(super) fn on_answer(
    cx: &mut Context<'_>,
    client: &mut LogClient,
    from: NodeId,
    call: CallId,
    result: Done,
) {
    let (id, attempt) = OperationId::of_call(call);
    if let Some(submission) = client.take(id) {
        submission.on_answer(cx, client, (attempt, from), result);
    }
    if client.pending.is_empty() {
        client.timers.clear();
    }
}

pub(super) fn on_timer(cx: &mut Context<'_>, client: &mut LogClient) {
    while let Some(ids) = client.timers.take_fired(cx.now.mono) {
        for id in ids {
            if let Some(waiting) = client.pending.get_mut(&id)
                && client.timers.rings(id, &mut waiting.alarm, cx.now.mono)
                && let Some(submission) = client.take(id)
            {
                submission.on_timer(cx, client);
            }
        }
    }
}

/// Stops waiting for leaders that cannot be reached any more.
pub(super) fn on_view(cx: &mut Context<'_>, client: &mut LogClient) {
    let is_cut_off = |submission: &Submission| {
        submission.open.iter().any(|&(_, node, _)| !cx.view.reaches(node))
    };
    let pending = client.pending.values();
    let ids: Vec<_> = pending
        .filter(|submission| is_cut_off(submission))
        .map(|submission| submission.id)
        .collect();
    for id in ids {
        let Some(mut submission) = client.take(id) else { continue };
        submission.open.retain(|&mut (_, node, _)| cx.view.reaches(node));
        submission.on_uncertainty(cx, client);
    }
}

impl Submission {
    fn new(request: LogRequest) -> Box<Self> {
        let LogRequest { id, partition, job, continuation, began, deadline } = request;
        Box::new(Self {
            id,
            partition,
            job,
            continuation,
            began,
            deadline,
            alarm: Alarm::default(),
            attempts: 0,
            open: SmallVec::new(),
            is_uncertain: false,
            is_prolonged: false,
            sends_sources: false,
            first_retry: None,
            avoid: Vec::new(),
            referrer: None,
            refusal: None,
        })
    }

    /// Whether a second attempt cannot apply the request twice.
    fn is_repeatable(&self) -> bool {
        !self.job.task.is_write() || self.job.id.is_some() || self.job.task.step().is_some()
    }

    fn may_be_applied(&self) -> bool {
        self.job.task.is_write() && (self.is_uncertain || !self.open.is_empty())
    }

    fn quorums<'a>(&self, view: &'a ShardView) -> Quorums<'a> {
        let quorums = Quorums::of(view, self.partition);
        quorums.expect("a request was placed by a layout")
    }

    /// Whether the client is to be sent to the primary, unless that is this node.
    fn redirects(&self, client: &LogClient, quorums: &Quorums<'_>) -> bool {
        client.redirects
            && quorums.has_primary
            && self.job.task.is_write()
            && !self.may_be_applied()
    }

    fn attempt(mut self: Box<Self>, cx: &mut Context<'_>, client: &mut LogClient) {
        let (now, quorums) = (cx.now.mono, self.quorums(cx.view));
        let is_nudge = matches!(self.continuation, Continuation::Nudged(..));
        let quorum = if is_nudge { Quorum::one } else { Quorum::majority }(quorums.current);
        if !quorum.is_reachable(cx.view) {
            let fault = too_few_voters(cx.view, quorums.current, quorum.size());
            return self.on_refusal(cx, client, fault);
        }
        let node = self.choose(cx, client, &quorums);
        let left_ms = self.deadline.left_ms(now);
        let leader_ms = left_ms.saturating_sub(self.margin_ms(cx, node, left_ms));
        if leader_ms == 0 && self.attempts > 0 && self.job.task.is_write() {
            return self.stop_attempts(cx, client);
        }
        // Once all attempts have been turned away, the next one is a first attempt again.
        self.first_retry = self.may_be_applied().then(|| self.first_retry.unwrap_or(self.attempts));
        let round_trips = &cx.latency.round_trips;
        // A large transaction keeps many leaders busy, and takeovers would only add to that.
        let busy_ms = match self.job.task.command() {
            Some(command) => Size::of_command(command).extra_ms().min(left_ms) / 2,
            None => self.job.task.step().map_or(0, |step| (step.patience_ms / 2).min(left_ms / 4)),
        };
        let retry_ms = Patience::LogLeader(&self.job).ms(cx).max(busy_ms.into())
            + REQUEST_ROUND_TRIPS * round_trips.farthest_ms(quorums.members());
        let body = self.message(cx, node, leader_ms);
        super::send_to_log(cx, node, Envelope { partition: self.partition, body });
        self.open.push((self.attempts, node, now));
        self.attempts += 1;
        // Asking another replica starts a takeover in masterless mode, so the timeout grows there.
        let doublings = if quorums.has_primary { 0 } else { (self.open.len() - 1).min(8) };
        // The only replica has not lost a request from its own node, and would do the work twice.
        let is_local = quorums.is_single() && cx.view.is_me(node);
        let again = (self.is_repeatable() && !is_local).then(|| now.plus_ms(retry_ms << doublings));
        self.wait_until(cx, client, again);
    }

    /// How much earlier a leader must give up. A refusal that did not return in time would leave
    /// the outcome unknown.
    fn margin_ms(&self, cx: &Context<'_>, leader: NodeId, left_ms: u32) -> u32 {
        let distance_ms = cx.latency.round_trips.allowance_ms(leader);
        let ms_max = if !self.open.is_empty() {
            u64::from(left_ms / 4) + 2 * distance_ms
        } else if distance_ms > 0 && self.job.task.is_write() && !self.is_uncertain {
            // The way back is no shorter for a write that has been turned away before.
            u64::from(self.deadline.left_ms(self.began) / 4)
        } else {
            u64::from(left_ms / 4)
        };
        let ms = (u64::from(MARGIN_MS) + distance_ms).min(ms_max);
        u32::try_from(ms).expect("round trips are bounded")
    }

    /// The next attempt. Between sites, a leader needs to know how long a write has waited
    /// (`leader/requests/lateness.rs`).
    #[inline]
    fn message(&self, cx: &Context<'_>, node: NodeId, left_ms: u32) -> Body {
        let call = cx.operations.call(self.id, self.attempts.into());
        let mut avoid = self.avoid.clone();
        avoid.extend(self.referrer);
        let job = self.job_for(cx.view, node);
        if self.attempts > 0 && job.task.is_write() && cx.latency.round_trips.longest_ms() > 0 {
            let waited_ms = u32::try_from(cx.now.mono.ms_since(self.began)).unwrap_or(u32::MAX);
            Body::Resubmit { call, left_ms, waited_ms, avoid, job }
        } else {
            Body::Submit { call, left_ms, avoid, job }
        }
    }

    /// The job as the next attempt sends it to a node.
    fn job_for(&self, view: &ShardView, node: NodeId) -> Box<Job> {
        let mut job = self.job.clone();
        job.is_retry |= self.may_be_applied();
        if job.task.has_script() && !self.sends_sources && !view.is_me(node) {
            job.task.omit_sources();
        }
        job
    }

    /// Whether the reply to an attempt holds for all attempts. The leader does not keep the result
    /// of a coordinator's first attempt that wrote nothing, so a retry may still write.
    ///
    /// Any other reply is dropped, and a refusal may follow. So it must show that nothing was done.
    fn is_final(&self, attempt: u16, reply: &Reply) -> bool {
        if self.first_retry.is_none_or(|retry| attempt >= retry) {
            return true;
        }
        // Likewise, only a retry of a commit looks for the result of a forgotten decision.
        if self.job.task.step().is_some_and(|step| matches!(step.action, Action::Commit { .. })) {
            let Reply::Internal(InternalReply::Step(reply)) = reply else { return true };
            return !matches!(
                **reply,
                StepReply::Conflict | StepReply::WatchFailed | StepReply::WatchForgotten
            );
        }
        !self.job.has_node_id() || reply.has_written()
    }

    /// The replica to ask. At least one can be reached.
    fn choose(&mut self, cx: &Context<'_>, client: &LogClient, quorums: &Quorums<'_>) -> NodeId {
        // A slow node has probably handed its logs off. If not, another replica names it.
        let is_slow = |node: &NodeId| cx.view.is_slow(*node) && !quorums.has_primary;
        let leader = client.leaders.get(self.partition).copied();
        // The replica that needs a log first leads it (`leader/demand.rs`). All replicas nudge at
        // the same time, and would outbid each other.
        let is_first = leader.is_none() && matches!(self.continuation, Continuation::Answer { .. });
        let me = cx.view.me().filter(|me| quorums.has_primary || is_first && !is_slow(me));
        let leader = leader.filter(|node| self.attempts > 0 || !is_slow(node));
        let is_usable = |node: &NodeId| quorums.current.contains(node) && cx.view.reaches(*node);
        if let Some(me) = me.filter(|me| is_usable(me) && self.redirects(client, quorums)) {
            return me;
        }
        if let Some(leader) = leader.filter(|node| is_usable(node) && !self.avoid.contains(node)) {
            return leader;
        }
        // After a failure the coordinators of a site try the replicas in the same order, so they
        // agree on a leader. Their own site comes first.
        let replicas = quorums.current.iter().copied();
        let near = replicas.clone().filter(|node| cx.view.is_near(*node) && !is_slow(node));
        let mut usable = leader.into_iter().chain(me).chain(near).chain(replicas).filter(is_usable);
        let fresh = usable.clone().find(|node| !self.avoid.contains(node));
        fresh.unwrap_or_else(|| {
            self.avoid.clear();
            usable.next().expect("a replica can be reached")
        })
    }

    fn wait_until(
        mut self: Box<Self>,
        cx: &Context<'_>,
        client: &mut LogClient,
        again: Option<Mono>,
    ) {
        let due = self.deadline.wake(again);
        client.timers.set(self.id, &mut self.alarm, Some(due), cx.now.mono);
        client.wait(self);
    }

    fn on_answer(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        client: &mut LogClient,
        asked: (u16, NodeId),
        result: Done,
    ) {
        let Some(position) = self.open.iter().position(|open| (open.0, open.1) == asked) else {
            return client.wait(self);
        };
        if matches!(result, Done::Reply(_)) && !self.is_prolonged {
            cx.time_answer(Work::Write, asked.1, self.open[position].2);
        }
        if !matches!(result, Done::Prolonged) {
            self.open.remove(position);
        }
        let is_latest = asked.0 + 1 == self.attempts;
        match result {
            Done::Reply(mut reply) => {
                if !self.is_final(asked.0, &reply) && self.may_be_applied() {
                    return client.wait(self);
                }
                if self.attempts > 1 {
                    self.drop_messages(cx, asked.1, &mut reply);
                }
                absent::complete_reply(&mut reply, &self.job.task, cx.view, self.partition);
                client.set_leader(self.partition, asked.1);
                client.stalls.on_reply(self.partition);
                routing::finish(self.continuation, cx, client, &self.job, *reply);
            }
            Done::Prolonged => {
                if !std::mem::replace(&mut self.is_prolonged, true) {
                    self.deadline = self.deadline.for_large_script();
                }
                self.wait_until(cx, client, None);
            }
            Done::Refused(fault) => self.on_refusal(cx, client, fault),
            Done::Unknown => self.on_uncertainty(cx, client),
            Done::Elsewhere(leader) if is_latest || self.is_prolonged && self.open.is_empty() => {
                self.on_referral(cx, client, asked.1, leader);
            }
            Done::Elsewhere(_) => client.wait(self),
            Done::NeedsSource => {
                sometimes!("a replica asked for the source of a script");
                self.sends_sources = true;
                if is_latest || self.open.is_empty() {
                    self.attempt_in_time(cx, client);
                } else {
                    client.wait(self);
                }
            }
        }
    }

    /// Drops the messages in the result of an earlier attempt. If another leader may have run that
    /// attempt, subscribers must learn that they may have missed them.
    #[cold]
    fn drop_messages(&self, cx: &mut Context<'_>, leader: NodeId, reply: &mut Reply) {
        let is_repeated_commit = self.job.task.step().is_some_and(|it| !it.messages.is_empty())
            && matches!(reply, Reply::Internal(InternalReply::Step(step))
                if matches!(**step, StepReply::Done(_) | StepReply::FirstResult(_)));
        let has_other_leader = self.is_uncertain || self.open.iter().any(|open| open.1 != leader);
        if self.job.take_messages(reply).is_some() || is_repeated_commit {
            *cx.has_dropped_messages |= has_other_leader;
        }
    }

    fn on_referral(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        client: &mut LogClient,
        from: NodeId,
        leader: Option<NodeId>,
    ) {
        let quorums = self.quorums(cx.view);
        match leader {
            Some(node)
                if Some(node) != cx.view.me()
                    && cx.view.reaches(node)
                    && self.redirects(client, &quorums) =>
            {
                let fault = not_primary(cx.view, node);
                return self.on_refusal(cx, client, fault);
            }
            Some(node) if cx.view.reaches(node) => {
                self.avoid.retain(|&other| other != node);
                self.referrer = Some(from);
                client.set_leader(self.partition, node);
            }
            Some(node) => {
                self.avoid.push(node);
                if planted(Bug::CutOffLeaderKept) {
                    self.avoid.pop();
                }
                client.set_leader(self.partition, from);
            }
            None => self.avoid.push(from),
        }
        self.avoid.sort_unstable();
        self.avoid.dedup();
        self.retry(cx, client);
    }

    /// An attempt may have been applied, and no answer will say so.
    fn on_uncertainty(mut self: Box<Self>, cx: &mut Context<'_>, client: &mut LogClient) {
        self.is_uncertain = true;
        if self.is_repeatable() { self.retry(cx, client) } else { self.give_up(cx, client) }
    }

    fn on_refusal(mut self: Box<Self>, cx: &mut Context<'_>, client: &mut LogClient, fault: Fault) {
        self.refusal = Some(fault);
        if self.open.is_empty() {
            self.give_up(cx, client);
        } else {
            self.wait_until(cx, client, None);
        }
    }

    fn retry(self: Box<Self>, cx: &mut Context<'_>, client: &mut LogClient) {
        if self.attempts < 3 {
            return self.attempt_in_time(cx, client);
        }
        let task = &self.job.task;
        let of_step = || Size::of_bytes(task.step().map_or(0, Step::bytes));
        let size = task.command().map_or_else(of_step, Size::of_command);
        let pause_ms = cx.random.random_range(BACKOFF_MS..3 * BACKOFF_MS) + size.repeat_pause_ms();
        self.wait_until(cx, client, Some(cx.now.mono.plus_ms(pause_ms)));
    }

    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>, client: &mut LogClient) {
        if let Some(&(attempt, node, sent)) = self.open.last()
            && attempt + 1 == self.attempts
        {
            if !self.deadline.has_passed(cx.now.mono) && cx.is_busy(Work::Write, node, sent) {
                return self.wait_until(cx, client, Some(cx.recheck_at()));
            }
            // A retried SET has probably waited for the same node before.
            let moves_on = self.open.len() > 1
                || self.quorums(cx.view).has_primary
                || RetriedSet::is(cx.view, &self.job);
            if moves_on && !self.avoid.contains(&node) {
                self.avoid.push(node);
            }
        }
        self.attempt_in_time(cx, client);
    }

    /// An attempt that is made too late could not be answered, and would leave the outcome unknown.
    fn attempt_in_time(self: Box<Self>, cx: &mut Context<'_>, client: &mut LogClient) {
        let now = cx.now.mono;
        if u64::from(self.deadline.left_ms(now)) > BACKOFF_MS
            && !(self.is_prolonged && self.may_be_applied())
        {
            self.attempt(cx, client);
        } else {
            self.stop_attempts(cx, client);
        }
    }

    /// Waits for the attempts that are open, and makes no other.
    fn stop_attempts(self: Box<Self>, cx: &mut Context<'_>, client: &mut LogClient) {
        if !self.deadline.has_passed(cx.now.mono) && !self.open.is_empty() {
            self.wait_until(cx, client, None);
        } else {
            self.give_up(cx, client);
        }
    }

    /// Keeps the next request from spending its time on the same silent replica.
    fn pass_over_silent(&self, client: &mut LogClient, quorums: &Quorums<'_>) {
        let mut asked = self.open.iter().map(|&(_, node, _)| node);
        let Some(silent) = asked.next() else { return };
        if client.leaders.get(self.partition).is_none_or(|&leader| leader == silent) {
            match asked.find(|&node| node != silent).filter(|_| !quorums.has_primary) {
                Some(next) => client.set_leader(self.partition, next),
                None => _ = client.leaders.remove(self.partition),
            }
        }
    }

    fn give_up(self: Box<Self>, cx: &mut Context<'_>, client: &mut LogClient) {
        let quorums = self.quorums(cx.view);
        self.pass_over_silent(client, &quorums);
        let is_unanswered = self.is_uncertain || !self.open.is_empty();
        let mut needs_nudge = is_unanswered
            && !quorums.has_primary
            && !matches!(self.continuation, Continuation::Nudged(..) | Continuation::Probed(_))
            && Quorum::majority(quorums.current).is_reachable(cx.view);
        if planted(Bug::LogSlotLeftPending) {
            needs_nudge = false;
        }
        if needs_nudge {
            client.nudges.request_after_silence(self.partition);
        }
        let leader = if quorums.has_primary { "primary" } else { "leader of its partition" };
        let full = quorums.members().find(|&node| {
            cx.latency.is_full(node, cx.now.mono)
                || cx.view.is_me(node) && cx.is(Condition::DiskFull)
        });
        let cause = full
            .map(|node| format!(", and {} has a full disk", cx.view.name(node)))
            .unwrap_or_default();
        let fault = if self.may_be_applied() {
            sometimes!("the outcome of a write through the log was unknown");
            let request_id = self.job.id.unwrap_or_else(|| cx.new_request_id());
            let detail = format!("the {leader} did not confirm it in time{cause}");
            Fault::OutcomeUnknown { request_id, detail }
        } else {
            self.refusal.unwrap_or_else(|| {
                let detail =
                    format!("no {leader} answered in time{cause}; nothing was applied; retry");
                Fault::Unavailable { needed: byte(quorums.majority()), answered: 0, detail }
            })
        };
        client.stalls.on_fault(self.partition, &fault);
        routing::fail(self.continuation, cx, client, fault);
    }
}

fn not_primary(view: &ShardView, node: NodeId) -> Fault {
    let member = view.get().and_then(|view| view.members.get(&node));
    let client_addr = member.map(|member| member.client_addr.clone()).unwrap_or_default();
    Rejection::NotPrimary { primary: view.name(node), client_addr }.into()
}

/// Unlike the refusal of a plain request, this one does not suggest a lower consistency level.
fn too_few_voters(view: &ShardView, voters: &[NodeId], needed: usize) -> Fault {
    let unreachable = voters.iter().filter(|&&node| !view.reaches(node));
    let problems: Vec<String> = unreachable.map(|&node| view.unreachable(node)).collect();
    let detail =
        format!("{}; this request needs a majority; nothing was applied", problems.join(", "));
    Fault::Unavailable {
        needed: byte(needed),
        answered: byte(voters.len() - problems.len()),
        detail,
    }
}
