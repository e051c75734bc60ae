//! What a replica remembers of tentative writes (`replication/write/tentative.rs`). Nothing here is
//! stored.

use smallvec::SmallVec;

use super::Partition;
use crate::causality::{Dot, Entry, NodeId, Object, VersionVector};
use crate::hash::Token;
use crate::planted::{Bug, planted};
use crate::time::{Hlc, Mono};

#[derive(Debug, Default)]
pub(crate) struct TentativeWrites {
    /// This replica's own writes that no peer has accepted yet.
    open: SmallVec<[(Token, Dot); 2]>,
    /// The number of its last dot that no peer may have accepted, although it is no longer open.
    pub(super) unconfirmed_upto: u64,
    /// The first of this replica's latest writes that a peer has stored, and their number.
    acknowledged: (Dot, u64),
    /// The highest dot of each other leader that this replica has refused.
    refused: VersionVector,
    /// Until this time, writes read a majority first, because a tentative one has met a rival.
    pub(crate) paused_until: Mono,
}

impl TentativeWrites {
    /// Whether this replica must not show a key yet.
    #[inline]
    pub(crate) fn hides(&self, token: Token) -> bool {
        !self.open.is_empty()
            && self.open.iter().any(|&(other, _)| other == token)
            && !planted(Bug::TentativeWriteShown)
    }

    pub(crate) fn open(&mut self, token: Token, dot: Dot) {
        self.open.push((token, dot));
    }

    pub(crate) fn close(&mut self, dot: Dot) {
        if let Some(index) = self.open.iter().position(|&(_, other)| other == dot) {
            self.open.swap_remove(index);
        }
    }

    /// Notes that a write has ended without a verdict.
    pub(crate) fn leave_unconfirmed(&mut self, dot: Dot) {
        self.unconfirmed_upto = self.unconfirmed_upto.max(dot.seq);
    }

    /// Notes that a peer has stored an own write, tentative or not.
    pub(crate) fn on_acknowledged(&mut self, dot: Dot) {
        let (first, count) = self.acknowledged;
        let follows = dot == Dot { seq: first.seq + count, ..first };
        self.acknowledged = if follows { (first, count + 1) } else { (dot, 1) };
    }

    /// Notes a refusal, which must hold for every later copy of the message too.
    pub(crate) fn refuse(&mut self, dot: Dot) {
        self.refused.raise_to(dot);
    }
}

impl Partition {
    /// Whether a version is known to be on another replica too. That is not implied by coming from
    /// there, because the leader of an early write may lose it in a crash.
    #[inline]
    pub(crate) fn is_elsewhere(&self, dot: Dot) -> bool {
        let (first, count) = self.tentative.acknowledged;
        dot.actor.is_log()
            || dot.actor == first.actor && (first.seq..first.seq + count).contains(&dot.seq)
            || self.dot_log.elsewhere.covers(dot)
    }

    /// Whether the winner of `object` is a write of this node that no peer may have accepted.
    #[inline]
    pub(crate) fn is_unconfirmed(&self, me: NodeId, object: &Object) -> bool {
        object.winner().is_some_and(|winner| {
            let Dot { actor, seq } = winner.dot;
            actor.tag() == me.tag()
                && (Some(actor) != self.actor || seq <= self.tentative.unconfirmed_upto)
        })
    }

    /// Whether a peer's write would not win here. `sent` holds only that write, and `stored` is
    /// this replica's object.
    pub(crate) fn outranks(&self, token: Token, stored: &Object, sent: &Object) -> bool {
        let Some(write) = sent.winner() else { return false };
        let mut rivals = self.versions(token, stored).filter(|entry| !sent.ctx.covers(entry.dot));
        self.tentative.refused.covers(write.dot)
            || self.clock.has_successor_of(write.dot.actor)
            || stored.ctx.covers(write.dot)
            || stored.dots().any(|dot| dot.actor == write.dot.actor && dot > write.dot)
            || rivals.any(|entry| entry.rank() > write.rank())
    }

    /// Whether this replica has a version of the key that a peer's write has not seen, or may yet
    /// get one from the log.
    pub(crate) fn knows_more(&self, token: Token, stored: &Object, sent: &Object) -> bool {
        self.has_open_round(token)
            || self.versions(token, stored).any(|entry| !sent.ctx.covers(entry.dot))
    }

    /// The timestamp that a write of the key must exceed to win here.
    pub(crate) fn floor(&self, token: Token, stored: &Object) -> Hlc {
        self.versions(token, stored).map(|entry| entry.hlc).max().unwrap_or_default()
    }

    /// The versions of a key. A vote counts like the value in it.
    fn versions<'a>(&'a self, token: Token, stored: &'a Object) -> impl Iterator<Item = &'a Entry> {
        let voted = self.doubt.entry.iter().flat_map(|entry| &entry.items);
        let voted = voted.filter(move |item| item.key.token == token).map(|item| &item.object);
        voted.chain([stored]).flat_map(|object| &object.entries)
    }
}
