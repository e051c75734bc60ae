//! XINFO, which describes a stream, its groups and their consumers.

use bytes::Bytes;

use super::entries::TRIM_STEP;
use super::progress::StreamProgress;
use super::stream::{Order, Stream, open};
use super::{XINFO, bad_option, ids, no_group, number};
use crate::api::Fault;
use crate::api::collection::stream::{Consumer, Group, Id};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::{Arguments, Refusal, Value, error};

/// The entries and pending entries that FULL lists without a COUNT.
const FULL_COUNT: usize = 10;

type Fields = Vec<(&'static str, Value)>;

pub(super) fn describe(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let subcommand = XINFO.checked_subcommand(arguments)?;
    if subcommand == "help" {
        return Ok(XINFO.help());
    }
    open(keyspace, &arguments.key(2)?, |stream| match subcommand {
        _ if !stream.exists() => Err(error("no such key")),
        "consumers" => consumers(stream, arguments),
        "groups" => groups(stream),
        _ => whole(stream, full_count(arguments)?),
    })
}

fn consumers(stream: &mut Stream<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let group = stream.group(arguments.bytes(3))?.ok_or_else(|| no_group(arguments))?;
    let mut replies = Vec::new();
    for Consumer { name, seen_ms } in stream.consumers(&group)? {
        replies.push(map(vec![
            ("name", Value::bulk(&name)),
            ("pending", Value::count(stream.pending_count(&group, Some(&name))?)),
            ("idle", number(stream.now_ms.saturating_sub(seen_ms))),
            ("inactive", number(stream.now_ms.saturating_sub(seen_ms))),
        ]));
    }
    Ok(Value::Array(replies))
}

fn groups(stream: &mut Stream<'_, '_>) -> Outcome {
    let (progress, mut replies) = (stream.progress()?, Vec::new());
    for group in stream.groups()? {
        let mut fields = vec![
            ("name", Value::bulk(&group.name)),
            ("consumers", Value::count(stream.consumer_count(&group)?)),
            ("pending", Value::count(stream.pending_count(&group, None)?)),
        ];
        fields.extend(position(&progress, &group));
        replies.push(map(fields));
    }
    Ok(Value::Array(replies))
}

/// How many items each list of XINFO STREAM FULL has at most; `None` without FULL.
fn full_count(arguments: Arguments<'_>) -> Result<Option<usize>, Refusal> {
    match arguments.len() {
        3 => Ok(None),
        4 if arguments.is(3, "full") => Ok(Some(FULL_COUNT)),
        6 if arguments.is(3, "full") && arguments.is(4, "count") => {
            let count = usize::try_from(arguments.integer(5)?).unwrap_or(FULL_COUNT);
            Ok(Some(if count == 0 { usize::MAX } else { count }))
        }
        _ => Err(bad_option(arguments)),
    }
}

/// XINFO STREAM.
fn whole(stream: &mut Stream<'_, '_>, full_count: Option<usize>) -> Outcome {
    let progress = stream.progress()?;
    // There is no radix tree, but clients expect its figures.
    let nodes = stream.len().div_ceil(TRIM_STEP);
    let mut fields = vec![
        ("length", Value::count(stream.len())),
        ("radix-tree-keys", Value::count(nodes)),
        ("radix-tree-nodes", Value::count(nodes + 1)),
        ("last-generated-id", ids::reply(progress.metadata.last_id)),
        ("max-deleted-entry-id", ids::reply(progress.metadata.max_deleted_id)),
        ("entries-added", number(progress.metadata.entries_added)),
        ("recorded-first-entry-id", ids::reply(progress.first_id)),
    ];
    if let Some(state) = stream.idempotence()? {
        fields.extend([
            ("idmp-duration", number(state.duration_seconds)),
            ("idmp-maxsize", number(state.messages_max)),
            ("pids-tracked", number(state.producers)),
            ("iids-tracked", Value::count(stream.message_count())),
            ("iids-added", number(state.added)),
        ]);
    }
    if let Some(count) = full_count {
        let entries = stream.entries(Id::MIN..=Id::MAX, count, Order::Ascending)?;
        fields.push(("entries", Value::Array(stream.replies(&entries)?)));
        let groups = stream.groups()?.into_iter();
        let groups = groups.map(|group| full_group(stream, &progress, &group, count));
        fields.push(("groups", Value::Array(groups.collect::<Result<_, _>>()?)));
    } else {
        fields.push(("groups", Value::count(stream.group_count())));
        for (name, order) in [("first-entry", Order::Ascending), ("last-entry", Order::Descending)]
        {
            let entries = stream.entries(Id::MIN..=Id::MAX, 1, order)?;
            fields.push((name, stream.replies(&entries)?.pop().unwrap_or(Value::Null)));
        }
    }
    Ok(map(fields))
}

fn full_group(
    stream: &mut Stream<'_, '_>,
    progress: &StreamProgress,
    group: &Group,
    count: usize,
) -> Result<Value, Fault> {
    let mut consumers = Vec::new();
    for Consumer { name, seen_ms } in stream.consumers(group)? {
        let mut fields = vec![("name", Value::bulk(&name)), ("seen-time", number(seen_ms))];
        fields.push(("active-time", number(seen_ms)));
        fields.extend(full_pending(stream, group, Some(&name), count)?);
        consumers.push(map(fields));
    }
    let mut fields = vec![("name", Value::bulk(&group.name))];
    fields.extend(position(progress, group));
    fields.extend(full_pending(stream, group, None, count)?);
    fields.push(("consumers", Value::Array(consumers)));
    Ok(map(fields))
}

/// The pending entries of a group, or of one of its consumers.
fn full_pending(
    stream: &mut Stream<'_, '_>,
    group: &Group,
    consumer: Option<&[u8]>,
    count: usize,
) -> Result<Fields, Fault> {
    let (mut replies, mut from) = (Vec::new(), Some(Id::MIN));
    while replies.len() < count
        && let Some(pending) = stream.next_pending(group, consumer, &mut from)?
    {
        let mut items = vec![ids::reply(pending.id)];
        items.extend(consumer.is_none().then_some(Value::Bulk(pending.consumer)));
        items.extend([pending.delivered_ms, pending.deliveries].map(number));
        replies.push(Value::Array(items));
    }
    let total = Value::count(stream.pending_count(group, consumer)?);
    Ok(vec![("pel-count", total), ("pending", Value::Array(replies))])
}

fn position(progress: &StreamProgress, group: &Group) -> Fields {
    vec![
        ("last-delivered-id", ids::reply(group.last_delivered_id)),
        ("entries-read", group.entries_read.map_or(Value::Null, number)),
        ("lag", progress.lag(group).map_or(Value::Null, Value::Integer)),
    ]
}

fn map(fields: Fields) -> Value {
    let pair = |(name, value)| (Value::Bulk(Bytes::from(name)), value);
    Value::Map(fields.into_iter().map(pair).collect())
}
