//! Single-decree Paxos over layouts, with one instance per epoch. Pure: no messages or timers.
//!
//! Epoch e + 1 is decided by a majority of the voters of epoch e. Epoch 1, the bootstrap, is
//! decided by *all* the nodes that it lists. A value is chosen when every one of its members has
//! accepted it in one ballot, and a proposer that learns of an accepted value adopts that value and
//! its members.
//!
//! Why no node bootstraps twice: let v be chosen in ballot b by its members M. Every later proposal
//! w whose members intersect M in x has the promise of x, so it has seen an accepted value with a
//! ballot of at least b. It may proceed only if the value with the highest ballot that it has seen
//! has exactly the members that it asked. By induction on ballots, everything that x accepts from b
//! on is v, and so is the value with the highest ballot among members that intersect M. So w = v.
//!
//! Invariants: a ballot belongs to one generation of one proposer and to one value. An acceptor's
//! response is sent only once the state behind it is durable.
//!
//! Source: Lamport, "Paxos Made Simple", 2001; the bootstrap rule is ours.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::causality::NodeId;
use crate::cluster::journal::AcceptorRecord;
use crate::cluster::{Ballot, Layout};

/// An acceptor's last accepted ballot and value.
pub(crate) type Vote = Option<(Ballot, Arc<Layout>)>;

impl AcceptorRecord {
    /// An acceptor of this epoch that has promised nothing.
    pub(crate) fn of(instance: u64) -> Self {
        Self { instance, ..Self::default() }
    }

    /// Promises to reject ballots below `ballot`. Fails with the promised ballot if that is higher.
    pub(crate) fn prepare(&mut self, ballot: Ballot) -> Result<Vote, Ballot> {
        if ballot < self.promised {
            return Err(self.promised);
        }
        self.promised = ballot;
        Ok(self.accepted.clone())
    }

    /// Restores lost acceptor state from the other acceptors' promises and votes.
    pub(crate) fn recover(&mut self, ballot: Ballot, vote: Vote) {
        self.promised = self.promised.max(ballot);
        let own = self.accepted.take();
        self.accepted = own.into_iter().chain(vote).max_by_key(|(ballot, _)| *ballot);
    }

    /// Accepts the value of `ballot`. Fails with the promised ballot if that is higher.
    pub(crate) fn accept(&mut self, ballot: Ballot, layout: Arc<Layout>) -> Result<(), Ballot> {
        assert_eq!(layout.epoch, self.instance, "a value belongs to the instance of its epoch");
        if ballot < self.promised {
            return Err(self.promised);
        }
        self.promised = ballot;
        self.accepted = Some((ballot, layout));
        Ok(())
    }
}

/// One ballot of one proposer.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) instance: u64,
    pub(crate) ballot: Ballot,
    /// The nodes whose votes count.
    pub(crate) acceptors: BTreeSet<NodeId>,
    needed: usize,
    /// The value to propose if no acceptor has accepted one; with `None`, the proposer gives up.
    own: Option<Arc<Layout>>,
    /// Whether the ballot only runs phase 1, to recover lost acceptor state.
    is_recovery: bool,
    /// Whether the ballot needs every acceptor that is left, so that those without a vote answer.
    pub(crate) is_unanimous: bool,
    /// Whether phase 1 has ended without a vote, so that no value was chosen before it began.
    pub(crate) found_no_vote: bool,
    stage: BallotStage,
}

#[derive(Debug)]
enum BallotStage {
    Preparing(BTreeMap<NodeId, Vote>),
    Accepting { layout: Arc<Layout>, accepted: BTreeSet<NodeId> },
    Done,
}

/// The effect of one vote on a proposal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum VoteOutcome {
    /// More votes are needed.
    Waiting,
    /// Phase 1 is complete; ask the acceptors to accept the selected value.
    Propose,
    /// The value is chosen.
    Chosen(Arc<Layout>),
    /// A bootstrap of these members may have been decided; complete it in a higher ballot.
    Elsewhere(BTreeSet<NodeId>),
    /// There is nothing to propose.
    Nothing,
    /// Recovery is complete: the acceptors promised this ballot, and this is the highest vote among
    /// them.
    Recovered(Ballot, Vote),
}

impl Proposal {
    /// A ballot that bootstraps `members`, or completes their bootstrap if `own` is `None`.
    pub(crate) fn bootstrap(
        ballot: Ballot,
        members: BTreeSet<NodeId>,
        own: Option<Arc<Layout>>,
    ) -> Self {
        let needed = members.len();
        Self::new(1, ballot, members, needed, own)
    }

    /// The ballot of a change after `current`.
    pub(crate) fn change(ballot: Ballot, current: &Layout, own: Arc<Layout>) -> Self {
        let voters: BTreeSet<NodeId> = current.voters.iter().copied().collect();
        let needed = voters.len() / 2 + 1;
        Self::new(current.epoch + 1, ballot, voters, needed, Some(own))
    }

    /// The ballot of a forced change, which every one of the surviving `voters` must accept.
    pub(crate) fn unanimous(ballot: Ballot, voters: BTreeSet<NodeId>, own: Arc<Layout>) -> Self {
        Self::new(own.epoch, ballot, voters, 0, Some(own)).needing_all()
    }

    /// The same ballot, which needs every acceptor. It learns all that any of them remembers.
    pub(crate) fn needing_all(self) -> Self {
        Self { needed: self.acceptors.len(), is_unanimous: true, ..self }
    }

    /// A ballot with which `me` recovers the acceptor state that it lost.
    ///
    /// Why `me` may vote afterwards: suppose that it voted for v in ballot b and forgot. Every
    /// majority that included it also includes an acceptor that answers here. That acceptor either
    /// accepted v before answering, and so reports v, or never will, because it promised this
    /// ballot. In that case b is not chosen by that majority.
    pub(crate) fn recover(ballot: Ballot, current: &Layout, me: NodeId) -> Self {
        let voters = current.voters.iter().copied().filter(|&node| node != me).collect();
        let needed = Self::needed_to_recover(current.voters.len());
        let proposal = Self::new(current.epoch + 1, ballot, voters, needed, None);
        Self { is_recovery: true, ..proposal }
    }

    /// How many other voters are needed to intersect every majority of `voters`.
    pub(crate) fn needed_to_recover(voters: usize) -> usize {
        voters - voters / 2
    }

    fn new(
        instance: u64,
        ballot: Ballot,
        acceptors: BTreeSet<NodeId>,
        needed: usize,
        own: Option<Arc<Layout>>,
    ) -> Self {
        assert!(own.as_ref().is_none_or(|own| own.epoch == instance));
        let stage = BallotStage::Preparing(BTreeMap::new());
        Self {
            instance,
            ballot,
            acceptors,
            needed,
            own,
            is_recovery: false,
            is_unanimous: false,
            found_no_vote: false,
            stage,
        }
    }

    /// The acceptors that have not answered in the current phase, and the value if that is phase 2.
    pub(crate) fn unanswered(&self) -> (Vec<NodeId>, Option<&Arc<Layout>>) {
        let without = |answered: &dyn Fn(&NodeId) -> bool| {
            self.acceptors.iter().filter(|node| !answered(node)).copied().collect()
        };
        match &self.stage {
            BallotStage::Preparing(promises) => {
                (without(&|node| promises.contains_key(node)), None)
            }
            BallotStage::Accepting { layout, accepted } => {
                (without(&|node| accepted.contains(node)), Some(layout))
            }
            BallotStage::Done => (Vec::new(), None),
        }
    }

    /// Whether a response belongs to this ballot and comes from one of its acceptors.
    fn counts(&self, from: NodeId, instance: u64, ballot: Ballot) -> bool {
        instance == self.instance && ballot == self.ballot && self.acceptors.contains(&from)
    }

    pub(crate) fn on_promise(
        &mut self,
        from: NodeId,
        instance: u64,
        ballot: Ballot,
        vote: Vote,
    ) -> VoteOutcome {
        let fits = vote.as_ref().is_none_or(|(_, layout)| layout.epoch == instance);
        if !self.counts(from, instance, ballot) || !fits {
            return VoteOutcome::Waiting;
        }
        let BallotStage::Preparing(promises) = &mut self.stage else { return VoteOutcome::Waiting };
        promises.insert(from, vote);
        if promises.len() < self.needed {
            return VoteOutcome::Waiting;
        }
        let highest = promises.values().flatten().max_by_key(|(ballot, _)| *ballot);
        if self.is_recovery {
            let vote = highest.cloned();
            self.stage = BallotStage::Done;
            return VoteOutcome::Recovered(ballot, vote);
        }
        self.found_no_vote = highest.is_none();
        let Some(layout) = highest.map(|(_, layout)| layout).or(self.own.as_ref()).cloned() else {
            self.stage = BallotStage::Done;
            return VoteOutcome::Nothing;
        };
        if self.instance == 1 && !layout.roles.keys().eq(self.acceptors.iter()) {
            self.stage = BallotStage::Done;
            return VoteOutcome::Elsewhere(layout.roles.keys().copied().collect());
        }
        self.stage = BallotStage::Accepting { layout, accepted: BTreeSet::new() };
        VoteOutcome::Propose
    }

    pub(crate) fn on_accepted(
        &mut self,
        from: NodeId,
        instance: u64,
        ballot: Ballot,
    ) -> VoteOutcome {
        if !self.counts(from, instance, ballot) {
            return VoteOutcome::Waiting;
        }
        let BallotStage::Accepting { layout, accepted } = &mut self.stage else {
            return VoteOutcome::Waiting;
        };
        accepted.insert(from);
        if accepted.len() < self.needed {
            return VoteOutcome::Waiting;
        }
        let layout = Arc::clone(layout);
        self.stage = BallotStage::Done;
        VoteOutcome::Chosen(layout)
    }
}
