//! The commands that pop the members with the lowest or highest scores.

use super::{access, reply};
use crate::api::Fault;
use crate::api::collection::Kind::SortedSet;
use crate::api::collection::sorted_set::{BY_SCORE, Member};
use crate::redis::eval::ranks::{End, MultiPop, pop_count, pop_first};
use crate::redis::eval::{Cursor, Keyspace, Meter, Outcome};
use crate::redis::numbers::timeout_ms;
use crate::redis::{Arguments, Value, syntax_error};

const ENDS: [&str; 2] = ["min", "max"];

pub(super) fn pop(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, end: End) -> Outcome {
    if arguments.len() > 3 {
        return Err(syntax_error());
    }
    let (count, meter) = (pop_count(arguments)?, keyspace.meter());
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        Ok(match count {
            None => Value::Array(take_one(set, end, &meter)?),
            Some(count) => reply::members(&meter, take(set, end, count)?, true)?,
        })
    })
}

pub(super) fn pop_many(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    run(keyspace, arguments, MultiPop::parse(arguments, 1, ENDS)?)
}

pub(super) fn blocking_pop(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    end: End,
) -> Outcome {
    let (last, meter) = (arguments.len() - 1, keyspace.meter());
    timeout_ms(arguments.at(last))?;
    pop_first(keyspace, (arguments, 1..last), SortedSet, |set| Ok(take_one(set, end, &meter)?))
}

pub(super) fn blocking_pop_many(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let pop = MultiPop::parse(arguments, 2, ENDS)?;
    timeout_ms(arguments.at(1))?;
    run(keyspace, arguments, pop)
}

/// Unlike the other replies with scores, this one nests its pairs in RESP2 too.
fn run(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, pop: MultiPop) -> Outcome {
    let (MultiPop { keys, end, count }, meter) = (pop, keyspace.meter());
    pop_first(keyspace, (arguments, keys), SortedSet, |set| {
        let pair = |member| reply::member(&meter, member).map(Value::Array);
        let pairs = take(set, end, count)?.into_iter().map(pair);
        Ok(vec![Value::Array(pairs.collect::<Result<_, _>>()?)])
    })
}

/// Removes up to `count` members from an end, and returns them in that order.
fn take(set: &mut Cursor<'_>, end: End, count: usize) -> Result<Vec<Member>, Fault> {
    let ranks = end.part(0..set.len(BY_SCORE), 0..count);
    Ok(end.first(access::remove_range(set, BY_SCORE, ranks)?))
}

/// Removes the member at an end, if there is one, and returns its name and score.
fn take_one(set: &mut Cursor<'_>, end: End, meter: &Meter) -> Result<Vec<Value>, Fault> {
    take(set, end, 1)?.pop().map_or(Ok(Vec::new()), |member| reply::member(meter, member))
}
