//! Reads and changes the members of a sorted set. A change goes to both of its trees, except for
//! the removal of a large range (`paged/stale_names.rs`).

use std::ops::Range;

use bytes::Bytes;

use crate::api::Fault;
use crate::api::collection::Kind::SortedSet;
use crate::api::collection::sorted_set::{self, BY_NAME, BY_SCORE, Member, NEXT_NAME, TREES};
use crate::api::collection::{Score, Tree};
use crate::hash::Key;
use crate::redis::eval::{Cursor, Keyspace, Meter, Outcome};

/// The steps for bringing one member into order with others.
const SORT_STEPS: u64 = 32;

pub(super) fn score(set: &mut Cursor<'_>, name: &[u8]) -> Result<Option<Score>, Fault> {
    Ok(set.member(name)?.map(|bytes| sorted_set::score(&bytes)))
}

/// The members with these ranks in one tree.
pub(super) fn range(
    set: &mut Cursor<'_>,
    tree: Tree,
    ranks: Range<usize>,
) -> Result<Vec<Member>, Fault> {
    let pairs = set.range(tree, ranks)?;
    let mut members = Vec::with_capacity(pairs.len());
    members.extend(pairs.into_iter().map(|pair| Member::from_pair(tree, pair)));
    Ok(members)
}

/// Adds a member or changes its score.
pub(super) fn insert(set: &mut Cursor<'_>, name: &[u8], score: Score) -> Result<(), Fault> {
    if let Some(old) = set.insert(BY_NAME, name, score.ordinal().to_be_bytes())? {
        set.remove(BY_SCORE, &sorted_set::key_by_score(sorted_set::score(&old), name))?;
    }
    set.insert(BY_SCORE, sorted_set::key_by_score(score, name), b"").map(drop)
}

/// Removes a member, and returns whether it was there.
pub(super) fn remove(set: &mut Cursor<'_>, name: Bytes) -> Result<bool, Fault> {
    if set.trees.has_stale_names() && set.member(&name)?.is_none() {
        return Ok(false);
    }
    let Some(score) = set.remove(BY_NAME, &name)? else { return Ok(false) };
    remove_from(set, BY_SCORE, &Member::of(BY_NAME, &(name, score)))?;
    clear_if_empty(set, BY_SCORE)?;
    Ok(true)
}

/// Removes the members with these ranks in one tree, and returns them.
pub(super) fn remove_range(
    set: &mut Cursor<'_>,
    tree: Tree,
    ranks: Range<usize>,
) -> Result<Vec<Member>, Fault> {
    let members: Vec<_> =
        set.take_range(tree, ranks)?.iter().map(|pair| Member::of(tree, pair)).collect();
    let other = if tree == BY_NAME { BY_SCORE } else { BY_NAME };
    if !clear_if_empty(set, tree)? {
        members.iter().try_for_each(|member| remove_from(set, other, member))?;
    }
    Ok(members)
}

/// Removes the members with these ranks in one tree. Of a large range it reads only the ends.
pub(super) fn drop_range(
    set: &mut Cursor<'_>,
    tree: Tree,
    ranks: Range<usize>,
) -> Result<(), Fault> {
    if !set.trees.is_large_removal(ranks.len()) {
        return remove_range(set, tree, ranks).map(drop);
    }
    if tree == BY_NAME && has_one_score(set)? {
        // Both trees have the same order.
        return TREES.iter().try_for_each(|&tree| set.remove_range(tree, ranks.clone()));
    }
    if tree == BY_NAME {
        return remove_range(set, tree, ranks).map(drop);
    }
    set.remove_range(tree, ranks)?;
    clear_if_empty(set, tree).map(drop)
}

pub(super) fn score_at(set: &mut Cursor<'_>, rank: usize) -> Result<Score, Fault> {
    Ok(sorted_set::score(&set.at(BY_SCORE, rank)?.unwrap_or_default().0))
}

/// Whether all members of a set that is not empty have the same score.
pub(super) fn has_one_score(set: &mut Cursor<'_>) -> Result<bool, Fault> {
    Ok(score_at(set, 0)? == score_at(set, set.len(BY_SCORE).saturating_sub(1))?)
}

/// Empties all trees if this one is empty, and returns whether it is.
fn clear_if_empty(set: &mut Cursor<'_>, tree: Tree) -> Result<bool, Fault> {
    let is_empty = set.len(tree) == 0;
    for tree in [BY_NAME, BY_SCORE, NEXT_NAME] {
        if is_empty && set.len(tree) > 0 {
            set.remove_range(tree, 0..usize::MAX)?;
        }
    }
    Ok(is_empty)
}

/// Replaces a key of any type by these distinct members, and returns their number.
pub(super) fn replace(keyspace: &mut Keyspace<'_>, key: &Key, members: &[Member]) -> Outcome {
    spend_on_sorting(&keyspace.meter(), members)?;
    keyspace.store_collection(key, SortedSet, sorted_set::encode(members), members.len())
}

pub(super) fn spend_on_sorting(meter: &Meter, members: &[Member]) -> Result<(), Fault> {
    meter.spend(SORT_STEPS * members.len() as u64)?;
    meter.spend_on(members.iter().map(|member| member.name.len()).sum())
}

fn remove_from(set: &mut Cursor<'_>, tree: Tree, member: &Member) -> Result<(), Fault> {
    set.remove(tree, &member.pair(tree).0).map(drop)
}
