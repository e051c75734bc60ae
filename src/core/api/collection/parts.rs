//! Reads a collection in parts while it changes. Each part is a valid collection of its own.
//!
//! A tree with keys resumes by key. A list resumes by position, which pushes and pops keep.
//! The read of a tree ends where the tree ended when that read began, so it does not chase a
//! producer. A stream yields its groups before its entries, so a copy may deliver an entry again,
//! but never lacks one that it counts as pending.
//!
//! Without a snapshot, the parts are of different moments:
//!
//! * An element that stays is copied once and in its place, with a value or score that it had
//!   meanwhile. Others may be missing, and one that moves within a list may appear twice.
//! * Nothing beyond the old end is copied, so a busy producer cannot prolong the read.
//! * A deleted or emptied key is left out. A replaced key is read again; the command fails after 10
//!   attempts.
//! * `LREM` or `LINSERT` in the middle of a list restarts the read up to three times. It then
//!   continues with a warning, and may repeat up to two elements for each one inserted or removed.
//! * A consumer group has its position from the start and pending entries from later, so entries
//!   may be delivered again, but none is skipped. A group that is created or moved (`XGROUP SETID`)
//!   meanwhile may be missing, or lack pending entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::damage::Inspection;
use super::paged::{Generation, Head, Miss, PageSource, Paged, Place};
use super::sorted_set::{self, BY_NAME, BY_SCORE, Member};
use super::stream::{CONSUMERS, ENTRIES, GROUPS, METADATA, PENDING, PENDING_BY_CONSUMER, Pending};
use super::{Kind, Pair, Tree, Trees, encode_members, list, put_part, take_part};

/// The most bytes that a part of a list may repeat.
const REPEATED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Where the next part begins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    generation: Generation,
    left: Left,
}

/// What is left to read.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Left {
    /// The ends of a range of a list, each as a rank plus `Changes::front`.
    Ranks { start: i64, end: i64, in_middle: u64 },
    /// An index into the [`trees`] of its kind, and the first and last key to read there. A stream
    /// has the metadata that belongs to that last key.
    Keys { stage: usize, first: Bytes, last: Bytes, metadata: Bytes },
    /// The rest of a check or a salvage.
    Inspection(Inspection),
    /// The next rank by score in one version of a sorted set that has stale names.
    Scores { rank: usize, version: u32 },
}

/// The inline form of some elements, and the position after them if more follow.
pub(crate) struct Part {
    pub(crate) payload: Bytes,
    pub(crate) next: Option<Position>,
}

/// Reads one part of a paged collection.
pub(crate) struct Reader<'a, 's> {
    pub(crate) paged: Paged,
    pub(crate) head: Head,
    pub(crate) source: &'a mut PageSource<'s>,
    /// About the size of the part.
    pub(crate) bytes: usize,
    /// Whether a list that has changed in its middle may repeat elements.
    pub(crate) may_repeat: bool,
}

impl Position {
    /// The first step of a check or a salvage, of whatever collection the key holds.
    pub(crate) fn start(step: Inspection) -> Self {
        Self { generation: Generation::default(), left: Left::Inspection(step) }
    }

    pub(crate) fn is_start(&self) -> bool {
        matches!(self.left, Left::Inspection(Inspection::StartCheck | Inspection::StartSalvage))
    }

    pub(crate) fn decode(cursor: &[u8]) -> Option<Self> {
        postcard::from_bytes(cursor).ok()
    }

    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_stdvec(self).expect("it is encoded into memory").into()
    }
}

impl Reader<'_, '_> {
    /// The first part, or the one at `from`. `None` if the read cannot go on from there.
    pub(crate) fn read(mut self, from: Option<Position>) -> Result<Option<Part>, Miss> {
        let Head { generation, changes, lengths, .. } = self.head;
        if from.as_ref().is_some_and(|it| it.generation != generation && !it.is_start()) {
            return Ok(None);
        }
        match (from.map(|it| it.left), self.paged.kind() == Kind::List) {
            (Some(Left::Inspection(step)), _) => {
                let (payload, next) = self.inspect(step)?;
                Ok(Some(self.part(payload, next.map(Left::Inspection))))
            }
            (None, _) if self.paged.has_stale_names() => self.read_scores(0).map(Some),
            (Some(Left::Scores { rank, version }), _) => {
                (version == self.head.version).then(|| self.read_scores(rank)).transpose()
            }
            (None, true) => self.read_list(0, lengths[0], 0),
            (Some(Left::Ranks { start, end, in_middle }), true) => {
                let shift = changes.in_middle.saturating_sub(in_middle);
                let rank = |at: i64| usize::try_from(at.saturating_sub(changes.front)).unwrap_or(0);
                let end = rank(end.saturating_add_unsigned(shift)).min(lengths[0]);
                let earliest = rank(start.saturating_sub_unsigned(shift));
                if shift > 0 && !self.may_repeat {
                    return Ok(None);
                }
                self.read_list(rank(start).min(end), end, earliest.min(end))
            }
            (Some(Left::Ranks { .. }), false) | (Some(Left::Keys { .. }), true) => Ok(None),
            (from, false) => self.read_trees(from).map(Some),
        }
    }

    /// Reads on from the rank `start`, but not beyond `end`. Changes in the middle may have moved
    /// the next element as far forward as `earliest`.
    fn read_list(
        &mut self,
        start: usize,
        end: usize,
        earliest: usize,
    ) -> Result<Option<Part>, Miss> {
        let (paged, tree) = (&mut self.paged, list::ELEMENTS);
        if earliest < start
            && paged.rank_after_bytes(self.source, tree, (earliest, REPEATED_BYTES_MAX))? < start
        {
            return Ok(None);
        }
        let stop = paged.rank_after_bytes(self.source, tree, (start, self.bytes))?.min(end);
        let elements = paged.range(self.source, tree, earliest..stop)?.into_iter().map(|it| it.1);
        let offset = |rank: usize| self.head.changes.front.saturating_add_unsigned(rank as u64);
        let in_middle = self.head.changes.in_middle;
        let left = Left::Ranks { start: offset(stop), end: offset(end), in_middle };
        Ok(Some(self.part(list::encode(elements.collect()), (stop < end).then_some(left))))
    }

    fn read_scores(&mut self, start: usize) -> Result<Part, Miss> {
        let rank = self.paged.rank_after_bytes(self.source, BY_SCORE, (start, self.bytes))?;
        let payload = self.paged.inline_by_score(self.source, start..rank)?;
        let left = Left::Scores { rank, version: self.head.version };
        Ok(self.part(payload, (rank < self.paged.len(BY_SCORE)).then_some(left)))
    }

    fn read_trees(&mut self, mut from: Option<Left>) -> Result<Part, Miss> {
        let (paged, source) = (&mut self.paged, &mut *self.source);
        let (kind, mut bytes, mut found, mut left) = (paged.kind(), self.bytes, Vec::new(), None);
        let mut metadata = Bytes::new();
        if kind == Kind::Stream {
            metadata = paged.get(source, METADATA, Place::Key(&[]))?.ok_or(Miss::Damaged)?.1;
        }
        let first_stage = if let Some(Left::Keys { stage, .. }) = from { stage } else { 0 };
        for (stage, &tree) in trees(kind).iter().enumerate().skip(first_stage) {
            let (mut rank, start, last) =
                if let Some(Left::Keys { first, last, metadata: old, .. }) = from.take() {
                    if tree == ENTRIES {
                        metadata = old;
                    }
                    (paged.rank(source, tree, &first)?, Some(first), last)
                } else {
                    let place = Place::Rank(paged.len(tree).saturating_sub(1));
                    (0, None, paged.get(source, tree, place)?.unwrap_or_default().0)
                };
            if bytes > 0 {
                let end = paged.rank_after_bytes(source, tree, (rank, bytes))?;
                let pairs = paged.range(source, tree, rank..end)?;
                for pair in pairs.into_iter().take_while(|(key, _)| *key <= last) {
                    bytes = bytes.saturating_sub(pair.0.len() + pair.1.len());
                    found.push((tree, pair));
                }
                rank = end;
            }
            let next = paged.get(source, tree, Place::Rank(rank))?;
            if let Some((first, _)) = next.filter(|(key, _)| *key <= last) {
                // With keys out of order, the cursor could stand still or go in circles.
                if start.is_some_and(|start| first <= start) {
                    return Err(Miss::Damaged);
                }
                left = Some(Left::Keys { stage, first, last, metadata: metadata.clone() });
                break;
            }
        }
        let pairs = found.iter().map(|(_, pair)| pair);
        let payload = if kind == Kind::Stream {
            found.push((METADATA, (Bytes::new(), metadata)));
            stream_part(paged, source, found)?
        } else if kind == Kind::SortedSet {
            sorted_set::encode(&pairs.map(|it| Member::of(BY_NAME, it)).collect::<Vec<_>>())
        } else if paged.has_field_ttls() {
            paged.inline_fields(source, pairs.cloned().collect(), false)?
        } else {
            encode_members(kind, &pairs.cloned().collect())
        };
        Ok(self.part(payload, left))
    }

    fn part(&self, payload: Bytes, left: Option<Left>) -> Part {
        Part { payload, next: left.map(|left| Position { generation: self.head.generation, left }) }
    }
}

/// The trees to copy, in order. The others follow from them.
fn trees(kind: Kind) -> &'static [Tree] {
    if kind == Kind::Stream { &[GROUPS, CONSUMERS, PENDING, ENTRIES] } else { &[Tree(0)] }
}

/// Completes some pairs of a stream with the groups and consumers that they name.
fn stream_part(
    paged: &mut Paged,
    source: &mut PageSource<'_>,
    found: Vec<(Tree, Pair)>,
) -> Result<Bytes, Miss> {
    let (mut pairs, mut needed) = (BTreeMap::new(), Vec::new());
    for (tree, pair) in found {
        if tree == CONSUMERS || tree == PENDING {
            let mut rest = &pair.0[..];
            needed.push((GROUPS, pair.0.slice_ref(take_part(&mut rest).unwrap_or_default())));
            if tree == PENDING {
                let group = &pair.0[..pair.0.len() - rest.len()];
                let Pending { id, consumer, .. } = Pending::decode(&pair);
                needed.push((CONSUMERS, [group, &consumer].concat().into()));
                let mut prefix = group.to_vec();
                put_part(&mut prefix, &consumer);
                pairs.insert((PENDING_BY_CONSUMER.0, id.key(&prefix)), Bytes::new());
            }
        }
        pairs.insert((tree.0, pair.0), pair.1);
    }
    for (tree, key) in needed {
        let (key, value) = paged.get(source, tree, Place::Key(&key))?.ok_or(Miss::Damaged)?;
        pairs.insert((tree.0, key), value);
    }
    let mut trees = Trees::default();
    for ((tree, key), value) in pairs {
        trees.insert_at(Tree(tree), usize::MAX, (key, value));
    }
    Ok(trees.encode())
}
