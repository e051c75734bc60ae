//! Proposes the links of ring changes: those that operators command, and those that are due.
//!
//! Every member may propose a link that is due. Members wait in the order of their ids, so that
//! usually only the first one does. A command that has nothing to propose settles the open ballots
//! before it answers (`layout/settling.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use super::commands::Prepared;
use super::{
    CODE_CANNOT_CANCEL, CODE_NO_CLUSTER, CODE_NO_MAJORITY, CODE_UNDECIDED, Command, Plan, Report,
    RingView, ShardReport,
};
use crate::causality::NodeId;
use crate::cluster::layout::consensus::Consensus;
use crate::cluster::{Context, Layout, Refusal};
use crate::time::Mono;

/// Time between two checks whether the next link is due, in milliseconds.
const CHECK_MS: u64 = 100;

/// The control plane's state of ring changes. None of it needs to survive a crash.
#[derive(Debug, Default)]
pub(crate) struct Driver {
    shards: BTreeMap<u16, ShardReport>,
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
    purpose: Purpose,
    left_ms: u32,
    /// When the command arrived, which is set at the first step.
    since: Option<Mono>,
    /// What was proposed. It is proposed again unchanged until its epoch is decided.
    prepared: Option<Prepared>,
}

/// Whether a command is to be carried out, or only planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Apply,
    DryRun,
}

/// What a command needs next.
enum Progress {
    Done(Result<Plan, Refusal>),
    /// A ballot for the prepared layout.
    Propose,
    /// A ballot for the unchanged layout.
    Settle,
    Wait,
}

/// A layout to propose.
pub(crate) struct NextLink {
    pub(crate) layout: Layout,
    /// See [`Prepared::forced_voters`].
    pub(crate) forced_voters: Option<BTreeSet<NodeId>>,
}

impl Driver {
    pub(crate) fn submit(
        &mut self,
        cx: &Context,
        id: u64,
        command: Command,
        purpose: Purpose,
        left_ms: u32,
    ) {
        let submitted = Submitted { id, command, purpose, left_ms, since: None, prepared: None };
        self.commands.push_back(submitted);
        self.next_check = cx.now.mono;
    }

    pub(crate) fn take_outcomes(&mut self) -> Vec<(u64, Result<Plan, Refusal>)> {
        mem::take(&mut self.outcomes)
    }

    pub(crate) fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Whether the command being proposed is a forced removal without a majority.
    pub(crate) fn is_forcing(&self) -> bool {
        self.forced_link().is_some()
    }

    /// The link of the forced removal that is being proposed.
    pub(crate) fn forced_link(&self) -> Option<NextLink> {
        let prepared = self.commands.front()?.prepared.as_ref()?;
        let forced_voters = Some(prepared.forced_voters.clone()?);
        Some(NextLink { layout: prepared.layout.clone(), forced_voters })
    }

    /// Records a shard's report. Returns the sum of all, once every one of `shards` has reported.
    pub(crate) fn on_shard_report(&mut self, report: ShardReport, shards: u16) -> Option<Report> {
        self.shards.insert(report.shard, report);
        (self.shards.len() == usize::from(shards)).then(|| Report::sum(self.shards.values()))?
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Mono> {
        let is_changing = cx.chain.newest().is_some_and(|link| link.layout.is_changing());
        let has_work = is_changing && cx.refused.is_none() || !self.commands.is_empty();
        has_work.then_some(self.next_check)
    }

    /// Takes the commands one step further, and returns the link to propose now.
    pub(crate) fn on_tick(
        &mut self,
        view: &RingView<'_>,
        consensus: &Consensus,
        is_idle: bool,
    ) -> Option<NextLink> {
        let (cx, now) = (view.cx, view.cx.now.mono);
        self.deadline(cx).filter(|&deadline| deadline <= now)?;
        self.next_check = now.plus_ms(CHECK_MS);
        for submitted in &mut self.commands {
            submitted.since.get_or_insert(now);
        }
        let may_propose = is_idle && !cx.stopping && cx.refused.is_none();
        while let Some(submitted) = self.commands.front_mut() {
            let outcome = match submitted.advance(view, consensus) {
                Progress::Done(outcome) => outcome,
                Progress::Propose if may_propose => {
                    let prepared = submitted.prepared.as_ref()?;
                    let forced_voters = prepared.forced_voters.clone();
                    return Some(NextLink { layout: prepared.layout.clone(), forced_voters });
                }
                Progress::Settle if may_propose => {
                    let layout = cx.chain.layout()?.successor();
                    return Some(NextLink { layout, forced_voters: None });
                }
                Progress::Propose | Progress::Settle | Progress::Wait => return None,
            };
            self.outcomes.push((submitted.id, outcome));
            self.commands.pop_front();
        }
        let layout = self.due_link(view, may_propose)?;
        Some(NextLink { layout, forced_voters: None })
    }

    fn due_link(&mut self, view: &RingView<'_>, may_propose: bool) -> Option<Layout> {
        let cx = view.cx;
        let layout = cx.chain.layout().filter(|layout| !layout.needs_upgrade())?;
        let is_running = layout.stage().is_some();
        let is_due = if is_running {
            layout.awaited(|node| view.report_of(node)).is_empty()
        } else {
            layout.is_changing() && view.absent_owners(layout).is_empty()
        };
        let now = cx.now.mono;
        let since =
            self.due.filter(|(epoch, _)| *epoch == layout.epoch).map_or(now, |(_, due)| due);
        self.due = is_due.then_some((layout.epoch, since));
        let is_my_turn = view.is_proposer(layout, cx.me) && now >= since.plus_ms(view.turn_ms());
        if !is_due || !is_my_turn || !may_propose {
            return None;
        }
        let mut next = layout.clone();
        if is_running {
            next.advance(cx.now.unix_ms);
        } else {
            next.begin(layout.next_change(|node| cx.is_up(node))?, cx.now.unix_ms);
        }
        (next.epoch, next.previous) = (layout.epoch + 1, layout.hash());
        Some(next)
    }
}

impl Submitted {
    /// Takes a command one step further.
    fn advance(&mut self, view: &RingView<'_>, consensus: &Consensus) -> Progress {
        let (cx, since) = (view.cx, self.since.expect("the driver has seen the command"));
        let is_settled = cx.chain.is_settled_since(since);
        let is_late = cx.now.mono >= since.plus_ms(self.left_ms.into());
        if let Some(decided) = self.prepared.take_if(|it| it.layout.epoch <= cx.chain.epoch()) {
            match cx.chain.hash_of(decided.layout.epoch) {
                // Unless it is settled, an earlier command may have decided the same link.
                Some(hash) if hash == decided.layout.hash() && is_settled => {
                    return Progress::Done(Ok(decided.plan));
                }
                // Another link was decided instead, so the command is judged again.
                Some(_) if !is_late => {}
                Some(_) | None => return Progress::Done(Err(undecided())),
            }
        }
        if self.prepared.is_some() {
            return if is_late { Progress::Done(Err(undecided())) } else { Progress::Propose };
        }
        let verdict = view.prepare(&self.command);
        let may_settle = !is_settled && view.may_settle();
        match verdict {
            // This node or a peer is starting, or the upgrade is about to be decided.
            Err(refusal)
                if refusal.code == CODE_NO_CLUSTER && cx.chain.lists(cx.me) && !is_late =>
            {
                Progress::Wait
            }
            Ok(prepared) if !prepared.plan.is_noop && self.purpose == Purpose::Apply => {
                if is_late {
                    return Progress::Done(Err(unanswered()));
                }
                self.prepared = Some(prepared);
                Progress::Propose
            }
            // The plan of a change promises nothing, so only a ballot that is known holds it up.
            Ok(prepared) if !prepared.plan.is_noop => {
                let waits = consensus.is_open() && prepared.forced_voters.is_none();
                if waits && may_settle && !is_late {
                    return Progress::Settle;
                }
                Progress::Done(Ok(prepared.plan))
            }
            _ if may_settle && !is_late => Progress::Settle,
            Ok(prepared) if is_settled => Progress::Done(Ok(prepared.plan)),
            Err(refusal) if is_settled || refusal.code != CODE_CANNOT_CANCEL || !may_settle => {
                Progress::Done(Err(refusal))
            }
            // These answers would say that no change is pending.
            Ok(_) | Err(_) => Progress::Done(Err(unanswered())),
        }
    }
}

fn undecided() -> Refusal {
    Refusal::new(
        CODE_UNDECIDED,
        "the voters did not decide in time, and the command may still apply; they finish or \
         abandon it once a majority answers. `peerage status` shows the result, and the same \
         command again does no harm",
    )
}

fn unanswered() -> Refusal {
    Refusal::new(
        CODE_NO_MAJORITY,
        "too few voters answered in time to confirm the state of the cluster; `peerage status` \
         shows which are down or stalled",
    )
}
