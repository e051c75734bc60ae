//! The coordinator's side: the rounds of one shard, and its copy of the other shards' clocks.
//!
//! A request joins the next round of its question. That begins when the earlier ones have ended, or
//! are overdue. Its reports count for those too, so it also repeats what they have lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt;

use super::{demand, is_waived, quorum};
use crate::causality::{NodeId, PartitionClock};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Patience};
use crate::shard::protocol::freshness::{
    Ask, Envelope, Question, Report, Required, Version, Vote, Votes, Want,
};
use crate::shard::protocol::{CallId, Seq};
use crate::shard::replication::read::must_settle;
use crate::shard::view::ShardView;
use crate::time::Mono;

/// How long the clocks of other shards are kept after the last round, in milliseconds.
const KEPT_MS: u64 = 60_000;
/// How long a round of the feed waits for further replicas once it has its quorums, in
/// milliseconds. The report of a consumer's own replica spares it a poll.
const GRACE_MS: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct Rounds {
    groups: Vec<Group>,
    mirrors: BTreeMap<NodeId, Mirror>,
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
    callers: Vec<(Mono, CallId)>,
    required: Required,
    /// The partitions that lack a quorum, and can have one.
    open: usize,
    /// The votes that reachable replicas have yet to send.
    awaited: usize,
    ends_at: Option<Mono>,
}

/// What one node has reported.
#[derive(Debug, Default)]
struct Mirror {
    /// By shard.
    versions: Vec<Option<Version>>,
    /// By partition.
    clocks: Vec<Option<Arc<PartitionClock>>>,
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
        let Report { question, round: asked_in, served, journal, .. } = report;
        let Some(group) = self.groups.iter_mut().find(|it| it.question == question) else { return };
        let journal = journal.map(Arc::new);
        for round in group.running.iter_mut().filter(|round| round.number <= asked_in) {
            for &id in &served {
                if let Some(Some(clock)) = mirror.clocks.get(usize::from(id.0)) {
                    let (clock, journal) = (Arc::clone(clock), journal.clone());
                    round.add(cx.view, question, id, Vote { node: from, clock, journal });
                }
            }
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
        let (mut round, nodes) = Round::new(cx.view, question, layout.partitions, self.last);
        round.callers = std::mem::take(&mut group.queued);
        group.running.push(round);
        let settles = must_settle(demand(question), quorum(cx.view, question, PartitionId(0)));
        for &node in &nodes {
            let mirror = self.mirrors.entry(node).or_default();
            mirror.clocks.resize(layout.partitions.into(), None);
            let (asker, round, known) = (cx.id, self.last, mirror.versions.clone());
            cx.send(
                Seq(0),
                node,
                Envelope::Ask(Ask { asker, question, round, settles, known }).into(),
            );
        }
        group.overdue_at = Patience::AllOf(&Vec::from_iter(nodes)).ends(cx);
        self.kept_until = Some(cx.now.mono.plus_ms(KEPT_MS));
    }
}

impl Group {
    fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.running.is_empty()
    }

    fn deadlines(&self) -> impl Iterator<Item = Mono> {
        let callers = self.running.iter().filter_map(|round| round.callers.iter().min());
        let graces = self.running.iter().filter_map(|round| round.ends_at);
        callers.map(|(until, _)| *until).chain(graces).chain([self.overdue_at])
    }

    /// Answers the callers of the rounds that are complete, and those that wait no longer.
    fn end_rounds(&mut self, cx: &mut Context<'_>) {
        let (now, follows) = (cx.now.mono, self.question.follows);
        self.running.retain_mut(|round| {
            if round.open == 0 {
                let is_worth_more = follows && round.awaited > 0;
                let ends_at = if is_worth_more { now.plus_ms(GRACE_MS) } else { now };
                round.ends_at = Some(round.ends_at.map_or(ends_at, |it| it.min(ends_at)));
            }
            let has_ended = round.ends_at.is_some_and(|at| at <= now);
            let ended = round.callers.extract_if(.., |(until, _)| has_ended || *until <= now);
            let ended: Vec<_> = ended.collect();
            if !ended.is_empty() {
                let required = Arc::new(if round.callers.is_empty() {
                    std::mem::take(&mut round.required)
                } else {
                    round.required.clone()
                });
                for (_, call) in ended {
                    cx.send_local(Seq(0), Envelope::Known(call, Arc::clone(&required)).into());
                }
            }
            !round.callers.is_empty()
        });
    }
}

impl Round {
    /// A round without votes, and the nodes that it asks.
    fn new(
        view: &ShardView,
        question: Question,
        partitions: u16,
        number: u64,
    ) -> (Self, BTreeSet<NodeId>) {
        let (used, mut nodes) = (view.partitions_of(question.bucket), BTreeSet::new());
        let is_waived = is_waived(view, question) || planted(Bug::FreshnessWithoutQuorum);
        let (mut open, mut awaited) = (0, 0);
        let votes = (0..partitions).map(PartitionId).map(|id| {
            let is_used = used.contains(&id.0.into());
            if is_used {
                let quorum = quorum(view, question, id);
                for node in quorum.members().filter(|&node| view.reaches(node)) {
                    nodes.insert(node);
                    awaited += 1;
                }
                open += usize::from(!is_waived && quorum.is_reachable(view));
            }
            Votes { quorum: (is_waived || !is_used).then_some(0), ..Votes::default() }
        });
        let required = Required(votes.collect());
        (Self { number, callers: Vec::new(), required, open, awaited, ends_at: None }, nodes)
    }

    fn add(&mut self, view: &ShardView, question: Question, id: PartitionId, vote: Vote) {
        let Some(votes) = self.required.0.get_mut(usize::from(id.0)) else { return };
        let quorum = quorum(view, question, id);
        if votes.of(vote.node).is_some() || quorum.members().all(|node| node != vote.node) {
            return;
        }
        votes.all.push(vote);
        self.awaited = self.awaited.saturating_sub(1);
        if votes.quorum.is_none() && quorum.is_met(|node| votes.of(node).is_some()) {
            votes.quorum = Some(votes.all.len());
            self.open = self.open.saturating_sub(1);
        }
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
            if let Some(own) = self.clocks.get_mut(usize::from(id.0)) {
                *own = Some(Arc::new(clock));
            }
        }
        true
    }
}
