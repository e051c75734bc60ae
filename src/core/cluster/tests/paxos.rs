//! Paxos under message loss, duplication, reordering and crashes, with and without its safety
//! rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::world::settings;
use crate::causality::NodeId;
use crate::cluster::journal::AcceptorRecord;
use crate::cluster::layout::paxos::{Proposal, Vote, VoteOutcome};
use crate::cluster::{Ballot, ClusterId, LEVEL_MAX, Layout, LayoutHash, Role};

/// A rule, broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    Nothing,
    /// An acceptor answers before its promise or vote is durable.
    AnswersBeforeSync,
    /// A proposer keeps its own value regardless of the values already accepted.
    ForgetsVotes,
    /// An acceptor whose disk was wiped votes at once.
    VotesWithoutRecovery,
    /// A bootstrap adopts a value without asking the members that it lists.
    TakesOverAnySet,
}

enum Envelope {
    Prepare(NodeId, Ballot),
    Promise(NodeId, Ballot, Vote),
    Accept(NodeId, Ballot, Arc<Layout>),
    Accepted(NodeId, Ballot),
}

#[derive(Clone)]
struct Memory {
    record: AcceptorRecord,
    /// The acceptor has lost its promises.
    has_no_vote: bool,
}

struct Acceptor {
    memory: Memory,
    disk: Memory,
    /// Messages waiting for an fsync.
    held: Vec<(NodeId, Envelope)>,
}

struct Proposer {
    proposal: Option<Proposal>,
    generation: u32,
    round: u64,
}

struct Simulation {
    rng: Xoshiro256PlusPlus,
    broken: Mutant,
    current: Option<Layout>,
    roles: BTreeMap<NodeId, Role>,
    /// A node whose disk is wiped now and then; the others form a majority.
    forgetful: Option<NodeId>,
    acceptors: BTreeMap<NodeId, Acceptor>,
    proposers: BTreeMap<NodeId, Proposer>,
    /// Messages in flight with their recipients, delivered in any order.
    post: Vec<(NodeId, Envelope)>,
    /// The acceptors that durably accepted each ballot and value.
    accepted: BTreeMap<(Ballot, ClusterId), BTreeSet<NodeId>>,
    chosen: Vec<Arc<Layout>>,
}

impl Simulation {
    /// Creates a simulation of a bootstrap (`is_bootstrap`) or of a layout change.
    fn new(seed: u64, nodes: usize, is_bootstrap: bool, broken: Mutant) -> Self {
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let role = |index| (settings(index, &[]).node(), settings(index, &[]).role());
        let roles: BTreeMap<NodeId, Role> = (0..nodes).map(role).collect();
        let ids: BTreeSet<NodeId> = roles.keys().copied().collect();
        let current = (!is_bootstrap).then(|| layout(0, &ids, &roles));
        let instance = if is_bootstrap { 1 } else { 2 };
        let acceptor = |&id: &NodeId| {
            let memory = Memory { record: AcceptorRecord::of(instance), has_no_vote: false };
            (id, Acceptor { disk: memory.clone(), memory, held: Vec::new() })
        };
        let proposer = |&id: &NodeId| (id, Proposer { proposal: None, generation: 1, round: 0 });
        Self {
            rng,
            broken,
            current,
            roles,
            forgetful: ids.first().copied().filter(|_| !is_bootstrap),
            acceptors: ids.iter().map(acceptor).collect(),
            proposers: ids.iter().map(proposer).collect(),
            post: Vec::new(),
            accepted: BTreeMap::new(),
            chosen: Vec::new(),
        }
    }

    /// Runs 1,000 random events. Returns whether two conflicting values were chosen.
    fn run(mut self) -> bool {
        for _ in 0..1_000 {
            match self.rng.random_range(0..100) {
                0..=3 => self.propose(None),
                4 | 5 => self.crash(),
                6 => self.forget(),
                7 => self.recover(),
                8..=30 => self.sync(),
                _ => self.deliver(),
            }
        }
        self.chosen.iter().any(|one| {
            self.chosen.iter().any(|other| {
                one != other && one.roles.keys().any(|id| other.roles.contains_key(id))
            })
        })
    }

    fn some_node(&mut self) -> NodeId {
        let index = self.rng.random_range(0..self.acceptors.len());
        *self.acceptors.keys().nth(index).unwrap()
    }

    fn propose(&mut self, takeover: Option<(NodeId, BTreeSet<NodeId>)>) {
        let own_value = self.rng.random();
        let (me, members) = takeover.unwrap_or_else(|| {
            let me = self.some_node();
            let fellows: Vec<NodeId> = (0..2).map(|_| self.some_node()).collect();
            (me, fellows.into_iter().chain([me]).collect())
        });
        let proposer = self.proposers.get_mut(&me).unwrap();
        proposer.round += 1;
        let ballot = Ballot { round: proposer.round, node: me, generation: proposer.generation };
        let proposal = match &self.current {
            None => {
                let own = layout(own_value, &members, &self.roles);
                Proposal::bootstrap(ballot, members.clone(), Some(own.into()))
            }
            Some(current) => {
                let next = Layout { cluster: ClusterId([own_value; 16]), ..following(current) };
                Proposal::change(ballot, current, next.into())
            }
        };
        for &to in &proposal.acceptors {
            self.post.push((to, Envelope::Prepare(me, ballot)));
        }
        proposer.proposal = Some(proposal);
    }

    /// Restarts a node, which loses its unsynced state and its proposal.
    fn crash(&mut self) {
        let node = self.some_node();
        let acceptor = self.acceptors.get_mut(&node).unwrap();
        acceptor.memory = acceptor.disk.clone();
        acceptor.held.clear();
        let proposer = self.proposers.get_mut(&node).unwrap();
        proposer.proposal = None;
        proposer.round = acceptor.memory.record.promised.round;
        proposer.generation += 1;
    }

    /// Wipes a node's disk.
    fn forget(&mut self) {
        let Some(node) = self.forgetful else { return };
        let has_no_vote = self.broken != Mutant::VotesWithoutRecovery;
        let memory = Memory { record: AcceptorRecord::of(2), has_no_vote };
        let disk = memory.clone();
        self.acceptors.insert(node, Acceptor { memory, disk, held: Vec::new() });
        let proposer = self.proposers.get_mut(&node).unwrap();
        *proposer = Proposer { proposal: None, generation: proposer.generation + 1, round: 0 };
    }

    /// Lets the node that lost its vote start recovering it.
    fn recover(&mut self) {
        let Some(me) = self.forgetful.filter(|node| self.acceptors[node].memory.has_no_vote) else {
            return;
        };
        let current = self.current.as_ref().expect("only a member loses its vote");
        let proposer = self.proposers.get_mut(&me).unwrap();
        proposer.round += self.rng.random_range(1..=8);
        let ballot = Ballot { round: proposer.round, node: me, generation: proposer.generation };
        let proposal = Proposal::recover(ballot, current, me);
        self.post.extend(proposal.acceptors.iter().map(|&to| (to, Envelope::Prepare(me, ballot))));
        proposer.proposal = Some(proposal);
    }

    fn sync(&mut self) {
        let node = self.some_node();
        let acceptor = self.acceptors.get_mut(&node).unwrap();
        acceptor.disk = acceptor.memory.clone();
        self.post.append(&mut acceptor.held);
        let Some((ballot, layout)) = acceptor.disk.record.accepted.clone() else { return };
        let accepted = self.accepted.entry((ballot, layout.cluster)).or_default();
        accepted.insert(node);
        let needed = match &self.current {
            None => layout.roles.len(),
            Some(current) => current.voters.len() / 2 + 1,
        };
        if accepted.len() >= needed {
            self.chosen.push(layout);
        }
    }

    fn answer(&mut self, from: NodeId, to: NodeId, envelope: Envelope) {
        if self.broken == Mutant::AnswersBeforeSync {
            self.post.push((to, envelope));
        } else {
            self.acceptors.get_mut(&from).unwrap().held.push((to, envelope));
        }
    }

    fn deliver(&mut self) {
        if self.post.is_empty() {
            return;
        }
        let index = self.rng.random_range(0..self.post.len());
        let (to, envelope) = self.post.swap_remove(index);
        if self.rng.random_range(0..20) == 0 {
            return;
        }
        let memory = &mut self.acceptors.get_mut(&to).unwrap().memory;
        match envelope {
            Envelope::Prepare(..) | Envelope::Accept(..) if memory.has_no_vote => {}
            Envelope::Prepare(from, ballot) => {
                if let Ok(vote) = memory.record.prepare(ballot) {
                    self.answer(to, from, Envelope::Promise(to, ballot, vote));
                }
            }
            Envelope::Accept(from, ballot, layout) => {
                if memory.record.accept(ballot, layout).is_ok() {
                    self.answer(to, from, Envelope::Accepted(to, ballot));
                }
            }
            Envelope::Promise(from, ballot, vote) => {
                let vote = vote.filter(|_| self.broken != Mutant::ForgetsVotes);
                self.with_proposal(to, ballot, |it, at| it.on_promise(from, at, ballot, vote));
            }
            Envelope::Accepted(from, ballot) => {
                self.with_proposal(to, ballot, |it, at| it.on_accepted(from, at, ballot));
            }
        }
    }

    fn with_proposal(
        &mut self,
        node: NodeId,
        ballot: Ballot,
        vote: impl FnOnce(&mut Proposal, u64) -> VoteOutcome,
    ) {
        let instance = if self.current.is_none() { 1 } else { 2 };
        let Some(proposal) = &mut self.proposers.get_mut(&node).unwrap().proposal else { return };
        match vote(proposal, instance) {
            VoteOutcome::Waiting | VoteOutcome::Nothing => {}
            VoteOutcome::Propose => {
                let (nodes, layout) = proposal.unanswered();
                let layout = layout.expect("it proposes a value");
                let envelope = |to| (to, Envelope::Accept(node, ballot, Arc::clone(layout)));
                self.post.extend(nodes.into_iter().map(envelope));
            }
            VoteOutcome::Elsewhere(members) => {
                if self.broken == Mutant::TakesOverAnySet {
                    // Use the fresh member set instead of the value's members.
                    let asked = proposal.acceptors.clone();
                    let own = Arc::new(layout(self.rng.random(), &asked, &self.roles));
                    for &to in &asked {
                        self.post.push((to, Envelope::Accept(node, ballot, Arc::clone(&own))));
                    }
                    let mut forced = Proposal::bootstrap(ballot, asked.clone(), Some(own));
                    for &each in &asked {
                        forced.on_promise(each, 1, ballot, None);
                    }
                    self.proposers.get_mut(&node).unwrap().proposal = Some(forced);
                } else {
                    self.propose(Some((node, members)));
                }
            }
            VoteOutcome::Recovered(ballot, vote) => {
                let memory = &mut self.acceptors.get_mut(&node).unwrap().memory;
                memory.record.recover(ballot, vote);
                memory.has_no_vote = false;
            }
            VoteOutcome::Chosen(layout) => self.chosen.push(layout),
        }
    }
}

fn layout(value: u8, members: &BTreeSet<NodeId>, roles: &BTreeMap<NodeId, Role>) -> Layout {
    let roles = members.iter().map(|&id| (id, roles[&id].clone())).collect();
    Layout {
        epoch: 1,
        previous: LayoutHash::default(),
        cluster: ClusterId([value; 16]),
        feature_level: LEVEL_MAX,
        extension: crate::cluster::Extension::default(),
        buckets: crate::api::Buckets::default(),
        partitions: 1,
        replicas: 3,
        roles,
        voters: members.iter().copied().collect(),
        table: Vec::new(),
    }
}

fn following(current: &Layout) -> Layout {
    Layout { epoch: current.epoch + 1, ..current.clone() }
}

/// Runs trials until one fails, and returns its seed.
fn first_failure(trials: u64, is_bootstrap: bool, broken: Mutant) -> Option<u64> {
    let nodes = |seed: u64| usize::try_from(3 + seed % 3).unwrap();
    (0..trials).find(|&seed| Simulation::new(seed, nodes(seed), is_bootstrap, broken).run())
}

#[test]
fn no_two_values_are_chosen_for_one_epoch() {
    assert_eq!(first_failure(700, false, Mutant::Nothing), None);
}

#[test]
fn no_node_bootstraps_twice() {
    assert_eq!(first_failure(700, true, Mutant::Nothing), None);
}

#[test]
fn every_broken_rule_is_caught() {
    for is_bootstrap in [false, true] {
        for broken in [Mutant::AnswersBeforeSync, Mutant::ForgetsVotes] {
            assert!(first_failure(500, is_bootstrap, broken).is_some(), "{broken:?}");
        }
    }
    let broken = Mutant::VotesWithoutRecovery;
    assert!(first_failure(2_000, false, broken).is_some(), "{broken:?}");
    assert!(first_failure(500, true, Mutant::TakesOverAnySet).is_some(), "sets");
}

/// A proposer proposes one value, restarts as `next_generation`, and proposes another. Returns
/// whether it then considers the second value chosen while a majority holds the first.
fn has_wrong_decision(next_generation: u32) -> bool {
    let role = |index| (settings(index, &[]).node(), settings(index, &[]).role());
    let roles: BTreeMap<NodeId, Role> = (0..3).map(role).collect();
    let ids: Vec<NodeId> = roles.keys().copied().collect();
    let current = layout(0, &ids.iter().copied().collect(), &roles);
    let value = |value| Arc::new(Layout { cluster: ClusterId([value; 16]), ..following(&current) });
    let mut acceptors: Vec<AcceptorRecord> = ids.iter().map(|_| AcceptorRecord::of(2)).collect();
    let node = NodeId([9; 16]);
    let ask = |generation, own, asked: [usize; 2], acceptors: &mut Vec<AcceptorRecord>| {
        let ballot = Ballot { round: 1, node, generation };
        let mut proposal = Proposal::change(ballot, &current, own);
        for index in asked {
            if let Ok(vote) = acceptors[index].prepare(ballot) {
                proposal.on_promise(ids[index], 2, ballot, vote);
            }
        }
        (ballot, proposal)
    };
    let (first, _) = ask(1, value(1), [0, 1], &mut acceptors);
    let (second, mut proposal) = ask(next_generation, value(2), [1, 2], &mut acceptors);
    // The accept requests from before the restart arrive only now.
    let mut believes = false;
    for index in [0, 1] {
        if acceptors[index].accept(first, value(1)).is_ok() {
            let progress = proposal.on_accepted(ids[index], 2, first);
            believes |= matches!(progress, VoteOutcome::Chosen(chosen) if chosen == value(2));
        }
    }
    assert!(second >= first);
    believes
}

#[test]
fn a_ballot_belongs_to_one_generation_of_its_proposer() {
    assert!(has_wrong_decision(1), "without generations it would go wrong");
    assert!(!has_wrong_decision(2));
}
