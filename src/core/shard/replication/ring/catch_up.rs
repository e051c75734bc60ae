//! Whether this shard has caught up, so that it counts as a copy and another node may stop.
//!
//! A replica with a gap in a log cannot vote. After a start it asks the others how far each log has
//! come, and is behind until it has applied as much. Later, the clocks that anti-entropy exchanges
//! show when it falls behind again. The same clocks show the plain writes that it has missed
//! (`missed_writes.rs`), and those that the others have (`lagging.rs`).

use std::collections::{BTreeMap, BTreeSet};

use super::lagging::Comparisons;
use super::missed_writes::{MissedWrites, is_in_minority};
use super::{ConsensusLogs, RETRY_MS, Ring};
use crate::causality::{Dot, NodeId, PartitionClock};
use crate::cluster::ring::Lag;
use crate::hash::PartitionId;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, order};
use crate::shard::protocol::{Message, RingMessage, Seq};
use crate::shard::replica::Duty;
use crate::shard::view::Quorum;
use crate::time::Mono;

/// For how long a replica may lack entries that are on their way, in milliseconds.
const LAG_MS_MAX: u64 = 2_000;
/// The first pause between two questions, in milliseconds. It doubles up to [`RETRY_MS`].
const PAUSE_MS_MIN: u64 = 100;
/// The time that a slow node may need for each question, in milliseconds.
const QUESTION_MS: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct CatchUps {
    logs: BTreeMap<PartitionId, CatchUp>,
    /// The time of the first round. Links are still coming up then.
    started: Option<Mono>,
    next_question: Mono,
    pause_ms: u64,
    /// The last of the questions that each node has yet to answer, and by when it should have.
    unanswered: BTreeMap<NodeId, (PartitionId, Mono)>,
    /// Whether the node was in a minority at the last round.
    was_in_minority: bool,
    /// Whether some partition could not do without another replica, at the last round.
    pub(super) is_behind: bool,
    /// The members that lacked writes of some partition, at the last round.
    pub(super) lagging: BTreeMap<NodeId, Lag>,
    /// Whether another round is needed.
    pub(super) is_watching: bool,
}

#[derive(Debug, Default)]
struct CatchUp {
    /// Whether the replica has caught up since the start, or since it was last found behind.
    is_current: bool,
    /// The replicas that have told their position since then.
    heard: BTreeSet<NodeId>,
    /// The positions that are ahead of this replica, and when each was told.
    goals: BTreeMap<NodeId, (Dot, Mono)>,
    missed: MissedWrites,
    comparisons: Comparisons,
}

impl CatchUps {
    /// Asks one node for clocks. While that node may be working through earlier questions, only the
    /// last of those is repeated, or a slow node would spend all its time on repeats.
    fn ask(&mut self, cx: &mut Context<'_>, questions: &[(NodeId, PartitionId)]) {
        let Some(&(node, last)) = questions.last() else { return };
        let now = cx.now.mono;
        let mut send = |partition| {
            cx.send(Seq(0), node, Message::Ring(RingMessage::AskClock { partition }));
        };
        if let Some(&(earlier, _)) = self.unanswered.get(&node).filter(|(_, due)| now < *due) {
            return send(earlier);
        }
        self.unanswered.insert(node, (last, now.plus_ms(QUESTION_MS * questions.len() as u64)));
        for &(_, partition) in questions {
            send(partition);
        }
    }

    /// Updates `lagging`, and returns the clocks to ask for.
    fn advance_comparisons(&mut self, cx: &Context<'_>) -> BTreeSet<(NodeId, PartitionId)> {
        let mut questions = BTreeSet::new();
        self.lagging.clear();
        for (&id, log) in self.logs.iter_mut().filter(|(id, _)| cx.view.serves(**id)) {
            if log.comparisons.advance(cx, cx.view.replicas(id)) {
                self.pause_ms = 0;
            }
            log.comparisons.report(cx, &mut self.lagging);
            questions.extend(log.comparisons.awaited().map(|node| (node, id)));
        }
        self.is_watching |= !questions.is_empty();
        questions
    }
}

impl CatchUp {
    fn is_finished(&self) -> bool {
        self.is_current && self.goals.is_empty() && self.missed.are_received
    }

    /// Drops the goals that are reached or cannot be. The log has moved on during a long catch-up,
    /// so its position is then asked again.
    fn advance(&mut self, clock: &PartitionClock, peers: &[NodeId], now: Mono) {
        if self.goals.values().any(|(_, since)| now.ms_since(*since) >= LAG_MS_MAX) {
            self.is_current = false;
            self.heard.clear();
        }
        self.goals.retain(|_, (goal, _)| clock.log_position() < *goal);
        // A peer that is ahead does not vouch for this replica by becoming unreachable.
        for (node, _) in self.goals.extract_if(.., |node, _| !peers.contains(node)) {
            self.heard.remove(&node);
        }
    }
}

impl Ring {
    /// Notes which writes another replica has, and how far it has applied the partition's log.
    pub(crate) fn on_replica_clock(
        &mut self,
        cx: &Context<'_>,
        from: NodeId,
        id: PartitionId,
        theirs: &PartitionClock,
    ) {
        let Some(owned) = cx.partitions.able_to(Duty::BeSource, id) else { return };
        if !cx.view.replicas(id).contains(&from) {
            return;
        }
        self.catch_ups.unanswered.retain(|&node, &mut (last, _)| (node, last) != (from, id));
        let log = self.catch_ups.logs.entry(id).or_default();
        if log.heard.insert(from) && !log.is_current {
            // Answers are still arriving, so the other questions are probably not lost.
            let pause_ends = cx.now.mono.plus_ms(PAUSE_MS_MIN);
            self.catch_ups.next_question = self.catch_ups.next_question.max(pause_ends);
        }
        if owned.clock().log_position() >= theirs.log_position() {
            log.goals.remove(&from);
        } else {
            log.goals.entry(from).or_insert((theirs.log_position(), cx.now.mono));
        }
        log.missed.on_clock(from, owned.clock(), theirs);
        let has_news = log.comparisons.on_clock(cx, from, owned.clock(), theirs);
        if has_news || !log.is_finished() {
            self.touch();
        }
    }

    pub(super) fn advance_catch_ups(
        &mut self,
        cx: &mut Context<'_>,
        consensus: &dyn ConsensusLogs,
    ) {
        let (state, view, now) = (&mut self.catch_ups, cx.view, cx.now.mono);
        if planted(Bug::SettledWhileBehind) {
            return;
        }
        if !view.has_layout() {
            return;
        }
        state.logs.retain(|&id, _| cx.partitions.able_to(Duty::BeSource, id).is_some());
        (state.is_behind, state.is_watching) = (false, false);
        // A node that cannot store its start, as on a full disk, has not tried to connect yet.
        state.started.take_if(|_| view.get().is_none_or(|view| view.actor.is_none()));
        let is_starting = now.ms_since(*state.started.get_or_insert(now)) < LAG_MS_MAX;
        if std::mem::replace(&mut state.was_in_minority, is_in_minority(view))
            && !state.was_in_minority
        {
            state.logs.values_mut().for_each(|log| log.missed = MissedWrites::default());
            state.pause_ms = 0;
        }
        let mut questions = state.advance_comparisons(cx);
        for owned in cx
            .partitions
            .iter()
            .filter(|owned| owned.may(Duty::BeSource) && view.serves(owned.id()))
        {
            let (id, log) = (owned.id(), state.logs.entry(owned.id()).or_default());
            let (majority, lacks_vote) =
                (Quorum::majority(view.replicas(id)), consensus.lacks_vote(id));
            // Without a majority the log stands still, and the node may be all that its site has.
            let is_cut_off = || !is_starting && !majority.is_reachable(view);
            if log.is_finished() && !lacks_vote || is_cut_off() {
                continue;
            }
            let peers = order::peers(view, majority);
            log.advance(owned.clock(), &peers, now);
            log.missed.advance(owned.clock(), &peers, now);
            let is_unheard = |node| !view.is_me(node) && !log.heard.contains(&node);
            log.is_current |= log.goals.is_empty() && !majority.is_met(is_unheard);
            state.is_behind |= !log.is_current || lacks_vote || !log.missed.are_received;
            state.is_watching = true;
            let is_awaited = |&node: &NodeId| {
                !log.is_current && is_unheard(node) || log.missed.awaits(node, now)
            };
            questions.extend(peers.into_iter().filter(is_awaited).map(|node| (node, id)));
        }
        if !questions.is_empty() && now >= state.next_question {
            state.pause_ms = (2 * state.pause_ms).clamp(PAUSE_MS_MIN, RETRY_MS);
            state.next_question = now.plus_ms(state.pause_ms);
            let questions: Vec<_> = questions.into_iter().collect();
            for of_node in questions.chunk_by(|one, other| one.0 == other.0) {
                state.ask(cx, of_node);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Actor;

    #[test]
    fn a_peer_that_is_ahead_and_unreachable_must_be_heard_again() {
        let (ahead, level) = (NodeId([1; 16]), NodeId([2; 16]));
        let goal = (Dot { actor: Actor(1), seq: 5 }, Mono(0));
        let (heard, goals) = ([ahead, level].into(), [(ahead, goal)].into());
        let mut log = CatchUp { heard, goals, ..CatchUp::default() };
        log.advance(&PartitionClock::new(), &[], Mono(1));
        assert_eq!((log.heard, log.goals.len()), ([level].into(), 0));
    }
}
