//! XREAD and XREADGROUP.

use std::ops::Range;

use bytes::Bytes;

use super::stream::{Order, Stream, open};
use super::{count_at, ids, number, quoted};
use crate::api::Fault;
use crate::api::collection::stream::{Group, Id, Pending};
use crate::hash::Key;
use crate::ordering::OrderBy;
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// How far the seen-time of a consumer that gets nothing may lag. Updating it on every poll would
/// cost a disk write each.
pub(super) const SEEN_LAG_MS: u64 = 10_000;

/// The options of an XREAD or XREADGROUP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReadRequest {
    /// The timeout of BLOCK; 0 = forever.
    pub(crate) block_ms: Option<u64>,
    /// The indexes of the keys among the arguments.
    pub(crate) keys: Range<usize>,
    /// The indexes of their ids, in the same order.
    pub(crate) ids: Range<usize>,
    /// The index of the group, which the consumer follows.
    group_at: Option<usize>,
    count: usize,
    needs_acknowledgement: bool,
    /// `CLAIM`: entries that have been pending so long come before the new ones.
    claim_idle_ms: Option<u64>,
}

impl ReadRequest {
    /// Checks all arguments but the ids, whose errors depend on what the keys hold.
    pub(crate) fn parse(arguments: Arguments<'_>) -> Result<Self, Refusal> {
        let (is_grouped, end) = (arguments.is(0, "xreadgroup"), arguments.len());
        let (mut block_ms, mut group_at, mut count, mut needs_acknowledgement) =
            (None, None, 0, true);
        let only_grouped = |option| {
            let text = "option is only supported by XREADGROUP. You called XREAD instead.";
            if is_grouped { Ok(()) } else { Err(error(&format!("The {option} {text}"))) }
        };
        let (mut claim_idle_ms, mut index) = (None, 1);
        loop {
            let is = |option, values| arguments.is(index, option) && index + values < end;
            if is("streams", 1) {
                break;
            } else if is("block", 1) {
                block_ms = Some(timeout_ms(arguments, index + 1)?);
                index += 2;
            } else if is("count", 1) {
                count = count_at(arguments, index + 1)?;
                index += 2;
            } else if is("group", 2) {
                only_grouped("GROUP")?;
                group_at = Some(index + 1);
                index += 3;
            } else if is("claim", 1) {
                only_grouped("CLAIM")?;
                claim_idle_ms = Some(idle_ms(arguments, index + 1)?);
                index += 2;
            } else if is("noack", 0) {
                only_grouped("NOACK")?;
                needs_acknowledgement = false;
                index += 1;
            } else {
                return Err(syntax_error());
            }
        }
        let first = index + 1;
        if !(end - first).is_multiple_of(2) {
            return Err(error(
                "Unbalanced XREAD list of streams: for each stream key an ID or '$' must be \
                 specified.",
            ));
        }
        if is_grouped && group_at.is_none() {
            return Err(error("Missing GROUP option for XREADGROUP"));
        }
        let (middle, count) = (first.midpoint(end), if count == 0 { usize::MAX } else { count });
        let (keys, ids) = (first..middle, middle..end);
        Ok(Self { block_ms, keys, ids, group_at, count, needs_acknowledgement, claim_idle_ms })
    }

    /// Checks one key and its id, and returns the id after which to read. [`Id::MAX`] stands for
    /// `>`, as in Redis.
    fn position(
        &self,
        stream: &mut Stream<'_, '_>,
        arguments: Arguments<'_>,
        (key_at, id_at): (usize, usize),
    ) -> Result<Id, Refusal> {
        if let Some(group_at) = self.group_at
            && stream.group(arguments.bytes(group_at))?.is_none()
        {
            let (key, group) = (quoted(arguments, key_at), quoted(arguments, group_at));
            return Err(Refusal::Text(format!(
                "NOGROUP No such key {key} or consumer group {group} in XREADGROUP with GROUP \
                 option"
            )));
        }
        match (arguments.at(id_at), self.group_at) {
            (b"$", None) => Ok(stream.metadata()?.last_id),
            (b"+", None) => {
                match stream.id_at(stream.len().saturating_sub(1))?.and_then(Id::previous) {
                    Some(id) => Ok(id),
                    None => Ok(stream.metadata()?.last_id),
                }
            }
            (b">", Some(_)) => Ok(Id::MAX),
            (b"$", Some(_)) => Err(error(
                "The $ ID is meaningless in the context of XREADGROUP: you want to read the \
                 history of this consumer by specifying a proper ID, or use the > ID to get new \
                 messages. The $ ID would just return an empty result set.",
            )),
            (b">", None) => Err(error(
                "The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                 <consumer> option.",
            )),
            (text, _) => ids::exact(text),
        }
    }

    /// The entries of one stream; `None` if the reply leaves it out.
    fn serve(
        &self,
        stream: &mut Stream<'_, '_>,
        arguments: Arguments<'_>,
        after: Id,
    ) -> Result<Option<Vec<Value>>, Fault> {
        let Some(group_at) = self.group_at else {
            let entries = entries_after(stream, after, self.count)?;
            return Ok(Some(stream.replies(&entries)?).filter(|it| !it.is_empty()));
        };
        let Some(mut group) = stream.group(arguments.bytes(group_at))? else { return Ok(None) };
        let consumer = arguments.bytes(group_at + 1);
        let replies = if after == Id::MAX {
            let mut replies = self.claim(stream, &group, &consumer)?;
            replies.extend(self.deliver(
                stream,
                &mut group,
                &consumer,
                self.count - replies.len(),
            )?);
            replies
        } else {
            self.deliver_again(stream, &group, &consumer, after)?
        };
        if replies.is_empty() && after == Id::MAX {
            return Ok(None);
        }
        let seen_ms = stream.consumer(&group, &consumer)?.map(|it| it.seen_ms);
        let is_recent = seen_ms.is_some_and(|ms| stream.now_ms.saturating_sub(ms) < SEEN_LAG_MS);
        if !replies.is_empty() || !is_recent {
            stream.see_consumer(&group, consumer)?;
        }
        Ok(Some(replies))
    }

    /// Gives a consumer the pending entries that have been idle longest, if `CLAIM` asks for that.
    fn claim(
        &self,
        stream: &mut Stream<'_, '_>,
        group: &Group,
        consumer: &Bytes,
    ) -> Result<Vec<Value>, Fault> {
        let Some(idle_ms) = self.claim_idle_ms else { return Ok(Vec::new()) };
        let mut idle = stream.all_pending(group)?;
        idle.retain(|pending| stream.is_idle(pending, idle_ms));
        idle.order_by_key(|pending| (pending.delivered_ms, pending.id));
        let (mut replies, now_ms) = (Vec::new(), stream.now_ms);
        for Pending { id, delivered_ms, deliveries, .. } in idle {
            if replies.len() == self.count {
                break;
            }
            let Some(value) = stream.get(id)? else { continue };
            let history = [now_ms.saturating_sub(delivered_ms), deliveries];
            replies.push(with_history(stream.reply(id, &value)?, history));
            let (consumer, deliveries) = (consumer.clone(), deliveries.saturating_add(1));
            stream
                .set_pending(group, &Pending { id, consumer, delivered_ms: now_ms, deliveries })?;
        }
        Ok(replies)
    }

    /// Gives a consumer entries that its group has not had yet.
    fn deliver(
        &self,
        stream: &mut Stream<'_, '_>,
        group: &mut Group,
        consumer: &Bytes,
        count: usize,
    ) -> Result<Vec<Value>, Fault> {
        let entries = entries_after(stream, group.last_delivered_id, count)?;
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let (progress, delivered_ms) = (stream.progress()?, stream.now_ms);
        for &(id, _) in &entries {
            progress.advance(group, id);
            if self.needs_acknowledgement {
                let consumer = consumer.clone();
                stream
                    .set_pending(group, &Pending { id, consumer, delivered_ms, deliveries: 1 })?;
            }
        }
        stream.set_group(group)?;
        let replies = stream.replies(&entries)?;
        if self.claim_idle_ms.is_none() {
            return Ok(replies);
        }
        Ok(replies.into_iter().map(|entry| with_history(entry, [0, 0])).collect())
    }

    /// Gives a consumer its own pending entries. One that was deleted has null for its fields.
    fn deliver_again(
        &self,
        stream: &mut Stream<'_, '_>,
        group: &Group,
        consumer: &[u8],
        after: Id,
    ) -> Result<Vec<Value>, Fault> {
        let (mut replies, mut from) = (Vec::new(), after.next());
        while replies.len() < self.count
            && let Some(mut pending) = stream.next_pending(group, Some(consumer), &mut from)?
        {
            let Some(value) = stream.get(pending.id)? else {
                replies.push(Value::Array(vec![ids::reply(pending.id), Value::NullArray]));
                continue;
            };
            pending.delivered_ms = stream.now_ms;
            pending.deliveries = pending.deliveries.saturating_add(1);
            stream.set_pending(group, &pending)?;
            replies.push(stream.reply(pending.id, &value)?);
        }
        Ok(replies)
    }
}

fn entries_after(
    stream: &mut Stream<'_, '_>,
    id: Id,
    count: usize,
) -> Result<Vec<(Id, Bytes)>, Fault> {
    let Some(start) = id.next() else { return Ok(Vec::new()) };
    stream.entries(start..=Id::MAX, count, Order::Ascending)
}

/// Adds to the reply for an entry how long it was idle, and how often it was delivered before.
fn with_history(mut entry: Value, history: [u64; 2]) -> Value {
    if let Value::Array(parts) = &mut entry {
        parts.extend(history.map(number));
    }
    entry
}

/// The id that `$` stands for: the last one of a stream, or 0-0 if the key is absent.
pub(crate) fn last_id(keyspace: &mut Keyspace<'_>, key: &Key) -> Result<String, Refusal> {
    open(keyspace, key, |stream| Ok(stream.metadata()?.last_id.to_string()))
}

/// A command whose options are wrong has no keys.
pub(super) fn key_indexes(arguments: Arguments<'_>) -> Range<usize> {
    ReadRequest::parse(arguments).map_or(0..0, |request| request.keys)
}

pub(super) fn read(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let request = ReadRequest::parse(arguments)?;
    // Nothing is delivered unless all keys and ids are right.
    let mut positions = Vec::new();
    for indexes in request.keys.clone().zip(request.ids.clone()) {
        let key = arguments.key(indexes.0)?;
        let after = open(keyspace, &key, |stream| request.position(stream, arguments, indexes))?;
        positions.push((key, after));
    }
    let mut streams = Vec::new();
    for (key, after) in positions {
        let entries = open(keyspace, &key, |stream| Ok(request.serve(stream, arguments, after)?))?;
        streams.extend(entries.map(|entries| (Value::Bulk(key.bytes), Value::Array(entries))));
    }
    Ok(if streams.is_empty() { Value::NullArray } else { Value::NestedMap(streams) })
}

fn idle_ms(arguments: Arguments<'_>, index: usize) -> Result<u64, Refusal> {
    let idle: Option<i64> = arguments.number(index);
    let idle = idle.ok_or_else(|| error("min-idle-time is not an integer or out of range"))?;
    u64::try_from(idle).ok().ok_or_else(|| error("min-idle-time must be a positive integer"))
}

fn timeout_ms(arguments: Arguments<'_>, index: usize) -> Result<u64, Refusal> {
    let timeout: Option<i64> = arguments.number(index);
    let timeout = timeout.ok_or_else(|| error("timeout is not an integer or out of range"))?;
    u64::try_from(timeout).ok().ok_or_else(|| error("timeout is negative"))
}
