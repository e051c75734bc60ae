//! Reads and changes the members of a sorted set. Every change goes to both of its trees.

use std::ops::Range;

use bytes::Bytes;

use crate::api::Fault;
use crate::api::collection::Kind::SortedSet;
use crate::api::collection::sorted_set::{self, BY_NAME, BY_SCORE, Member, TREES};
use crate::api::collection::{Score, Tree};
use crate::hash::Key;
use crate::redis::Value;
use crate::redis::eval::{Cursor, Keyspace, Meter, Outcome};

/// The steps for bringing one member into order with others.
const SORT_STEPS: u64 = 32;

pub(super) fn score(set: &mut Cursor<'_>, name: &[u8]) -> Result<Option<Score>, Fault> {
    Ok(set.get(BY_NAME, name)?.map(|bytes| sorted_set::score(&bytes)))
}

/// The members with these ranks in one tree.
pub(super) fn range(
    set: &mut Cursor<'_>,
    tree: Tree,
    ranks: Range<usize>,
) -> Result<Vec<Member>, Fault> {
    Ok(set.range(tree, ranks)?.iter().map(|pair| Member::of(tree, pair)).collect())
}

/// Adds a member or changes its score.
pub(super) fn insert(set: &mut Cursor<'_>, member: &Member) -> Result<(), Fault> {
    let (name, score) = member.pair(BY_NAME);
    if let Some(old) = set.insert(BY_NAME, name.clone(), score)? {
        remove_from(set, BY_SCORE, &Member::of(BY_NAME, &(name, old)))?;
    }
    let (key, value) = member.pair(BY_SCORE);
    set.insert(BY_SCORE, key, value).map(drop)
}

/// Removes a member, and returns whether it was there.
pub(super) fn remove(set: &mut Cursor<'_>, name: Bytes) -> Result<bool, Fault> {
    let Some(score) = set.remove(BY_NAME, &name)? else { return Ok(false) };
    remove_from(set, BY_SCORE, &Member::of(BY_NAME, &(name, score)))?;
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
    if set.len(tree) == 0 {
        set.remove_range(other, 0..set.len(other))?;
    } else {
        members.iter().try_for_each(|member| remove_from(set, other, member))?;
    }
    Ok(members)
}

/// Replaces a key of any type by these distinct members, and returns their number.
pub(super) fn replace(keyspace: &mut Keyspace<'_>, key: &Key, members: &[Member]) -> Outcome {
    let meter = keyspace.meter();
    keyspace.take(key);
    keyspace.open(key, SortedSet, |set| {
        for tree in TREES {
            spend_on_sorting(&meter, members)?;
            for (key, value) in sorted_set::pairs(tree, members) {
                set.insert(tree, key, value)?;
            }
        }
        Ok(Value::count(members.len()))
    })
}

pub(super) fn spend_on_sorting(meter: &Meter, members: &[Member]) -> Result<(), Fault> {
    meter.spend(SORT_STEPS * members.len() as u64)?;
    meter.spend_on(members.iter().map(|member| member.name.len()).sum())
}

fn remove_from(set: &mut Cursor<'_>, tree: Tree, member: &Member) -> Result<(), Fault> {
    set.remove(tree, &member.pair(tree).0).map(drop)
}
