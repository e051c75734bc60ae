//! Keeps a restored disk from outgrowing the WAL position that would reveal its rollback.
//!
//! Every start appends records, and a node that reaches nobody goes on alone. So a member's answer
//! is compared with the position of the first start that it has not answered, however many starts
//! have followed. These positions are stored with the epoch.
//!
//! Invariant: this node reports no position to a member until that member's answer has been judged,
//! and that fact is durable. A report would overwrite what the member remembers.

use std::collections::BTreeMap;
use std::mem;

use crate::causality::NodeId;
use crate::cluster::{Context, Message, NodePosition, WalPosition};
use crate::seq::Seq;

/// For each member whose answer is outstanding, the furthest position that it may rightly know.
pub(crate) type Unheard = BTreeMap<NodeId, WalPosition>;
/// The unheard members without whose answer this node has served, each with the epoch of the node's
/// last rebuild at that time.
pub(crate) type Bypassed = BTreeMap<NodeId, u32>;

/// The members that may still reveal a rollback of this node.
#[derive(Debug)]
pub(crate) struct Witnesses {
    unheard: Unheard,
    bypassed: Bypassed,
    /// The positions that unheard members have since reported for this node, until they are judged.
    answers: BTreeMap<NodeId, WalPosition>,
    /// The newest record of `unheard`.
    stored: Seq,
}

impl Witnesses {
    pub(crate) fn new(unheard: Unheard, bypassed: Bypassed) -> Self {
        Self { unheard, bypassed, answers: BTreeMap::new(), stored: Seq(0) }
    }

    /// Awaits an answer from every other member.
    pub(super) fn on_start(&mut self, cx: &Context, position: WalPosition) {
        let before = mem::take(&mut self.unheard);
        let members = cx.chain.layout().into_iter().flat_map(|layout| layout.roles.keys());
        for &node in members.filter(|&&node| node != cx.me) {
            self.unheard
                .insert(node, before.get(&node).map_or(position, |&earlier| earlier.min(position)));
        }
    }

    /// Stores the epoch and the unheard members in one record, so that no crash separates them.
    pub(super) fn store_with_epoch(&mut self, cx: &mut Context) -> Seq {
        self.bypassed.retain(|node, _| self.unheard.contains_key(node));
        self.stored =
            cx.journal.store_epoch(cx.generation, &self.unheard, &self.bypassed, &mut cx.out);
        self.stored
    }

    pub(super) fn is_unheard(&self, node: NodeId) -> bool {
        self.unheard.contains_key(&node)
    }

    /// Records that the node serves although some members are silent. A loss that one of them
    /// reveals is then found too late, even if that happens during a later start.
    pub(super) fn bypass_silent(&mut self, cx: &mut Context, since: u32) {
        let before = self.bypassed.len();
        for &node in self.unheard.keys().filter(|node| !self.answers.contains_key(node)) {
            self.bypassed.entry(node).or_insert(since);
        }
        if self.bypassed.len() > before {
            self.store_with_epoch(cx);
        }
    }

    pub(super) fn on_answer(&mut self, from: NodeId, remembered: WalPosition) {
        if self.unheard.contains_key(&from) {
            let answer = self.answers.entry(from).or_default();
            *answer = remembered.max(*answer);
        }
    }

    /// Whether an answer shows a loss that the rebuild of epoch `since` does not cover.
    pub(super) fn show_loss(&self, since: u32) -> bool {
        self.answers.keys().any(|&node| self.shows_loss(node, since))
    }

    /// Whether an answer shows a loss with which the node has served.
    pub(super) fn show_served_loss(&self) -> bool {
        self.bypassed.iter().any(|(&node, &since)| self.shows_loss(node, since))
    }

    fn shows_loss(&self, node: NodeId, since: u32) -> bool {
        let answer = self.answers.get(&node);
        answer.is_some_and(|position| position.since >= since && *position > self.unheard[&node])
    }

    /// Marks the answers as judged, and sends their members the report that was withheld.
    pub(super) fn settle(&mut self, cx: &mut Context, own: NodePosition) {
        if self.answers.is_empty() {
            return;
        }
        let answers = mem::take(&mut self.answers);
        self.unheard.retain(|node, _| !answers.contains_key(node));
        self.store_with_epoch(cx);
        cx.out.messages.extend(answers.into_keys().filter_map(|node| self.report(node, own)));
    }

    /// The report for a member and the record that it waits for, unless it must be withheld.
    pub(super) fn report(&self, to: NodeId, own: NodePosition) -> Option<(Seq, NodeId, Message)> {
        (!self.unheard.contains_key(&to)).then_some((self.stored, to, Message::Holds(own)))
    }
}
