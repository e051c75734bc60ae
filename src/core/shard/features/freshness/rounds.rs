//! The coordinator's side: the rounds of one shard, and its copy of the other shards' clocks.
//!
//! A request joins the next round of its question. That begins when the earlier ones have ended, or
//! are overdue. Its reports count for those too, so it also repeats what they have lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt;

use super::tally::{Plan, Tally};
use super::{demand, quorum};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::shard::calls::{Context, Patience};
use crate::shard::protocol::freshness::{Ask, Envelope, Question, Report, Version, Want};
use crate::shard::protocol::votes::SharedClocks;
use crate::shard::protocol::{CallId, Seq};
use crate::shard::replication::read::must_settle;
use crate::shard::view::ShardView;
use crate::time::Mono;

/// How long the clocks of other shards are kept after the last round, in milliseconds.
const KEPT_MS: u64 = 60_000;
/// How long a round of the feed waits for further replicas once it has its quorums, in
/// milliseconds. The report of a consumer's own replica spares it a poll.
const GRACE_MS: u64 = 5;
/// The plans that are kept for later rounds.
const PLANS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Rounds {
    groups: Vec<Group>,
    mirrors: BTreeMap<NodeId, Mirror>,
    /// The newest first.
    plans: Vec<Arc<Plan>>,
    kept_until: Option<Mono>,
    /// The number of the last round. It begins at random, so no report to an earlier process fits.
    last: u64,
}

/// The requests that have the same question.
#[derive(Debug)]
struct Group {
    question: Question,
    /// Those that wait for the next round, each with the end of its patience.
    queued: Vec<(Mono, CallId)>,
    running: Vec<Round>,
    overdue_at: Mono,
}

#[derive(Debug)]
struct Round {
    number: u64,
    callers: BTreeSet<(Mono, CallId)>,
    tally: Tally,
    ends_at: Option<Mono>,
}

/// What one node has reported.
#[derive(Debug, Default)]
struct Mirror {
    /// By shard.
    versions: Vec<Option<Version>>,
    clocks: SharedClocks,
}

impl Rounds {
    pub(crate) fn has_work(&self) -> bool {
        self.groups.iter().any(|group| group.running.is_empty())
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.groups.iter().flat_map(Group::deadlines).chain(self.kept_until).min()
    }

    /// Begins and ends the rounds that are due.
    pub(crate) fn work(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        if self.kept_until.take_if(|until| *until <= now).is_some() {
            self.mirrors.clear();
            self.plans.clear();
        }
        for mut group in std::mem::take(&mut self.groups) {
            group.end_rounds(cx);
            if group.running.is_empty() || group.overdue_at <= now {
                self.begin_round(cx, &mut group);
                group.end_rounds(cx);
            }
            self.groups.extend(Some(group).filter(|group| !group.is_empty()));
        }
    }

    /// Begins every round again, because other replicas may be needed now.
    pub(crate) fn on_view(&mut self, view: &ShardView) {
        self.mirrors.retain(|&node, _| view.reaches(node));
        self.plans.clear();
        for Group { queued, running, .. } in &mut self.groups {
            queued.extend(running.drain(..).flat_map(|round| round.callers));
        }
    }

    pub(super) fn on_want(&mut self, now: Mono, Want { call, question, wait_ms }: Want) {
        let caller = (now.plus_ms(wait_ms), call);
        if let Some(group) = self.groups.iter_mut().find(|group| group.question == question) {
            sometimes!("requests shared a round for their freshness", !group.queued.is_empty());
            group.queued.push(caller);
        } else {
            let (queued, running) = (vec![caller], Vec::new());
            self.groups.push(Group { question, queued, running, overdue_at: now });
        }
    }

    pub(super) fn on_report(&mut self, cx: &mut Context<'_>, from: NodeId, mut report: Report) {
        let Some(mirror) = self.mirrors.get_mut(&from) else { return };
        if report.round > self.last || !mirror.apply(&mut report) {
            return;
        }
        let question = report.question;
        let Some(group) = self.groups.iter_mut().find(|it| it.question == question) else { return };
        for round in group.running.iter_mut().filter(|round| round.number <= report.round) {
            round.tally.add(cx.view, from, &report, &mirror.clocks);
        }
        group.end_rounds(cx);
        self.groups.retain(|group| !group.is_empty());
    }

    fn begin_round(&mut self, cx: &mut Context<'_>, group: &mut Group) {
        let Some(layout) = cx.view.layout().filter(|_| !group.is_empty()) else {
            return group.queued.clear();
        };
        let question = group.question;
        if self.last == 0 {
            self.last = cx.random.random::<u64>() >> 1;
        }
        self.last += 1;
        let plan = self.plan(cx.view, question, layout.partitions);
        let (nodes, mut callers) = (plan.nodes(), BTreeSet::new());
        callers.extend(group.queued.drain(..));
        let tally = Tally::new(plan);
        group.running.push(Round { number: self.last, callers, tally, ends_at: None });
        let settles = must_settle(demand(question), quorum(cx.view, question, PartitionId(0)));
        for &node in &nodes {
            let mirror = self.mirrors.entry(node).or_default();
            let (asker, round, known) = (cx.id, self.last, mirror.versions.clone());
            cx.send(
                Seq(0),
                node,
                Envelope::Ask(Ask { asker, question, round, settles, known }).into(),
            );
        }
        group.overdue_at = Patience::AllOf(&nodes).ends(cx);
        self.kept_until = Some(cx.now.mono.plus_ms(KEPT_MS));
    }

    fn plan(&mut self, view: &ShardView, question: Question, partitions: u16) -> Arc<Plan> {
        if let Some(plan) = self.plans.iter().find(|plan| plan.fits(view, question)) {
            return Arc::clone(plan);
        }
        self.plans.truncate(PLANS_MAX - 1);
        self.plans.insert(0, Arc::new(Plan::new(view, question, partitions)));
        Arc::clone(&self.plans[0])
    }
}

impl Group {
    fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.running.is_empty()
    }

    fn deadlines(&self) -> impl Iterator<Item = Mono> {
        let callers = self.running.iter().filter_map(|round| round.callers.first());
        let graces = self.running.iter().filter_map(|round| round.ends_at);
        callers.map(|(until, _)| *until).chain(graces).chain([self.overdue_at])
    }

    /// Answers the callers of the rounds that are complete, and those that wait no longer.
    fn end_rounds(&mut self, cx: &mut Context<'_>) {
        let (now, follows) = (cx.now.mono, self.question.follows);
        self.running.retain_mut(|round| {
            if round.tally.open == 0 {
                let is_worth_more = follows && round.tally.awaited > 0;
                let ends_at = if is_worth_more { now.plus_ms(GRACE_MS) } else { now };
                round.ends_at = Some(round.ends_at.map_or(ends_at, |it| it.min(ends_at)));
            }
            let has_ended = round.ends_at.is_some_and(|at| at <= now);
            let mut ended = Vec::new();
            while round.callers.first().is_some_and(|(until, _)| has_ended || *until <= now) {
                ended.extend(round.callers.pop_first());
            }
            if !ended.is_empty() {
                let required = Arc::new(if round.callers.is_empty() {
                    std::mem::take(&mut round.tally.required)
                } else {
                    round.tally.required.clone()
                });
                for (_, call) in ended {
                    cx.send_local(Seq(0), Envelope::Known(call, Arc::clone(&required)).into());
                }
            }
            !round.callers.is_empty()
        });
    }
}

impl Mirror {
    /// Takes the clocks of a report. Returns whether the mirror is now at least as new.
    fn apply(&mut self, report: &mut Report) -> bool {
        let shard = usize::from(report.shard);
        if self.versions.len() <= shard {
            self.versions.resize(shard + 1, None);
        }
        let has = |version: Version| {
            self.versions[shard]
                .is_some_and(|own| own.start == version.start && own.number >= version.number)
        };
        if has(report.version) {
            // The clocks here may be later than the end of the journal that it names.
            report.journal = None;
            return true;
        }
        if !report.since.is_none_or(has) {
            return false;
        }
        if self.versions[shard].is_some_and(|own| own.start != report.version.start) {
            // The node has restarted, and may divide its partitions among its shards differently.
            self.versions.fill(None);
        }
        self.versions[shard] = Some(report.version);
        for (id, clock) in report.clocks.drain(..) {
            self.clocks.set(id, clock);
        }
        true
    }
}
