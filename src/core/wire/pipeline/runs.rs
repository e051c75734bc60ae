//! Runs: calls that wait only for each other, sent as one request.
//!
//! The calls keep their requests and their places in the queues of the locks. So after a refusal,
//! which has applied nothing, they go on as if the run had never been tried, and each meets its own
//! limits and gets its own error.
//!
//! Because a run is applied or refused as a whole, the leader never has to undo one of its calls.
//!
//! The calls of a run start together, and the time that they waited before does not count. A run
//! has no more scripts than the throttle has seen to finish quickly. If they turn out slower, the
//! leader refuses the run after one turn's work, so a slow script runs alone with its own timeout.
//!
//! If the outcome of a run is unknown, so is that of every write in it, under one request id.
//!
//! A run of ordered calls may span partitions. It takes one of three forms:
//!
//! * `SET`s are one plain write (`sets.rs`), if they are the whole run or a long part of it.
//! * Other Redis commands on keys are one transaction, except for those with `WATCH`.
//! * If a call is of newline-JSON, or has a request id or a session, the run carries a request for
//!   each call (`shard/features/spanning/run.rs`). Such a run has no scripts. A write with a
//!   context token or `if_match`, and a `SET` with a request id, run alone.
//!
//! At `strict`, a transaction neither begins nor ends with plain reads, which are cheaper in a
//! group (`reads.rs`).
//!
//! A run of other calls stays in one partition. It is either `SET`s of one key, or begins with a
//! command that uses the log anyway. Then it may contain:
//!
//! * writes of collections, integer counters, and `MULTI` without `WATCH`;
//! * scripts of users without a scope, until such a run of that connection is aborted, as by an
//!   undeclared key;
//! * `DEL` and `EXPIRE` of one key without options, and reads of one key. Like the `SET`s, these
//!   need a majority level and all replicas reachable, without sites, kept siblings or a merge
//!   rule.
//!
//! It never contains a command with a request id, a session or a convergent bucket. Scripts that
//! declare keys of several partitions form runs of their own, which may use any key.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::reads::Grouping;
use super::{Entry, Pipeline, behind_unknown_write};
use crate::api::transaction::Impact;
use crate::api::{Command, Fault, InternalReply, Op, Outcome, Rejection, Reply, Request, Rerun};
use crate::cluster::View;
use crate::limits::{CONNECTION_REQUESTS_MAX, GROUP_KEYS_MAX, RUN_BYTES_MAX, RUN_COMMANDS_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::transaction::Builder;
use crate::redis::{Evaluated, Value};
use crate::shard::Order;
use crate::wire::call::sharing::{Role, Share, Target};
use crate::wire::call::{Call, reply_bytes};

/// After a run has passed a limit, its calls try runs that are so many times shorter.
const SHRINKING: usize = 4;
/// The most scripts in a run of scripts across partitions: half of their first window.
const SPANNING_SCRIPTS_MAX: u64 = 16;
/// So many `SET`s are worth a request of their own, also if a transaction must follow.
const LONG_SETS: usize = 16;

#[derive(Debug)]
pub(super) struct Run {
    /// In ascending order.
    pub(super) members: Vec<(u64, Role)>,
    pub(super) form: Form,
}

/// How a run is sent.
#[derive(Debug)]
pub(super) enum Form {
    /// As a plain write. These are the answers to its `GET`s.
    Sets(Vec<Bytes>),
    /// As one Redis transaction.
    Statements,
    /// With a request for each call.
    Requests,
}

/// The most scripts in a run since one has taken too long, in sixteenths. It recovers slowly,
/// because each such run is wasted work.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScriptLimit(u64);

impl ScriptLimit {
    pub(super) const NONE: Self = Self(u64::MAX);
    const SCALE: u64 = 16;

    fn below(run: &[(u64, Role)]) -> Self {
        let scripts = run.iter().filter(|(_, role)| *role == Role::Script).count() / SHRINKING;
        Self(u64::try_from(scripts).expect("a run is short") * Self::SCALE)
    }

    fn for_next_run(&mut self) -> u64 {
        self.0 = self.0.saturating_add(1 + self.0 / (2 * Self::SCALE));
        self.0 / Self::SCALE
    }
}

impl Pipeline {
    /// Whether the only request to submit is one that the next call may join in a run. Calls
    /// that have already arrived should then be pushed first, which saves a commit.
    pub fn may_extend_run(&self) -> bool {
        let (Some(&first), 1) = (self.runnable.front(), self.runnable.len()) else { return false };
        let (head, last) = (self.peek(first), self.calls.back());
        if head.is_ordered() {
            return head.is_unsent()
                && self.queue.back().is_some_and(|&last| self.peek(last).is_ordered())
                && self.calls.len() < CONNECTION_REQUESTS_MAX
                && self.held_bytes < RUN_BYTES_MAX;
        }
        let writes = head
            .call
            .transaction()
            .is_some_and(|it| it.impact != Impact::Reads && !it.has_script && it.wait.is_none());
        writes
            && first == self.first
            && (self.calls.len() == 1 || last.is_some_and(|it| it.share.is_some()))
            && self.calls.len() < RUN_COMMANDS_MAX
            && self.held_bytes < RUN_BYTES_MAX
    }

    /// Lets the only call begin a run if it has not been submitted, now that another waits for it.
    pub(super) fn share_first(&mut self, view: &View) {
        if self.calls.len() == 1 && self.may_extend_run() {
            let first = self.entry(self.first);
            first.share = first.call.share(view, first.order);
        }
    }

    /// The request of the run that begins with a runnable call. `None` if it must run alone.
    pub(super) fn start_run(&mut self, first: u64, scripts_max: u64) -> Option<Box<Request>> {
        let share = self.entry(first).share?;
        let mut run = self.chain_from(first, share, scripts_max);
        let sets = (share.role == Role::Set).then(|| self.sets_from(first, share));
        let sets = sets.filter(|it| it.members.len() >= run.members.len().clamp(2, LONG_SETS));
        let request;
        if let Some(sets) = sets {
            sometimes!("pipelined SETs were one plain write");
            (run, request) = sets.into_run();
        } else if run.members.len() >= 2 {
            request = self.transaction_of(&run, share.target);
        } else {
            return None;
        }
        for &(number, _) in &run.members {
            self.entry(number).is_in_run = true;
        }
        self.runs.insert(first, run);
        Some(Box::new(request))
    }

    fn transaction_of(&self, run: &Run, target: Target) -> Request {
        let Target { bucket, level, numbers: [r, w], chosen_timeout_ms, .. } = target;
        let mut transaction = Builder::new(bucket).into_single(usize::MAX);
        let calls = run.members.iter().map(|&(number, _)| &self.peek(number).call);
        if matches!(run.form, Form::Requests) {
            transaction.keys.extend(calls.clone().flat_map(Call::shared_keys).cloned());
            transaction.requests = calls.map(|call| call.member_request(bucket)).collect();
            transaction.impact = Impact::Adds;
        } else {
            calls.for_each(|call| call.add_to(&mut transaction));
        }
        transaction.keys.sort_unstable();
        transaction.keys.dedup();
        let mut request =
            Request::new(Op::Conditional(Box::new(Command::Transaction(transaction))));
        request.set_timeout(chosen_timeout_ms, request.left_ms);
        let (by_policy, level) = (level.is_none(), level.unwrap_or_default());
        Request { level, by_policy, r, w, context: false, ..request }
    }

    /// A call and those that wait only for it and for each other, as far as they fit into a
    /// transaction.
    fn chain_from(&mut self, first: u64, terms: Share, scripts_max: u64) -> Run {
        let (order, needs_pages) = {
            let head = self.peek(first);
            (head.order, head.grouping == Grouping::NeedsPages)
        };
        let scripts_max = match order {
            Order::ByKey if terms.target.partition.is_none() => SPANNING_SCRIPTS_MAX,
            Order::Strict => scripts_max.max(SPANNING_SCRIPTS_MAX),
            Order::ByKey | Order::Logged => scripts_max,
        };
        let scripts_max = scripts_max.min(self.script_limit.for_next_run());
        let is_long = order != Order::ByKey && terms.target.bucket.is_single_partition();
        let commands_max =
            terms.commands_max.min(if is_long { usize::MAX } else { RUN_COMMANDS_MAX });
        let mut run = Run { members: Vec::new(), form: Form::Statements };
        if terms.role.is_plain_read() && order != Order::Logged && !needs_pages {
            return run;
        }
        let fits = |share: Share| {
            share.target == terms.target
                && (share.role != Role::Script || self.scripts_share)
                && (share.role != Role::PageRead || needs_pages)
                && (share.role != Role::Set || order != Order::ByKey)
        };
        let (mut commands, mut bytes, mut scripts, mut keys) = (0, 0, 0, 0);
        let (mut ids, mut are_members) = (BTreeSet::new(), true);
        self.visit_chain(
            first,
            |entry| entry.share.is_some_and(fits),
            |number, Entry { call, share, .. }| {
                let Some(share) = share else { return false };
                commands += call.transaction().map_or(1, |it| it.statements.len());
                bytes += call.requests().iter().map(|it| it.op.bytes()).sum::<usize>();
                scripts += u64::from(share.role == Role::Script);
                keys += call.shared_keys().count();
                are_members &= call.may_be_member();
                let has_requests = share.needs_own_request || matches!(run.form, Form::Requests);
                let id = call.requests().first().and_then(|request| request.request_id);
                let has_room = commands <= commands_max
                    && scripts <= scripts_max
                    && bytes <= RUN_BYTES_MAX
                    && keys <= GROUP_KEYS_MAX
                    && (are_members || !has_requests)
                    && id.is_none_or(|id| ids.insert(id));
                if has_room {
                    run.members.push((number, share.role));
                    run.form = if has_requests { Form::Requests } else { Form::Statements };
                }
                has_room
            },
        );
        if order == Order::Strict && !needs_pages {
            while run.members.pop_if(|(_, role)| role.is_plain_read()).is_some() {}
        }
        run
    }

    /// Takes the reply to the run that begins with this call.
    pub(super) fn end_run(&mut self, first: u64, reply: Reply) {
        let Run { members: run, form } =
            self.runs.remove(&first).expect("a run is sent under its first call");
        if let Reply::Fault(fault) = reply {
            if fault.outcome() == Outcome::Refused || planted(Bug::UnknownRunRepeated) {
                self.dissolve(&run, &fault);
                return self.make_runnable(first);
            }
            return self.end_unknown(&run, &fault);
        }
        sometimes!("pipelined commands shared a commit");
        let (result, written) = match (form, reply) {
            (Form::Sets(values), reply) => return self.end_sets(&run, values, reply),
            (_, Reply::Internal(InternalReply::Run(replies))) => {
                return self.end_requests(&run, replies);
            }
            (_, Reply::Evaluated { result, written }) => (result, written),
            _ => unreachable!("a transaction is answered by its result or a fault"),
        };
        let Value::Array(values) = result.value else { unreachable!("a run has several results") };
        let (mut values, mut traces) = (values.into_iter(), result.trace.into_iter());
        for (number, _) in run {
            let block = self.peek(number).call.transaction().filter(|it| it.is_block);
            let value = match block {
                Some(block) => Value::Array(values.by_ref().take(block.statements.len()).collect()),
                None => values.next().expect("each command has a result"),
            };
            let mut result = Box::new(Evaluated::of(value));
            if !traces.as_slice().is_empty() {
                let commands = block.map_or(1, |block| block.statements.len());
                result.trace = traces.by_ref().take(commands).collect();
            }
            self.end_member(number, Reply::Evaluated { result, written: written.clone() });
        }
    }

    fn end_unknown(&mut self, run: &[(u64, Role)], fault: &Fault) {
        for &(number, _) in run {
            let entry = self.entry(number);
            let request = entry.call.requests().first().expect("it has not been sent");
            entry.is_unknown = request.op.is_write();
            let mut fault = if entry.is_unknown { fault.clone() } else { behind_unknown_write() };
            if let Fault::OutcomeUnknown { request_id, .. } = &mut fault {
                *request_id = request.request_id.unwrap_or(*request_id);
            }
            self.end_member(number, Reply::Fault(fault));
        }
    }

    /// Ends the calls that have a reply. The others go on in shorter runs, or alone.
    fn end_requests(&mut self, run: &[(u64, Role)], replies: Vec<Reply>) {
        let commands_max =
            if replies.is_empty() { run.len() / SHRINKING } else { 2 * replies.len() };
        for &(number, _) in run.iter().skip(replies.len()) {
            let entry = self.entry(number);
            entry.is_in_run = false;
            entry.share = entry.share.map(|it| Share { commands_max, ..it });
        }
        if let Some(&(first, _)) = run.first().filter(|_| replies.is_empty()) {
            self.entry(first).share = None;
            self.make_runnable(first);
        }
        for (&(number, _), reply) in run.iter().zip(replies) {
            if self.peek(number).call.is_evaluated_in_run() {
                self.end_member(number, reply);
            } else {
                self.end_with_own_reply(number, reply);
            }
        }
    }

    /// Ends a call with its part of a transaction's result.
    pub(super) fn end_member(&mut self, number: u64, reply: Reply) {
        self.hold(number, &reply).on_shared_reply(reply);
        self.end(number);
    }

    /// Ends a call with a reply that its own request could have had.
    pub(super) fn end_with_own_reply(&mut self, number: u64, reply: Reply) {
        self.hold(number, &reply).on_own_reply(reply);
        self.end(number);
    }

    /// Counts the memory of a reply, and returns the call that is to keep it.
    fn hold(&mut self, number: u64, reply: &Reply) -> &mut Call {
        let bytes = reply_bytes(reply);
        self.held_bytes += bytes;
        let entry = self.entry(number);
        entry.held_bytes += bytes;
        &mut entry.call
    }

    /// Lets the calls of a refused run go on in shorter runs, if that may help, or else alone.
    fn dissolve(&mut self, run: &[(u64, Role)], fault: &Fault) {
        sometimes!("the commands of a refused run were sent again");
        let is_aborted = matches!(
            fault,
            Fault::Rejected(Rejection::Aborted { .. } | Rejection::Rerun(_))
                | Fault::BatchTooLarge { .. }
                | Fault::ValueTooLarge { .. }
        );
        let commands_max = run.len() / SHRINKING;
        let is_too_long = Rerun::of(fault) == Some(&Rerun::RunTooLong);
        if is_too_long {
            self.script_limit = ScriptLimit::below(run);
        }
        for &(number, role) in run {
            self.scripts_share &= !is_aborted || is_too_long || role != Role::Script;
            let entry = self.entry(number);
            entry.is_in_run = false;
            entry.share = entry.share.filter(|_| is_aborted).map(|it| Share { commands_max, ..it });
        }
    }

    pub(super) fn peek(&self, number: u64) -> &Entry {
        let index = usize::try_from(number - self.first).ok();
        index
            .and_then(|index| self.calls.get(index))
            .expect("a call that waits or runs has not ended")
    }
}
