//! The coordinator's side of the log: it finds the leader and waits for its answer.
//!
//! A request goes to the replica that led the partition last. One that does not lead names another.
//! Reads, and writes with an id, are sent again when the leader is silent or gone. From feature
//! level 3 on every write has an id, the client's or the coordinator's. One without is sent again
//! only after an answer which says that it was not applied. The client gets a refusal only if every
//! attempt was answered so; otherwise the outcome is unknown.

mod routing;

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;

use super::message::{Body, Done, Envelope, Job, Task};
use super::quorums::Quorums;
use super::results::has_written;
use crate::api::{Fault, Rejection, Reply};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::shard::coordinator::{byte, rest_ms};
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::CallId;
use crate::shard::{Shard, StepContext, Table};
use crate::time::Mono;
use routing::Then;

/// Time after which a silent leader is asked again, in milliseconds.
const PATIENCE_MS: u64 = 250;
/// The same for a write whose client did not ask for retries by giving an id. It is longer, because
/// a retry adds work for a leader that may only be busy.
const UNNAMED_PATIENCE_MS: u64 = 500;
/// The same for a script. It outlasts any script, which so never runs on a second node meanwhile.
const SCRIPT_PATIENCE_MS: u64 = 1_500;
/// Shortest pause before another attempt, once a request has been passed on twice.
const BACKOFF_MS: u64 = 20;
/// The leader gives up this much earlier, so that its refusal arrives in time.
const MARGIN_MS: u32 = 150;

#[derive(Debug, Default)]
pub(super) struct Client {
    pending: BTreeMap<OperationId, Box<Submission>>,
    timers: BTreeSet<(Mono, OperationId)>,
    /// The node that led each partition last, as far as this shard knows.
    leaders: BTreeMap<PartitionId, NodeId>,
    /// Whether a secondary refuses writes instead of forwarding them.
    pub(super) redirects: bool,
}

/// A request on its way through the log.
#[derive(Debug)]
struct Submission {
    id: OperationId,
    partition: PartitionId,
    job: Job,
    then: Then,
    deadline: Mono,
    /// When the next attempt is made, or the deadline.
    wake: Mono,
    attempts: u16,
    /// The attempts that have no answer, and where they went.
    open: Vec<(u16, NodeId)>,
    /// Whether an attempt that is not open any more may have been applied.
    is_uncertain: bool,
    /// The first attempt that was sent while an earlier one may have been applied.
    first_retry: Option<u16>,
    /// Replicas that were silent or could not lead.
    avoid: Vec<NodeId>,
    /// The replica that named the current leader. If it is named in turn, neither of them leads.
    referrer: Option<NodeId>,
    refusal: Option<Fault>,
}

impl Client {
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.timers.first().map(|&(at, _)| at)
    }

    pub(super) fn note_leader(&mut self, partition: PartitionId, node: NodeId) {
        self.leaders.insert(partition, node);
    }

    fn wait(&mut self, submission: Box<Submission>) {
        self.timers.insert((submission.wake, submission.id));
        self.pending.insert(submission.id, submission);
    }

    fn take(&mut self, id: OperationId) -> Option<Box<Submission>> {
        let submission = self.pending.remove(&id)?;
        self.timers.remove(&(submission.wake, id));
        Some(submission)
    }
}

impl Shard {
    /// Sends a request to the leader of a partition.
    fn submit<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        (partition, left_ms): (PartitionId, u32),
        job: Job,
        then: Then,
    ) {
        let deadline = step.now.mono.plus_ms(left_ms.into());
        let submission = Box::new(Submission {
            id: self.operations.open(),
            partition,
            job,
            then,
            deadline,
            wake: deadline,
            attempts: 0,
            open: Vec::new(),
            is_uncertain: false,
            first_retry: None,
            avoid: Vec::new(),
            referrer: None,
            refusal: None,
        });
        submission.attempt(self, step);
    }

    pub(super) fn on_log_answer<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        call: CallId,
        result: Done,
    ) {
        let (id, attempt) = OperationId::of_call(call);
        if let Some(submission) = self.consensus.client.take(id) {
            submission.on_answer(self, step, (attempt, from), result);
        }
    }

    pub(super) fn retry_log_requests<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        while let Some(&(at, id)) = self.consensus.client.timers.first()
            && at <= step.now.mono
        {
            let submission = self.consensus.client.take(id).expect("a timer has its request");
            submission.on_timer(self, step);
        }
    }

    /// Stops waiting for leaders that cannot be reached any more.
    pub(super) fn reroute_log_requests<T: Table>(&mut self, step: &mut StepContext<'_, T>) {
        let is_cut_off = |it: &Submission| it.open.iter().any(|&(_, node)| !self.reaches(node));
        let pending = self.consensus.client.pending.values();
        let ids: Vec<_> = pending.filter(|it| is_cut_off(it)).map(|it| it.id).collect();
        for id in ids {
            let Some(mut submission) = self.consensus.client.take(id) else { continue };
            submission.open.retain(|&(_, node)| self.reaches(node));
            submission.on_uncertainty(self, step);
        }
    }
}

impl Submission {
    /// Whether a second attempt cannot apply it twice.
    fn is_repeatable(&self) -> bool {
        !self.job.task.is_write() || self.job.id.is_some()
    }

    fn may_be_applied(&self) -> bool {
        self.job.task.is_write() && (self.is_uncertain || !self.open.is_empty())
    }

    fn quorums(&self, shard: &Shard) -> Quorums {
        let quorums = shard.layout().and_then(|layout| Quorums::of(layout, self.partition));
        quorums.expect("a request was placed by a layout")
    }

    /// Whether the client is to be sent to the primary, unless that is this node.
    fn redirects(&self, shard: &Shard, quorums: &Quorums) -> bool {
        shard.consensus.client.redirects
            && quorums.has_primary
            && self.job.task.is_write()
            && !self.may_be_applied()
    }

    fn attempt<T: Table>(mut self: Box<Self>, shard: &mut Shard, step: &mut StepContext<'_, T>) {
        let (now, quorums) = (step.now.mono, self.quorums(shard));
        let needed = if matches!(self.then, Then::Nothing) { 1 } else { quorums.majority() };
        if let Err(fault) = shard.check_reach(&quorums.current, needed) {
            return self.on_refusal(shard, step, without_level_advice(fault));
        }
        let node = self.choose(shard, &quorums);
        let left_ms = rest_ms(now, self.deadline);
        if self.may_be_applied() {
            self.first_retry.get_or_insert(self.attempts);
        }
        let body = Body::Submit {
            call: shard.operations.call(self.id, self.attempts.into()),
            left_ms: left_ms - MARGIN_MS.min(left_ms / 4),
            avoid: self.avoid.iter().copied().chain(self.referrer).collect(),
            job: Job { is_retry: self.job.is_retry || self.may_be_applied(), ..self.job.clone() },
        };
        shard.send_to_log(step, node, Envelope { partition: self.partition, body });
        self.open.push((self.attempts, node));
        self.attempts += 1;
        // Asking another replica starts a takeover in masterless mode, so patience grows there.
        let doublings = if quorums.has_primary { 0 } else { (self.open.len() - 1).min(8) };
        let again = self.is_repeatable().then(|| now.plus_ms(self.patience_ms() << doublings));
        self.wait_until(shard, again);
    }

    fn patience_ms(&self) -> u64 {
        if self.job.task.has_script() {
            SCRIPT_PATIENCE_MS
        } else if self.job.has_node_id() {
            UNNAMED_PATIENCE_MS
        } else {
            PATIENCE_MS
        }
    }

    /// Whether the reply to an attempt holds for all attempts. The leader does not keep the result
    /// of a coordinator's first attempt that wrote nothing, so a retry may still write.
    fn is_final(&self, attempt: u16, reply: &Reply) -> bool {
        let is_overtaken = self.first_retry.is_some_and(|retry| attempt < retry);
        !is_overtaken || !self.job.has_node_id() || has_written(reply)
    }

    /// The replica to ask. At least one can be reached.
    fn choose(&mut self, shard: &Shard, quorums: &Quorums) -> NodeId {
        let me = shard.me().filter(|_| quorums.has_primary);
        let leader = shard.consensus.client.leaders.get(&self.partition).copied();
        let is_usable = |node: &NodeId| quorums.current.contains(node) && shard.reaches(*node);
        if let Some(me) = me.filter(|me| is_usable(me) && self.redirects(shard, quorums)) {
            return me;
        }
        // Every coordinator tries the replicas in the same order, so they agree on a leader.
        let mut usable =
            leader.into_iter().chain(me).chain(quorums.current.iter().copied()).filter(is_usable);
        let fresh = usable.clone().find(|node| !self.avoid.contains(node));
        fresh.unwrap_or_else(|| {
            self.avoid.clear();
            usable.next().expect("a replica can be reached")
        })
    }

    fn wait_until(mut self: Box<Self>, shard: &mut Shard, again: Option<Mono>) {
        self.wake = again.map_or(self.deadline, |again| again.min(self.deadline));
        shard.consensus.client.wait(self);
    }

    fn on_answer<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        asked: (u16, NodeId),
        result: Done,
    ) {
        let Some(position) = self.open.iter().position(|open| *open == asked) else {
            return shard.consensus.client.wait(self);
        };
        self.open.remove(position);
        let is_latest = asked.0 + 1 == self.attempts;
        match result {
            Done::Reply(reply) if !self.is_final(asked.0, &reply) && self.may_be_applied() => {
                shard.consensus.client.wait(self);
            }
            Done::Reply(reply) => {
                shard.consensus.client.note_leader(self.partition, asked.1);
                self.then.finish(shard, step, &self.job, *reply);
            }
            Done::Refused(fault) => self.on_refusal(shard, step, fault),
            Done::Unknown => self.on_uncertainty(shard, step),
            Done::Elsewhere(leader) if is_latest => self.on_referral(shard, step, asked.1, leader),
            Done::Elsewhere(_) => shard.consensus.client.wait(self),
        }
    }

    fn on_referral<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        leader: Option<NodeId>,
    ) {
        let quorums = self.quorums(shard);
        match leader {
            Some(node)
                if Some(node) != shard.me()
                    && shard.reaches(node)
                    && self.redirects(shard, &quorums) =>
            {
                let fault = not_primary(shard, node);
                return self.on_refusal(shard, step, fault);
            }
            Some(node) if shard.reaches(node) => {
                self.avoid.retain(|&other| other != node);
                self.referrer = Some(from);
                shard.consensus.client.note_leader(self.partition, node);
            }
            Some(node) => {
                self.avoid.push(node);
                shard.consensus.client.note_leader(self.partition, from);
            }
            None => self.avoid.push(from),
        }
        self.avoid.sort_unstable();
        self.avoid.dedup();
        self.try_again(shard, step);
    }

    /// An attempt may have been applied, and no answer will say so.
    fn on_uncertainty<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) {
        self.is_uncertain = true;
        if self.is_repeatable() { self.try_again(shard, step) } else { self.give_up(shard, step) }
    }

    fn on_refusal<T: Table>(
        mut self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        fault: Fault,
    ) {
        self.refusal = Some(fault);
        if self.open.is_empty() { self.give_up(shard, step) } else { self.wait_until(shard, None) }
    }

    fn try_again<T: Table>(self: Box<Self>, shard: &mut Shard, step: &mut StepContext<'_, T>) {
        if self.attempts < 3 {
            return self.attempt_in_time(shard, step);
        }
        let pause_ms = shard.random.random_range(BACKOFF_MS..3 * BACKOFF_MS);
        self.wait_until(shard, Some(step.now.mono.plus_ms(pause_ms)));
    }

    fn on_timer<T: Table>(mut self: Box<Self>, shard: &mut Shard, step: &mut StepContext<'_, T>) {
        if let Some(&(attempt, node)) = self.open.last()
            && attempt + 1 == self.attempts
            && (self.open.len() > 1 || self.quorums(shard).has_primary)
            && !self.avoid.contains(&node)
        {
            self.avoid.push(node);
        }
        self.attempt_in_time(shard, step);
    }

    /// An attempt that is made too late could not be answered, and would leave the outcome unknown.
    fn attempt_in_time<T: Table>(
        self: Box<Self>,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) {
        let now = step.now.mono;
        if self.deadline.ms_since(now) > BACKOFF_MS {
            self.attempt(shard, step);
        } else if now < self.deadline && !self.open.is_empty() {
            self.wait_until(shard, None);
        } else {
            self.give_up(shard, step);
        }
    }

    fn give_up<T: Table>(self: Box<Self>, shard: &mut Shard, step: &mut StepContext<'_, T>) {
        if !self.open.is_empty() {
            shard.consensus.client.leaders.remove(&self.partition);
        }
        let quorums = self.quorums(shard);
        let is_unanswered = self.is_uncertain || !self.open.is_empty();
        if is_unanswered
            && !quorums.has_primary
            && !matches!(self.then, Then::Nothing)
            && !planted(ExtraBug::LogSlotLeftPending)
            && shard.check_reach(&quorums.current, quorums.majority()).is_ok()
        {
            shard.consensus.nudges.request_after_silence(self.partition);
        }
        let leader = if quorums.has_primary { "primary" } else { "leader of its partition" };
        let fault = if self.may_be_applied() {
            sometimes!("the outcome of a write through the log was unknown");
            let request_id = self.job.id.unwrap_or_else(|| shard.new_request_id(step.now));
            let detail = format!("the {leader} did not confirm it in time");
            Fault::OutcomeUnknown { request_id, detail }
        } else {
            self.refusal.unwrap_or_else(|| {
                let detail = format!("no {leader} answered in time; nothing was applied; retry");
                Fault::Unavailable { needed: byte(quorums.majority()), answered: 0, detail }
            })
        };
        self.then.fail(shard, step, fault);
    }
}

impl Job {
    /// A job that is no client's command.
    fn internal(task: Task, copies: u8) -> Self {
        Self { task, id: None, is_retry: false, previous: false, has_session: false, copies }
    }
}

fn not_primary(shard: &Shard, node: NodeId) -> Fault {
    let member = shard.view.as_ref().and_then(|view| view.members.get(&node));
    let client_addr = member.map(|member| member.client_addr.clone()).unwrap_or_default();
    Rejection::NotPrimary { primary: shard.name(node), client_addr }.into()
}

/// A lower consistency level does not help a request that needs the log.
fn without_level_advice(mut fault: Fault) -> Fault {
    if let Fault::Unavailable { detail, .. } = &mut fault
        && let Some((troubles, _)) = detail.split_once("; ")
    {
        *detail = format!("{troubles}; this request needs a majority; nothing was applied");
    }
    fault
}
