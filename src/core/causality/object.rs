//! The object stored under one key (siblings plus causal context) and its four operations: fill,
//! strip, merge and put.
//!
//! An object without entries is a tombstone: a delete that some replica may not have seen yet.
//! Invariant I3: an entry (a, n) in the context of key k means that every event of a *on k* up to n
//! is known.
//!
//! Merging is a join: it is commutative, associative and idempotent. A removal that would break
//! these laws is a separate write with its own dot (`copies.rs`).

use std::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Dot, PartitionClock, VersionVector};
use crate::limits::RETRY_MARKERS_MAX;
use crate::planted::{Bug, planted};
use crate::time::Hlc;

/// The lowest `tag` of a part: an entry that makes one convergent value together with the others.
pub(crate) const PART_TAG_MIN: u8 = 64;
/// The `tag` of a hash whose fields have TTLs. Its entry may expire before its key does, whose
/// expiry time is then in the payload.
pub(crate) const FIELD_TTLS_TAG: u8 = 6;
/// About what a part takes on disk or in a message besides its path and payload, in bytes.
const PART_BYTES: usize = 32;

/// One sibling.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The dot of the write.
    pub dot: Dot,
    /// The write's timestamp from its leader's hybrid logical clock. It orders siblings for
    /// display.
    pub hlc: Hlc,
    /// The expiry time in milliseconds since the Unix epoch; 0 means never.
    pub expiry_ms: u64,
    /// The fingerprint of the write's request id; 0 if there is no id to keep. A value from
    /// the consensus log may name its round instead.
    pub rid: u64,
    /// Kind of value; 0 = plain register.
    pub tag: u8,
    /// The position inside a composite value. For a plain register it is empty, or one byte that
    /// says which losing siblings expire with this value (`overwrite.rs`). After a change of expiry
    /// the path may also name the write that the value came from.
    pub path: Bytes,
    /// The value itself.
    pub payload: Bytes,
}

/// All siblings of a key, sorted by dot, and the key's causal context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Object {
    /// Sorted by dot, each dot once.
    pub entries: Vec<Entry>,
    /// The causal context, either filled or stripped; the holder of the object documents which.
    pub ctx: VersionVector,
}

/// The result of [`put`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    /// The new object, with its full context.
    pub object: Object,
    /// Dots of the siblings that the write replaced, in order.
    pub gone: Vec<Dot>,
}

impl Entry {
    /// A plain register.
    pub fn register(dot: Dot, hlc: Hlc, payload: Bytes) -> Self {
        Self { dot, hlc, expiry_ms: 0, rid: 0, tag: 0, path: Bytes::new(), payload }
    }

    /// Whether this entry is a member, a field or a share of a convergent value.
    pub(crate) fn is_part(&self) -> bool {
        self.tag >= PART_TAG_MIN
    }

    /// The size that this entry counts for in a byte budget. A part includes its overhead, because
    /// parts are many and may have no payload.
    pub(crate) fn bytes(&self) -> usize {
        if self.is_part() {
            Self::part_bytes(&self.path, &self.payload)
        } else {
            self.payload.len()
        }
    }

    pub(crate) fn part_bytes(path: &[u8], payload: &[u8]) -> usize {
        PART_BYTES + path.len() + payload.len()
    }

    /// The fingerprint that distinguishes this value from an equal one: that of its request id, or
    /// else of its dot. An expiry change reuses the fingerprint, so concurrent changes at two
    /// leaders leave one visible value.
    pub fn fingerprint(&self) -> u64 {
        let Dot { actor, seq } = self.dot;
        if self.rid == 0 { (actor.0 ^ seq.rotate_left(32)).max(1) } else { self.rid }
    }

    /// Whether both are the same value: attempts of one request, or copies that differ in expiry.
    pub(super) fn is_copy_of(&self, other: &Self) -> bool {
        self.is_attempt_of(other.fingerprint(), &other.payload)
            || other.is_attempt_of(self.fingerprint(), &self.payload)
            || self.payload == other.payload && (self.renames(other) || other.renames(self))
    }

    /// Whether this entry was written by the request `rid` with the value `payload`.
    fn is_attempt_of(&self, rid: u64, payload: &Bytes) -> bool {
        rid != 0 && self.rid == rid && self.payload == *payload
    }

    /// Whether this is an overwrite that hides `other` at all times (`overwrite.rs`).
    pub fn overwrites(&self, other: &Self) -> bool {
        other.dot.actor.is_log() && self.outlasts(other)
    }

    /// Whether this entry is an overwrite whose expiry also removes `other`.
    pub fn outlasts(&self, other: &Self) -> bool {
        self.rank() > other.rank() && self.overwrite().applies(self, other)
    }

    /// Whether this entry is a renewal: a copy with a new expiry, which is removed together with
    /// the original value (`renewal.rs`).
    pub fn is_renewal(&self) -> bool {
        self.origin().is_some()
    }
}

impl Object {
    /// The stand-in for a [plain](Self::plain) object whose record is not loaded: its dot without
    /// its value.
    pub fn of_event(dot: Dot) -> Self {
        Self { entries: vec![Entry::register(dot, Hlc(0), Bytes::new())], ..Self::default() }
    }

    /// Whether the object has seen `dot` and no longer holds that version.
    pub fn supersedes(&self, dot: Dot) -> bool {
        self.ctx.covers(dot) && self.dots().all(|own| own != dot)
    }

    /// Whether the object has neither siblings nor context: the key need not be stored.
    pub fn is_void(&self) -> bool {
        self.entries.is_empty() && self.ctx.is_empty()
    }

    /// The dot of the only sibling, if that is a plain register without expiry and the context is
    /// empty.
    pub fn plain(&self) -> Option<Dot> {
        self.plain_sibling().filter(|_| self.ctx.is_empty())
    }

    /// Like `plain`, but with any context.
    #[inline]
    pub(crate) fn plain_sibling(&self) -> Option<Dot> {
        let [entry] = self.entries.as_slice() else { return None };
        let is_plain = entry.expiry_ms == 0 && entry.tag == 0 && entry.path.is_empty();
        is_plain.then_some(entry.dot)
    }

    /// Whether the entries are parts of one convergent value, instead of conflicting siblings.
    pub(crate) fn has_parts(&self) -> bool {
        self.entries.iter().any(Entry::is_part)
    }

    /// Whether any sibling has an expiry.
    pub fn has_expiry(&self) -> bool {
        self.entries.iter().any(|entry| entry.expiry_ms != 0)
    }

    /// The dots of the siblings, in order.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.entries.iter().map(|entry| entry.dot)
    }

    /// The smallest context that covers every sibling, plus the retry markers.
    pub fn cover(&self) -> VersionVector {
        self.dots().chain(self.ctx.retry_markers().take(RETRY_MARKERS_MAX)).collect()
    }

    /// The plain vector clock of this object, for display: its context joined with its dots.
    pub fn vector_clock(&self) -> VersionVector {
        let mut clock = self.ctx.clone();
        clock.drop_retry_markers(|_| true);
        self.dots().for_each(|dot| clock.raise_to(dot));
        clock
    }
}

/// Extends the object's context with the partition clock. Call this only on a Ready replica, and in
/// the step that reads the object: a later clock would claim too much (rule R1).
#[must_use]
pub fn fill(mut stored: Object, clock: &PartitionClock) -> Object {
    let bases = clock.bases();
    // A stored context is usually empty, because the part that the clock covers was stripped.
    if stored.ctx.is_empty() {
        stored.ctx = bases;
    } else {
        stored.ctx.join(&bases);
    }
    // After corruption, the clock may be behind the one that the object was stripped with.
    fill_from_siblings(stored)
}

/// Extends the object's context to cover its own siblings and their actors' earlier events, as it
/// did before stripping. This is all that can be restored if the clock is lost.
#[must_use]
pub fn fill_from_siblings(mut stored: Object) -> Object {
    for entry in &stored.entries {
        if !stored.ctx.covers(entry.dot) {
            stored.ctx.raise_to(entry.dot);
        }
    }
    stored
}

/// Removes the context entries that `clock` covers. Only a Ready replica's clock restores them.
#[must_use]
pub fn strip(mut object: Object, clock: &PartitionClock) -> Object {
    object.ctx.retain(|actor, seq| seq > clock.base_of(actor));
    object
}

/// Merges two objects. Commutative, associative and idempotent; linear in their total size.
///
/// A sibling survives if both sides have it, or if the side that lacks it has never seen it, unless
/// a retry marker says that its request was deleted. Attempts of the same request are deduplicated
/// only for display. Each object's context must cover its own siblings.
#[must_use]
pub fn merge(left: &Object, right: &Object) -> Object {
    let mut entries = Vec::with_capacity(left.entries.len().max(right.entries.len()));
    let (mut ours, mut theirs) = (left.entries.iter().peekable(), right.entries.iter().peekable());

    loop {
        let order = match (ours.peek(), theirs.peek()) {
            (Some(our), Some(their)) => our.dot.cmp(&their.dot),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => break,
        };
        let kept = match order {
            Ordering::Less => ours.next().filter(|entry| !right.ctx.covers(entry.dot)),
            Ordering::Greater => theirs.next().filter(|entry| !left.ctx.covers(entry.dot)),
            Ordering::Equal => theirs.next().and(ours.next()),
        };
        entries.extend(kept.cloned());
    }
    if planted(Bug::LastWriterWins) {
        let winner = entries.iter().map(|entry: &Entry| (entry.hlc, entry.dot)).max();
        entries.retain(|entry| Some((entry.hlc, entry.dot)) == winner);
    }
    let mut ctx = left.ctx.clone();
    ctx.join(&right.ctx);
    if ctx.has_retry_markers() {
        entries.retain(|entry| !ctx.deletes(entry));
    }
    Object { entries, ctx }
}

/// Applies a write at its leader. `filled` is the leader's object, `known` is the writer's context,
/// and `dot` is freshly minted. `entry` is the new sibling, or `None` for a delete.
///
/// The write replaces the siblings that `known` covers, and any earlier attempt of the same
/// request.
///
/// # Panics
/// When the entry does not carry `dot`.
#[must_use]
pub fn put(filled: Object, dot: Dot, known: &VersionVector, entry: Option<Entry>) -> Put {
    let Object { mut entries, mut ctx } = filled;
    let is_known = |sibling: &Entry| {
        known.covers(sibling.dot)
            || entry.as_ref().is_some_and(|entry| sibling.is_attempt_of(entry.rid, &entry.payload))
    };
    let gone: Vec<Dot> =
        entries.extract_if(.., |sibling| is_known(sibling)).map(|sibling| sibling.dot).collect();
    ctx.join(known);
    for &dot in &gone {
        ctx.raise_to(dot);
    }
    ctx.raise_to(dot);
    if let Some(entry) = entry {
        assert_eq!(entry.dot, dot, "an entry carries the dot that it was minted under");
        let place = entries.partition_point(|sibling| sibling.dot < dot);
        entries.reserve_exact(1);
        entries.insert(place, entry);
    }
    Put { object: Object { entries, ctx }, gone }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Actor;

    const A: Actor = Actor(1);
    const B: Actor = Actor(2);

    fn dot(actor: Actor, seq: u64) -> Dot {
        Dot { actor, seq }
    }

    /// Covers every single-actor clock up to 4 with at most one gap, and every stored context,
    /// sibling and writer context. A leader may skip the fill, because the strip removes it again.
    #[test]
    fn a_write_makes_the_same_record_whether_or_not_the_object_was_filled_before() {
        let upto = |seq: u64| (seq > 0).then_some(dot(A, seq)).into_iter().collect();
        for number in 0..6_u64.pow(4) {
            let [gap, ctx, sibling, known] =
                [0, 1, 2, 3].map(|place| number / 6_u64.pow(place) % 6);
            let mut clock = PartitionClock::new();
            (1..=4).filter(|&seq| seq != gap).for_each(|seq| clock.add(dot(A, seq)));
            let entries = (sibling > 0).then(|| attempt(dot(A, sibling))).into_iter().collect();
            let stored = Object { entries, ctx: upto(ctx) };
            let filled = fill(stored.clone(), &clock);
            clock.add(dot(B, 1));
            let record = |object| {
                let entry = Entry::register(dot(B, 1), Hlc(9), Bytes::new());
                strip(put(object, dot(B, 1), &upto(known), Some(entry)).object, &clock)
            };
            assert_eq!(record(filled), record(fill_from_siblings(stored)), "{number}");
        }
    }

    /// An attempt of request 5, whose timestamp grows with the actor number.
    fn attempt(at: Dot) -> Entry {
        Entry { rid: 5, ..Entry::register(at, Hlc(at.actor.0), Bytes::from_static(b"v")) }
    }

    fn lead(object: &Object, at: Dot, known: &VersionVector, entry: Option<Entry>) -> Object {
        put(object.clone(), at, known, entry).object
    }

    /// Two leaders ran one request, and a reader of the second attempt deleted it. If merging
    /// dropped the older attempt, a replica that saw both attempts first would end up empty, while
    /// one that saw the delete first would keep the older attempt. Their clocks are equal, so they
    /// would never converge.
    #[test]
    fn two_attempts_and_a_delete_merge_in_any_order() {
        let nothing = VersionVector::new();
        let first = lead(&Object::default(), dot(A, 1), &nothing, Some(attempt(dot(A, 1))));
        let second = lead(&Object::default(), dot(B, 1), &nothing, Some(attempt(dot(B, 1))));
        let deleted = lead(&second, dot(B, 2), &second.cover(), None);
        let attempts_first = merge(&merge(&first, &second), &deleted);
        let delete_first = merge(&merge(&first, &deleted), &second);
        assert_eq!(attempts_first, delete_first);
    }

    #[test]
    fn a_read_returns_the_last_attempt_with_a_context_that_covers_both() {
        let nothing = VersionVector::new();
        let first = lead(&Object::default(), dot(A, 1), &nothing, Some(attempt(dot(A, 1))));
        let second = lead(&Object::default(), dot(B, 1), &nothing, Some(attempt(dot(B, 1))));
        let both = merge(&first, &second);
        let shown: Vec<Dot> = both.visible().into_iter().map(|entry| entry.dot).collect();
        assert_eq!(shown, [dot(B, 1)]);
        assert!(both.dots().all(|dot| both.cover().covers(dot)));
    }

    #[test]
    fn a_leader_that_holds_the_first_attempt_replaces_it() {
        let nothing = VersionVector::new();
        let first = lead(&Object::default(), dot(A, 1), &nothing, Some(attempt(dot(A, 1))));
        let again = put(first.clone(), dot(A, 2), &nothing, Some(attempt(dot(A, 2))));
        assert_eq!(again.gone, [dot(A, 1)]);
        assert_eq!(again.object.dots().collect::<Vec<_>>(), [dot(A, 2)]);
        let other = Entry { rid: 6, ..attempt(dot(A, 2)) };
        let other = put(first, dot(A, 2), &nothing, Some(other));
        assert_eq!(
            other.object.visible().len(),
            2,
            "an equal value of another request is a sibling"
        );
    }

    /// Seed 3647: a leader changed the expiry of a value written at level `one`, then lost to
    /// corruption the fact that it had replaced the value.
    #[test]
    fn copies_that_differ_only_in_expiry_are_shown_once() {
        for (writer, renewer) in [(A, B), (B, A)] {
            let written = Entry::register(dot(writer, 1), Hlc(1), Bytes::from_static(b"v"));
            for (rid, shown) in [(written.fingerprint(), 1), (0, 2), (5, 2)] {
                let other = Entry { dot: dot(renewer, 1), rid, expiry_ms: 9, ..written.clone() };
                let of = |entry| Object { entries: vec![entry], ..Object::default() };
                assert_eq!(merge(&of(written.clone()), &of(other)).visible().len(), shown, "{rid}");
            }
        }
    }

    #[test]
    fn the_losers_follow_the_winner_in_its_order() {
        let entry = |seq, hlc| Entry::register(dot(A, seq), Hlc(hlc), Bytes::new());
        let object = Object {
            entries: vec![entry(1, 9), entry(2, 7), entry(3, 9)],
            ctx: VersionVector::new(),
        };
        let shown: Vec<u64> = object.visible().into_iter().map(|entry| entry.dot.seq).collect();
        assert_eq!(shown, [3, 1, 2]);
        assert_eq!(object.winner(), object.visible().first().copied());
    }
}
