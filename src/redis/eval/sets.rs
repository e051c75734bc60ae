//! The commands on sets.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use super::collections::{look, pick, pick_count, remove, scan};
use super::{Keyspace, Outcome};
use crate::api::collection::Collection;
use crate::api::collection::Kind::Set;
use crate::redis::commands::{Command, read, removal, write};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The steps for looking a member up in another set.
pub(super) const LOOKUP_STEPS: u64 = 16;

/// How sets are combined.
#[derive(Clone, Copy)]
pub(super) enum Operator {
    Intersection,
    Union,
    Difference,
}

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("sadd", -3, add)
        .says("key member [member ...]", "adds members; returns how many are new"),
    read("scard", 2, count).says("key", "returns the number of members"),
    read("sdiff", -2, |keyspace, it| list(keyspace, it, Operator::Difference))
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members of the first set that the others lack"),
    write("sdiffstore", -3, |keyspace, it| store(keyspace, it, Operator::Difference))
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SDIFF, within a partition"),
    read("sinter", -2, |keyspace, it| list(keyspace, it, Operator::Intersection))
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members that all sets have"),
    read("sintercard", -3, count_intersection)
        .counted_keys(1)
        .says("numkeys key [key ...] [LIMIT limit]", "counts the members that all sets have"),
    write("sinterstore", -3, |keyspace, it| store(keyspace, it, Operator::Intersection))
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SINTER, within a partition"),
    read("sismember", 3, contains).says("key member", "returns whether a set has a member"),
    read("smembers", 2, members).says("key", "returns all members"),
    read("smismember", -3, contains_many)
        .says("key member [member ...]", "like SISMEMBER, for several members"),
    write("smove", 4, move_member)
        .keys(1, 2, 1)
        .says("source destination member", "moves a member to a set of the same partition"),
    removal("spop", -2, pop).says("key [count]", "removes random members and returns them"),
    read("srandmember", -2, random_members).says("key [count]", "returns random members"),
    removal("srem", -3, |keyspace, it| remove(keyspace, it, Set))
        .says("key member [member ...]", "removes members; returns how many existed"),
    read("sscan", -3, |keyspace, it| scan(keyspace, it, Set)).says(
        "key cursor [MATCH pattern] [COUNT count]",
        "returns all matching members in one page",
    ),
    read("sunion", -2, |keyspace, it| list(keyspace, it, Operator::Union))
        .keys(1, -1, 1)
        .says("key [key ...]", "returns the members of any of the sets"),
    write("sunionstore", -3, |keyspace, it| store(keyspace, it, Operator::Union))
        .keys(1, -1, 1)
        .says("destination key [key ...]", "stores the result of SUNION, within a partition"),
];

fn members(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Set), |set| Value::Set(set.names().map(Value::bulk).collect()))
}

fn count(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Set), |set| Value::count(set.len()))
}

fn contains(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Set), |set| Value::flag(set.contains(arguments.at(2))))
}

fn contains_many(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Set), |set| {
        Value::Array(arguments.bytes_from(2).map(|name| Value::flag(set.contains(&name))).collect())
    })
}

fn random_members(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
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

fn add(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let mut added = 0;
    keyspace.update(&arguments.key(1)?, Set, |set| {
        added = arguments.bytes_from(2).filter(|it| set.insert(it.clone(), Bytes::new())).count();
        added > 0
    })?;
    Ok(Value::count(added))
}

fn pop(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let count = match (arguments.len(), arguments.number::<i64>(2)) {
        (2, _) => None,
        (3, Some(count @ 0..)) => Some(count),
        (3, _) => return Err(error("value is out of range, must be positive")),
        _ => return Err(syntax_error()),
    };
    let key = arguments.key(1)?;
    let picked = pick(keyspace, (&key, Set), count.unwrap_or(1))?;
    keyspace.update(&key, Set, |set| picked.iter().filter(|it| set.remove(&it.0)).count() > 0)?;
    let mut names = picked.iter().map(|(name, _)| name);
    Ok(match count {
        None => Value::optional(names.next()),
        Some(_) => Value::Set(names.map(Value::bulk).collect()),
    })
}

fn move_member(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let (from, to, member) = (arguments.key(1)?, arguments.key(2)?, arguments.bytes(3));
    let Some(source) = keyspace.collection(&from, Set)? else { return Ok(Value::flag(false)) };
    let is_member = source.contains(&member);
    keyspace.collection(&to, Set)?;
    if is_member && from != to {
        keyspace.update(&from, Set, |set| set.remove(&member))?;
        keyspace.update(&to, Set, |set| set.insert(member, Bytes::new()))?;
    }
    Ok(Value::flag(is_member))
}

fn list(keyspace: &mut Keyspace, arguments: Arguments<'_>, operator: Operator) -> Outcome {
    let members = combine(keyspace, (arguments, 1..arguments.len()), operator)?;
    Ok(Value::Set(members.into_iter().map(Value::Bulk).collect()))
}

fn store(keyspace: &mut Keyspace, arguments: Arguments<'_>, operator: Operator) -> Outcome {
    let mut set = Collection::new(Set);
    for member in combine(keyspace, (arguments, 2..arguments.len()), operator)? {
        set.insert(member, Bytes::new());
    }
    let count = set.len();
    keyspace.set_collection(&arguments.key(1)?, set)?;
    Ok(Value::count(count))
}

fn count_intersection(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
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
    let count = combine(keyspace, (arguments, 2..2 + keys), Operator::Intersection)?.len();
    Ok(Value::count(if limit == 0 { count } else { count.min(limit) }))
}

/// Combines the sets that these arguments name. An absent one is empty.
fn combine(
    keyspace: &mut Keyspace,
    (arguments, indexes): (Arguments<'_>, Range<usize>),
    operator: Operator,
) -> Result<BTreeSet<Bytes>, Refusal> {
    let (meter, empty, first) = (keyspace.meter(), Collection::new(Set), indexes.start);
    let mut members = BTreeSet::new();
    for index in indexes {
        let set = keyspace.collection(&arguments.key(index)?, Set)?.unwrap_or(&empty);
        let operator = if index == first { Operator::Union } else { operator };
        let (lookups, bytes) = if matches!(operator, Operator::Union) {
            (set.len(), set.bytes())
        } else {
            (members.len(), members.iter().map(Bytes::len).sum())
        };
        meter.spend(LOOKUP_STEPS * lookups as u64)?;
        meter.spend_on(bytes)?;
        match operator {
            Operator::Union => members.extend(set.names().cloned()),
            Operator::Intersection => members.retain(|member: &Bytes| set.contains(member)),
            Operator::Difference => members.retain(|member: &Bytes| !set.contains(member)),
        }
    }
    Ok(members)
}
