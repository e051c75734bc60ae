//! The inline form of lists, sorted sets and streams: a few ordered sequences of pairs.
//!
//! A pair is found by its key or by its rank. A list leaves the keys empty and uses only ranks. The
//! payload has, for each tree up to the last one in use, a varint count and then the pairs, each as
//! two parts with a varint length.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::{part_bytes, put_part, take_part};
use crate::encoding::{put_varint, varint};

/// The most trees that a collection has.
pub(super) const TREES_MAX: usize = 6;

/// A key and its value.
pub(crate) type Pair = (Bytes, Bytes);

/// The number of a tree within its collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tree(pub(crate) usize);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trees {
    trees: [VecDeque<Pair>; TREES_MAX],
    /// The bytes of all pairs in the payload.
    bytes: usize,
}

impl Trees {
    /// Reads a payload. The pairs share its memory.
    pub(crate) fn decode(payload: &Bytes) -> Self {
        let (mut trees, mut rest) = (Self::default(), &payload[..]);
        for tree in (0..TREES_MAX).map(Tree) {
            let Some((count, start)) = varint(rest) else { break };
            rest = &rest[start..];
            let mut part = || take_part(&mut rest).map(|part| payload.slice_ref(part));
            for pair in (0..count).map_while(|_| Some((part()?, part()?))) {
                trees.insert_at(tree, trees.len(tree), pair);
            }
        }
        trees
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut payload = Vec::with_capacity(self.bytes + 4 * TREES_MAX);
        let used = self.trees.iter().rposition(|pairs| !pairs.is_empty()).map_or(0, |it| it + 1);
        for pairs in &self.trees[..used] {
            put_varint(&mut payload, pairs.len() as u64);
            for (key, value) in pairs {
                put_part(&mut payload, key);
                put_part(&mut payload, value);
            }
        }
        payload.into()
    }

    pub(crate) fn len(&self, tree: Tree) -> usize {
        self.trees[tree.0].len()
    }

    /// The rank of a key, or else the rank that it would get.
    pub(crate) fn find(&self, tree: Tree, key: &[u8]) -> Result<usize, usize> {
        self.trees[tree.0].binary_search_by(|(other, _)| other[..].cmp(key))
    }

    /// The pairs with these ranks, as far as they exist.
    pub(crate) fn range(
        &self,
        tree: Tree,
        ranks: Range<usize>,
    ) -> impl ExactSizeIterator<Item = &Pair> {
        self.trees[tree.0].range(self.clamp(tree, ranks))
    }

    /// Adds a pair before the one at `rank`, or at the end.
    pub(crate) fn insert_at(&mut self, tree: Tree, rank: usize, pair: Pair) {
        self.bytes += pair_bytes(&pair);
        self.trees[tree.0].insert(rank.min(self.trees[tree.0].len()), pair);
    }

    fn clamp(&self, tree: Tree, ranks: Range<usize>) -> Range<usize> {
        let end = ranks.end.min(self.len(tree));
        ranks.start.min(end)..end
    }
}

fn pair_bytes((key, value): &Pair) -> usize {
    part_bytes(key) + part_bytes(value)
}
