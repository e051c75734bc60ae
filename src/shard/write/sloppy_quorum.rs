//! Sloppy quorums: nodes outside the row that keep a write in the place of members which do not
//! acknowledge it.
//!
//! A member does not when it refuses, cannot be reached, or is silent for longer than the longest
//! patience. Then the next node of [`Layout::fallbacks`] keeps the write as a hint for it, durably,
//! and hands it over when it can (`hints/`). A member of the row always leads, so a hint is never
//! the only copy of an acknowledged write; where none can be reached, the write is refused.

use super::Ack;
use crate::api::{Fault, Level};
use crate::causality::NodeId;
use crate::cluster::Layout;
use crate::limits::MEMBER_PATIENCE_MS;
use crate::marks::sometimes;
use crate::shard::coordinator::{KeyPlacement, left_ms, words};
use crate::shard::dispatch::operations::OperationId;
use crate::shard::message::{Message, Nack, ReplicaItem};
use crate::shard::{ReplicaSet, Seq, Shard, StepContext, Table};
use crate::time::Mono;

/// The nodes outside the row that a write may be kept on.
#[derive(Debug)]
pub(in crate::shard) struct Fallbacks {
    id: OperationId,
    place: KeyPlacement,
    item: ReplicaItem,
    /// Questions before the first of these: those of the members.
    members: usize,
    /// In the order of their questions: who was asked, and in whose place.
    asked: Vec<(NodeId, NodeId, Ack)>,
    /// Who was asked by this time has been silent for too long, be it member or fallback.
    late: usize,
    /// When those who are silent by then are late.
    next_look: Mono,
}

impl Shard {
    /// Refuses a write that too few nodes could take: members of the row, and for `sloppy` others
    /// beside one of them.
    pub(in crate::shard) fn check_write_reach(
        &self,
        place: &KeyPlacement,
        needed: usize,
        level: Level,
    ) -> Result<(), Fault> {
        let refusal = match self.check_reach(&place.replica_set, needed) {
            Err(fault) if level == Level::Sloppy => fault,
            result => return result,
        };
        let members = place.replica_set.iter().filter(|&&node| self.reaches(node)).count();
        let fallbacks =
            self.fallbacks(place).into_iter().filter(|&node| self.reaches(node)).count();
        if members > 0 && members + fallbacks >= needed { Ok(()) } else { Err(refusal) }
    }

    fn fallbacks(&self, place: &KeyPlacement) -> Vec<NodeId> {
        self.layout().map(|layout| layout.fallbacks(place.partition)).unwrap_or_default()
    }

    /// Whether there are nodes outside a row.
    pub(in crate::shard) fn has_fallbacks(&self, replica_set: &ReplicaSet) -> bool {
        self.layout().is_some_and(|layout: &Layout| layout.roles.len() > replica_set.len())
    }
}

impl Fallbacks {
    /// Of a write that was just sent to so many other members.
    pub(in crate::shard) fn new(
        id: OperationId,
        place: KeyPlacement,
        item: ReplicaItem,
        members: usize,
        now: Mono,
    ) -> Box<Self> {
        let (asked, next_look) = (Vec::new(), now.plus_ms(MEMBER_PATIENCE_MS));
        Box::new(Self { id, place, item, members, asked, late: 0, next_look })
    }

    /// When it is looked who is silent.
    pub(in crate::shard) fn wake(&self) -> Mono {
        self.next_look
    }

    /// Takes in an answer to a question beyond those of the members.
    pub(in crate::shard) fn on_ack(
        &mut self,
        request_index: usize,
        from: NodeId,
        refusal: Option<Nack>,
    ) {
        let index = request_index.wrapping_sub(self.members);
        let asked = self.asked.get_mut(index).filter(|(node, ..)| *node == from);
        if let Some((_, _, ack @ (Ack::Waiting | Ack::Lost))) = asked {
            *ack = refusal.map_or(Ack::Durable, Ack::Refused);
        }
    }

    /// Who is silent now is late.
    pub(in crate::shard) fn on_timer(&mut self, now: Mono) {
        if now >= self.next_look {
            self.late = self.members + self.asked.len();
            self.next_look = Mono(u64::MAX);
        }
    }

    /// Other nodes can be reached now than before.
    pub(in crate::shard) fn on_reach(&mut self, shard: &Shard) {
        for (node, _, ack) in &mut self.asked {
            if *ack == Ack::Waiting && !shard.reaches(*node) {
                *ack = Ack::Lost;
            }
        }
    }

    /// Nodes that keep the write.
    pub(in crate::shard) fn durable(&self) -> usize {
        self.asked.iter().filter(|(.., ack)| *ack == Ack::Durable).count()
    }

    /// Nodes that were asked to, and may yet say that they do.
    pub(in crate::shard) fn waiting(&self) -> usize {
        self.asked.iter().filter(|(.., ack)| *ack == Ack::Waiting).count()
    }

    /// Asks as many more nodes as are needed beside those who have the write, and those who are
    /// likely to have it soon.
    pub(in crate::shard) fn ask<T: Table>(
        &mut self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        members: &[(NodeId, Ack)],
        (missing, depends_on, deadline): (usize, Seq, Mono),
    ) {
        let late = self.late;
        let is_likely = |(index, ack): (usize, &Ack)| index >= late && *ack == Ack::Waiting;
        let acks = members.iter().map(|(_, ack)| ack).chain(self.asked.iter().map(|(.., ack)| ack));
        let likely = acks.enumerate().filter(|&(index, ack)| is_likely((index, ack))).count();
        if likely >= missing {
            return;
        }
        let was_asked = |node: &NodeId| self.asked.iter().any(|(other, ..)| other == node);
        let left = shard.fallbacks(&self.place).into_iter();
        let left: Vec<NodeId> = left
            .filter(|node| shard.reaches(*node) && !was_asked(node))
            .take(missing - likely)
            .collect();
        for node in left {
            let Some(target) = self.target(members) else { return };
            sometimes!("a write was kept for a member that did not acknowledge it");
            let request_index = self.members + self.asked.len();
            let message = Message::Hint {
                call: shard.operations.call(self.id, request_index),
                partition: self.place.partition,
                left_ms: left_ms(step.now.mono, deadline),
                target,
                item: Box::new(self.item.clone()),
            };
            shard.send(step, depends_on, node, message);
            self.asked.push((node, target, Ack::Waiting));
            self.next_look = step.now.mono.plus_ms(MEMBER_PATIENCE_MS);
        }
    }

    /// The member in whose place the next node is asked: one that has nobody yet, and those first
    /// that are known not to have the write.
    fn target(&self, members: &[(NodeId, Ack)]) -> Option<NodeId> {
        let keeps = |ack: Ack| matches!(ack, Ack::Waiting | Ack::Durable);
        let has_one =
            |node: NodeId| self.asked.iter().any(|&(_, target, ack)| target == node && keeps(ack));
        let open = members.iter().filter(|&&(node, ack)| ack != Ack::Durable && !has_one(node));
        open.min_by_key(|(_, ack)| *ack == Ack::Waiting).map(|(node, _)| *node)
    }

    /// What is the matter with those that do not keep the write, in words.
    pub(in crate::shard) fn troubles(&self, shard: &Shard) -> Vec<String> {
        let asked = self.asked.iter();
        asked.filter_map(|&(node, _, ack)| ack.trouble(&shard.name(node))).collect()
    }
}

impl Ack {
    /// Why it does not count, for people.
    pub(in crate::shard) fn trouble(self, name: &str) -> Option<String> {
        match self {
            Self::Durable => None,
            Self::Waiting => Some(format!("{name} did not answer")),
            Self::Lost => Some(format!("{name} cannot be reached")),
            Self::Refused(why) => Some(format!("{name} {}", words(why))),
        }
    }
}
