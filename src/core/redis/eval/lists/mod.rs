//! The commands on lists. Those that look for an element by its value are in `search`.

mod search;

use bytes::Bytes;

use super::ranks::End::{self, Back, Front};
use super::ranks::{self, MultiPop, bulks, pop_count, pop_first};
use super::{Cursor, Keyspace, Outcome};
use crate::api::Fault;
use crate::api::collection::Kind::List;
use crate::api::collection::list::{ELEMENTS, pair};
use crate::redis::blocking::Blocks;
use crate::redis::commands::{Command, read, removal, write};
use crate::redis::numbers::timeout_ms;
use crate::redis::{Arguments, Refusal, Value, error, wrong_number};

const ENDS: [&str; 2] = ["left", "right"];

pub(in crate::redis) const COMMANDS: &[Command] = &[
    read("lindex", 3, get).says("key index", "returns the element at an index, or null"),
    write("linsert", 5, search::insert)
        .says("key BEFORE|AFTER pivot element", "adds an element next to another"),
    read("llen", 2, count).says("key", "returns the number of elements"),
    write("lmove", 5, |keyspace, it| move_element(keyspace, it, ends_of_move(it)?))
        .keys(1, 2, 1)
        .says("source destination LEFT|RIGHT LEFT|RIGHT", "moves an element to another list"),
    removal("lmpop", -4, |keyspace, it| pop_many(keyspace, it, MultiPop::parse(it, 1, ENDS)?))
        .counted_keys(1)
        .says("numkeys key [key ...] LEFT|RIGHT [COUNT count]", "pops from the first list found"),
    removal("lpop", -2, |keyspace, it| pop(keyspace, it, (Front, "lpop")))
        .says("key [count]", "removes the first elements and returns them"),
    read("lpos", -3, search::positions).says(
        "key element [RANK rank] [COUNT count] [MAXLEN length]",
        "returns the indexes of equal elements",
    ),
    write("lpush", -3, |keyspace, it| push(keyspace, it, Front))
        .says("key element [element ...]", "prepends elements; returns the new length"),
    write("lpushx", -3, |keyspace, it| push_if_present(keyspace, it, Front))
        .says("key element [element ...]", "like LPUSH, if the list exists"),
    read("lrange", 4, range).says("key start stop", "returns a range of elements"),
    removal("lrem", 4, search::remove)
        .says("key count element", "removes equal elements; returns how many"),
    write("lset", 4, set).says("key index element", "replaces the element at an index"),
    removal("ltrim", 4, trim).says("key start stop", "keeps only a range of elements"),
    removal("rpop", -2, |keyspace, it| pop(keyspace, it, (Back, "rpop")))
        .says("key [count]", "removes the last elements and returns them"),
    write("rpoplpush", 3, |keyspace, it| move_element(keyspace, it, [Back, Front]))
        .keys(1, 2, 1)
        .says("source destination", "like LMOVE with RIGHT LEFT"),
    write("rpush", -3, |keyspace, it| push(keyspace, it, Back))
        .says("key element [element ...]", "appends elements; returns the new length"),
    write("rpushx", -3, |keyspace, it| push_if_present(keyspace, it, Back))
        .says("key element [element ...]", "like RPUSH, if the list exists"),
];

/// The handlers never wait: they return a null if there is nothing to pop.
pub(in crate::redis) const BLOCKING: &[Command] = &[
    write("blmove", 6, |keyspace, it| blocking_move(keyspace, it, ends_of_move(it)?))
        .keys(1, 2, 1)
        .blocks(Blocks::Move)
        .says("source destination LEFT|RIGHT LEFT|RIGHT timeout", "the blocking form of LMOVE"),
    removal("blmpop", -5, blocking_pop_many).counted_keys(2).blocks(Blocks::PopMany).says(
        "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]",
        "the blocking form of LMPOP",
    ),
    removal("blpop", -3, |keyspace, it| blocking_pop(keyspace, it, Front))
        .keys(1, -2, 1)
        .blocks(Blocks::Pop)
        .says("key [key ...] timeout", "the blocking form of LPOP"),
    removal("brpop", -3, |keyspace, it| blocking_pop(keyspace, it, Back))
        .keys(1, -2, 1)
        .blocks(Blocks::Pop)
        .says("key [key ...] timeout", "the blocking form of RPOP"),
    write("brpoplpush", 4, |keyspace, it| blocking_move(keyspace, it, [Back, Front]))
        .keys(1, 2, 1)
        .blocks(Blocks::Move)
        .says("source destination timeout", "the blocking form of RPOPLPUSH"),
];

fn count(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| Ok(Value::count(list.len(ELEMENTS))))
}

fn get(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| {
        if !list.exists() {
            return Ok(Value::Null);
        }
        let Some(rank) = rank_of(list, arguments.integer(2)?) else { return Ok(Value::Null) };
        Ok(list.at(ELEMENTS, rank)?.map_or(Value::Null, |(_, element)| Value::Bulk(element)))
    })
}

fn range(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let indexes = [arguments.integer(2)?, arguments.integer(3)?];
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| {
        let pairs = list.range(ELEMENTS, ranks::between(indexes, list.len(ELEMENTS)))?;
        Ok(bulks(pairs.into_iter().map(|(_, element)| element)))
    })
}

fn set(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| {
        if !list.exists() {
            return Err(error("no such key"));
        }
        let rank = rank_of(list, arguments.integer(2)?);
        let rank = rank.ok_or_else(|| error("index out of range"))?;
        list.replace_at(ELEMENTS, rank, &pair(arguments.bytes(3)))?;
        Ok(Value::ok())
    })
}

fn trim(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let indexes = [arguments.integer(2)?, arguments.integer(3)?];
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| {
        let length = list.len(ELEMENTS);
        let kept = ranks::between(indexes, length);
        list.remove_range(ELEMENTS, kept.end..length)?;
        list.remove_range(ELEMENTS, 0..kept.start)?;
        Ok(Value::ok())
    })
}

fn push(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, end: End) -> Outcome {
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| {
        arguments.bytes_from(2).try_for_each(|element| put(list, end, element))?;
        Ok(Value::count(list.len(ELEMENTS)))
    })
}

fn push_if_present(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, end: End) -> Outcome {
    let exists = keyspace.exists(&arguments.key(1)?);
    if exists { push(keyspace, arguments, end) } else { Ok(Value::count(0)) }
}

fn pop(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, (end, name): (End, &str)) -> Outcome {
    if arguments.len() > 3 {
        return Err(wrong_number(name));
    }
    let count = pop_count(arguments)?;
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| {
        Ok(match count {
            None => Value::optional(take(list, end, 1)?.first()),
            Some(count) if list.exists() => bulks(take(list, end, count)?),
            Some(_) => Value::NullArray,
        })
    })
}

fn pop_many(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, pop: MultiPop) -> Outcome {
    let MultiPop { keys, end, count } = pop;
    pop_first(keyspace, (arguments, keys), List, |list| Ok(vec![bulks(take(list, end, count)?)]))
}

fn move_element(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    [from, to]: [End; 2],
) -> Outcome {
    let (source, destination) = (arguments.key(1)?, arguments.key(2)?);
    if !keyspace.exists(&source) {
        return Ok(Value::Null);
    }
    // A destination of another type must fail before anything is popped.
    keyspace.open(&destination, List, |_| Ok(()))?;
    let is_rotation = source == destination;
    let element = keyspace.open(&source, List, |list| {
        let element = take(list, from, 1)?.pop();
        // Pushing back at once keeps the expiry of a list of one element.
        if is_rotation && let Some(element) = &element {
            put(list, to, element.clone())?;
        }
        Ok(element)
    })?;
    if !is_rotation && let Some(element) = &element {
        keyspace.open(&destination, List, |list| Ok(put(list, to, element.clone())?))?;
    }
    Ok(Value::optional(element.as_ref()))
}

fn blocking_pop(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, end: End) -> Outcome {
    let last = arguments.len() - 1;
    timeout_ms(arguments.at(last))?;
    pop_first(keyspace, (arguments, 1..last), List, |list| {
        Ok(vec![Value::optional(take(list, end, 1)?.first())])
    })
}

fn blocking_pop_many(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let pop = MultiPop::parse(arguments, 2, ENDS)?;
    timeout_ms(arguments.at(1))?;
    pop_many(keyspace, arguments, pop)
}

fn blocking_move(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, ends: [End; 2]) -> Outcome {
    timeout_ms(arguments.at(arguments.len() - 1))?;
    move_element(keyspace, arguments, ends)
}

fn ends_of_move(arguments: Arguments<'_>) -> Result<[End; 2], Refusal> {
    Ok([End::parse(arguments, 3, ENDS)?, End::parse(arguments, 4, ENDS)?])
}

/// The rank of the element at an index, if there is one.
fn rank_of(list: &Cursor<'_>, index: i64) -> Option<usize> {
    let length = list.len(ELEMENTS);
    ranks::of_index(index, length).filter(|&rank| rank < length)
}

fn put(list: &mut Cursor<'_>, end: End, element: Bytes) -> Result<(), Fault> {
    let rank = if end == Front { 0 } else { list.len(ELEMENTS) };
    list.insert_at(ELEMENTS, rank, &pair(element))
}

/// Removes up to `count` elements from an end, and returns them in that order.
fn take(list: &mut Cursor<'_>, end: End, count: usize) -> Result<Vec<Bytes>, Fault> {
    let pairs = list.take_range(ELEMENTS, end.part(0..list.len(ELEMENTS), 0..count))?;
    Ok(end.first(pairs.into_iter().map(|(_, element)| element).collect()))
}
