//! Round markers: how a plain write outlasts a write of the consensus log that is still undecided.
//!
//! An HSET that is decided after a plain delete contains the old hash, and would bring it back. The
//! delete cannot cover the dot of the HSET, which goes to another write if the entry is not chosen.
//! So a value from the log names the *round* that wrote it, which is never reused. A delete records
//! in the key's context the open rounds that its replicas know (`partition/open_rounds.rs`), and a
//! merge drops the values of those rounds and of their leaders' earlier ones.
//!
//! A delete names rounds instead of a timestamp, because a timestamp from a fast clock would also
//! erase later writes.
//!
//! A round takes no request and no newer version once a replica has heard of it. So a write that
//! begins after the delete is never dropped, whatever the clocks say.
//!
//! A round marker is stored, joined and collected like a retry marker (`retry.rs`). Its actor is a
//! hash of the ballot, and its number grows with the rounds, so a busy key has few of them. A
//! *pending* marker removes nothing. It carries a round to the leader of a delete, and delays the
//! purge of an expired value, which has to hide the round's value when that arrives.
//!
//! A delete misses a round that none of the replicas that it reads has heard of: to them, that
//! round could as well have begun after the delete. A restart forgets all rounds but that of the
//! replica's own vote, because remembering a read would cost every round another fsync.
//!
//! A delete with a context marks no round. Its client has not seen the round's value, which may be
//! acknowledged already, and a context never removes what its client has not seen.

use serde::{Deserialize, Serialize};

use super::retry::DELETED;
use super::{Actor, Dot, Entry, Object, VersionVector};

/// The low bits of a [`RoundId`], which hold a serial number. Rounds that differ in the other bits
/// are not compared.
const SERIAL_BITS: u32 = 16;
const SERIAL_MASK: u64 = (1 << SERIAL_BITS) - 1;
/// The numbers of round markers.
const FIRST: u64 = DELETED + 1;
pub(super) const LAST: u64 = FIRST + SERIAL_MASK;
/// Set in the actor of a pending marker.
const PENDING: u64 = 1;

/// Names a round of a consensus log by the first broadcast that shows it to the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RoundId(u64);

impl RoundId {
    /// The round of broadcast number `serial`, in the ballot with these fields.
    pub(crate) fn new(ballot: [u64; 3], serial: u64) -> Self {
        let mix = |hash: u64, word: u64| {
            (hash.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        let hash = mix(ballot.into_iter().fold(1, mix), serial >> SERIAL_BITS);
        Self(hash & !SERIAL_MASK | serial & SERIAL_MASK)
    }

    /// The round of an intent that follows this dot in the log of a lone replica, which broadcasts
    /// nothing.
    pub(crate) fn after(last: Dot) -> Self {
        Self::new([u64::MAX, last.actor.0, 0], last.seq)
    }

    /// The marker that deletes the values of this round.
    pub(crate) fn deleting_marker(self) -> Dot {
        Dot { actor: Actor(self.0 & !SERIAL_MASK), seq: FIRST + (self.0 & SERIAL_MASK) }
    }

    /// Whether a deleting or a pending marker concerns this round.
    pub(crate) fn is_named_by(self, marker: Dot) -> bool {
        let own = self.deleting_marker();
        marker.actor.0 & !PENDING == own.actor.0 && marker.seq >= own.seq
    }

    pub(crate) fn pending_marker(self) -> Dot {
        let Dot { actor, seq } = self.deleting_marker();
        Dot { actor: Actor(actor.0 | PENDING), seq }
    }
}

impl Dot {
    /// Whether this retry marker names a round of a log.
    pub fn is_round_marker(self) -> bool {
        (FIRST..=LAST).contains(&self.seq)
    }

    fn is_pending_marker(self) -> bool {
        self.is_round_marker() && self.actor.0 & PENDING != 0
    }
}

impl Entry {
    /// The consensus round that wrote this entry, if the entry comes from the log and names a
    /// round.
    pub(crate) fn round(&self) -> Option<RoundId> {
        let in_path = self.path.get(1..).and_then(|rest| rest.try_into().ok());
        let id = in_path.map_or(self.rid, u64::from_le_bytes);
        (id != 0 && self.dot.actor.is_log()).then_some(RoundId(id))
    }

    /// [`Entry::leave_out_value`], which changes the request id, so the round moves out of that
    /// field first.
    pub(crate) fn shorten(&mut self) {
        if !self.is_part()
            && let Some(round) = self.round()
        {
            self.set_round(round);
        }
        self.leave_out_value();
    }

    /// [`Entry::shorten`] for a payload of which only the CRC-32C is known.
    pub(crate) fn shorten_unread(&mut self, crc: u32) {
        // The CRC of no bytes is 0, so this leaves the request id as it is.
        self.payload.clear();
        self.shorten();
        if self.rid != 0 {
            self.rid = crate::hash::fold(crc.into(), self.rid);
        }
    }

    /// Stores the round in place of a request id. A change of expiry needs its request id, so the
    /// round goes into `path` instead. If `path` holds an origin, no round is stored: the origin
    /// already keeps the entry from reviving a deleted value (`renewal.rs`).
    pub(crate) fn set_round(&mut self, RoundId(id): RoundId) {
        if self.rid == 0 {
            self.rid = id;
        } else if self.origin().is_none() {
            self.path = [self.overwrite().encoded(), &id.to_le_bytes()].concat().into();
        }
    }
}

impl VersionVector {
    pub(crate) fn pending_markers(&self) -> impl Iterator<Item = Dot> + '_ {
        self.retry_markers().filter(|marker| marker.is_pending_marker())
    }

    pub(crate) fn has_pending_markers(&self) -> bool {
        self.pending_markers().next().is_some()
    }

    /// Whether a delete has removed the values of the round that wrote `entry`.
    pub(super) fn deletes_round_of(&self, entry: &Entry) -> bool {
        entry.round().is_some_and(|round| self.covers(round.deleting_marker()))
    }
}

impl Object {
    /// Makes the pending markers delete their rounds. [`Object::delete_attempts`] must follow, to
    /// remove the values that have arrived already.
    pub(crate) fn delete_pending_rounds(&mut self) {
        if self.ctx.has_pending_markers() {
            let pending: Vec<Dot> = self.ctx.pending_markers().collect();
            self.ctx.drop_retry_markers(Dot::is_pending_marker);
            for Dot { actor, seq } in pending {
                self.ctx.raise(Actor(actor.0 & !PENDING), seq);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{fill_from_siblings, merge};
    use crate::time::Hlc;

    fn round(term: u64, serial: u64) -> RoundId {
        RoundId::new([0, term, 7], serial)
    }

    fn value(seq: u64, rid: u64, round: RoundId) -> Object {
        let dot = Dot { actor: Actor::of_log(1), seq };
        let mut entry = Entry { rid, ..Entry::register(dot, Hlc(1), "v".into()) };
        entry.set_round(round);
        fill_from_siblings(Object { entries: vec![entry], ..Object::default() })
    }

    fn pending(round: RoundId) -> Object {
        Object { ctx: [round.pending_marker()].into_iter().collect(), ..Object::default() }
    }

    fn deleted(round: RoundId) -> Object {
        let mut object = pending(round);
        object.delete_pending_rounds();
        object
    }

    #[test]
    fn a_delete_removes_no_later_round_even_under_the_same_dot() {
        for rid in [0, 99] {
            let stays = |it, other: &Object| !merge(&value(1, rid, it), other).entries.is_empty();
            let rounds = [round(1, 4), round(1, 5), round(1, 6), round(2, 5), round(1, 65_537)];
            let kept = rounds.map(|it| stays(it, &deleted(round(1, 5))));
            assert_eq!(kept, [false, false, true, true, true]);
            assert!(stays(round(1, 5), &pending(round(1, 5))));
        }
    }

    #[test]
    fn a_merge_with_round_markers_is_a_join() {
        let rounds = [round(1, 4), round(1, 5), round(2, 1)];
        let states = |(seq, it)| [value(seq, 0, it), pending(it), deleted(it)];
        let states: Vec<Object> = (1..).zip(rounds).flat_map(states).collect();
        for one in &states {
            for other in &states {
                let both = merge(one, other);
                assert_eq!((&merge(other, one), &merge(&both, one)), (&both, &both));
                assert!(states.iter().all(|it| merge(&both, it) == merge(one, &merge(other, it))));
            }
        }
    }

    #[test]
    fn the_rounds_of_one_leader_share_a_marker() {
        let join = |all, serial| merge(&all, &deleted(round(1, serial)));
        assert_eq!((1..1_000).fold(Object::default(), join).ctx.len(), 1);
    }

    #[test]
    fn a_copy_without_its_value_is_deleted_with_its_round() {
        for keeps_round in [false, true] {
            let mut short = value(1, 0, round(1, 5));
            let shorten = if keeps_round { Entry::shorten } else { Entry::leave_out_value };
            shorten(&mut short.entries[0]);
            assert_eq!(short.entries[0].path.is_empty(), !keeps_round);
            assert_eq!(merge(&short, &deleted(round(1, 5))).entries.is_empty(), keeps_round);
        }
    }
}
