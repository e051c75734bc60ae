//! Drives layout consensus: proposes, votes, adopts decided layouts and passes them on. `paxos` has
//! the rules; this module adds messages, persistence and timers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt;

use crate::causality::NodeId;
use crate::cluster::bootstrap::founders;
use crate::cluster::journal::AcceptorRecord;
use crate::cluster::layout::paxos::{Progress, Proposal, Vote};
use crate::cluster::message::{Ballot, CODE_MEMORY_LOST, CODE_REMOVED};
use crate::cluster::{Cluster, ClusterId, Layout, Message, Output, Refusal, Role, Severity};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::seq::Seq;
use crate::time::Mono;

/// Timeout of the first ballot, in milliseconds: two round trips, each with an fsync on a slow
/// disk. It doubles with every failed attempt.
const ATTEMPT_MS: u64 = 1_000;
/// Maximum number of doublings of that timeout.
const ATTEMPT_DOUBLINGS: u32 = 3;
/// Retransmission interval for unanswered requests, in milliseconds. A broken link loses the
/// messages in flight, and a bootstrap needs every answer.
const REPEAT_MS: u64 = 250;
/// Minimum backoff after a failed attempt, in milliseconds; random jitter is added.
const PAUSE_MS: u64 = 100;

/// The proposer's state: its current proposal and its backoff.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    current: Option<(Proposal, Mono)>,
    /// Whether `current` is a new bootstrap rather than the completion of an earlier one.
    is_fresh_birth: bool,
    /// When to retransmit unanswered requests.
    repeat_at: Mono,
    /// The end of the backoff.
    not_before: Mono,
    failures: u32,
    /// The highest round seen.
    round: u64,
}

impl Attempts {
    pub(crate) fn is_idle(&self, now: Mono) -> bool {
        self.current.is_none() && now >= self.not_before
    }

    /// When the next attempt may begin; `None` while one is in progress.
    pub(crate) fn next(&self) -> Option<Mono> {
        self.current.is_none().then_some(self.not_before)
    }

    /// Drops the current proposal, which belongs to this node's previous epoch.
    pub(crate) fn abandon(&mut self) {
        self.current = None;
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.current.as_ref().map(|(_, until)| self.repeat_at.min(*until))
    }
}

impl Cluster {
    /// Proposes to bootstrap `members`, or, unless `fresh`, to complete a bootstrap that has begun.
    pub(crate) fn propose_birth(
        &mut self,
        members: BTreeSet<NodeId>,
        fresh: bool,
        out: &mut Output,
    ) {
        let own = fresh.then(|| {
            let roles: BTreeMap<NodeId, Role> =
                members.iter().map(|&id| (id, self.role_of(id))).collect();
            let cluster = ClusterId(self.rng.random());
            let levels = members.iter().filter_map(|&id| self.highest_level_of(id));
            let level = levels.fold(self.options.bootstrap_level, u32::min);
            Arc::new(self.first_layout(cluster, roles, level))
        });
        let proposal = Proposal::birth(self.next_ballot(), members, own);
        self.begin(proposal, fresh, out);
    }

    /// Proposes `layout` as the next link of the chain.
    pub(crate) fn propose_change(&mut self, layout: Layout, out: &mut Output) {
        let current =
            Arc::clone(&self.chain.newest().expect("only members change a layout").layout);
        let proposal = Proposal::change(self.next_ballot(), &current, Arc::new(layout));
        self.begin(proposal, false, out);
    }

    fn role_of(&self, node: NodeId) -> Role {
        if node == self.me {
            return self.settings.role();
        }
        let peer = self.links.peer(node).expect("who is born together is linked");
        peer.hello.role()
    }

    pub(crate) fn next_ballot(&mut self) -> Ballot {
        let round = self.attempts.round.max(self.acceptor.promised.round) + 1;
        self.attempts.round = round;
        Ballot { round, node: self.me, generation: self.generation }
    }

    pub(crate) fn begin(&mut self, proposal: Proposal, is_fresh_birth: bool, out: &mut Output) {
        let patience = ATTEMPT_MS << self.attempts.failures.min(ATTEMPT_DOUBLINGS);
        self.attempts.current = Some((proposal, self.now.mono.plus_ms(patience)));
        self.attempts.is_fresh_birth = is_fresh_birth;
        self.ask(out);
    }

    /// Sends or resends the current phase's request to every acceptor that has not answered.
    fn ask(&mut self, out: &mut Output) {
        self.attempts.repeat_at = self.now.mono.plus_ms(REPEAT_MS);
        let Some((proposal, _)) = &self.attempts.current else { return };
        let (instance, ballot) = (proposal.instance, proposal.ballot);
        let (nodes, layout) = proposal.unanswered();
        let question = if let Some(layout) = layout.cloned() {
            Message::PaxAccept { ballot, layout }
        } else {
            let members = proposal.acceptors.clone();
            let fresh_birth = self.attempts.is_fresh_birth.then_some(members);
            Message::PaxPrepare { instance, ballot, fresh_birth }
        };
        for node in nodes {
            self.tell(node, question.clone(), out);
        }
    }

    /// Abandons an attempt that has timed out, or retransmits if answers are late.
    pub(crate) fn attempts_on_time(&mut self, out: &mut Output) {
        let Some((_, until)) = &self.attempts.current else { return };
        if self.now.mono >= *until {
            sometimes!("a ballot ran out of time");
            self.fail_attempt();
        } else if self.now.mono >= self.attempts.repeat_at {
            self.ask(out);
        }
    }

    fn fail_attempt(&mut self) {
        self.attempts.current = None;
        self.attempts.failures += 1;
        let spread = PAUSE_MS << self.attempts.failures.min(ATTEMPT_DOUBLINGS);
        let pause = PAUSE_MS + self.rng.random_range(0..spread);
        self.attempts.not_before = self.now.mono.plus_ms(pause);
    }

    pub(crate) fn on_prepare(
        &mut self,
        from: NodeId,
        instance: u64,
        ballot: Ballot,
        fresh_birth: Option<&BTreeSet<NodeId>>,
        out: &mut Output,
    ) {
        if !self.may_vote(from, instance, out) {
            return;
        }
        self.attempts.round = self.attempts.round.max(ballot.round);
        let consents = self.acceptor.accepted.is_some()
            || fresh_birth.is_none_or(|members| {
                founders::admits(&self.seeds(), members)
                    && self.bootstrap_obstacle(members).is_none()
            });
        let answer = if consents { self.acceptor.prepare(ballot) } else { Err(ballot) };
        match answer {
            Ok(accepted) => {
                if !planted(Bug::PromiseNotDurable) {
                    self.journal.remember_acceptor(&self.acceptor, out);
                }
                self.tell(from, Message::PaxPromise { instance, ballot, accepted }, out);
            }
            Err(promised) => {
                self.tell(from, Message::PaxReject { instance, ballot, promised }, out);
            }
        }
    }

    pub(crate) fn on_accept(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        layout: Arc<Layout>,
        out: &mut Output,
    ) {
        let instance = layout.epoch;
        if !self.may_vote(from, instance, out) || !self.follows_mine(&layout) {
            return;
        }
        match self.acceptor.accept(ballot, layout) {
            Ok(()) => {
                self.journal.remember_acceptor(&self.acceptor, out);
                self.tell(from, Message::PaxAccepted { instance, ballot }, out);
            }
            Err(promised) => {
                self.tell(from, Message::PaxReject { instance, ballot, promised }, out);
            }
        }
    }

    /// Whether this node votes on that epoch now. If it is ahead or behind, it pushes or pulls the
    /// decided layouts instead.
    fn may_vote(&mut self, from: NodeId, instance: u64, out: &mut Output) -> bool {
        let epoch = self.chain.epoch();
        if instance <= epoch {
            sometimes!("a proposal of an epoch that is over was refused");
            self.tell_standing(from, out);
            return false;
        }
        if instance > epoch + 1 {
            if epoch > 0 {
                self.tell(from, Message::LayoutPull { from_epoch: epoch + 1 }, out);
            }
            return false;
        }
        match self.chain.newest() {
            // A node that has asked to join a cluster may already be a member of it.
            None => self.unborn.asked.is_none(),
            Some(link) => {
                self.amnesia.may_vote()
                    && link.layout.voters.contains(&self.me)
                    && link.layout.roles.contains_key(&from)
            }
        }
    }

    /// Whether `layout` can be the next one of this node's chain.
    fn follows_mine(&self, layout: &Layout) -> bool {
        match self.chain.newest() {
            None => layout.roles.contains_key(&self.me),
            Some(link) => layout.previous == link.hash && layout.cluster == link.layout.cluster,
        }
    }

    pub(crate) fn on_promise(
        &mut self,
        from: NodeId,
        instance: u64,
        ballot: Ballot,
        vote: Vote,
        out: &mut Output,
    ) {
        let Some((proposal, _)) = &mut self.attempts.current else { return };
        let progress = proposal.on_promise(from, instance, ballot, vote);
        self.on_progress(progress, out);
    }

    pub(crate) fn on_accepted(
        &mut self,
        from: NodeId,
        instance: u64,
        ballot: Ballot,
        out: &mut Output,
    ) {
        let Some((proposal, _)) = &mut self.attempts.current else { return };
        let progress = proposal.on_accepted(from, instance, ballot);
        self.on_progress(progress, out);
    }

    pub(crate) fn on_reject(&mut self, instance: u64, ballot: Ballot, promised: Ballot) {
        self.attempts.round = self.attempts.round.max(promised.round);
        let current = self.attempts.current.as_ref().map(|(proposal, _)| proposal);
        if current.is_some_and(|mine| mine.instance == instance && mine.ballot == ballot) {
            self.fail_attempt();
        }
    }

    fn on_progress(&mut self, progress: Progress, out: &mut Output) {
        match progress {
            Progress::Waiting => {}
            Progress::Nothing => self.fail_attempt(),
            Progress::Elsewhere(members) => {
                let proposal = Proposal::birth(self.next_ballot(), members, None);
                self.begin(proposal, false, out);
            }
            Progress::Propose => self.ask(out),
            Progress::Recalled(ballot, vote) => {
                self.attempts.current = None;
                self.on_recalled(ballot, vote, out);
            }
            Progress::Chosen(layout) => {
                self.attempts.current = None;
                self.on_chosen(&layout, out);
            }
        }
    }

    /// Announces and adopts a layout that this node's ballot has just decided. Gossip spreads it to
    /// any node that misses the announcement.
    pub(crate) fn on_chosen(&mut self, layout: &Arc<Layout>, out: &mut Output) {
        let linked: Vec<NodeId> = self
            .links
            .iter()
            .map(|(node, _)| node)
            .filter(|node| layout.roles.contains_key(node) || self.is_member(*node))
            .collect();
        for node in linked {
            let chain = vec![Arc::clone(layout)];
            self.tell(node, Message::LayoutPush { asked_from: None, chain }, out);
        }
        // The node that completes a bootstrap need not be one of its members.
        let concerns_me = layout.roles.contains_key(&self.me) || layout.epoch > 1;
        if concerns_me && layout.epoch == self.chain.epoch() + 1 {
            self.adopt(layout, out);
        }
        if layout.epoch == 1 {
            self.amnesia.acquit();
        }
    }

    /// Adopts decided layouts that another node sent.
    pub(crate) fn on_chain(
        &mut self,
        from: NodeId,
        asked_from: Option<u64>,
        chain: &[Arc<Layout>],
        out: &mut Output,
    ) {
        let Some(newest) = chain.last() else { return };
        if !is_chain(chain) {
            let text = format!("ignored layouts from node {from:?} that do not form a chain");
            out.notices.push((Severity::Warning, text));
            return;
        }
        if let Some(peer) = self.links.peer_mut(from) {
            peer.cluster = Some(newest.cluster);
        }
        let Some(mine) = self.chain.newest() else { return self.on_first_chain(chain, out) };
        if mine.layout.cluster != newest.cluster {
            return;
        }
        let trusted = mine.layout.roles.contains_key(&from);
        let next = mine.layout.epoch + 1;
        let begins = chain.first().map_or(next, |layout| layout.epoch);
        if begins > next && asked_from != Some(next) {
            return self.tell(from, Message::LayoutPull { from_epoch: next }, out);
        }
        if begins > next && !trusted {
            // It joined after the gap, so asking it again is useless. Gossip finds an older member.
            return;
        }
        if begins > next {
            let text = format!("layouts {next} to {} are no longer stored on any node", begins - 1);
            out.notices.push((Severity::Info, text));
            self.chain.forget(&self.journal);
        }
        for layout in chain {
            self.adopt_next(layout, out);
        }
    }

    fn adopt_next(&mut self, layout: &Arc<Layout>, out: &mut Output) {
        let follows = match self.chain.newest() {
            None => true,
            Some(mine) if mine.layout.epoch + 1 == layout.epoch => mine.hash == layout.previous,
            Some(_) => false,
        };
        if follows {
            return self.adopt(layout, out);
        }
        let kept = self.chain.hash_of(layout.epoch);
        if layout.epoch > self.chain.epoch() || kept.is_some_and(|hash| hash != layout.hash()) {
            let text = format!(
                "another node has a different layout for epoch {}; this should be impossible: \
                 compare `status` on all nodes",
                layout.epoch
            );
            out.notices.push((Severity::Warning, text));
        }
    }

    /// Handles an unjoined node's first layouts that list it as a member. It must have consented,
    /// by accepting the bootstrap or by asking to join. If it remembers neither, it has lost its
    /// disk, including its votes and data, and must rebuild. If it is bound to another cluster, it
    /// stops.
    fn on_first_chain(&mut self, chain: &[Arc<Layout>], out: &mut Output) {
        let newest = chain.last().expect("a chain has links");
        let lists_me = newest.roles.get(&self.me);
        if lists_me.is_none_or(|role| role.public_key != self.settings.public_key) {
            return;
        }
        let accepted = self.acceptor.accepted.as_ref().map(|(_, layout)| layout.cluster);
        let bound = accepted.or(self.unborn.asked);
        if let Some(other) = bound.filter(|&bound| bound != newest.cluster) {
            let text = format!(
                "cluster {} lists this node as a member, but its data directory belongs to \
                 cluster {other}; restore the directory from a backup, or empty it and start with \
                 --replace",
                newest.cluster
            );
            self.refuse(Refusal::new(CODE_MEMORY_LOST, text));
            return;
        }
        for layout in chain {
            self.adopt(layout, out);
        }
        let has_forgotten = bound.is_none() || self.amnesia.has_forgotten(self.generation);
        if has_forgotten && !planted(Bug::ZombieIncarnation) {
            self.begin_anew(out);
        } else {
            // The node has just bootstrapped or joined, so it cannot have lost anything.
            self.amnesia.acquit();
        }
    }

    pub(crate) fn adopt(&mut self, layout: &Arc<Layout>, out: &mut Output) {
        let text = format!(
            "adopted layout {} of cluster {} (members: {})",
            layout.epoch,
            layout.cluster,
            layout.roles.len()
        );
        out.notices.push((Severity::Info, text));
        let seq = self.journal.remember_layout(layout, out);
        self.acceptor = AcceptorRecord::of(layout.epoch + 1);
        self.attempts = Attempts { round: self.attempts.round, ..Attempts::default() };
        self.chain.append(Arc::clone(layout), seq, &self.journal);
        self.facts.retain(|node| layout.roles.contains_key(&node));
        self.suspicions.retain(|node| layout.roles.contains_key(&node));
        self.amnesia.retain(|node| layout.roles.contains_key(&node));
        let hellos = self.links.iter().map(|(_, peer)| &peer.hello);
        let members = hellos.filter(|hello| layout.roles.contains_key(&hello.node));
        for hello in members.cloned().collect::<Vec<_>>() {
            self.meet(&hello);
        }
        self.stop_if_removed();
        self.settle_newcomers(out);
        // A newcomer that has asked to join asks nobody else, so it is told when its seed joins.
        let unborn = self.links.iter().filter(|(_, peer)| peer.cluster.is_none());
        for node in unborn.map(|(node, _)| node).collect::<Vec<_>>() {
            self.tell_standing(node, out);
        }
        self.changed = true;
    }

    /// Stops a node that its newest layout does not list, whether adopted now or recovered.
    pub(crate) fn stop_if_removed(&mut self) {
        let Some(layout) = self.chain.newest().map(|link| &link.layout) else { return };
        if !layout.roles.contains_key(&self.me) {
            let text = format!(
                "layout {} of cluster {} no longer lists this node, and its data is on the other \
                 nodes; to rejoin, start it with an empty data directory and a --seed",
                layout.epoch, layout.cluster
            );
            self.refuse(Refusal::new(CODE_REMOVED, text));
        }
    }

    /// Sends a lagging node the newest layout, or only the cluster id if it is not a member.
    pub(crate) fn tell_standing(&mut self, to: NodeId, out: &mut Output) {
        let Some(link) = self.chain.newest() else { return };
        let message = if link.layout.roles.contains_key(&to) {
            Message::LayoutPush { asked_from: None, chain: vec![Arc::clone(&link.layout)] }
        } else {
            Message::Belongs { cluster: link.layout.cluster }
        };
        self.tell(to, message, out);
    }

    /// Sends a message once all journal records written so far are durable.
    pub(crate) fn tell(&mut self, to: NodeId, message: Message, out: &mut Output) {
        let seq = self.journal.newest();
        if to == self.me {
            self.mail.push_back((seq, message));
        } else {
            out.messages.push((seq, to, message));
        }
    }

    /// Sends a message without waiting for the journal.
    pub(crate) fn tell_at_once(to: NodeId, message: Message, out: &mut Output) {
        out.messages.push((Seq(0), to, message));
    }
}

fn is_chain(chain: &[Arc<Layout>]) -> bool {
    chain.windows(2).all(|pair| {
        pair[0].epoch + 1 == pair[1].epoch
            && pair[0].cluster == pair[1].cluster
            && pair[0].hash() == pair[1].previous
    })
}
