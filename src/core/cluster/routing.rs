//! Routes each input and each message to the part of the control plane that handles it.

use super::layout::consensus::{Consensus, Outcome};
use super::membership::rollback::RollbackDetector;
use super::message::{CODE_OTHER_PROTOCOL, Quorum};
use super::ring::{JoinOptions, RingView};
use super::{Ballot, Cluster, Hello, Input, Message, Refusal};
use crate::causality::NodeId;

impl Cluster {
    pub(super) fn on_input(&mut self, input: Input) {
        let cx = &mut self.cx;
        match input {
            Input::Tick | Input::DialFailed { .. } => {}
            Input::LinkUp { hello, dialed } => self.on_link_up(hello, dialed),
            Input::NotAdmitted { hello, dialed } => {
                self.handshakes.on_not_admitted(cx, &mut self.bootstrap, &hello, dialed);
            }
            Input::Refused { dialed, refusal } => self.on_refused(dialed, refusal),
            Input::LinkDown { node } => {
                cx.changed |= cx.links.on_down(node);
                self.bootstrap.on_link_down(node);
            }
            Input::Peer { from, message } => {
                // Without a link, the message is stale and cannot be answered.
                if cx.links.peer(from).is_some() {
                    self.on_message(from, message);
                }
            }
            Input::Durable { upto } => {
                cx.journal.on_durable(upto);
                cx.changed = true;
                self.with_rollback(RollbackDetector::on_durable);
            }
            Input::Digests(digests) => self.gossip.publish_digests(cx, digests),
            Input::Stored { records } => self.rollback.on_stored(records),
            Input::Rebuilt { shard, since } => self.rollback.on_rebuilt(cx, shard, since),
            Input::Change { change, left_ms } => {
                self.buckets.push(change.into(), cx.now.mono.plus_ms(left_ms.into()));
            }
            Input::Stop => {
                (cx.stopping, cx.changed) = (true, true);
                for (node, _) in cx.links.iter() {
                    cx.out.send_now(node, Message::Leaving);
                }
                self.gossip.on_stop(cx);
            }
        }
    }

    fn on_link_up(&mut self, hello: Hello, dialed: Option<String>) {
        let (cx, node) = (&mut self.cx, hello.node);
        self.bootstrap.seeds.on_same_protocol(&hello.cluster_addr);
        if let Some(addr) = dialed {
            self.bootstrap.on_answer(addr, node);
        }
        if cx.chain.lists(node) {
            self.gossip.on_hello(cx, &mut self.detector, &hello);
        }
        let (is_unjoined, generation) = (hello.cluster.is_none(), hello.generation);
        cx.links.on_up(hello);
        cx.changed = true;
        self.bootstrap.hurry(cx);
        self.clocks.hurry(cx.now.mono);
        self.rollback.on_link_up(cx, node, generation);
        // An unjoined peer may be in the layout already, if it was away when the bootstrap was
        // decided.
        if is_unjoined {
            cx.send_membership(node);
        }
    }

    fn on_refused(&mut self, dialed: Option<String>, refusal: Refusal) {
        let addr = dialed.as_deref().filter(|_| refusal.code == CODE_OTHER_PROTOCOL);
        if let Some(member) = addr.and_then(|addr| self.gossip.member_at(&self.cx, addr)) {
            self.with_rollback(|rollback, cx| rollback.on_other_protocol(cx, member));
        }
        let Self { cx, handshakes, bootstrap, rollback, .. } = self;
        handshakes.on_refused(cx, bootstrap, rollback, dialed, refusal);
    }

    fn on_ping(&mut self, from: NodeId, seq: u64) {
        self.rollback.repeat_answer(&mut self.cx, from);
        self.cx.out.send_now(from, Message::Ack { seq });
    }

    pub(super) fn on_message(&mut self, from: NodeId, message: Message) {
        let (now, cx) = (self.cx.now, &mut self.cx);
        match message {
            Message::Ping { seq } => self.on_ping(from, seq),
            Message::Ack { seq } => {
                cx.changed |= cx.links.on_ack(from, seq, now.mono);
                cx.changed |=
                    !self.gossip.facts.has_left(from) && cx.links.forget_leaving(from, now.mono);
            }
            Message::PingReq { seq, node } => {
                let is_heard = cx.links.hears(node, now.mono);
                cx.out.send_now(from, Message::PingReqAck { seq, is_heard });
            }
            Message::PingReqAck { seq, is_heard } => {
                self.detector.on_probe_ack(from, seq, is_heard);
            }
            Message::Leaving => cx.changed |= cx.links.on_leaving(from, now.mono),
            Message::GossipSyn { epoch, hash, sum } => {
                self.gossip.on_syn(cx, from, epoch, hash, sum);
            }
            Message::GossipSynAck { known } => self.gossip.on_syn_ack(cx, from, &known),
            Message::GossipAck { news, behind } => {
                self.gossip.on_ack(cx, &mut self.detector, from, news, behind);
            }
            Message::LayoutPull { from_epoch } => cx.send_layouts(from, from_epoch),
            Message::LayoutPush { asked_from, chain } => self.on_chain(from, asked_from, &chain),
            Message::PaxPrepare { instance, ballot, quorum } => {
                self.on_prepare(from, instance, ballot, &quorum);
            }
            Message::PaxPromise { instance, ballot, accepted } => {
                let outcome = self.consensus.on_promise(cx, from, instance, ballot, accepted);
                self.on_outcome(outcome);
            }
            Message::PaxAccept { ballot, layout } => {
                if self.may_vote(from, layout.epoch, self.consensus.unanimous == Some(ballot)) {
                    self.consensus.on_accept(&mut self.cx, from, ballot, layout);
                }
            }
            Message::PaxAccepted { instance, ballot } => {
                let outcome = self.consensus.on_accepted(cx, from, instance, ballot);
                self.on_outcome(outcome);
            }
            Message::PaxReject { instance, ballot, promised } => {
                self.consensus.on_reject(cx, instance, ballot, promised);
            }
            Message::BirthSeeds(info) => self.bootstrap.on_info(cx, from, info),
            Message::Belongs { cluster } => cx.changed |= cx.links.on_not_listed(from, cluster),
            Message::Intent(intent) => self.bootstrap.intents.on_intent(from, intent),
            Message::JoinRequest(options) => self.on_join_request(from, options),
            Message::JoinPending { text } => self.bootstrap.on_join_pending(cx, &text),
            Message::JoinRefused { refusal } if cx.chain.newest().is_none() => {
                self.bootstrap.on_join_refused(cx, refusal);
            }
            Message::JoinRefused { .. } => {}
            Message::Holds(position) => self.rollback.on_peer_position(cx, from, position),
            Message::Remembers(position) => {
                self.with_rollback(|rollback, cx| rollback.on_own_position(cx, from, position));
            }
            Message::ClockQuestion { asked, is_slow } => {
                self.clocks.on_question(from, is_slow, now.mono);
                cx.out.send_now(from, Message::ClockAnswer { asked, unix_ms: now.unix_ms });
            }
            Message::ClockAnswer { asked, unix_ms } => {
                self.clocks.on_answer(from, asked, unix_ms, now.mono);
            }
        }
    }

    fn on_prepare(&mut self, from: NodeId, instance: u64, ballot: Ballot, quorum: &Quorum) {
        if !self.may_vote(from, instance, *quorum == Quorum::Unanimous) {
            return;
        }
        let consents = match quorum {
            Quorum::Ordinary => true,
            Quorum::Founders(founders) => {
                self.consensus.acceptor().accepted.is_some()
                    || self.bootstrap.consents(&self.cx, founders)
            }
            Quorum::Unanimous => {
                self.consensus.unanimous = self.consensus.unanimous.max(Some(ballot));
                true
            }
        };
        self.consensus.on_prepare(&mut self.cx, from, ballot, consents);
    }

    /// Whether this node votes on the epoch `instance` now.
    fn may_vote(&mut self, from: NodeId, instance: u64, is_unanimous: bool) -> bool {
        let is_free = match self.cx.chain.newest() {
            // A node that has asked to join a cluster may already be a member of it.
            None => self.bootstrap.join_target().is_none(),
            Some(link) if link.layout.voters.contains(&self.cx.me) && !is_unanimous => {
                self.rollback.may_vote()
            }
            // In a unanimous ballot, the other acceptors supply any promise that this one has lost.
            // A non-voter is asked in no other.
            Some(_) => !self.rollback.is_checking(),
        };
        Consensus::is_acceptor(&mut self.cx, from, instance) && is_free
    }

    pub(super) fn on_outcome(&mut self, outcome: Option<Outcome>) {
        match outcome {
            Some(Outcome::Chosen(layout)) => self.on_chosen(&layout),
            Some(Outcome::VoteRecovered) => self.rollback.on_vote_recovered(&mut self.cx),
            None => {}
        }
    }

    fn on_join_request(&mut self, from: NodeId, options: JoinOptions) {
        if self.cx.chain.lists(from) {
            return self.cx.send_membership(from);
        }
        let view = RingView::new(&self.cx, &self.gossip, &self.detector, &self.rollback);
        if let Some(answer) = self.joins.on_request(&view, &self.bootstrap.intents, from, options) {
            self.cx.out.send_now(from, answer);
        }
    }
}
