//! Runs: calls that wait only for each other, sent as one transaction.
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
//! In an ordinary bucket a run stays in one partition, and may contain:
//!
//! * writes of collections, integer counters, and `MULTI` without `WATCH`;
//! * scripts of users without a scope, until such a run of that connection is aborted, as by an
//!   undeclared key;
//! * `SET` with at most `EX` or `PX`, `DEL` and `EXPIRE` of one key without options, and reads of
//!   one key. These need a majority level and all replicas reachable, without sites, kept
//!   siblings or a merge rule.
//!
//! It never contains a key's last `SET`, a `GET` after its last write, or a command with a request
//! id, a session or a convergent bucket.
//!
//! Scripts that declare keys of several partitions form runs of their own, which may use any key.
//!
//! In a linearizable bucket every call waits for the one before it. There a run may span
//! partitions, and contain any Redis command on keys that has no request id, session or `WATCH`. Of
//! newline-JSON it takes plain `SET`s of different keys in one partition.

use std::collections::{BTreeMap, BTreeSet};

use super::locks::Chain;
use super::reads::Grouping;
use super::{Entry, Pipeline, behind_unknown_write};
use crate::api::transaction::Impact;
use crate::api::{Command, Fault, Op, Outcome, Rejection, Reply, Request, Rerun, Written};
use crate::causality::Dot;
use crate::cluster::View;
use crate::hash::PartitionId;
use crate::limits::{RUN_BYTES_MAX, RUN_COMMANDS_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::redis::transaction::Builder;
use crate::redis::{Evaluated, Value};
use crate::wire::call::reply_bytes;
use crate::wire::call::sharing::{Role, Share, Target, versioned_reply};

/// After a run has passed a limit, its calls try runs that are so many times shorter.
const SHRINKING: usize = 4;
/// The most scripts in a run of scripts across partitions: half of their first window.
const SPANNING_SCRIPTS_MAX: u64 = 16;

/// The calls of a run, in ascending order.
pub(super) type Run = Vec<(u64, Role)>;

/// The most scripts in a run since one has taken too long, in sixteenths. It recovers slowly,
/// because each such run is wasted work.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScriptLimit(u64);

impl ScriptLimit {
    pub(super) const NONE: Self = Self(u64::MAX);
    const SCALE: u64 = 16;

    fn below(run: &Run) -> Self {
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
        let writes = |entry: &Entry| {
            let own = entry.call.transaction();
            own.is_some_and(|it| it.impact != Impact::Reads && !it.has_script && it.wait.is_none())
        };
        let may_join = |entry: &Entry| entry.share.is_some() || entry.is_ordered;
        self.calls.front().is_some_and(|it| it.is_ordered && it.is_unsent() || writes(it))
            && self.runnable == [self.first]
            && (self.calls.len() == 1 || self.calls.back().is_some_and(may_join))
            && self.calls.len() < RUN_COMMANDS_MAX
            && self.held_bytes < RUN_BYTES_MAX
    }

    /// Lets the only call begin a run if it has not been submitted, now that another waits for it.
    pub(super) fn share_first(&mut self, view: &View) {
        if self.calls.len() == 1 && self.may_extend_run() {
            let first = self.entry(self.first);
            first.share = first.call.share(view, first.is_ordered);
        }
    }

    /// The request of the run that begins with a runnable call. `None` if it must run alone.
    pub(super) fn start_run(&mut self, first: u64, scripts_max: u64) -> Option<Box<Request>> {
        let share = self.entry(first).share?;
        let spans = share.target.partition.is_none() && !self.peek(first).is_ordered;
        let scripts_max = if spans { SPANNING_SCRIPTS_MAX } else { scripts_max };
        let scripts_max = scripts_max.min(self.script_limit.for_next_run());
        let mut run = self.chain_from(first, share, scripts_max);
        let end = match share.role {
            Role::VersionedSet => self.first_repeated_key(&run),
            _ if self.peek(first).is_ordered => None,
            Role::Get | Role::Set | Role::Read | Role::PageRead | Role::Write | Role::Script => {
                self.first_to_stay_plain(&run)
            }
        };
        run.truncate(end.unwrap_or(run.len()));
        if run.len() < 2 {
            self.entry(first).share = None;
            return None;
        }
        let Target { bucket, level, chosen_timeout_ms, .. } = share.target;
        let mut transaction = Builder::new(bucket).into_single(usize::MAX);
        for &(number, _) in &run {
            let entry = self.entry(number);
            entry.is_in_run = true;
            entry.call.add_to(&mut transaction);
        }
        transaction.keys.sort_unstable();
        transaction.keys.dedup();
        self.runs.insert(first, run);
        let mut request =
            Request::new(Op::Conditional(Box::new(Command::Transaction(transaction))));
        request.set_timeout(chosen_timeout_ms, request.left_ms);
        let (by_policy, level) = (level.is_none(), level.unwrap_or_default());
        Some(Box::new(Request { level, by_policy, context: false, ..request }))
    }

    /// A call and those that wait only for it and for each other, as far as they fit into a run.
    fn chain_from(&self, first: u64, terms: Share, scripts_max: u64) -> Run {
        let (mut chain, mut run, mut next) = (Chain::default(), Run::new(), Some(first));
        let (mut commands, mut bytes, mut scripts) = (0, 0, 0);
        let needs_pages = self.peek(first).grouping == Grouping::NeedsPages;
        while let Some(number) = next {
            let entry = self.peek(number);
            if let (Some(share), Some(footprint)) = (entry.share, &entry.footprint)
                && share.target == terms.target
                && (share.role != Role::Script || self.scripts_share)
                && (share.role != Role::PageRead || needs_pages)
                && !entry.is_refused
                && !entry.is_in_run
                && chain.add(&self.locks, number, footprint)
            {
                commands += entry.call.transaction().map_or(1, |it| it.statements.len());
                bytes += entry.call.requests().iter().map(|it| it.op.bytes()).sum::<usize>();
                scripts += u64::from(share.role == Role::Script);
                if commands > terms.commands_max || scripts > scripts_max || bytes > RUN_BYTES_MAX {
                    break;
                }
                run.push((number, share.role));
            }
            next = chain.next_candidate();
        }
        run
    }

    /// Finds the first call with the key of an earlier one. A run gives each key only one version.
    fn first_repeated_key(&self, run: &Run) -> Option<usize> {
        let mut keys = BTreeSet::new();
        run.iter()
            .position(|&(it, _)| !self.peek(it).call.shared_keys().all(|key| keys.insert(key)))
    }

    /// Finds the first call whose own request does something that the log does not.
    ///
    /// A plain SET has a new timestamp, by which it beats a hint of an older value; so each key's
    /// last SET stays plain. So does a GET after the key's last write, which needs no log.
    fn first_to_stay_plain(&self, run: &Run) -> Option<usize> {
        // The keys that later calls write, and whether one of those is a SET.
        let (mut written, mut found) = (BTreeMap::new(), None);
        for (index, &(number, role)) in run.iter().enumerate().rev() {
            for key in self.peek(number).call.shared_keys() {
                let stays_plain = match role {
                    Role::Get => !written.contains_key(key),
                    Role::Set => written.insert(key, true) != Some(true),
                    Role::Write | Role::VersionedSet => {
                        written.entry(key).or_default();
                        false
                    }
                    Role::Read | Role::PageRead | Role::Script => false,
                };
                found = stays_plain.then_some(index).or(found);
            }
        }
        found
    }

    /// Takes the reply to the run that begins with this call.
    pub(super) fn end_run(&mut self, first: u64, reply: Reply) {
        let run = self.runs.remove(&first).expect("a run is sent under its first call");
        if let Reply::Fault(fault) = reply {
            if fault.outcome() == Outcome::Refused || planted(Bug::UnknownRunRepeated) {
                self.dissolve(&run, &fault);
                return self.make_runnable(first);
            }
            for (number, role) in run {
                let is_write = !matches!(role, Role::Get | Role::Read | Role::PageRead);
                self.entry(number).is_unknown = is_write;
                let fault = if is_write { fault.clone() } else { behind_unknown_write() };
                self.end_member(number, Reply::Fault(fault));
            }
            return;
        }
        sometimes!("pipelined commands shared a commit");
        let Reply::Evaluated { result, written } = reply else {
            unreachable!("a transaction is answered by its result or a fault");
        };
        if let [(_, Role::VersionedSet), ..] = run[..] {
            return self.end_sets(&run, &result.events, &written.expect("a SET writes"));
        }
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

    /// Ends a run of [`Role::VersionedSet`], whose events are in the order of their keys.
    fn end_sets(&mut self, run: &Run, events: &[(PartitionId, Dot)], written: &Written) {
        let keys = run.iter().flat_map(|&(number, _)| self.peek(number).call.shared_keys());
        let keys: Vec<_> = keys.cloned().collect();
        let mut sorted = keys.clone();
        sorted.sort_unstable();
        for (&(number, _), key) in run.iter().zip(&keys) {
            let event = events.get(sorted.partition_point(|other| other < key));
            self.end_member(number, versioned_reply(*event.expect("each SET writes"), written));
        }
    }

    fn end_member(&mut self, number: u64, reply: Reply) {
        let (bytes, entry) = (reply_bytes(&reply), self.entry(number));
        entry.call.on_shared_reply(reply);
        entry.held_bytes += bytes;
        self.held_bytes += bytes;
        self.end(number);
    }

    /// Lets the calls of a refused run go on in shorter runs, if that may help, or else alone.
    fn dissolve(&mut self, run: &Run, fault: &Fault) {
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
        index.and_then(|index| self.calls.get(index)).expect("a call with locks has not ended")
    }
}
