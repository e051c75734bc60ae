//! Drives layout consensus: proposes and votes. `paxos` has the rules; this module adds messages,
//! persistence and timers.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::RngExt;

use super::paxos::{Proposal, Vote, VoteOutcome};
use crate::causality::NodeId;
use crate::cluster::journal::AcceptorRecord;
use crate::cluster::message::{CODE_MEMORY_LOST, Quorum};
use crate::cluster::{Ballot, Context, Layout, Message, Refusal};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// Timeout of the first ballot, in milliseconds: two round trips, each with an fsync on a slow
/// disk. It doubles with every failed attempt.
const ATTEMPT_MS: u64 = 1_000;
/// Maximum number of doublings of that timeout.
const ATTEMPT_DOUBLINGS: u32 = 3;
/// Time for which a ballot of the bootstrap goes on after each answer, in milliseconds.
const BOOTSTRAP_SILENCE_MS: u64 = 3_000;
/// Retransmission interval for unanswered requests, in milliseconds. A broken link loses the
/// messages in flight, and a bootstrap needs every answer.
const RESEND_MS: u64 = 250;
/// Minimum backoff after a failed attempt, in milliseconds; random jitter is added.
const BACKOFF_MS: u64 = 100;
/// Silence after which an acceptor takes a ballot for abandoned, in milliseconds. It doubles with
/// every failed attempt, so that members with slow disks stop interrupting each other.
const ABANDONED_MS: u64 = 2_000;
/// Maximum number of doublings of that silence, which then equals the longest timeout.
const ABANDONED_DOUBLINGS: u32 = 2;

/// This node as an acceptor and as a proposer of the next layout.
#[derive(Debug, Default)]
pub(crate) struct Consensus {
    acceptor: AcceptorRecord,
    /// The proposal in progress, and when it times out.
    current: Option<(Proposal, Mono)>,
    /// When `current` began.
    began: Mono,
    /// The start of this node's last ballot that found no vote. At that time its epoch was not
    /// decided, so every earlier proposal is for that epoch or a lower one.
    found_no_vote_at: Option<Mono>,
    /// When the acceptor first promised in its epoch; `None` if that was before this start.
    opened_at: Option<Mono>,
    /// When the acceptor last promised or voted; `None` if that was before this start.
    active_at: Option<Mono>,
    /// Whether `current` is a new bootstrap rather than the completion of an earlier one.
    is_new_bootstrap: bool,
    /// When to retransmit unanswered requests.
    resend_at: Mono,
    /// The end of the backoff.
    not_before: Mono,
    failures: u32,
    /// The highest round seen.
    round: u64,
    /// The highest ballot that has said that it needs all its acceptors.
    pub(crate) unanimous: Option<Ballot>,
}

/// How a ballot of this node has succeeded.
pub(crate) enum Outcome {
    /// The layout is decided.
    Chosen(Arc<Layout>),
    /// The acceptor state that was lost in a rollback is restored.
    VoteRecovered,
}

impl Consensus {
    /// The state at startup, from the stored acceptor record and the epoch of the newest layout.
    pub(crate) fn new(stored: Option<AcceptorRecord>, epoch: u64) -> Result<Self, Refusal> {
        let instance = epoch + 1;
        let acceptor = stored.filter(|acceptor| acceptor.instance >= instance);
        if acceptor.as_ref().is_some_and(|acceptor| acceptor.instance > instance) {
            // The node voted on the successor of a layout that is missing. Its WAL has a gap, and a
            // second vote in a decided epoch could undo the decision.
            return Err(Refusal::new(
                CODE_MEMORY_LOST,
                "the latest layout is missing from the log; restore the data directory from a \
                 backup, or empty it completely and start with --replace",
            ));
        }
        sometimes!("recovery found a layout promise", acceptor.is_some());
        let acceptor = acceptor.unwrap_or_else(|| AcceptorRecord::of(instance));
        Ok(Self { acceptor, ..Self::default() })
    }

    pub(crate) fn acceptor(&self) -> &AcceptorRecord {
        &self.acceptor
    }

    /// Moves on to the instance after an adopted layout. Returns the time up to which that layout
    /// is known to settle all proposals.
    pub(crate) fn on_adopted(&mut self, epoch: u64) -> Option<Mono> {
        let (acceptor, found_no_vote_at) = (AcceptorRecord::of(epoch + 1), self.found_no_vote_at);
        *self = Self { acceptor, round: self.round, found_no_vote_at, ..Self::default() };
        found_no_vote_at
    }

    /// Whether this node takes part in a ballot whose outcome it does not know.
    pub(crate) fn is_open(&self) -> bool {
        self.has_promised() || self.current.is_some()
    }

    fn has_promised(&self) -> bool {
        self.acceptor.promised != Ballot::default()
    }

    /// Whether the acceptor has promised another node's ballot since this start.
    pub(crate) fn follows_another(&self, me: NodeId) -> bool {
        self.active_at.is_some() && self.acceptor.promised.node != me
    }

    /// Whether the acceptor has waited for a decision for longer than a ballot normally takes.
    pub(crate) fn is_overdue(&self, now: Mono) -> bool {
        self.has_promised() && self.opened_at.is_none_or(|at| now >= at.plus_ms(ATTEMPT_MS))
    }

    /// When to give up on the proposer of the ballot that the acceptor has promised, if it has.
    pub(crate) fn presumed_abandoned_at(&self, cx: &Context) -> Option<Mono> {
        self.has_promised().then(|| {
            let silence_ms = ABANDONED_MS + 2 * cx.links.round_trips().longest_ms();
            let silence_ms = silence_ms << self.failures.min(ABANDONED_DOUBLINGS);
            self.active_at.unwrap_or(cx.started).plus_ms(silence_ms)
        })
    }

    /// Records that the acceptor has promised or voted, perhaps for the first time in its epoch.
    fn note_activity(&mut self, now: Mono, had_promised: bool) {
        self.active_at = Some(now);
        if !had_promised {
            self.opened_at = Some(now);
        }
    }

    pub(crate) fn is_idle(&self, now: Mono) -> bool {
        self.current.is_none() && now >= self.not_before
    }

    /// When the next attempt may begin; `None` while one is in progress.
    pub(crate) fn next_attempt(&self) -> Option<Mono> {
        self.current.is_none().then_some(self.not_before)
    }

    /// Drops the current proposal, which belongs to this node's previous epoch.
    pub(crate) fn abandon(&mut self) {
        self.current = None;
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.current.as_ref().map(|(_, until)| self.resend_at.min(*until))
    }

    /// Proposes to bootstrap `members` with the layout `own`, or without one to complete a
    /// bootstrap that has begun.
    pub(crate) fn propose_bootstrap(
        &mut self,
        cx: &mut Context,
        members: BTreeSet<NodeId>,
        own: Option<Arc<Layout>>,
    ) {
        let is_new_bootstrap = own.is_some();
        let proposal = Proposal::bootstrap(self.next_ballot(cx), members, own);
        self.begin(cx, proposal, is_new_bootstrap);
    }

    /// Proposes `layout` as the next link of the chain.
    pub(crate) fn propose_change(&mut self, cx: &mut Context, layout: Layout) {
        let current = cx.chain.layout().expect("only members change a layout");
        let proposal = Proposal::change(self.next_ballot(cx), current, Arc::new(layout));
        self.begin(cx, proposal, false);
    }

    /// Proposes a layout to all surviving members, when a majority of the voters is lost.
    pub(crate) fn propose_forced(
        &mut self,
        cx: &mut Context,
        layout: Layout,
        voters: BTreeSet<NodeId>,
    ) {
        let proposal = Proposal::unanimous(self.next_ballot(cx), voters, Arc::new(layout));
        self.begin(cx, proposal, false);
    }

    /// Starts a ballot that recovers this node's lost Paxos state. Every majority that included a
    /// forgotten vote also includes one of the voters asked here, and they promise to reject older
    /// ballots. So any chosen value is among their answers, and no older ballot can still succeed.
    ///
    /// If that fails, other voters may have lost their state too, so the next ballot asks them all.
    pub(crate) fn recover_vote(&mut self, cx: &mut Context) -> Option<Outcome> {
        let current = cx.chain.layout().expect("only a member has a vote");
        let mut proposal = Proposal::recover(self.next_ballot(cx), current, cx.me);
        if proposal.acceptors.is_empty() {
            return Some(Outcome::VoteRecovered);
        }
        if self.failures > 0 && proposal.acceptors.iter().all(|&node| cx.links.reaches(node)) {
            proposal = proposal.needing_all();
        }
        self.begin(cx, proposal, false);
        None
    }

    fn next_ballot(&mut self, cx: &Context) -> Ballot {
        let round = self.round.max(self.acceptor.promised.round) + 1;
        self.round = round;
        Ballot { round, node: cx.me, generation: cx.generation }
    }

    fn begin(&mut self, cx: &mut Context, proposal: Proposal, is_new_bootstrap: bool) {
        let round_trip_ms = cx.links.round_trips().longest_ms();
        let timeout_ms = (ATTEMPT_MS + 2 * round_trip_ms) << self.failures.min(ATTEMPT_DOUBLINGS);
        self.current = Some((proposal, cx.now.mono.plus_ms(timeout_ms)));
        self.began = cx.now.mono;
        self.is_new_bootstrap = is_new_bootstrap;
        self.send_requests(cx);
    }

    /// Sends or resends the current phase's request to every acceptor that has not answered.
    fn send_requests(&mut self, cx: &mut Context) {
        self.resend_at = cx.now.mono.plus_ms(RESEND_MS + cx.links.round_trips().longest_ms());
        let Some((proposal, _)) = &self.current else { return };
        let (instance, ballot) = (proposal.instance, proposal.ballot);
        let (nodes, layout) = proposal.unanswered();
        for node in nodes {
            let request = if let Some(layout) = layout.cloned() {
                Message::PaxAccept { ballot, layout }
            } else {
                let quorum = if self.is_new_bootstrap {
                    Quorum::Founders(proposal.acceptors.clone())
                } else if proposal.is_unanimous {
                    Quorum::Unanimous
                } else {
                    Quorum::Ordinary
                };
                Message::PaxPrepare { instance, ballot, quorum }
            };
            cx.send(node, request);
        }
    }

    /// Abandons an attempt that has timed out, or retransmits if answers are late.
    pub(crate) fn on_tick(&mut self, cx: &mut Context) {
        let Some((_, until)) = &self.current else { return };
        if cx.now.mono >= *until {
            sometimes!("a layout ballot timed out");
            self.fail_attempt(cx);
        } else if cx.now.mono >= self.resend_at {
            self.send_requests(cx);
        }
    }

    fn fail_attempt(&mut self, cx: &mut Context) {
        self.current = None;
        self.failures += 1;
        let spread = BACKOFF_MS << self.failures.min(ATTEMPT_DOUBLINGS);
        let pause = BACKOFF_MS + cx.rng.random_range(0..spread);
        self.not_before = cx.now.mono.plus_ms(pause);
    }

    /// Whether this node is an acceptor for a request of `from` on the epoch `instance`. Only a
    /// forced removal asks members that are not voters.
    pub(crate) fn is_acceptor(cx: &mut Context, from: NodeId, instance: u64) -> bool {
        is_next_epoch(cx, from, instance)
            && cx.chain.layout().is_none_or(|layout| {
                layout.roles.contains_key(&cx.me) && layout.roles.contains_key(&from)
            })
    }

    /// Answers phase 1. Without consent to a new bootstrap, the ballot is rejected.
    pub(crate) fn on_prepare(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        ballot: Ballot,
        consents: bool,
    ) {
        let (instance, had_promised) = (self.acceptor.instance, self.has_promised());
        self.round = self.round.max(ballot.round);
        let answer = if consents { self.acceptor.prepare(ballot) } else { Err(ballot) };
        match answer {
            Ok(accepted) => {
                self.note_activity(cx.now.mono, had_promised);
                if !planted(Bug::PromiseNotDurable) {
                    cx.journal.store_acceptor(&self.acceptor, &mut cx.out);
                }
                cx.send(from, Message::PaxPromise { instance, ballot, accepted });
            }
            Err(promised) => {
                cx.send(from, Message::PaxReject { instance, ballot, promised });
            }
        }
    }

    pub(crate) fn on_accept(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        ballot: Ballot,
        layout: Arc<Layout>,
    ) {
        let (instance, had_promised) = (layout.epoch, self.has_promised());
        let follows = match cx.chain.newest() {
            None => layout.roles.contains_key(&cx.me),
            Some(link) => layout.previous == link.hash && layout.cluster == link.layout.cluster,
        };
        if !follows {
            return;
        }
        match self.acceptor.accept(ballot, layout) {
            Ok(()) => {
                self.note_activity(cx.now.mono, had_promised);
                cx.journal.store_acceptor(&self.acceptor, &mut cx.out);
                cx.send(from, Message::PaxAccepted { instance, ballot });
            }
            Err(promised) => {
                cx.send(from, Message::PaxReject { instance, ballot, promised });
            }
        }
    }

    pub(crate) fn on_promise(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        instance: u64,
        ballot: Ballot,
        vote: Vote,
    ) -> Option<Outcome> {
        let (proposal, _) = self.current.as_mut()?;
        let progress = proposal.on_promise(from, instance, ballot, vote);
        if proposal.found_no_vote {
            self.found_no_vote_at = Some(self.began);
        }
        self.on_progress(cx, progress)
    }

    pub(crate) fn on_accepted(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        instance: u64,
        ballot: Ballot,
    ) -> Option<Outcome> {
        let (proposal, _) = self.current.as_mut()?;
        let progress = proposal.on_accepted(from, instance, ballot);
        self.on_progress(cx, progress)
    }

    pub(crate) fn on_reject(
        &mut self,
        cx: &mut Context,
        instance: u64,
        ballot: Ballot,
        promised: Ballot,
    ) {
        self.round = self.round.max(promised.round);
        let current = self.current.as_ref().map(|(proposal, _)| proposal);
        if current.is_some_and(|mine| mine.instance == instance && mine.ballot == ballot) {
            self.fail_attempt(cx);
        }
    }

    fn on_progress(&mut self, cx: &mut Context, progress: VoteOutcome) -> Option<Outcome> {
        // A bootstrap has one proposer and needs every answer, so starting over only loses the
        // answers so far.
        if let Some((_, until)) = self.current.as_mut().filter(|_| cx.chain.newest().is_none()) {
            *until = (*until).max(cx.now.mono.plus_ms(BOOTSTRAP_SILENCE_MS));
        }
        match progress {
            VoteOutcome::Waiting => {}
            VoteOutcome::Nothing => self.fail_attempt(cx),
            VoteOutcome::Elsewhere(members) => self.propose_bootstrap(cx, members, None),
            VoteOutcome::Propose => {
                sometimes!("a layout was sent for the vote", cx.chain.newest().is_some());
                self.send_requests(cx);
            }
            VoteOutcome::Recovered(ballot, vote) => {
                self.current = None;
                self.note_activity(cx.now.mono, self.has_promised());
                self.acceptor.recover(ballot, vote);
                cx.journal.store_acceptor(&self.acceptor, &mut cx.out);
                return Some(Outcome::VoteRecovered);
            }
            VoteOutcome::Chosen(layout) => {
                self.current = None;
                return Some(Outcome::Chosen(layout));
            }
        }
        None
    }
}

/// Whether `instance` is the next epoch of this node. If the sender is behind or ahead, the decided
/// layouts are pushed or pulled instead.
fn is_next_epoch(cx: &mut Context, from: NodeId, instance: u64) -> bool {
    let epoch = cx.chain.epoch();
    if instance <= epoch {
        sometimes!("a proposal for a decided epoch was refused");
        cx.send_membership(from);
    } else if instance > epoch + 1 && epoch > 0 {
        cx.send(from, Message::LayoutPull { from_epoch: epoch + 1 });
    }
    instance == epoch + 1
}
