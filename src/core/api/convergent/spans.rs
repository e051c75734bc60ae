//! What the head of a split collection says about its chunks.
//!
//! A node that adds to chunks keeps a *span* in the head: the range of the dots that it has used.
//! An entry of a chunk counts while a span holds it, so DEL, SET and expiry touch only the head.
//! A write that removes a span leaves a *cut* with the range that it saw. If a concurrent add
//! brings the span back, only what came later counts.
//!
//! Repair may deliver a chunk that is newer than its head. A write gives its span a lower dot than
//! its entries, so an entry that the head's context does not cover is such a newer one, and counts.
//!
//! Each node also keeps a *tally* of what it has added and removed. Their sum is only an estimate,
//! because concurrent writes of one member are counted twice. The sweeper corrects it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entries::{Part, kind_of, pairs, shown_kind};
use super::runs::{deleted_runs, record_resets};
use crate::api::collection::{Kind, Pair};
use crate::causality::{Dot, Entry, Object, PartitionClock, VersionVector};
use crate::planted::{Bug, planted};
use crate::time::Hlc;

/// The `path` of a tally that corrects the sum of the others. Only the newest counts.
const CORRECTION: &[u8] = b"correction";

/// The dots of one node from `first` to `last`. It goes on across restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    first: Dot,
    last: Dot,
}

/// The spans and cuts of one head.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spans {
    open: Vec<Span>,
    cuts: Vec<Span>,
    context: VersionVector,
}

/// The size of some members, or a change of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Size {
    pub(crate) members: i64,
    pub(crate) bytes: i64,
}

impl Span {
    fn contains(&self, dot: Dot) -> bool {
        (self.first..=self.last).contains(&dot)
    }
}

impl Spans {
    pub(crate) fn of(head: &Object) -> Self {
        let all = |is: fn(&Entry) -> bool| head.entries.iter().filter(move |it| is(it)).map(decode);
        Self {
            open: all(is_span).collect(),
            cuts: all(is_cut).collect(),
            context: head.ctx.clone(),
        }
    }

    /// Whether the entry of a chunk with this dot counts.
    pub(crate) fn is_live(&self, dot: Dot) -> bool {
        self.holds(dot) || !self.context.covers(dot) && !self.cuts.iter().any(|it| it.contains(dot))
    }

    /// The same, if the head knows of its write.
    pub(crate) fn holds(&self, dot: Dot) -> bool {
        let is_cut =
            |span: &Span| self.cuts.iter().any(|it| it.first == span.first && it.contains(dot));
        self.open.iter().any(|span| span.contains(dot) && !is_cut(span))
    }

    /// Whether something may have been deleted since an `earlier` state of the head.
    pub(crate) fn has_lost_since(&self, earlier: &Self) -> bool {
        earlier.open.iter().any(|old| self.open.iter().all(|new| new.first != old.first))
            || self.cuts.iter().any(|cut| !earlier.cuts.contains(cut))
    }

    /// Whether it is certain to hold every dot that an `earlier` state of the head held.
    pub(crate) fn holds_all_of(&self, earlier: &Self) -> bool {
        let goes_on =
            |old: &Span| self.open.iter().any(|new| new.first == old.first && new.last >= old.last);
        earlier.open.iter().all(goes_on) && !self.has_lost_since(earlier)
    }

    /// A dot that is live until the collection is deleted or replaced.
    pub(crate) fn witness(&self) -> Option<Dot> {
        self.open.first().map(|span| span.last)
    }

    /// Whether chunks that were read under this clock have every add that the head knows of.
    pub(crate) fn are_within(&self, clock: &PartitionClock) -> bool {
        let has_gap = |Span { first, last }: &Span| {
            let mut actors = self.context.iter().map(|(actor, seq)| Dot { actor, seq });
            clock.base_of(last.actor) < last.seq
                || actors.any(|it| {
                    (first.actor..last.actor).contains(&it.actor)
                        && clock.base_of(it.actor) < it.seq
                })
        };
        !self.open.iter().any(has_gap)
    }

    /// Removes from a chunk what was deleted with its head, and records the resets of its counters.
    pub(crate) fn sweep(
        &self,
        entries: &mut Vec<Entry>,
        time: (Hlc, u64),
        next_dot: impl FnMut() -> Dot,
    ) {
        let is_dead = |entry: &mut Entry| !entry.is_metadata() && !self.is_live(entry.dot);
        let mut gone: Vec<Entry> = entries.extract_if(.., is_dead).collect();
        gone.extend(deleted_runs(entries, |dot| self.is_live(dot)));
        if !gone.is_empty() {
            record_resets(entries, gone, time, next_dot);
        }
    }
}

impl Size {
    /// Counts two bytes for the lengths of each name and value.
    pub(crate) fn of(members: &[Pair]) -> Self {
        Self::new(members.len(), members.iter().map(|it| it.0.len() + it.1.len() + 2).sum())
    }

    pub(crate) fn new(members: usize, bytes: usize) -> Self {
        let [members, bytes] = [members, bytes].map(|it| i64::try_from(it).unwrap_or(i64::MAX));
        Self { members, bytes }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        let members = self.members.wrapping_add(other.members);
        Self { members, bytes: self.bytes.wrapping_add(other.bytes) }
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        self.plus(Self { members: other.members.wrapping_neg(), bytes: other.bytes.wrapping_neg() })
    }

    /// The members and the bytes, neither less than 0.
    pub(crate) fn unsigned(self) -> [usize; 2] {
        [self.members, self.bytes].map(|it| usize::try_from(it).unwrap_or(0))
    }

    pub(crate) fn exceeds(self, bytes: usize) -> bool {
        self.unsigned()[1] > bytes
    }
}

pub(crate) fn is_span(entry: &Entry) -> bool {
    matches!(Part::of(entry), Some(Part::MemberSpan | Part::FieldSpan))
}

pub(crate) fn is_cut(entry: &Entry) -> bool {
    entry.tag == Part::Cut.tag()
}

pub(crate) fn is_tally(entry: &Entry) -> bool {
    entry.tag == Part::Tally.tag()
}

/// Whether the value that a key shows has chunks.
pub fn is_split(head: &Object) -> bool {
    head.entries.iter().any(|entry| is_span(entry) && Some(kind_of(entry)) == shown_kind(head))
}

/// Adds the entry of a span that reaches to `last`. It goes on from the span of its node, if any.
pub(crate) fn extend_span(entries: &mut Vec<Entry>, new: Entry, kind: Kind, last: Dot) {
    let tag = if kind == Kind::Set { Part::MemberSpan } else { Part::FieldSpan }.tag();
    let own = entries.iter().rposition(|it| it.tag == tag && precedes_on_node(it, &new));
    let own = own.map(|index| entries.remove(index));
    let own = own.filter(|it| it.dot.actor == last.actor || !planted(Bug::RestartForgetsSpan));
    let first = own.map_or(new.dot, |own| decode::<Span>(&own).first);
    insert(entries, Entry { tag, payload: encode(&Span { first, last }), ..new });
}

/// Takes the cuts of a removed span out of `entries`, and returns the payload of their successor.
pub(super) fn cut(entries: &mut Vec<Entry>, removed: &Entry) -> Bytes {
    let Span { first, last } = decode(removed);
    let earlier = entries.extract_if(.., |it| is_cut(it) && decode::<Span>(it).first == first);
    encode(&Span { first, last: earlier.map(|it| decode::<Span>(&it).last).fold(last, Dot::max) })
}

/// Whether one of these entries is the span of a cut.
pub(super) fn has_span_of(entries: &[Entry], cut: &Entry) -> bool {
    let first = decode::<Span>(cut).first;
    entries.iter().any(|entry| is_span(entry) && decode::<Span>(entry).first == first)
}

/// About the size of what the chunks hold.
pub(crate) fn tallied(entries: &[Entry]) -> Size {
    let tallies = || entries.iter().filter(|entry| is_tally(entry));
    let correction = tallies().filter(|it| it.path == CORRECTION).max_by_key(|it| it.rank());
    let counted = tallies().filter(|it| it.path != CORRECTION).chain(correction);
    counted.map(decode).fold(Size::default(), Size::plus)
}

/// The same for the whole collection.
pub(crate) fn estimate(head: &Object, kind: Kind) -> Size {
    tallied(&head.entries).plus(Size::of(&pairs(head.entries.iter(), kind)))
}

/// Replaces the tally of a node with the `new` entry, which counts a further change.
pub(crate) fn add_to_tally(entries: &mut Vec<Entry>, new: Entry, change: Size) {
    let is_own = |it: &mut Entry| is_tally(it) && it.path.is_empty() && precedes_on_node(it, &new);
    let total = entries.extract_if(.., is_own).map(|it| decode(&it)).fold(change, Size::plus);
    insert(entries, Entry { tag: Part::Tally.tag(), payload: encode(&total), ..new });
}

/// Adds an entry so that the tallies sum up to what was `counted`.
pub(crate) fn correct_tally(entries: &mut Vec<Entry>, (dot, hlc): (Dot, Hlc), counted: Size) {
    entries.retain(|entry| !is_tally(entry) || entry.path != CORRECTION);
    let (path, payload) = (CORRECTION.into(), encode(&counted.minus(tallied(entries))));
    insert(entries, Entry { tag: Part::Tally.tag(), path, ..Entry::register(dot, hlc, payload) });
}

fn precedes_on_node(earlier: &Entry, later: &Entry) -> bool {
    earlier.dot.actor.tag() == later.dot.actor.tag() && earlier.dot < later.dot
}

fn insert(entries: &mut Vec<Entry>, entry: Entry) {
    entries.insert(entries.partition_point(|it| it.dot < entry.dot), entry);
}

fn encode(payload: &impl Serialize) -> Bytes {
    postcard::to_stdvec(payload).expect("it is encoded into memory").into()
}

fn decode<T: serde::de::DeserializeOwned + Default>(entry: &Entry) -> T {
    postcard::from_bytes(&entry.payload).unwrap_or_default()
}
