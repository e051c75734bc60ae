//! The commands on sets.

use std::ops::Range;

use bytes::Bytes;

use super::collections::{MEMBERS, count, length, look, pick, pick_count};
use super::scans::scan;
use super::{Keyspace, Outcome};
use crate::api::collection::Kind::Set;
use crate::api::collection::encode_set;
use crate::api::convergent::Edit;
use crate::hash::Key;
use crate::ordering::OrderBy;
use crate::redis::commands::{Command, read, removal, write};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The steps for bringing a member into order with those of another set.
const MERGE_STEPS: u64 = 16;
const ALL_RANKS: Range<usize> = 0..usize::MAX;

/// How sets are combined.
#[derive(Clone, Copy)]
pub(super) enum Operator {
    Intersection,
    Union,
    Difference,
}

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("sadd", -3, add)
        .merges(|it| Ok(addition(it)))
        .says("key member [member ...]", "adds members; returns how many are new"),
    read("scard", 2, |keyspace, it| count(keyspace, it, Set))
        .says("key", "returns the number of members"),
    read("sdiff", -2, |keyspace, it| list(keyspace, it, Operator::Difference))
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members of the first set that the others lack"),
    write("sdiffstore", -3, |keyspace, it| store(keyspace, it, Operator::Difference))
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SDIFF"),
    read("sinter", -2, |keyspace, it| list(keyspace, it, Operator::Intersection))
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members that all sets have"),
    read("sintercard", -3, count_intersection)
        .counted_keys(1)
        .says("numkeys key [key ...] [LIMIT limit]", "counts the members that all sets have"),
    write("sinterstore", -3, |keyspace, it| store(keyspace, it, Operator::Intersection))
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SINTER"),
    read("sismember", 3, contains).says("key member", "returns whether a set has a member"),
    read("smembers", 2, members).says("key", "returns all members"),
    read("smismember", -3, contains_many)
        .says("key member [member ...]", "like SISMEMBER, for several members"),
    write("smove", 4, move_member)
        .keys(1, 2, 1)
        .says("source destination member", "moves a member to another set"),
    removal("spop", -2, pop).says("key [count]", "removes random members and returns them"),
    read("srandmember", -2, random_members).says("key [count]", "returns random members"),
    removal("srem", -3, remove)
        .merges(|it| Ok(Edit::Remove { kind: Set, names: it.bytes_from(2).collect() }))
        .says("key member [member ...]", "removes members; returns how many existed"),
    read("sscan", -3, |keyspace, it| scan(keyspace, it, Set))
        .says("key cursor [MATCH pattern] [COUNT count]", "returns a page of matching members"),
    read("sunion", -2, |keyspace, it| list(keyspace, it, Operator::Union))
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members of any of the sets"),
    write("sunionstore", -3, |keyspace, it| store(keyspace, it, Operator::Union))
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SUNION"),
];

fn remove(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Set), |set| {
        let mut removed = 0;
        for index in 2..arguments.len() {
            removed += usize::from(set.remove(MEMBERS, arguments.at(index))?.is_some());
        }
        Ok(Value::count(removed))
    })
}

fn members(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(Value::Set(
        names(keyspace, &arguments.key(1)?, ALL_RANKS)?.into_iter().map(Value::Bulk).collect(),
    ))
}

fn contains(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Set), |set| {
        Ok(Value::flag(set.get(MEMBERS, arguments.at(2))?.is_some()))
    })
}

fn contains_many(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Set), |set| {
        let contains = |at| Ok(Value::flag(set.get(MEMBERS, arguments.at(at))?.is_some()));
        (2..arguments.len()).map(contains).collect::<Result<_, _>>().map(Value::Array)
    })
}

fn random_members(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let count = match arguments.len() {
        2 => None,
        3 => Some(pick_count(arguments)?),
        _ => return Err(syntax_error()),
    };
    let picked = pick(keyspace, (&arguments.key(1)?, Set), count.unwrap_or(1))?;
    let mut names = picked.iter().map(|(name, _)| name);
    Ok(match count {
        None => Value::optional(names.next()),
        Some(_) => Value::Array(names.map(Value::bulk).collect()),
    })
}

fn add(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    add_all(keyspace, &arguments.key(1)?, arguments.bytes_from(2)).map(Value::count)
}

fn addition(arguments: Arguments<'_>) -> Edit {
    let pairs = arguments.bytes_from(2).map(|member| (member, Bytes::new())).collect();
    Edit::Insert { kind: Set, pairs, is_counted: true }
}

fn pop(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let count = match (arguments.len(), arguments.number::<i64>(2)) {
        (2, _) => None,
        (3, Some(count @ 0..)) => Some(count),
        (3, _) => return Err(error("value is out of range, must be positive")),
        _ => return Err(syntax_error()),
    };
    let key = arguments.key(1)?;
    let picked = pick(keyspace, (&key, Set), count.unwrap_or(1))?;
    keyspace.open(&key, Set, |set| {
        Ok(picked.iter().try_for_each(|(name, _)| set.remove(MEMBERS, name).map(drop))?)
    })?;
    let mut names = picked.iter().map(|(name, _)| name);
    Ok(match count {
        None => Value::optional(names.next()),
        Some(_) => Value::Set(names.map(Value::bulk).collect()),
    })
}

fn move_member(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (from, to, member) = (arguments.key(1)?, arguments.key(2)?, arguments.bytes(3));
    if length(keyspace, (&from, Set))? == 0 {
        return Ok(Value::flag(false));
    }
    length(keyspace, (&to, Set))?;
    let is_member = keyspace.open(&from, Set, |set| {
        let found =
            if from == to { set.get(MEMBERS, &member) } else { set.remove(MEMBERS, &member) };
        Ok(found?.is_some())
    })?;
    if is_member {
        add_all(keyspace, &to, [member])?;
    }
    Ok(Value::flag(is_member))
}

fn list(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, operator: Operator) -> Outcome {
    let members = combine(keyspace, (arguments, 1..arguments.len()), operator)?;
    Ok(Value::Set(members.into_iter().map(Value::Bulk).collect()))
}

fn store(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, operator: Operator) -> Outcome {
    for index in (2..arguments.len()).filter(|_| matches!(operator, Operator::Union)) {
        let key = arguments.key(index)?;
        length(keyspace, (&key, Set))?;
        keyspace.check_copy(&key)?;
    }
    let members = combine(keyspace, (arguments, 2..arguments.len()), operator)?;
    keyspace.store_collection(&arguments.key(1)?, Set, encode_set(&members), members.len())
}

fn count_intersection(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let keys = arguments.number::<usize>(1).filter(|&keys| keys > 0);
    let keys = keys.ok_or_else(|| error("numkeys should be greater than 0"))?;
    if keys > arguments.len() - 2 {
        return Err(error("Number of keys can't be greater than number of args"));
    }
    let mut limit = 0;
    for index in (2 + keys..arguments.len()).step_by(2) {
        if !arguments.is(index, "limit") || index + 1 == arguments.len() {
            return Err(syntax_error());
        }
        limit = arguments.number(index + 1).ok_or_else(|| error("LIMIT can't be negative"))?;
    }
    let sets = operands(keyspace, (arguments, 2..2 + keys), Operator::Intersection)?;
    let limit = if limit == 0 { usize::MAX } else { limit };
    // Ever longer parts of the smallest set are looked up, until the limit is reached.
    let (mut count, mut ranks) = (0, 0..limit);
    while count < limit && ranks.start < sets[0].0 {
        count += combine_part(keyspace, &sets, ranks.clone(), Operator::Intersection)?.len();
        ranks = ranks.end..ranks.end.saturating_mul(4);
    }
    Ok(Value::count(count.min(limit)))
}

/// The sets that these arguments name, with their lengths. An absent one is empty.
fn operands(
    keyspace: &mut Keyspace<'_>,
    (arguments, indexes): (Arguments<'_>, Range<usize>),
    operator: Operator,
) -> Result<Vec<(usize, Key)>, Refusal> {
    let mut sets = Vec::new();
    for index in indexes {
        let key = arguments.key(index)?;
        sets.push((length(keyspace, (&key, Set))?, key));
    }
    if matches!(operator, Operator::Intersection) {
        sets.order_by_key(|&(length, _)| length);
    }
    Ok(sets)
}

/// Combines the sets that these arguments name, in ascending order.
fn combine(
    keyspace: &mut Keyspace<'_>,
    arguments: (Arguments<'_>, Range<usize>),
    operator: Operator,
) -> Result<Vec<Bytes>, Refusal> {
    let sets = operands(keyspace, arguments, operator)?;
    combine_part(keyspace, &sets, ALL_RANKS, operator)
}

/// Like `combine`, with only some `ranks` of the first set.
fn combine_part(
    keyspace: &mut Keyspace<'_>,
    sets: &[(usize, Key)],
    ranks: Range<usize>,
    operator: Operator,
) -> Result<Vec<Bytes>, Refusal> {
    let (mut members, meter) = (names(keyspace, &sets[0].1, ranks)?, keyspace.meter());
    for (length, key) in &sets[1..] {
        if matches!(operator, Operator::Union) {
            meter.spend(MERGE_STEPS * *length as u64)?;
            members.append(&mut names(keyspace, key, ALL_RANKS)?);
            continue;
        }
        members = keyspace.open(key, Set, |set| {
            let (mut kept, keeps_found) = (Vec::new(), matches!(operator, Operator::Intersection));
            for member in members {
                let is_kept = set.get(MEMBERS, &member)?.is_some() == keeps_found;
                kept.extend(is_kept.then_some(member));
            }
            Ok(kept)
        })?;
    }
    members.sort();
    members.dedup();
    Ok(members)
}

fn names(
    keyspace: &mut Keyspace<'_>,
    key: &Key,
    ranks: Range<usize>,
) -> Result<Vec<Bytes>, Refusal> {
    let meter = keyspace.meter();
    keyspace.open(key, Set, |set| {
        let names: Vec<Bytes> =
            set.range(MEMBERS, ranks)?.into_iter().map(|(name, _)| name).collect();
        meter.spend_on(names.iter().map(Bytes::len).sum())?;
        Ok(names)
    })
}

/// Adds members, and returns how many of them are new.
fn add_all(
    keyspace: &mut Keyspace<'_>,
    key: &Key,
    members: impl IntoIterator<Item = Bytes>,
) -> Result<usize, Refusal> {
    keyspace.open(key, Set, |set| {
        let mut added = 0;
        for member in members {
            added += usize::from(set.insert_key(MEMBERS, member)?);
        }
        Ok(added)
    })
}
