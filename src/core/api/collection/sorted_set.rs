//! The layout of a sorted set: two trees, each of which has every member.
//!
//! A score is stored as its [ordinal](Score::ordinal) in eight big-endian bytes, so that bytes
//! compare as scores do.
//!
//! The first maps each member to its score. In the second the key is the score followed by the
//! member, and the value is empty. A score is the eight big-endian bytes of an IEEE 754 double,
//! with all bits inverted if it is below zero and the sign bit set otherwise, so that bytes compare
//! as scores do.

use bytes::{Buf, Bytes};
use smallvec::SmallVec;

use super::{Pair, Score, Tree, Trees, put_quoted};

/// The key is a member, and the value is its score.
pub(crate) const BY_NAME: Tree = Tree(0);
/// The key is a score followed by its member, and the value is empty.
pub(crate) const BY_SCORE: Tree = Tree(1);
pub(crate) const TREES: [Tree; 2] = [BY_NAME, BY_SCORE];
/// While [`BY_NAME`] has stale names, the only key is the next one to check.
pub(crate) const NEXT_NAME: Tree = Tree(2);

const SCORE_BYTES: usize = size_of::<u64>();

#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) name: Bytes,
    pub(crate) score: Score,
}

impl Member {
    /// Reads a pair of either tree.
    pub(crate) fn of(tree: Tree, pair: &Pair) -> Self {
        Self::from_pair(tree, pair.clone())
    }

    #[inline]
    pub(crate) fn from_pair(tree: Tree, (mut name, value): Pair) -> Self {
        if tree == BY_NAME {
            return Self { name, score: score(&value) };
        }
        let score = score(&name);
        name.advance(SCORE_BYTES.min(name.len()));
        Self { name, score }
    }

    /// Its pair in either tree.
    pub(crate) fn pair(&self, tree: Tree) -> Pair {
        let score = self.score.ordinal().to_be_bytes();
        if tree == BY_NAME {
            (self.name.clone(), Bytes::copy_from_slice(&score))
        } else {
            ([&score[..], &self.name].concat().into(), Bytes::new())
        }
    }
}

/// A member's key in [`BY_SCORE`]. A short one needs no allocation.
pub(crate) fn key_by_score(score: Score, name: &[u8]) -> SmallVec<[u8; 64]> {
    let mut key = SmallVec::from_slice(&score.ordinal().to_be_bytes());
    key.extend_from_slice(name);
    key
}

/// The score with which these bytes start.
pub(crate) fn score(bytes: &[u8]) -> Score {
    bytes.first_chunk().map_or(Score::ZERO, |&bytes| Score::from_ordinal(u64::from_be_bytes(bytes)))
}

/// The pairs that one tree has for these distinct members, in their order.
pub(crate) fn pairs(tree: Tree, members: &[Member]) -> Vec<Pair> {
    let mut pairs: Vec<Pair> = members.iter().map(|member| member.pair(tree)).collect();
    pairs.sort();
    pairs
}

/// The payload of a sorted set of these distinct members.
pub(crate) fn encode(members: &[Member]) -> Bytes {
    let mut trees = Trees::default();
    for tree in TREES {
        for (rank, pair) in pairs(tree, members).into_iter().enumerate() {
            trees.insert_at(tree, rank, pair);
        }
    }
    trees.encode()
}

pub(super) fn names(trees: &Trees) -> impl Iterator<Item = &[u8]> {
    trees.range(BY_NAME, 0..usize::MAX).map(|(name, _)| &name[..])
}

/// A JSON object in the order of the scores. They are strings, as JSON has no infinity.
pub(super) fn shown(trees: &Trees) -> Bytes {
    let mut text = vec![b'{'];
    for pair in trees.range(BY_SCORE, 0..usize::MAX) {
        let Member { name, score } = Member::of(BY_SCORE, pair);
        if text.len() > 1 {
            text.push(b',');
        }
        put_quoted(&mut text, &name);
        text.extend(format!(":\"{score}\"").bytes());
    }
    text.push(b'}');
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_and_shown_forms_are_fixed() {
        let lowest = Member { name: "b".into(), score: Score::parse(b"-inf").unwrap() };
        let payload = encode(&[Member { name: "a".into(), score: Score::ONE }, lowest]);
        let by_name = b"\x02\x01a\x08\xbf\xf0\0\0\0\0\0\0\x01b\x08\0\x0f\xff\xff\xff\xff\xff\xff";
        let by_score = b"\x02\x09\0\x0f\xff\xff\xff\xff\xff\xffb\0\x09\xbf\xf0\0\0\0\0\0\0a\0";
        assert_eq!(payload, [&by_name[..], by_score].concat());
        assert_eq!(shown(&Trees::decode(&payload)), r#"{"b":"-inf","a":"1"}"#);
    }
}
