//! Proposes the links of ring changes: those that operators command, and those that are due.
//!
//! Every member may propose a link that is due. Members wait in the order of their ids, so that
//! usually only the first one does.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use super::commands::Prepared;
use super::{CODE_UNDECIDED, Command, Plan, Report, RingView, ShardReport};
use crate::api::Capability;
use crate::causality::NodeId;
use crate::cluster::{Context, Layout, LayoutRingExt, Refusal};
use crate::time::Mono;

/// Time between two checks whether the next link is due, in milliseconds.
const CHECK_MS: u64 = 100;
/// Time that a member leaves to each member before it, in milliseconds.
const TURN_MS: u64 = 500;
/// The most members whose turns a member waits for.
const TURNS_MAX: usize = 4;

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
    left_ms: u32,
    /// The command's deadline, which is set at the first step.
    until: Option<Mono>,
    /// What was proposed. It is proposed again unchanged until its epoch is decided.
    prepared: Option<Prepared>,
}

/// A layout to propose.
pub(crate) struct NextLink {
    pub(crate) layout: Layout,
    /// See [`Prepared::forced_voters`].
    pub(crate) forced_voters: Option<BTreeSet<NodeId>>,
}

impl Driver {
    pub(crate) fn submit(&mut self, cx: &Context, id: u64, command: Command, left_ms: u32) {
        let submitted = Submitted { id, command, left_ms, until: None, prepared: None };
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

    /// Whether some shard has not reported since the upgrade from feature level 1.
    pub(crate) fn awaits_upgraded_reports(&self, cx: &Context) -> bool {
        cx.supports(Capability::RingReports) && self.shards.values().any(|shard| shard.is_unchecked)
    }

    pub(crate) fn deadline(&self, cx: &Context) -> Option<Mono> {
        let is_changing = cx.chain.newest().is_some_and(|link| link.layout.is_changing());
        let has_work = is_changing && cx.refused.is_none() || !self.commands.is_empty();
        has_work.then_some(self.next_check)
    }

    /// Takes the commands one step further, and returns the link to propose now.
    pub(crate) fn on_tick(&mut self, view: &RingView<'_>, is_idle: bool) -> Option<NextLink> {
        let (cx, now) = (view.cx, view.cx.now.mono);
        self.deadline(cx).filter(|&deadline| deadline <= now)?;
        self.next_check = now.plus_ms(CHECK_MS);
        for submitted in &mut self.commands {
            submitted.until.get_or_insert(now.plus_ms(submitted.left_ms.into()));
        }
        let may_propose = is_idle && !cx.stopping && cx.refused.is_none();
        while let Some(submitted) = self.commands.front_mut() {
            let Some(outcome) = submitted.advance(view) else {
                let prepared = submitted.prepared.as_ref().filter(|_| may_propose)?;
                let forced_voters = prepared.forced_voters.clone();
                return Some(NextLink { layout: prepared.layout.clone(), forced_voters });
            };
            self.outcomes.push((submitted.id, outcome));
            self.commands.pop_front();
        }
        let layout = self.due_link(view, may_propose)?;
        Some(NextLink { layout, forced_voters: None })
    }

    fn due_link(&mut self, view: &RingView<'_>, may_propose: bool) -> Option<Layout> {
        let cx = view.cx;
        let layout = cx.chain.layout()?;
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
        // A node cannot adopt its removal from its own ballot, so it leaves that proposal to other
        // nodes.
        let is_proposer = |node: NodeId| cx.is_up(node) && !layout.expels_next(node);
        let before = layout.roles.keys().take_while(|&&node| node < cx.me);
        let turns = before.filter(|&&node| is_proposer(node)).take(TURNS_MAX).count() as u64;
        // Paxos takes two round trips, and the news of its result part of a third.
        let turn_ms = TURN_MS + 3 * cx.links.round_trips().longest_ms();
        let is_my_turn = is_proposer(cx.me) && now >= since.plus_ms(turns * turn_ms);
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
    /// Takes a command one step further. `None` while it has no outcome.
    fn advance(&mut self, view: &RingView<'_>) -> Option<Result<Plan, Refusal>> {
        let epoch = view.cx.chain.epoch();
        if let Some(decided) = self.prepared.take_if(|prepared| prepared.layout.epoch <= epoch) {
            match view.cx.chain.hash_of(decided.layout.epoch) {
                Some(hash) if hash == decided.layout.hash() => return Some(Ok(decided.plan)),
                // Another link was decided instead, so the command is judged again.
                Some(_) => {}
                None => return Some(Err(undecided())),
            }
        }
        if self.until.is_some_and(|until| until <= view.cx.now.mono) {
            return Some(Err(undecided()));
        }
        if self.prepared.is_none() && !view.is_starting {
            match view.prepare(&self.command) {
                Ok(prepared) if prepared.plan.is_noop => return Some(Ok(prepared.plan)),
                Ok(prepared) => self.prepared = Some(prepared),
                // A peer is starting, and the command waits as it does for this node's own start.
                Err(refusal)
                    if refusal.code == super::CODE_NO_CLUSTER
                        && view.cx.chain.lists(view.cx.me) => {}
                Err(refusal) => return Some(Err(refusal)),
            }
        }
        None
    }
}

fn undecided() -> Refusal {
    Refusal::new(
        CODE_UNDECIDED,
        "the voters did not decide in time, and the command may still apply; `peerage status` \
         shows whether it did, and the same command again does no harm",
    )
}
