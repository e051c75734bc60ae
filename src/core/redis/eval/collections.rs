//! What the commands on hashes, sets and sorted sets have in common: their members are the keys of
//! their first tree.

use std::collections::BTreeMap;

use super::ranks::magnitude;
use super::{Cursor, Keyspace, Outcome};
use crate::api::Fault;
use crate::api::collection::{Kind, Pair, Tree};
use crate::hash::Key;
use crate::redis::{Arguments, Refusal, Value, error};

pub(super) const MEMBERS: Tree = Tree(0);

/// The steps for one random pick, which stand for its memory too.
const PICK_STEPS: u64 = 32;

/// Answers from the collection that the first argument names. An absent one is empty.
pub(super) fn look(
    keyspace: &mut Keyspace<'_>,
    (arguments, kind): (Arguments<'_>, Kind),
    answer: impl FnOnce(&mut Cursor<'_>) -> Result<Value, Fault>,
) -> Outcome {
    keyspace.open(&keyspace.key_of(arguments)?, kind, |collection| Ok(answer(collection)?))
}

/// SCARD and ZCARD.
pub(super) fn count(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, kind: Kind) -> Outcome {
    length(keyspace, (&arguments.key(1)?, kind)).map(Value::count)
}

pub(super) fn length(
    keyspace: &mut Keyspace<'_>,
    (key, kind): (&Key, Kind),
) -> Result<usize, Refusal> {
    keyspace.open(key, kind, |collection| {
        Ok(collection
            .len(collection.trees.element_tree())
            .saturating_sub(collection.trees.stale_fields()))
    })
}

/// The count of SRANDMEMBER, HRANDFIELD or ZRANDMEMBER, which must have an absolute value.
pub(super) fn pick_count(arguments: Arguments<'_>) -> Result<i64, Refusal> {
    let (count, most) = (arguments.integer(2)?, i64::MAX);
    if count < -most {
        return Err(error(&format!(
            "value is out of range, value must between -{most} and {most}"
        )));
    }
    Ok(count)
}

/// Up to `count` distinct random members with their values. A negative count picks exactly that
/// many, and may repeat them.
pub(super) fn pick(
    keyspace: &mut Keyspace<'_>,
    (key, kind): (&Key, Kind),
    count: i64,
) -> Result<Vec<Pair>, Refusal> {
    let length = length(keyspace, (key, kind))?;
    let may_repeat = count < 0 && length > 0;
    let wanted = if may_repeat { magnitude(count) } else { magnitude(count).min(length) };
    keyspace.meter().spend(PICK_STEPS.saturating_mul(wanted as u64))?;
    // This is a Fisher-Yates shuffle of the ranks that stores only those that have moved.
    let (mut moved, mut ranks) = (BTreeMap::new(), Vec::new());
    for picked in 0..wanted {
        let left = if may_repeat { length } else { length - picked };
        let index = usize::try_from(keyspace.random_below(left as u64)).expect("it is an index");
        let rank_at = |index| moved.get(&index).copied().unwrap_or(index);
        ranks.push(rank_at(index));
        if !may_repeat {
            moved.insert(index, rank_at(left - 1));
        }
    }
    keyspace.open(key, kind, |collection| {
        // For each stale field of a hash, the number of other fields before it.
        let (mut members, mut gaps) = (Vec::new(), Vec::new());
        if collection.trees.stale_fields() > 0 {
            for name in collection.stale_names()? {
                gaps.push(collection.rank(MEMBERS, &name)?.saturating_sub(gaps.len()));
            }
        }
        for rank in ranks {
            let rank = rank + gaps.partition_point(|&before| before <= rank);
            members.extend(collection.members(rank..rank + 1)?);
        }
        Ok(members)
    })
}
