//! Assigns each partition of a search to exactly one of its replicas.
//!
//! A cover uses few nodes, and this node first. A partition that a node refuses, or whose node
//! stays silent, goes to another replica; when all have refused, they are asked again after a
//! pause. An abandoned request is forgotten, so a late answer to it cannot count a partition twice.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::api::Fault;
use crate::api::deadline::Deadline;
use crate::causality::{NodeId, PartitionClock};
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};
use crate::search::protocol::{Clocks, Refusal};
use crate::shard::calls::{Context, Responder, Work, order};
use crate::shard::protocol::votes::Votes;
use crate::shard::view::{Demand, Quorum, ShardView};
use crate::time::Mono;

/// The first pause before replicas that refused are asked again, in milliseconds. It doubles.
const PAUSE_MS_MIN: u64 = 5;
const PAUSE_MS_MAX: u64 = 320;

/// The time limits of a search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub(super) deadline: Deadline,
    /// How long a node may be silent before another one is asked, in milliseconds.
    pub(super) reply_timeout_ms: u64,
    /// From when on an incomplete answer is better than waiting; `None` = the client wants none.
    pub(super) partial_from: Option<Mono>,
}

/// Who searches which partition, through all rounds of one search.
#[derive(Debug)]
pub(super) struct Cover {
    timing: Timing,
    /// By partition number.
    partitions: Vec<PartitionSearch>,
    /// The unanswered requests, by their index.
    requests: BTreeMap<usize, Outstanding>,
    /// When each request was sent. Abandoned requests stay, because a late answer shows the load.
    sent: BTreeMap<usize, Mono>,
    /// Which replicas may search a partition.
    one: Demand,
    retry_at: Option<Mono>,
    pause_ms: u64,
    /// The replicas that have refused as stale although they had a pause to catch up.
    pub(super) lagging: Vec<(PartitionId, NodeId)>,
    /// Whether values without a vector are left out, because no replica has them all.
    pub(super) takes_unembedded: bool,
}

/// The request that one node is to be sent.
#[derive(Debug)]
pub(super) struct Assignment {
    pub(super) request_index: usize,
    pub(super) node: NodeId,
    pub(super) partitions: Vec<PartitionId>,
    /// Whether the node has not yet answered for some of these partitions in this search.
    pub(super) is_new: bool,
    /// The events that the node must have, and is not known to have.
    pub(super) wanted: Clocks,
}

#[derive(Clone, Debug, Default)]
struct PartitionSearch {
    state: State,
    /// The replicas that refused since the last pause.
    tried: Vec<NodeId>,
    last_refusal: Option<(NodeId, Refusal)>,
    /// Whether one of them could search it but for some vectors.
    lacks_vectors: bool,
    /// The replica that answered in an earlier round.
    served_by: Option<NodeId>,
    /// The events that the search must see, and the replicas that are known to have them.
    wanted: PartitionClock,
    holders: SmallVec<[NodeId; 3]>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unassigned,
    Asked,
    Answered,
    /// Left out of a partial answer.
    Missing,
}

#[derive(Debug)]
struct Outstanding {
    node: NodeId,
    partitions: Vec<PartitionId>,
    /// When the node counts as silent.
    due: Mono,
}

impl Timing {
    pub(super) fn settles_for_less(&self, now: Mono) -> bool {
        self.partial_from.is_some_and(|from| from <= now)
    }
}

impl Cover {
    pub(super) fn new(partitions: u16, timing: Timing, read: Demand) -> Self {
        let partitions = vec![PartitionSearch::default(); usize::from(partitions)];
        Self {
            timing,
            partitions,
            requests: BTreeMap::new(),
            sent: BTreeMap::new(),
            one: read.one(),
            retry_at: None,
            pause_ms: PAUSE_MS_MIN,
            lagging: Vec::new(),
            takes_unembedded: false,
        }
    }

    /// All partitions of the ring.
    pub(super) fn ids(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..).map(PartitionId).take(self.partitions.len())
    }

    /// Requires the replica that searches a partition to have these events.
    pub(super) fn require(&mut self, id: PartitionId, events: &PartitionClock) {
        if let Some(progress) = self.partitions.get_mut(usize::from(id.0)) {
            progress.wanted.join(events);
            progress.holders.clear();
        }
    }

    /// Requires the writes that a quorum has reported, after all calls of [`Cover::require`].
    pub(super) fn require_votes(&mut self, id: PartitionId, votes: &Votes<'_>) {
        let Some(wanted) = votes.wanted() else { return self.leave_out(id) };
        let progress = self.progress(id);
        progress.wanted.join(&wanted);
        let holders = votes.all.iter().filter(|vote| vote.clock.includes(&progress.wanted));
        progress.holders = holders.map(|vote| vote.node()).collect();
    }

    pub(super) fn leave_out(&mut self, id: PartitionId) {
        sometimes!("a partial search left a partition out");
        self.progress(id).state = State::Missing;
    }

    pub(super) fn missing(&self) -> Vec<PartitionId> {
        self.in_state(State::Missing).collect()
    }

    /// Begins another round over all partitions that are not left out.
    pub(super) fn restart(&mut self) {
        for progress in
            self.partitions.iter_mut().filter(|progress| progress.state == State::Answered)
        {
            progress.state = State::Unassigned;
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.partitions
            .iter()
            .all(|progress| matches!(progress.state, State::Answered | State::Missing))
    }

    pub(super) fn wake(&self) -> Option<Mono> {
        self.requests.values().map(|request| request.due).chain(self.retry_at).min()
    }

    pub(super) fn time_answer(&mut self, cx: &mut Context<'_>, by: Responder) {
        if let Some(sent) = self.sent.remove(&by.request_index) {
            cx.time_answer(Work::Search, by.from, sent);
        }
    }

    /// Gives more time to late nodes that are only busy. Half of the time is kept for another node.
    pub(super) fn excuse_busy(&mut self, cx: &Context<'_>) {
        let now = cx.now.mono;
        for (index, &sent) in &self.sent {
            let Some(late) = self.requests.get(index).filter(|request| request.due <= now) else {
                continue;
            };
            let replicas = self.untried(cx.view, late.partitions[0]);
            let other = replicas.into_iter().find(|&node| node != late.node);
            if self.timing.deadline.is_in_first_half(sent, now)
                && !self.timing.settles_for_less(now)
                && cx.is_worth_awaiting(Work::Search, late.node, sent, other)
            {
                self.requests.get_mut(index).expect("it was just found").due = cx.recheck_at();
            }
        }
    }

    /// Records an answer. Returns whether it counts.
    pub(super) fn on_answer(
        &mut self,
        Responder { request_index, from }: Responder,
        refused: &[(PartitionId, Refusal)],
    ) -> bool {
        if self.requests.get(&request_index).is_none_or(|request| request.node != from) {
            if planted(Bug::SearchCountsTwice) {
                return true;
            }
            return false;
        }
        let request = self.requests.remove(&request_index).expect("it was just found");
        let refused: BTreeMap<PartitionId, Refusal> = refused.iter().copied().collect();
        for id in request.partitions {
            if refused.get(&id) == Some(&Refusal::Stale) && self.pause_ms > PAUSE_MS_MIN {
                self.lagging.push((id, from));
            }
            let progress = self.progress(id);
            if let Some(&refusal) = refused.get(&id) {
                progress.refuse(from, refusal);
            } else {
                (progress.state, progress.served_by) = (State::Answered, Some(from));
            }
        }
        true
    }

    /// Assigns the partitions that nobody is working on. Fails if one has no reachable replica.
    pub(super) fn assign(
        &mut self,
        view: &ShardView,
        now: Mono,
        next_index: &mut usize,
    ) -> Result<Vec<Assignment>, Fault> {
        self.abandon_silent(view, now);
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.pause_ms = (2 * self.pause_ms).min(PAUSE_MS_MAX);
            let waiting =
                self.partitions.iter_mut().filter(|progress| progress.state == State::Unassigned);
            waiting.for_each(|progress| progress.tried.clear());
        }
        let mut offers: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for id in self.in_state(State::Unassigned).collect::<Vec<_>>() {
            let candidates = self.candidates(view, id);
            if candidates.is_empty() {
                self.on_stuck(view, now, id)?;
            }
            for node in candidates {
                offers.entry(node).or_default().push(id);
            }
        }
        let mut assignments = Vec::new();
        while let Some(node) = order::for_search(view, &offers) {
            let partitions = offers.remove(&node).expect("it was just found");
            *next_index += 1;
            assignments.push(self.hand_over(now, *next_index, node, partitions));
            offers.retain(|_, ids| {
                ids.retain(|&id| self.progress(id).state == State::Unassigned);
                !ids.is_empty()
            });
        }
        Ok(assignments)
    }

    /// Why the search is incomplete.
    pub(super) fn fault(&self, view: &ShardView) -> Fault {
        let waiting = self.in_state(State::Unassigned).chain(self.in_state(State::Asked));
        let waiting: Vec<PartitionId> = waiting.collect();
        let refusals = waiting.iter().map(|id| self.partitions[usize::from(id.0)].last_refusal);
        let silent = self.requests.values().map(|request| (request.node, Refusal::Silent));
        let reasons: BTreeMap<NodeId, Refusal> = silent.chain(refusals.flatten()).collect_map();
        let problems = reasons.iter().map(|(&node, refusal)| {
            let what = match refusal {
                Refusal::Indexing => {
                    "is still building its index (`peerage status` shows progress)"
                }
                Refusal::DiskFull => "is still building its index, because its disk is full",
                Refusal::Stale => "lacks writes that the search must see",
                Refusal::Model => {
                    "lacks the embedding model (run `peerage model fetch` with its --model-dir)"
                }
                Refusal::Unembedded => {
                    "has yet to embed some values (`peerage index wait` waits for that)"
                }
                Refusal::Silent => {
                    "did not answer in time (`peerage index wait` waits for a busy index)"
                }
            };
            format!("{} {what}", view.name(node))
        });
        incomplete(waiting.len(), &problems.collect::<Vec<_>>(), 0, 1)
    }

    fn hand_over(
        &mut self,
        now: Mono,
        request_index: usize,
        node: NodeId,
        partitions: Vec<PartitionId>,
    ) -> Assignment {
        let (mut is_new, mut wanted) = (false, Clocks::new());
        for &id in &partitions {
            let progress = self.progress(id);
            progress.state = State::Asked;
            if progress.served_by != Some(node) {
                is_new = true;
                if !progress.wanted.is_empty() && !progress.holders.contains(&node) {
                    wanted.insert(id, progress.wanted.clone());
                }
            }
        }
        self.sent.insert(request_index, now);
        let due = now.plus_ms(self.timing.reply_timeout_ms);
        self.requests
            .insert(request_index, Outstanding { node, partitions: partitions.clone(), due });
        Assignment { request_index, node, partitions, is_new, wanted }
    }

    /// Gives up on unreachable nodes, and on silent ones if others can take their partitions.
    fn abandon_silent(&mut self, view: &ShardView, now: Mono) {
        for (index, mut request) in std::mem::take(&mut self.requests) {
            let node = request.node;
            let has_other =
                |&id: &PartitionId| self.untried(view, id).iter().any(|&other| other != node);
            let is_late = request.due <= now;
            let is_abandoned = !view.reaches(node)
                || is_late
                    && (self.timing.settles_for_less(now)
                        || request.partitions.iter().all(has_other));
            if is_abandoned {
                sometimes!("a search gave up on a silent node");
                for id in request.partitions {
                    self.progress(id).refuse(node, Refusal::Silent);
                }
                continue;
            }
            if is_late {
                request.due = self.timing.partial_from.unwrap_or(self.timing.deadline.at());
            }
            self.requests.insert(index, request);
        }
    }

    /// Every reachable replica of a partition has refused it, if there is any.
    fn on_stuck(&mut self, view: &ShardView, now: Mono, id: PartitionId) -> Result<(), Fault> {
        let replica_set = view.replica_set(id).ok_or_else(|| view.no_cluster())?;
        let quorum = Quorum::checked(view, self.one, &replica_set)?;
        let is_unreachable = !quorum.is_reachable(view);
        // A stale replica catches up within moments; one that is indexing may take minutes.
        let is_brief = matches!(self.progress(id).last_refusal, Some((_, Refusal::Stale)));
        let is_worth_waiting = !is_unreachable && is_brief && !self.timing.settles_for_less(now);
        if self.timing.partial_from.is_some() && self.progress(id).lacks_vectors && !is_unreachable
        {
            (self.takes_unembedded, self.retry_at) = (true, Some(now));
        } else if self.timing.partial_from.is_some() && !is_worth_waiting {
            self.leave_out(id);
        } else if is_unreachable {
            let is_lost = |&id: &PartitionId| {
                view.replica_set(id)
                    .is_none_or(|set| !Quorum::new(view, self.one, &set).is_reachable(view))
            };
            let reasons: Vec<String> =
                quorum.members().map(|node| view.unreachable(node)).collect();
            return Err(incomplete(self.ids().filter(is_lost).count(), &reasons, 0, 1));
        } else {
            self.retry_at.get_or_insert(now.plus_ms(self.pause_ms));
        }
        Ok(())
    }

    /// The replicas to choose from: the one that answered before, or else all untried ones.
    fn candidates(&self, view: &ShardView, id: PartitionId) -> Vec<NodeId> {
        let untried = self.untried(view, id);
        let served_by = self.partitions[usize::from(id.0)].served_by;
        served_by.filter(|node| untried.contains(node)).map_or(untried, |node| vec![node])
    }

    fn untried(&self, view: &ShardView, id: PartitionId) -> Vec<NodeId> {
        let Some(replica_set) = view.replica_set(id) else { return Vec::new() };
        let tried = &self.partitions[usize::from(id.0)].tried;
        let quorum = Quorum::new(view, self.one, &replica_set);
        quorum.candidates(view).filter(|node| !tried.contains(node)).collect()
    }

    fn in_state(&self, state: State) -> impl Iterator<Item = PartitionId> + '_ {
        self.ids()
            .zip(&self.partitions)
            .filter(move |(_, progress)| progress.state == state)
            .map(|(id, _)| id)
    }

    fn progress(&mut self, id: PartitionId) -> &mut PartitionSearch {
        &mut self.partitions[usize::from(id.0)]
    }
}

impl PartitionSearch {
    fn refuse(&mut self, node: NodeId, refusal: Refusal) {
        self.state = State::Unassigned;
        self.lacks_vectors &= !self.tried.is_empty();
        self.tried.push(node);
        self.last_refusal = Some((node, refusal));
        self.lacks_vectors |= refusal == Refusal::Unembedded;
    }
}

/// The refusal of a search that would miss some partitions.
pub(super) fn incomplete(partitions: usize, reasons: &[String], answered: u8, needed: u8) -> Fault {
    let detail = format!(
        "{partitions} partition(s) cannot be searched: {}; retry, or set allow_partial to search \
         the others",
        reasons.join(", ")
    );
    Fault::Unavailable { needed, answered, detail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::protocol::Output;
    use crate::shard::tests::harness::world::{Faults, World};

    /// Runs searches that begin 10 ms apart, and that each node answers after `took_ms`. Returns
    /// whether the last one turned to another node.
    fn fails_over(cx: &mut Context<'_>, searches: u64, took_ms: u64) -> bool {
        let (first, mut has_failed_over) = (cx.now.mono, false);
        for began in (0..searches).map(|number| first.plus_ms(10 * number)) {
            let deadline = Deadline::after(began, 3_000_u32);
            let timing = Timing { deadline, reply_timeout_ms: 750, partial_from: None };
            let (mut cover, mut index) = (Cover::new(1, timing, Demand::ONE), 0);
            let from = cover.assign(cx.view, began, &mut index).unwrap()[0].node;
            cx.now.mono = began.plus_ms(took_ms);
            cover.excuse_busy(cx);
            has_failed_over = !cover.assign(cx.view, cx.now.mono, &mut index).unwrap().is_empty();
            cover.time_answer(cx, Responder { request_index: 1, from });
        }
        has_failed_over
    }

    #[test]
    fn a_search_waits_for_a_node_as_long_as_others_needed_and_at_most_half_its_time() {
        let faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };
        let (mut world, mut out) = (World::new(1, 4, 1, 3, 1, faults), Output::default());
        let unit = &mut world.nodes[3].units[0];
        let cx = &mut unit.shard.shared.context(world.now, &mut unit.table, &mut out);
        assert!(fails_over(cx, 1, 900));
        assert!(!fails_over(cx, 10, 900));
        assert!(fails_over(cx, 10, 1_600));
    }
}
