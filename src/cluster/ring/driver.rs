//! Proposes the links of ring changes: those that operators command, and those that are due.
//!
//! Every member may propose a link that is due. Members wait in the order of their ids, so that
//! usually only the first one does.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use super::commands::Prepared;
use super::{CODE_UNDECIDED, Command, Plan, Report, ShardReport};
use crate::causality::NodeId;
use crate::cluster::layout::paxos::Proposal;
use crate::cluster::{Cluster, Layout, Output, Refusal};
use crate::time::Mono;

/// Time between two checks whether the next link is due, in milliseconds.
const CHECK_MS: u64 = 100;
/// Time that a member leaves to each member before it, in milliseconds.
const TURN_MS: u64 = 500;
/// The most members that one waits for.
const TURNS_MAX: usize = 4;

/// The control plane's state of ring changes. None of it needs to survive a crash.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Driver {
    shards: BTreeMap<u16, ShardReport>,
    /// The newest sum of the reports of all shards.
    pub(in crate::cluster) report: Option<Report>,
    /// Commands that have no outcome yet. Only the first is being proposed.
    commands: VecDeque<Submitted>,
    outcomes: Vec<(u64, Result<Plan, Refusal>)>,
    next_check: Mono,
    /// Since when the link after this epoch has been due.
    due: Option<(u64, Mono)>,
}

#[derive(Debug)]
struct Submitted {
    id: u64,
    command: Command,
    left_ms: u32,
    /// When its time is up; set at the first step.
    until: Option<Mono>,
    /// What was proposed. It is proposed again unchanged until its epoch is decided.
    prepared: Option<Prepared>,
}

impl Cluster {
    /// Starts to carry out a command, for at most `left_ms` milliseconds. Its outcome is returned
    /// under `id` by [`Cluster::take_outcomes`] after a later step.
    pub fn submit(&mut self, id: u64, command: Command, left_ms: u32) {
        let submitted = Submitted { id, command, left_ms, until: None, prepared: None };
        self.ring.commands.push_back(submitted);
        self.ring.next_check = self.now.mono;
    }

    /// The outcomes of commands since the last call. `Ok` means that the command was decided; the
    /// data moves afterwards.
    pub fn take_outcomes(&mut self) -> Vec<(u64, Result<Plan, Refusal>)> {
        mem::take(&mut self.ring.outcomes)
    }

    /// Whether a command has no outcome yet.
    pub(crate) fn has_commands(&self) -> bool {
        !self.ring.commands.is_empty()
    }

    /// Takes in a shard's report, which must be durable. A step must follow.
    pub(crate) fn on_shard_report(&mut self, report: ShardReport) {
        self.ring.shards.insert(report.shard, report);
        if self.ring.shards.len() == usize::from(self.settings.shards)
            && let Some(sum) = Report::sum(self.ring.shards.values())
        {
            self.ring.report = Some(sum);
        }
    }

    /// The newest report of a member.
    pub(super) fn report_of(&self, node: NodeId) -> Option<&Report> {
        if node == self.me { self.ring.report.as_ref() } else { self.facts.report(node) }
    }

    /// Whether a member answers this node now.
    pub(super) fn is_up(&self, node: NodeId) -> bool {
        node == self.me || self.links.reaches(node)
    }

    pub(in crate::cluster) fn ring_deadline(&self) -> Option<Mono> {
        let is_changing = self.chain.newest().is_some_and(|link| link.layout.is_changing());
        let has_work = is_changing && self.refused.is_none() || !self.ring.commands.is_empty();
        has_work.then_some(self.ring.next_check)
    }

    pub(in crate::cluster) fn ring_on_time(&mut self, out: &mut Output) {
        if self.ring_deadline().is_none_or(|deadline| deadline > self.now.mono) {
            return;
        }
        self.ring.next_check = self.now.mono.plus_ms(CHECK_MS);
        for submitted in &mut self.ring.commands {
            submitted.until.get_or_insert(self.now.mono.plus_ms(submitted.left_ms.into()));
        }
        while let Some(mut submitted) = self.ring.commands.pop_front() {
            let Some(outcome) = self.carry_out(&mut submitted, out) else {
                return self.ring.commands.push_front(submitted);
            };
            self.ring.outcomes.push((submitted.id, outcome));
        }
        self.propose_due_link(out);
    }

    fn may_propose(&self) -> bool {
        let is_running = !self.stopping && self.refused.is_none();
        is_running && self.attempts.is_idle(self.now.mono) && !self.amnesia.is_on_trial()
    }

    /// Takes a command one step further. `None` while it has no outcome.
    fn carry_out(
        &mut self,
        submitted: &mut Submitted,
        out: &mut Output,
    ) -> Option<Result<Plan, Refusal>> {
        let epoch = self.chain.epoch();
        if let Some(decided) = submitted.prepared.take_if(|it| it.layout.epoch <= epoch) {
            match self.chain.hash_of(decided.layout.epoch) {
                Some(hash) if hash == decided.layout.hash() => return Some(Ok(decided.plan)),
                // Another link was decided instead, so the command is judged again.
                Some(_) => {}
                None => return Some(Err(undecided())),
            }
        }
        if submitted.until.is_some_and(|until| until <= self.now.mono) {
            return Some(Err(undecided()));
        }
        if submitted.prepared.is_none() && !self.is_starting() {
            match self.prepare(&submitted.command) {
                Ok(prepared) if prepared.plan.is_noop => return Some(Ok(prepared.plan)),
                Ok(prepared) => submitted.prepared = Some(prepared),
                Err(refusal) => return Some(Err(refusal)),
            }
        }
        if let Some(prepared) = submitted.prepared.as_ref().filter(|_| self.may_propose()) {
            match &prepared.forced_voters {
                None => self.propose_change(prepared.layout.clone(), out),
                Some(voters) => self.force(prepared.layout.clone(), voters.clone(), out),
            }
        }
        None
    }

    /// A member that has just started has no links yet, and would take all others for dead.
    pub(super) fn is_starting(&self) -> bool {
        self.chain.newest().is_some() && self.amnesia.is_on_trial()
    }

    /// Proposes a layout to all of the surviving voters, who are no majority.
    fn force(&mut self, layout: Layout, voters: BTreeSet<NodeId>, out: &mut Output) {
        let layout = Arc::new(layout);
        if voters.is_empty() {
            return self.on_chosen(&layout, out);
        }
        let proposal = Proposal::unanimous(self.next_ballot(), voters, layout);
        self.begin(proposal, false, out);
    }

    fn propose_due_link(&mut self, out: &mut Output) {
        let Some(layout) = self.chain.newest().map(|link| Arc::clone(&link.layout)) else { return };
        let is_running = layout.stage().is_some();
        let is_due = if is_running {
            layout.awaited(|node| self.report_of(node)).is_empty()
        } else {
            layout.is_changing() && self.absent_owners(&layout).is_empty()
        };
        let now = self.now.mono;
        let since =
            self.ring.due.filter(|(epoch, _)| *epoch == layout.epoch).map_or(now, |it| it.1);
        self.ring.due = is_due.then_some((layout.epoch, since));
        // A node exits when it learns of its removal, perhaps before it has told anybody.
        let is_proposer = |node: NodeId| self.is_up(node) && !layout.expels_next(node);
        let before = layout.roles.keys().take_while(|&&node| node < self.me);
        let turns = before.filter(|&&node| is_proposer(node)).take(TURNS_MAX).count() as u64;
        let is_my_turn = is_proposer(self.me) && now >= since.plus_ms(turns * TURN_MS);
        if !is_due || !is_my_turn || !self.may_propose() {
            return;
        }
        let mut next = Layout::clone(&layout);
        if is_running {
            next.advance(self.now.unix_ms);
        } else if let Some(change) = layout.next_change(|node| self.is_up(node)) {
            next.begin(change, self.now.unix_ms);
        } else {
            return;
        }
        (next.epoch, next.previous) = (layout.epoch + 1, layout.hash());
        self.propose_change(next, out);
    }

    /// The owners that do not answer and are not given up. No change begins while there are any:
    /// it could not finish, and until then every write would need two quorums.
    pub(super) fn absent_owners(&self, layout: &Layout) -> Vec<NodeId> {
        let owners = layout.roles.iter().filter(|(_, role)| role.capacity > 0).map(|(&it, _)| it);
        owners.filter(|&node| !self.is_up(node) && !layout.is_given_up(node)).collect()
    }
}

fn undecided() -> Refusal {
    Refusal::new(
        CODE_UNDECIDED,
        "the voters did not decide in time, and the command may still apply; `peerage status` \
         shows whether it did, and the same command again does no harm",
    )
}
