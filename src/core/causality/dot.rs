//! Node ids, actors, dots (write identifiers) and version vectors.
//!
//! Every start of a node uses a new actor. A node that lost state and kept its actor could reuse a
//! dot, even if it skipped its counters ahead, and its peers would believe that they already had
//! the new value. `retirement.rs` removes old actors from the clocks.

use std::{fmt, mem};

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// A node's permanent id: the first 16 bytes of the SHA-256 of its public key.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub [u8; 16]);

/// The first 32 bits of a [`NodeId`]; unique within a layout.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct NodeTag(pub u32);

/// One incarnation of a node: its tag (high half) and an epoch (low half).
///
/// A node takes a new epoch at every start, because it cannot prove that its disk is in the state
/// in which it left it. An actor therefore never mints the same dot twice (invariant I2).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor(pub u64);

/// The identifier of one write: the `seq`-th event of an actor in one partition.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The actor that minted the dot.
    pub actor: Actor,
    /// The sequence number: starts at 1 and has no gaps per (partition, actor).
    pub seq: u64,
}

/// The dots of one change. There is nearly always one, which is stored inline.
pub type Dots = SmallVec<[Dot; 1]>;

/// A version vector: for each actor, the number up to which every event is known. Sorted by actor,
/// without zero entries.
///
/// Every request builds several, so three entries (one actor per replica) are stored inline.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VersionVector(SmallVec<[(Actor, u64); 3]>);

impl NodeId {
    /// The node's tag, which forms the high half of its actors.
    pub fn tag(self) -> NodeTag {
        let [a, b, c, d, ..] = self.0;
        NodeTag(u32::from_be_bytes([a, b, c, d]))
    }
}

impl Actor {
    /// The actor of a node in one of its epochs.
    pub fn new(tag: NodeTag, epoch: u32) -> Self {
        Self(u64::from(tag.0) << 32 | u64::from(epoch))
    }

    /// The node that this actor belongs to.
    pub fn tag(self) -> NodeTag {
        NodeTag(u32::try_from(self.0 >> 32).expect("half of 64 bits is 32 bits"))
    }

    /// The epoch, which identifies one start of the node.
    pub fn epoch(self) -> u32 {
        u32::try_from(self.0 & u64::from(u32::MAX)).expect("half of 64 bits is 32 bits")
    }

    /// The actor under which the Paxos log of a partition writes. The tag 0 is reserved for logs.
    pub(crate) fn of_log(generation: u32) -> Self {
        Self::new(NodeTag(0), generation)
    }

    /// Whether this is the actor of a Paxos log.
    pub fn is_log(&self) -> bool {
        self.tag() == NodeTag(0) && self.epoch() > 0
    }
}

impl VersionVector {
    /// The empty vector: nothing is known.
    pub const fn new() -> Self {
        Self(SmallVec::new_const())
    }

    /// The number up to which every event of `actor` is known; 0 if none is.
    pub fn get(&self, actor: Actor) -> u64 {
        let next = self.0.get(self.0.partition_point(|entry| entry.0 < actor));
        let next = next.map(|&(actor, seq)| Dot { actor, seq });
        next.filter(|dot| dot.actor == actor || dot.retires(actor)).map_or(0, |dot| dot.seq)
    }

    /// Whether the event named by `dot` is known.
    pub fn covers(&self, dot: Dot) -> bool {
        dot.seq <= self.get(dot.actor)
    }

    /// Raises the number of `actor` to at least `seq`.
    #[inline]
    pub fn raise(&mut self, actor: Actor, seq: u64) {
        let new = Dot { actor, seq };
        if seq > 0 && !new.is_retirement() && self.0.last().is_none_or(|last| last.0 < actor) {
            self.0.push((actor, seq));
        } else if seq > 0 {
            self.insert(new);
        }
    }

    #[inline(never)]
    fn insert(&mut self, new @ Dot { actor, seq }: Dot) {
        if new.is_retirement() {
            self.retain(|old, known| !new.retires(old) || known > seq);
        }
        match self.0.binary_search_by_key(&actor, |entry| entry.0) {
            Ok(index) => {
                let entry = self.0.get_mut(index).expect("the search found this index");
                entry.1 = entry.1.max(seq);
            }
            Err(_) if self.covers(new) => {}
            Err(index) => self.0.insert(index, (actor, seq)),
        }
    }

    /// Raises this vector to cover everything up to and including `dot`.
    pub fn raise_to(&mut self, dot: Dot) {
        self.raise(dot.actor, dot.seq);
    }

    /// The pointwise maximum, in place. Merges the shorter vector into the longer one, because a
    /// key has few actors while its partition clock may have several for each node.
    pub fn join(&mut self, other: &Self) {
        let shorter =
            if self.0.len() < other.0.len() { &mem::replace(self, other.clone()) } else { other };
        for &(actor, seq) in &shorter.0 {
            self.raise(actor, seq);
        }
    }

    /// Keeps the entries that `keep` approves.
    pub fn retain(&mut self, mut keep: impl FnMut(Actor, u64) -> bool) {
        self.0.retain(|&mut (actor, seq)| keep(actor, seq));
    }

    /// Whether every event that `other` knows is known here.
    pub fn dominates(&self, other: &Self) -> bool {
        other.0.iter().all(|&(actor, seq)| seq <= self.get(actor))
    }

    /// Actors and numbers, in the order of the actors.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (Actor, u64)> + Clone + '_ {
        self.0.iter().copied()
    }

    /// Number of actors.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether nothing is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(Actor, u64)> for VersionVector {
    fn from_iter<I: IntoIterator<Item = (Actor, u64)>>(entries: I) -> Self {
        let mut vector = Self::new();
        for (actor, seq) in entries {
            vector.raise(actor, seq);
        }
        vector
    }
}

impl FromIterator<Dot> for VersionVector {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Self {
        dots.into_iter().map(|dot| (dot.actor, dot.seq)).collect()
    }
}

/// All 32 hexadecimal digits.
impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.tag().0)
    }
}

/// `TAG.EPOCH`, as `0a1b2c3d.217551234`.
impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}.{}", self.tag().0, self.epoch())
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// `ACTOR:SEQ`.
impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.actor, self.seq)
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Debug for VersionVector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events = self.iter().filter(|&(actor, seq)| !Dot { actor, seq }.is_retry_marker());
        f.debug_map().entries(events).finish()?;
        self.retry_markers().try_for_each(|note| {
            if note.is_round_marker() {
                return write!(f, " round {:x}:{}", note.actor.0, note.seq - super::retry::DELETED);
            }
            let state = if note.seq == super::retry::DELETED { "deleted" } else { "retried" };
            write!(f, " {state} {:x}", note.actor.0)
        })
    }
}
