//! Collects the answers of several replicas to one request.
//!
//! An operation says what to send and what the answers mean. Its [`Collector`] knows who is next,
//! who has answered, when a silent replica is overdue, and whom to name in an error. The candidates
//! come from `order.rs`, and the timeouts from `patience.rs` and `pace.rs`.
//!
//! Invariants: a call keeps its position, which is its request index. A response counts only if it
//! comes from the node that was called. A node that is overdue or unreachable may still answer.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};

use super::{Context, OperationId, Patience, Responder, Work};
use crate::api::Fault;
use crate::api::deadline::Deadline;
use crate::causality::NodeId;
use crate::shard::protocol::{CallId, Message, Nack, Seq, describe_refusal, unavailable};
use crate::shard::view::{Quorum, ShardView};
use crate::time::Mono;

const NEVER: Mono = Mono(u64::MAX);

/// The calls of one request, whose answers are of type `A`. It dereferences to those calls.
#[derive(Debug)]
pub(crate) struct Collector<A = ()> {
    calls: Vec<Call<A>>,
    /// The nodes that may still be called, the next one first.
    candidates: VecDeque<NodeId>,
    deadline: Deadline,
    /// When to turn to another node, or to ask again.
    overdue_at: Mono,
    /// Whether the next call in place of a silent replica is a hedge. A read has at most one.
    may_hedge: bool,
}

/// The request to one node.
#[derive(Debug)]
pub(crate) struct Call<A> {
    pub(crate) node: NodeId,
    pub(crate) sent: Mono,
    pub(crate) state: CallState<A>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CallState<A> {
    Waiting,
    /// The node became unreachable. Its answer may still be in flight.
    Lost,
    Refused(Nack),
    Answered(A),
}

/// What a read does about an overdue replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// Ask another replica early, at the cost of the hedge budget.
    Hedge,
    /// The budget is spent or the replica is only busy, so wait for a full timeout.
    Wait,
    /// The replica has timed out, and another one is asked.
    FailOver,
}

// Whom to call.
impl<A> Collector<A> {
    /// A collector that calls these nodes in order, as they are needed.
    pub(crate) fn new(candidates: Vec<NodeId>, deadline: Deadline) -> Self {
        let (calls, candidates) = (Vec::new(), candidates.into());
        Self { calls, candidates, deadline, overdue_at: NEVER, may_hedge: true }
    }

    /// A collector that waits for all of these nodes from the start.
    pub(crate) fn of_all(
        nodes: impl IntoIterator<Item = NodeId>,
        now: Mono,
        deadline: Deadline,
    ) -> Self {
        let call = |node| Call { node, sent: now, state: CallState::Waiting };
        Self { calls: nodes.into_iter().map(call).collect(), ..Self::new(Vec::new(), deadline) }
    }

    /// Forgets all calls. The operation must make sure that their responses match no later call.
    pub(crate) fn restart(&mut self, candidates: Vec<NodeId>) {
        *self = Self { may_hedge: self.may_hedge, ..Self::new(candidates, self.deadline) };
    }

    /// Begins to wait for a node. Returns the index of the request, which the operation sends.
    pub(crate) fn call(&mut self, node: NodeId, now: Mono) -> usize {
        self.calls.push(Call { node, sent: now, state: CallState::Waiting });
        self.calls.len() - 1
    }

    /// Like `call`, for the next candidate, if there is one.
    pub(crate) fn call_next(&mut self, now: Mono) -> Option<usize> {
        self.call_next_if(now, |_| true)
    }

    /// Like `call`, for the next candidate that `fits`. Drops the candidates before that one.
    pub(crate) fn call_next_if(
        &mut self,
        now: Mono,
        fits: impl Fn(NodeId) -> bool,
    ) -> Option<usize> {
        let node = std::iter::from_fn(|| self.candidates.pop_front()).find(|&node| fits(node))?;
        Some(self.call(node, now))
    }

    /// Sends a message for each waiting call. Their request indexes begin at `first`.
    pub(crate) fn send(
        &self,
        cx: &mut Context<'_>,
        (id, first): (OperationId, usize),
        depends_on: Seq,
        message: impl Fn(CallId) -> Message,
    ) {
        for (index, node) in self.waiting() {
            cx.send(depends_on, node, message(cx.operations.call(id, first + index)));
        }
    }

    pub(crate) fn has_candidates(&self) -> bool {
        !self.candidates.is_empty()
    }

    pub(crate) fn retain_candidates(&mut self, keeps: impl Fn(NodeId) -> bool) {
        self.candidates.retain(|&node| keeps(node));
    }

    /// Adds candidates behind the others.
    pub(crate) fn add_candidates(&mut self, nodes: impl Iterator<Item = NodeId>) {
        self.candidates.extend(nodes);
    }

    /// Makes a node the next candidate, even if it was called before.
    pub(crate) fn prefer(&mut self, node: NodeId) {
        self.candidates.push_front(node);
    }
}

// Who has answered.
impl<A> Collector<A> {
    /// The call that a response belongs to.
    pub(crate) fn call_of(&mut self, by: Responder) -> Option<&mut Call<A>> {
        self.calls.get_mut(by.request_index).filter(|call| call.node == by.from)
    }

    /// Records the first response to a call. Returns `false` for any other response.
    pub(crate) fn record(&mut self, by: Responder, response: CallState<A>) -> bool {
        let Some(call) = self.call_of(by).filter(|call| call.is_open()) else { return false };
        call.state = response;
        true
    }

    /// Records a response in place of any earlier one, for questions whose answers change.
    pub(crate) fn update(&mut self, by: Responder, response: CallState<A>) {
        if let Some(call) = self.call_of(by) {
            call.state = response;
        }
    }

    /// Counts the nodes that already have what is being sent as acknowledged.
    pub(crate) fn skip(&mut self, has_it: impl Fn(NodeId) -> bool)
    where
        A: Default,
    {
        for call in self.calls.iter_mut().filter(|call| has_it(call.node)) {
            call.state = CallState::Answered(A::default());
        }
    }

    /// Stops waiting for the nodes that cannot be reached.
    pub(crate) fn lose_unreachable(&mut self, view: &ShardView) {
        for call in
            self.calls.iter_mut().filter(|call| call.is_waiting() && !view.reaches(call.node))
        {
            call.state = CallState::Lost;
        }
    }

    /// The request index of the first call to a node.
    pub(crate) fn index_of(&self, node: NodeId) -> Option<usize> {
        self.iter().position(|call| call.node == node)
    }

    /// The request index and the node of each waiting call.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (usize, NodeId)> {
        self.iter()
            .enumerate()
            .filter_map(|(index, call)| call.is_waiting().then_some((index, call.node)))
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.iter().any(Call::is_waiting)
    }

    pub(crate) fn answers(&self) -> impl Iterator<Item = &A> + Clone {
        self.iter().filter_map(Call::answer)
    }

    /// Removes all calls, and returns their answers.
    pub(crate) fn take_answers(&mut self) -> impl Iterator<Item = A> {
        let states = self.calls.drain(..).map(|call| call.state);
        states.filter_map(
            |state| if let CallState::Answered(answer) = state { Some(answer) } else { None },
        )
    }

    pub(crate) fn has_answered(&self, node: NodeId) -> bool {
        self.iter().any(|call| call.node == node && call.answer().is_some())
    }

    /// Whether a node has answered, or is expected to.
    pub(crate) fn counts_on(&self, node: NodeId) -> bool {
        self.iter().any(|call| call.node == node && (call.is_waiting() || call.answer().is_some()))
    }

    /// Why each call without an answer has none, for error messages.
    pub(crate) fn problems(&self, view: &ShardView) -> Vec<String> {
        self.iter().filter_map(|call| call.problem(view)).collect()
    }

    /// The result of `problems`, followed by the members of a quorum that could not even be called.
    pub(crate) fn problems_of(&self, view: &ShardView, quorum: Quorum<'_>) -> Vec<String> {
        self.problems(view).into_iter().chain(self.problems_of_uncalled(view, quorum)).collect()
    }

    fn problems_of_uncalled(&self, view: &ShardView, quorum: Quorum<'_>) -> Vec<String> {
        let down =
            quorum.members().filter(|&node| !view.reaches(node) && self.index_of(node).is_none());
        down.map(|node| view.unreachable(node)).collect()
    }

    /// The fault of a request that changes nothing and has missed its quorum.
    pub(crate) fn unavailable(&self, view: &ShardView, quorum: Quorum<'_>) -> Fault {
        unavailable(quorum.size(), self.answers().count(), &self.problems_of(view, quorum))
    }

    /// Like `unavailable`, for when even the waiting calls could not complete the quorum. The fault
    /// does not blame those calls.
    pub(crate) fn too_few_left(&self, view: &ShardView, quorum: Quorum<'_>) -> Fault {
        let failed =
            self.iter().filter(|call| !call.is_waiting()).filter_map(|call| call.problem(view));
        let problems: Vec<String> = failed.chain(self.problems_of_uncalled(view, quorum)).collect();
        unavailable(quorum.size(), self.answers().count(), &problems)
    }
}

// When to act.
impl<A> Collector<A> {
    /// When the operation needs its next timer event.
    pub(crate) fn wake(&self) -> Mono {
        self.overdue_at.min(self.deadline.at())
    }

    pub(crate) fn deadline(&self) -> Deadline {
        self.deadline
    }

    pub(crate) fn is_expired(&self, now: Mono) -> bool {
        self.deadline.has_passed(now)
    }

    pub(crate) fn is_overdue(&self, now: Mono) -> bool {
        now >= self.overdue_at
    }

    /// The timeout for a message that is sent now.
    pub(crate) fn left_ms(&self, now: Mono) -> u32 {
        self.deadline.left_ms_ceil(now)
    }

    /// Sets the timer, in place of any earlier one.
    pub(crate) fn wait(&mut self, cx: &Context<'_>, patience: Patience<'_>) {
        self.overdue_at = patience.ends(cx);
    }

    /// Sets the timer by the slowest of the calls for which `patience` names a timeout.
    pub(crate) fn wait_for_slowest(
        &mut self,
        cx: &Context<'_>,
        patience: impl Fn(&Call<A>) -> Option<Patience<'static>>,
    ) {
        let ends = self.iter().filter_map(patience).map(|patience| patience.ends(cx));
        self.overdue_at = ends.max().unwrap_or(NEVER);
    }

    /// Brings the timer of a new read forward to its hedge, if another replica could be asked.
    pub(crate) fn plan_hedge(&mut self, cx: &Context<'_>) {
        if self.has_candidates() {
            let ends = self.waiting().map(|(_, node)| Patience::Hedge(node).ends(cx));
            self.overdue_at = self.overdue_at.min(ends.max().unwrap_or(NEVER));
        }
    }

    pub(crate) fn forgo_hedge(&mut self) {
        self.may_hedge = false;
    }

    /// Whether load explains why a call has no answer yet. Half of the call's time is kept for
    /// another node in any case.
    pub(crate) fn awaits_busy(&self, cx: &Context<'_>, work: Work) -> bool {
        let (now, next) = (cx.now.mono, self.candidates.front().copied());
        self.iter().any(|call| {
            call.is_waiting()
                && self.deadline.is_in_first_half(call.sent, now)
                && cx.is_worth_awaiting(work, call.node, call.sent, next)
        })
    }

    /// Whether an overdue write may turn to the next replica. After half its time it always may.
    pub(crate) fn may_fail_over(&self, cx: &mut Context<'_>) -> bool {
        let now = cx.now.mono;
        let can_wait = self.last().is_some_and(|call| {
            call.is_waiting() && self.deadline.is_in_first_half(call.sent, now)
        });
        !can_wait || !self.has_candidates() || cx.latency.pace.spend_failover(now)
    }

    /// Postpones a timer that has run out.
    pub(crate) fn postpone(&mut self, cx: &Context<'_>) {
        self.overdue_at = cx.recheck_at();
    }

    /// Decides what an overdue read does. A timeout counts against each silent replica.
    pub(crate) fn on_read_overdue(&mut self, cx: &mut Context<'_>) -> Remedy {
        if std::mem::take(&mut self.may_hedge) {
            return if cx.latency.spend_hedge() { Remedy::Hedge } else { Remedy::Wait };
        }
        if self.awaits_busy(cx, Work::Read) {
            return Remedy::Wait;
        }
        for call in self.iter().filter(|call| call.is_waiting()) {
            cx.latency.record_late_read(call.node, call.sent, cx.now.mono);
        }
        Remedy::FailOver
    }

    /// Counts a timeout against the last leader of a forwarded write. Otherwise its estimate would
    /// never rise, and a slow disk would cause every write to be duplicated.
    pub(crate) fn on_write_overdue(&self, cx: &mut Context<'_>) {
        if let Some(call) = self.last().filter(|call| call.is_waiting()) {
            cx.latency.record_late_write(call.node, call.sent, cx.now.mono);
        }
    }
}

impl<A> Deref for Collector<A> {
    type Target = [Call<A>];

    fn deref(&self) -> &[Call<A>] {
        &self.calls
    }
}

impl<A> DerefMut for Collector<A> {
    fn deref_mut(&mut self) -> &mut [Call<A>] {
        &mut self.calls
    }
}

impl<A> Call<A> {
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self.state, CallState::Waiting)
    }

    /// Whether the node has neither answered nor refused.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state, CallState::Waiting | CallState::Lost)
    }

    pub(crate) fn answer(&self) -> Option<&A> {
        if let CallState::Answered(answer) = &self.state { Some(answer) } else { None }
    }

    /// Drops the answer, because the request is sent again.
    pub(crate) fn repeat(&mut self, now: Mono) {
        (self.sent, self.state) = (now, CallState::Waiting);
    }

    /// Why there is no answer, for error messages.
    pub(crate) fn problem(&self, view: &ShardView) -> Option<String> {
        let why = match self.state {
            CallState::Waiting => "did not answer in time",
            CallState::Refused(why) => describe_refusal(why),
            CallState::Lost => return Some(view.unreachable(self.node)),
            CallState::Answered(_) => return None,
        };
        Some(format!("{} {why}", view.name(self.node)))
    }
}

impl<A> CallState<A> {
    /// The state after a response that may be a refusal.
    pub(crate) fn of(refusal: Option<Nack>, answer: A) -> Self {
        refusal.map_or(Self::Answered(answer), Self::Refused)
    }
}
