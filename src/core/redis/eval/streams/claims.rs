//! XCLAIM and XAUTOCLAIM, which move pending entries to another consumer.
//!
//! Both drop a pending entry whose entry has been deleted, and create the consumer only if it gets
//! something.

use bytes::Bytes;

use super::stream::{Stream, open};
use super::{ids, no_key_or_group, quoted};
use crate::api::Fault;
use crate::api::collection::stream::{Group, Id, Pending};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The default and the highest COUNT of XAUTOCLAIM in Redis.
const COUNT: u64 = 100;
const COUNT_MAX: u64 = (1 << 59) - 1;
/// How many pending entries XAUTOCLAIM examines for each that it may claim.
const ATTEMPTS: u64 = 10;

/// How entries are claimed.
#[derive(Default)]
struct Claim {
    consumer: Bytes,
    idle_ms: u64,
    /// The delivery time to record; `None` = now.
    delivered_ms: Option<u64>,
    /// The number of deliveries to record; `None` = count this one.
    deliveries: Option<u64>,
    /// Whether an entry that is not pending is claimed too.
    is_forced: bool,
    /// Whether only ids are returned, which does not count as a delivery.
    is_id_only: bool,
    /// The id to which the group is moved forward.
    last_id: Id,
}

pub(super) fn claim(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    open(keyspace, &arguments.key(1)?, |stream| {
        let group = stream.group(arguments.bytes(2))?;
        let mut group = group.ok_or_else(|| no_key_or_group(arguments))?;
        let mut claim = Claim::new(arguments, "XCLAIM")?;
        let id_at = |index| ids::exact(arguments.at(index)).ok();
        let ids: Vec<Id> = (5..arguments.len()).map_while(id_at).collect();
        claim.parse_options(arguments, 5 + ids.len(), stream.now_ms)?;
        if claim.last_id > group.last_delivered_id {
            group.last_delivered_id = claim.last_id;
            stream.set_group(&group)?;
        }
        let mut replies = Vec::new();
        for id in ids {
            let Some(value) = stream.get(id)? else {
                stream.remove_pending(&group, id)?;
                continue;
            };
            let deliveries = match stream.pending(&group, id)? {
                Some(pending) if stream.is_idle(&pending, claim.idle_ms) => pending.deliveries,
                None if claim.is_forced => 1,
                Some(_) | None => continue,
            };
            replies.push(claim.take(stream, &group, (id, &value), deliveries)?);
        }
        claim.finish(stream, &group, replies)
    })
}

pub(super) fn claim_idle(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let mut claim = Claim::new(arguments, "XAUTOCLAIM")?;
    let mut from = Some(ids::start(arguments.at(5))?);
    let (mut count, mut indexes) = (COUNT, 6..arguments.len());
    while let Some(index) = indexes.next() {
        if arguments.is(index, "justid") {
            claim.is_id_only = true;
        } else if arguments.is(index, "count")
            && let Some(value) = indexes.next()
        {
            let given = arguments.number(value).filter(|it| (1..=COUNT_MAX).contains(it));
            count = given.ok_or_else(|| error("COUNT must be > 0"))?;
        } else {
            return Err(syntax_error());
        }
    }
    open(keyspace, &arguments.key(1)?, |stream| {
        let group = stream.group(arguments.bytes(2))?.ok_or_else(|| no_key_or_group(arguments))?;
        let (mut replies, mut deleted) = (Vec::new(), Vec::new());
        for _ in 0..count * ATTEMPTS {
            let Some(pending) = stream.next_pending(&group, None, &mut from)? else { break };
            let Pending { id, deliveries, .. } = pending;
            match stream.get(id)? {
                None => {
                    stream.remove_pending(&group, id)?;
                    deleted.push(ids::reply(id));
                }
                Some(value) if stream.is_idle(&pending, claim.idle_ms) => {
                    replies.push(claim.take(stream, &group, (id, &value), deliveries)?);
                }
                Some(_) => {}
            }
            if (replies.len() + deleted.len()) as u64 == count {
                break;
            }
        }
        let next = stream.next_pending(&group, None, &mut from)?.map_or(Id::MIN, |it| it.id);
        let claimed = claim.finish(stream, &group, replies)?;
        Ok(Value::Array(vec![ids::reply(next), claimed, Value::Array(deleted)]))
    })
}

impl Claim {
    fn new(arguments: Arguments<'_>, name: &str) -> Result<Self, Refusal> {
        let invalid = || error(&format!("Invalid min-idle-time argument for {name}"));
        let idle_ms = arguments.number::<i64>(4).ok_or_else(invalid)?.try_into().unwrap_or(0);
        Ok(Self { consumer: arguments.bytes(3), idle_ms, ..Self::default() })
    }

    /// Reads the options of XCLAIM. A time in the future or before 1970 means now.
    fn parse_options(
        &mut self,
        arguments: Arguments<'_>,
        start: usize,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let mut indexes = start..arguments.len();
        while let Some(index) = indexes.next() {
            let unrecognized =
                || error(&format!("Unrecognized XCLAIM option {}", quoted(arguments, index)));
            let mut value_at = || indexes.next().ok_or_else(unrecognized);
            let mut unsigned = |option: &str| -> Result<Option<u64>, Refusal> {
                let invalid = || error(&format!("Invalid {option} option argument for XCLAIM"));
                Ok(arguments.number::<i64>(value_at()?).ok_or_else(invalid)?.try_into().ok())
            };
            match &arguments.at(index).to_ascii_lowercase()[..] {
                b"force" => self.is_forced = true,
                b"justid" => self.is_id_only = true,
                b"idle" => {
                    self.delivered_ms = unsigned("IDLE")?.and_then(|ms| now_ms.checked_sub(ms));
                }
                b"time" => self.delivered_ms = unsigned("TIME")?.filter(|&ms| ms <= now_ms),
                b"retrycount" => self.deliveries = unsigned("RETRYCOUNT")?,
                b"lastid" => self.last_id = ids::exact(arguments.at(value_at()?))?,
                _ => return Err(unrecognized()),
            }
        }
        Ok(())
    }

    /// Claims an entry that was delivered so many times before, and returns its part of the reply.
    fn take(
        &self,
        stream: &mut Stream<'_, '_>,
        group: &Group,
        (id, value): (Id, &Bytes),
        deliveries: u64,
    ) -> Result<Value, Fault> {
        let counted = deliveries.saturating_add(u64::from(!self.is_id_only));
        let pending = Pending {
            id,
            consumer: self.consumer.clone(),
            delivered_ms: self.delivered_ms.unwrap_or(stream.now_ms),
            deliveries: self.deliveries.unwrap_or(counted),
        };
        stream.set_pending(group, &pending)?;
        if self.is_id_only { Ok(ids::reply(id)) } else { stream.reply(id, value) }
    }

    fn finish(self, stream: &mut Stream<'_, '_>, group: &Group, replies: Vec<Value>) -> Outcome {
        if !replies.is_empty() {
            stream.see_consumer(group, self.consumer)?;
        }
        Ok(Value::Array(replies))
    }
}
