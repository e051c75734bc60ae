//! XACK and XPENDING.

use std::ops::RangeInclusive;

use super::stream::{Stream, open};
use super::{count_at, ids, no_key_or_group, number};
use crate::api::collection::stream::{Group, Id};
use crate::redis::eval::{Keyspace, Outcome, decimal};
use crate::redis::{Arguments, Refusal, Value, syntax_error};

/// Which entries the long form of XPENDING lists.
struct Filter<'a> {
    idle_ms: u64,
    ids: RangeInclusive<Id>,
    count: usize,
    consumer: Option<&'a [u8]>,
}

pub(super) fn acknowledge(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    open(keyspace, &arguments.key(1)?, |stream| {
        let Some(group) = stream.group(arguments.bytes(2))? else { return Ok(Value::count(0)) };
        let mut count = 0;
        for id in ids::all_from(arguments, 3)? {
            count += usize::from(stream.remove_pending(&group, id)?);
        }
        Ok(Value::count(count))
    })
}

pub(super) fn list(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let filter = (arguments.len() > 3).then(|| Filter::parse(arguments)).transpose()?;
    open(keyspace, &arguments.key(1)?, |stream| {
        let group = stream.group(arguments.bytes(2))?.ok_or_else(|| no_key_or_group(arguments))?;
        let Some(filter) = filter else { return summary(stream, &group) };
        let (mut replies, mut from) = (Vec::new(), Some(*filter.ids.start()));
        while replies.len() < filter.count
            && let Some(pending) = stream.next_pending(&group, filter.consumer, &mut from)?
            && filter.ids.contains(&pending.id)
        {
            if stream.is_idle(&pending, filter.idle_ms) {
                replies.push(Value::Array(vec![
                    ids::reply(pending.id),
                    Value::Bulk(pending.consumer),
                    number(stream.now_ms.saturating_sub(pending.delivered_ms)),
                    number(pending.deliveries),
                ]));
            }
        }
        Ok(Value::Array(replies))
    })
}

fn summary(stream: &mut Stream<'_, '_>, group: &Group) -> Outcome {
    let total = Value::count(stream.pending_count(group, None)?);
    let Some([first, last]) = stream.pending_bounds(group)? else {
        return Ok(Value::Array(vec![total, Value::Null, Value::Null, Value::NullArray]));
    };
    let mut consumers = Vec::new();
    for consumer in stream.consumers(group)? {
        let count = stream.pending_count(group, Some(&consumer.name))? as u64;
        if count > 0 {
            let (name, count) = (Value::Bulk(consumer.name), Value::Bulk(decimal(count)));
            consumers.push(Value::Array(vec![name, count]));
        }
    }
    Ok(Value::Array(vec![total, ids::reply(first), ids::reply(last), Value::Array(consumers)]))
}

impl<'a> Filter<'a> {
    fn parse(arguments: Arguments<'a>) -> Result<Self, Refusal> {
        if !(6..=9).contains(&arguments.len()) {
            return Err(syntax_error());
        }
        let (idle_ms, start) =
            if arguments.is(3, "idle") { (count_at(arguments, 4)? as u64, 5) } else { (0, 3) };
        if arguments.len() < start + 3 {
            return Err(syntax_error());
        }
        let count = count_at(arguments, start + 2)?;
        let ids = ids::interval([arguments.at(start), arguments.at(start + 1)])?;
        let consumer = (start + 3 < arguments.len()).then(|| arguments.at(start + 3));
        Ok(Self { idle_ms, ids, count, consumer })
    }
}
