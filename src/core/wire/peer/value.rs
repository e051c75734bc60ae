//! The hand-written encoding of the value path: writes, replication and reads between shards.
//!
//! `call` and `left_ms` travel in the frame header. Numbers are little-endian; lengths and event
//! numbers are LEB128 in its shortest form:
//!
//! | part | bytes |
//! | --- | --- |
//! | key | token 8, bucket varint, bytes |
//! | dot | actor 8, seq varint |
//! | clock | list of dots, ascending by actor, no seq 0 |
//! | entry | flags 1, dot, hlc 8, [expiry 8], [rid 8], [tag 1, path bytes], payload bytes |
//! | object | list of entries, ascending by dot; clock |
//! | item | key, object, list of dots, 0 or 1 and then a stamp |
//! | stamp | id 16, milliseconds 8, dot, fingerprint 8, flags 1: 1 existed, 2 in a logged batch |
//! | expiry | kind 1: 1 kept, 2 after, 3 at; except for 1, milliseconds 8 |
//! | context | kind 1: 0 none, 1 a token, 2 deferred; bytes of the token, or of postcard |
//! | request | flags 1, level 1, [r 1], [w 1], [id 16], `[expiry]`, kind 1, key, context, value |
//! | expire | request to kind, key, condition 1: 1 has no TTL, 2 has a TTL; 4 earlier, 8 later |
//! | batch | request to kind, 0 any, 1 isolated, 2 replay and hlc 8; list of key, value |
//! | broadcast | shard 2, postcard |
//! | read, answer | as below; then, if the reader uses a session, postcard |
//! | ends | batch whose values expire at different times; list of key, value, 0 or expiry |
//!
//! A forwarded request leaves out what only its coordinator uses: `by_policy`, `context`,
//! `is_timeout_chosen`, the clock of a session, and any `variation` but `Deferred`. They arrive as
//! in [`Request::new`].

use bytes::{BufMut, BytesMut};

use super::reader::{Reader, put_bytes, put_length, put_list, put_varint};
use super::{Header, kind, take_postcard};
use crate::api::{
    Attempt, BatchKind, Broadcast, Cause, Command, Consistency, Expiry, Item, OnlyIf, Op, Reply,
    Request, RequestId, Variation, WriteContext, Written,
};
use crate::causality::{Actor, Dot, Entry, Object, VersionVector};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::message::{CallId, Nack, ReadAnswer, ReplicaItem, Standing};
use crate::shard::{Message, ShardId, Stamp};
use crate::time::Hlc;

const ENTRY_EXPIRY: u8 = 1;
const ENTRY_RID: u8 = 2;
const ENTRY_PLACE: u8 = 4;
const REQUEST_R: u8 = 1;
const REQUEST_W: u8 = 2;
const REQUEST_ID: u8 = 4;
const REQUEST_EXPIRY: u8 = 8;
const EXPIRY_NEVER: u8 = 0;
const EXPIRY_KEPT: u8 = 1;
const EXPIRY_AFTER: u8 = 2;
const EXPIRY_AT: u8 = 3;
const REQUEST_PREVIOUS: u8 = 16;
/// The client uses a session, which needs the dots that a batch writes.
const REQUEST_SESSION: u8 = 32;
const REQUEST_AGAIN: u8 = 64;
const REQUEST_DEFERRED: u8 = 128;
const OP_PUT: u8 = 0;
const OP_DELETE: u8 = 1;
const OP_BATCH: u8 = 2;
const OP_OTHER: u8 = 3;
const OP_EXPIRE: u8 = 4;
const OP_EXPIRES: u8 = 5;
const CONTEXT_KNOWN: u8 = 0;
const CONTEXT_TOKEN: u8 = 1;
const CONTEXT_DEFERRED: u8 = 2;
const REPLY_WRITTEN: u8 = 0;
const REPLY_BATCH: u8 = 1;
const REPLY_OTHER: u8 = 2;
const REPLY_BATCH_EVENTS: u8 = 3;
const REPLY_EVALUATED: u8 = 4;
const WRITTEN_EXISTED: u8 = 1;
const WRITTEN_PREVIOUS: u8 = 2;
const ANSWER_OBJECT: u8 = 0;
const ANSWER_DIGEST: u8 = 1;
const ANSWER_UNKNOWN: u8 = 2;
const ANSWER_REFUSED: u8 = 3;

/// Appends header and payload, if the message belongs to the value path.
#[expect(clippy::wildcard_enum_match_arm, reason = "postcard encodes the others")]
pub(super) fn put(message: &Message, out: &mut BytesMut) -> bool {
    match message {
        Message::Forward { call, partition, request } => {
            start(kind::FORWARD, *call, request.left_ms, out);
            out.put_u16_le(partition.0);
            put_request(out, request);
        }
        Message::Broadcast { call, shard, request } => {
            start(kind::BROADCAST, *call, request.left_ms, out);
            out.put_u16_le(shard.0);
            put_last(out, Broadcast::of(&request.op));
        }
        Message::ForwardReply { call, reply } => {
            start(kind::FORWARD_REPLY, *call, 0, out);
            put_reply(out, reply);
        }
        Message::Replicate { call, partition, left_ms, items, repair, standing, cause } => {
            start(kind::REPLICATE, *call, *left_ms, out);
            out.put_u16_le(partition.0);
            let standing = match standing {
                Standing::Durable => 0,
                Standing::Unsynced => 1,
                Standing::Tentative => 2,
            };
            out.put_u8(u8::from(*repair) | cause.code() << 1 | standing << 6);
            put_list(out, items, put_item);
        }
        Message::ReplicateBatch { call, partition, left_ms, items, is_tentative } => {
            start(kind::REPLICATE_BATCH, *call, *left_ms, out);
            out.put_u8((*is_tentative).into());
            out.put_u16_le(partition.0);
            put_list(out, items, |out, (partition, item)| {
                out.put_u16_le(partition.0);
                put_item(out, item);
            });
        }
        Message::ReplicateAck { call, refusal } => {
            start(kind::REPLICATE_ACK, *call, 0, out);
            put_refusal(out, *refusal);
        }
        Message::Read { call, partition, key, full_up_to, left_ms, session, write } => {
            start(kind::READ, *call, *left_ms, out);
            out.put_u16_le(partition.0);
            out.put_u32_le(*full_up_to);
            put_key(out, key);
            let has_more = session.is_some() || write.is_some();
            put_last(out, has_more.then_some(&(session.as_deref(), write)));
        }
        Message::ReadReply { call, answer, witness, is_unconfirmed, is_flushing } => {
            start(kind::READ_REPLY, *call, 0, out);
            out.put_u8(u8::from(*is_unconfirmed) | u8::from(*is_flushing) << 1);
            put_answer(out, answer);
            put_last(out, witness.as_deref());
        }
        _ => return false,
    }
    true
}

/// The message of a frame of the value path; `None`: it does not parse.
pub(super) fn take(header: Header, reader: &mut Reader) -> Option<Message> {
    let call = CallId(header.call);
    let left_ms = header.left_ms;
    let message = match header.kind {
        kind::FORWARD => {
            let partition = take_partition(reader)?;
            let request = Box::new(take_request(reader, left_ms)?);
            Message::Forward { call, partition, request }
        }
        kind::BROADCAST => {
            let shard = ShardId(reader.u16()?);
            let command = Command::Broadcast(take_postcard(&reader.rest())?);
            let request = Request { left_ms, ..Request::new(Op::Conditional(Box::new(command))) };
            Message::Broadcast { call, shard, request: Box::new(request) }
        }
        kind::FORWARD_REPLY => Message::ForwardReply { call, reply: Box::new(take_reply(reader)?) },
        kind::REPLICATE => {
            let partition = take_partition(reader)?;
            let reason = reader.u8()?;
            let (repair, cause) = (reason & 1 != 0, Cause::of(reason >> 1 & 0x1f));
            let standings = [Standing::Durable, Standing::Unsynced, Standing::Tentative];
            let standing = *standings.get(usize::from(reason >> 6))?;
            let items = reader.list(take_item)?;
            Message::Replicate { call, partition, left_ms, items, repair, standing, cause }
        }
        kind::REPLICATE_BATCH => {
            let (is_tentative, partition) = (reader.flag()?, take_partition(reader)?);
            let items =
                reader.list(|reader| Some((take_partition(reader)?, take_item(reader)?)))?;
            Message::ReplicateBatch { call, partition, left_ms, items, is_tentative }
        }
        kind::REPLICATE_ACK => {
            let refusal = match reader.u8()? {
                0 => None,
                number => Some(take_nack(number, reader)?),
            };
            Message::ReplicateAck { call, refusal }
        }
        kind::READ => {
            let partition = take_partition(reader)?;
            let full_up_to = reader.u32()?;
            let key = take_key(reader)?;
            let (session, write) =
                if reader.left() == 0 { (None, None) } else { *take_last(reader)? };
            Message::Read { call, partition, key, full_up_to, left_ms, session, write }
        }
        kind::READ_REPLY => {
            let (flags, answer) = (reader.u8().filter(|&flags| flags < 4)?, take_answer(reader)?);
            let (is_unconfirmed, is_flushing) = (flags & 1 != 0, flags & 2 != 0);
            let witness = if reader.left() == 0 { None } else { Some(take_last(reader)?) };
            Message::ReadReply { call, answer, witness, is_unconfirmed, is_flushing }
        }
        _ => return None,
    };
    (reader.left() == 0).then_some(message)
}

/// Appends the optional last part of a payload, in postcard.
fn put_last(out: &mut BytesMut, last: Option<&impl serde::Serialize>) {
    if let Some(last) = last {
        super::put_postcard(last, out);
    }
}

fn take_last<T: serde::de::DeserializeOwned>(reader: &mut Reader) -> Option<Box<T>> {
    take_postcard(&reader.rest()).map(Box::new)
}

fn start(kind: u8, call: CallId, left_ms: u32, out: &mut BytesMut) {
    super::put_header(Header { call: call.0, left_ms, ..super::plain_header(kind) }, out);
}

fn put_request(out: &mut BytesMut, request: &Request) {
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    out.put_u8(
        flag(request.r.is_some(), REQUEST_R)
            | flag(request.w.is_some(), REQUEST_W)
            | flag(request.request_id.is_some(), REQUEST_ID)
            | flag(request.op.expiry() != Expiry::Never, REQUEST_EXPIRY)
            | flag(request.previous, REQUEST_PREVIOUS)
            | flag(request.session.is_some(), REQUEST_SESSION)
            | flag(request.attempt == Attempt::Again, REQUEST_AGAIN)
            | flag(request.variation == Some(Variation::Deferred), REQUEST_DEFERRED),
    );
    out.put_u8(number_of_level(request.level));
    out.put_slice(request.r.as_slice());
    out.put_slice(request.w.as_slice());
    if let Some(id) = request.request_id {
        out.put_u128_le(id.0);
    }
    put_expiry(out, request.op.expiry());
    match &request.op {
        Op::Put { key, value, context, .. } => {
            out.put_u8(OP_PUT);
            put_key(out, key);
            put_context(out, context);
            put_bytes(out, value);
        }
        Op::Delete { key, context } => {
            out.put_u8(OP_DELETE);
            put_key(out, key);
            put_context(out, context);
        }
        Op::Expire { key, only_if, .. } => {
            out.put_u8(OP_EXPIRE);
            put_key(out, key);
            let said = |word: Option<bool>| word.map_or(0, |word| 1 + u8::from(word));
            out.put_u8(said(only_if.ends) | said(only_if.later) << 2);
        }
        Op::Batch { items, kind } => {
            let common = request.op.expiry();
            let is_common = items.iter().all(|item| item.expiry == common);
            out.put_u8(if is_common { OP_BATCH } else { OP_EXPIRES });
            put_batch_kind(out, *kind);
            put_list(out, items, |out, item| {
                put_key(out, &item.key);
                put_bytes(out, &item.value);
                if !is_common {
                    put_tagged_expiry(out, item.expiry);
                }
            });
        }
        other @ (Op::Get { .. }
        | Op::Scan(_)
        | Op::Count { .. }
        | Op::Explain { .. }
        | Op::Verify { .. }
        | Op::Outcome { .. }
        | Op::Search(_)
        | Op::Define(_)
        | Op::Conditional(_)
        | Op::Conflicts { .. }) => {
            out.put_u8(OP_OTHER);
            super::put_postcard(other, out);
        }
    }
}

fn take_request(reader: &mut Reader, left_ms: u32) -> Option<Request> {
    let flags = reader.u8()?;
    let level = level_of(reader.u8()?)?;
    let r = if flags & REQUEST_R == 0 { None } else { Some(reader.u8()?) };
    let w = if flags & REQUEST_W == 0 { None } else { Some(reader.u8()?) };
    let request_id = if flags & REQUEST_ID == 0 {
        None
    } else {
        Some(RequestId(u128::from_le_bytes(reader.fixed()?)))
    };
    let expiry = if flags & REQUEST_EXPIRY == 0 { Expiry::Never } else { take_expiry(reader)? };
    let op = match reader.u8()? {
        OP_PUT => {
            let key = take_key(reader)?;
            let context = take_context(reader)?;
            Op::Put { key, context, expiry, value: reader.bytes()? }
        }
        OP_DELETE => Op::Delete { key: take_key(reader)?, context: take_context(reader)? },
        OP_EXPIRE => Op::Expire { key: take_key(reader)?, expiry, only_if: take_only_if(reader)? },
        OP_BATCH => {
            let kind = take_batch_kind(reader)?;
            let item = |reader: &mut Reader| {
                Some(Item { key: take_key(reader)?, value: reader.bytes()?, expiry })
            };
            Op::Batch { items: reader.list(item)?, kind }
        }
        OP_EXPIRES => {
            let kind = take_batch_kind(reader)?;
            let item = |reader: &mut Reader| {
                let (key, value) = (take_key(reader)?, reader.bytes()?);
                Some(Item { key, value, expiry: take_tagged_expiry(reader)? })
            };
            Op::Batch { items: reader.list(item)?, kind }
        }
        OP_OTHER => take_postcard(&reader.rest())?,
        _ => return None,
    };
    if op.expiry() != expiry {
        return None;
    }
    let previous = flags & REQUEST_PREVIOUS != 0;
    // The session's clock matters only for reads, and only writes are forwarded.
    let session = (flags & REQUEST_SESSION != 0).then(Box::default);
    let attempt = if flags & REQUEST_AGAIN == 0 { Attempt::First } else { Attempt::Again };
    let variation = (flags & REQUEST_DEFERRED != 0).then_some(Variation::Deferred);
    let plain = Request { variation, ..Request::new(op) };
    Some(Request { level, r, w, left_ms, request_id, attempt, previous, session, ..plain })
}

fn take_only_if(reader: &mut Reader) -> Option<OnlyIf> {
    let said = |bits: u8| match bits {
        0 => Some(None),
        1 => Some(Some(false)),
        2 => Some(Some(true)),
        _ => None,
    };
    let bits = reader.u8()?;
    Some(OnlyIf { ends: said(bits & 3)?, later: said(bits >> 2)? })
}

/// Appends an expiry, or nothing for `Never`.
fn put_expiry(out: &mut BytesMut, expiry: Expiry) {
    match expiry {
        Expiry::Never => {}
        Expiry::Kept => out.put_u8(EXPIRY_KEPT),
        Expiry::After(ms) => {
            out.put_u8(EXPIRY_AFTER);
            out.put_u64_le(ms);
        }
        Expiry::At(at_ms) => {
            out.put_u8(EXPIRY_AT);
            out.put_u64_le(at_ms);
        }
    }
}

/// Appends an expiry, with an explicit tag for `Never`.
fn put_tagged_expiry(out: &mut BytesMut, expiry: Expiry) {
    if expiry == Expiry::Never {
        out.put_u8(EXPIRY_NEVER);
    }
    put_expiry(out, expiry);
}

fn take_expiry(reader: &mut Reader) -> Option<Expiry> {
    take_tagged_expiry(reader).filter(|expiry| *expiry != Expiry::Never)
}

fn take_tagged_expiry(reader: &mut Reader) -> Option<Expiry> {
    match reader.u8()? {
        EXPIRY_NEVER => Some(Expiry::Never),
        EXPIRY_KEPT => Some(Expiry::Kept),
        EXPIRY_AFTER => reader.u64().map(Expiry::After),
        EXPIRY_AT => reader.u64().map(Expiry::At),
        _ => None,
    }
}

fn put_batch_kind(out: &mut BytesMut, kind: BatchKind) {
    match kind {
        BatchKind::Any => out.put_u8(0),
        BatchKind::Isolated => out.put_u8(1),
        BatchKind::Run => out.put_u8(3),
        BatchKind::LoneRun => out.put_u8(4),
        BatchKind::Replay(logged) => {
            out.put_u8(2);
            out.put_u64_le(logged.0);
        }
    }
}

fn take_batch_kind(reader: &mut Reader) -> Option<BatchKind> {
    Some(match reader.u8()? {
        0 => BatchKind::Any,
        1 => BatchKind::Isolated,
        3 => BatchKind::Run,
        4 => BatchKind::LoneRun,
        2 => BatchKind::Replay(Hlc(reader.u64()?)),
        _ => return None,
    })
}

fn put_context(out: &mut BytesMut, context: &WriteContext) {
    match context {
        WriteContext::Known => out.put_u8(CONTEXT_KNOWN),
        WriteContext::Token(token) => {
            out.put_u8(CONTEXT_TOKEN);
            put_bytes(out, token);
        }
        WriteContext::Deferred(deferral) => {
            out.put_u8(CONTEXT_DEFERRED);
            put_bytes(out, &postcard::to_stdvec(deferral).expect("it is encoded into memory"));
        }
    }
}

fn take_context(reader: &mut Reader) -> Option<WriteContext> {
    match reader.u8()? {
        CONTEXT_KNOWN => Some(WriteContext::Known),
        CONTEXT_TOKEN => Some(WriteContext::Token(reader.bytes()?)),
        CONTEXT_DEFERRED => take_postcard(&reader.bytes()?).map(WriteContext::Deferred),
        _ => None,
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "postcard encodes every reply")]
fn put_reply(out: &mut BytesMut, reply: &Reply) {
    match reply {
        Reply::Written(written) => {
            out.put_u8(REPLY_WRITTEN);
            put_written(out, written);
        }
        Reply::Evaluated { result, written: Some(written) } => {
            out.put_u8(REPLY_EVALUATED);
            put_written(out, written);
            super::put_postcard(result, out);
        }
        Reply::BatchWritten { count, isolated, events } => {
            out.put_u8(if events.is_empty() { REPLY_BATCH } else { REPLY_BATCH_EVENTS });
            out.put_u32_le(*count);
            out.put_u8(u8::from(*isolated));
            if !events.is_empty() {
                put_list(out, events, |out, (partition, dot)| {
                    out.put_u16_le(partition.0);
                    put_dot(out, dot);
                });
            }
        }
        other => {
            out.put_u8(REPLY_OTHER);
            super::put_postcard(other, out);
        }
    }
}

fn take_reply(reader: &mut Reader) -> Option<Reply> {
    match reader.u8()? {
        REPLY_WRITTEN => take_written(reader).map(Reply::Written),
        REPLY_EVALUATED => {
            let written = Some(take_written(reader)?);
            Some(Reply::Evaluated { result: take_last(reader)?, written })
        }
        REPLY_BATCH => {
            let (count, isolated) = (reader.u32()?, reader.flag()?);
            Some(Reply::BatchWritten { count, isolated, events: Vec::new() })
        }
        REPLY_BATCH_EVENTS => {
            let (count, isolated) = (reader.u32()?, reader.flag()?);
            let event = |reader: &mut Reader| Some((take_partition(reader)?, take_dot(reader)?));
            let events = reader.list(event)?;
            Some(Reply::BatchWritten { count, isolated, events })
        }
        REPLY_OTHER => take_postcard(&reader.rest()),
        _ => None,
    }
}

fn put_written(out: &mut BytesMut, written: &Written) {
    put_dot(out, &written.dot);
    let has_previous = u8::from(written.previous.is_some()) * WRITTEN_PREVIOUS;
    out.put_u8((u8::from(written.existed) * WRITTEN_EXISTED) | has_previous);
    out.put_u8(written.acks_home);
    out.put_u8(written.acks_fallback);
    out.put_u32_le(written.siblings);
    put_bytes(out, &written.context);
    if let Some(previous) = &written.previous {
        put_bytes(out, previous);
    }
}

#[inline]
fn take_written(reader: &mut Reader) -> Option<Written> {
    let dot = take_dot(reader)?;
    let flags = reader.u8()?;
    if flags & !(WRITTEN_EXISTED | WRITTEN_PREVIOUS) != 0 {
        return None;
    }
    let (acks_home, acks_fallback) = (reader.u8()?, reader.u8()?);
    let siblings = reader.u32()?;
    let context = reader.bytes()?;
    let has_previous = flags & WRITTEN_PREVIOUS != 0;
    let previous = if has_previous { Some(reader.bytes()?) } else { None };
    let existed = flags & WRITTEN_EXISTED != 0;
    Some(Written { dot, existed, context, acks_home, acks_fallback, siblings, previous })
}

fn put_answer(out: &mut BytesMut, answer: &ReadAnswer) {
    match answer {
        ReadAnswer::Object(object) => {
            out.put_u8(ANSWER_OBJECT);
            put_object(out, object);
        }
        ReadAnswer::Digest(digest) => {
            out.put_u8(ANSWER_DIGEST);
            out.put_slice(digest);
        }
        ReadAnswer::Unknown(left) => {
            out.put_u8(ANSWER_UNKNOWN);
            put_object(out, left);
        }
        ReadAnswer::Refused(nack) => {
            out.put_u8(ANSWER_REFUSED);
            put_refusal(out, Some(*nack));
        }
    }
}

fn take_answer(reader: &mut Reader) -> Option<ReadAnswer> {
    match reader.u8()? {
        ANSWER_OBJECT => take_object(reader).map(ReadAnswer::Object),
        ANSWER_DIGEST => reader.fixed().map(ReadAnswer::Digest),
        ANSWER_UNKNOWN => take_object(reader).map(ReadAnswer::Unknown),
        ANSWER_REFUSED => take_nack(reader.u8()?, reader).map(ReadAnswer::Refused),
        _ => None,
    }
}

fn put_item(out: &mut BytesMut, item: &ReplicaItem) {
    put_key(out, &item.key);
    put_object(out, &item.object);
    put_list(out, &item.dots, put_dot);
    out.put_u8(u8::from(item.stamp.is_some()));
    if let Some(stamp) = &item.stamp {
        out.put_u128_le(stamp.id.0);
        out.put_u64_le(stamp.at_ms);
        put_dot(out, &stamp.dot);
        out.put_u64_le(stamp.fingerprint);
        out.put_u8(stamp.flags());
    }
}

fn take_item(reader: &mut Reader) -> Option<ReplicaItem> {
    Some(ReplicaItem {
        key: take_key(reader)?,
        object: take_object(reader)?,
        dots: reader.list(take_dot)?,
        stamp: if reader.flag()? { Some(take_stamp(reader)?) } else { None },
    })
}

fn take_stamp(reader: &mut Reader) -> Option<Stamp> {
    let id = RequestId(u128::from_le_bytes(reader.fixed()?));
    let (at_ms, dot, fingerprint) = (reader.u64()?, take_dot(reader)?, reader.u64()?);
    let (existed, in_logged_batch) = Stamp::of_flags(reader.u8()?)?;
    Some(Stamp { id, at_ms, dot, fingerprint, existed, in_logged_batch })
}

fn put_object(out: &mut BytesMut, object: &Object) {
    put_list(out, &object.entries, put_entry);
    put_length(out, object.ctx.len());
    for (actor, seq) in object.ctx.iter() {
        put_dot(out, &Dot { actor, seq });
    }
}

fn take_object(reader: &mut Reader) -> Option<Object> {
    let entries = reader.list(take_entry)?;
    let dots = reader.list(take_dot)?;
    // Merging objects relies on sorted order.
    let sorted = entries.is_sorted_by(|left, right| left.dot < right.dot)
        && dots.is_sorted_by(|left, right| left.actor < right.actor);
    let ctx: VersionVector = dots.into_iter().collect();
    sorted.then_some(Object { entries, ctx })
}

fn put_entry(out: &mut BytesMut, entry: &Entry) {
    let has_place = entry.tag != 0 || !entry.path.is_empty();
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    out.put_u8(
        flag(entry.expiry_ms != 0, ENTRY_EXPIRY)
            | flag(entry.rid != 0, ENTRY_RID)
            | flag(has_place, ENTRY_PLACE),
    );
    put_dot(out, &entry.dot);
    out.put_u64_le(entry.hlc.0);
    if entry.expiry_ms != 0 {
        out.put_u64_le(entry.expiry_ms);
    }
    if entry.rid != 0 {
        out.put_u64_le(entry.rid);
    }
    if has_place {
        out.put_u8(entry.tag);
        put_bytes(out, &entry.path);
    }
    put_bytes(out, &entry.payload);
}

fn take_entry(reader: &mut Reader) -> Option<Entry> {
    let flags = reader.u8()?;
    if flags & !(ENTRY_EXPIRY | ENTRY_RID | ENTRY_PLACE) != 0 {
        return None;
    }
    let dot = take_dot(reader)?;
    let hlc = Hlc(reader.u64()?);
    let mut entry = Entry::register(dot, hlc, bytes::Bytes::new());
    if flags & ENTRY_EXPIRY != 0 {
        entry.expiry_ms = reader.u64()?;
    }
    if flags & ENTRY_RID != 0 {
        entry.rid = reader.u64()?;
    }
    if flags & ENTRY_PLACE != 0 {
        entry.tag = reader.u8()?;
        entry.path = reader.bytes()?;
    }
    entry.payload = reader.bytes()?;
    Some(entry)
}

fn put_key(out: &mut BytesMut, key: &Key) {
    out.put_u64_le(key.token.0);
    put_varint(out, u64::from(key.bucket.0));
    put_bytes(out, &key.bytes);
}

/// The token is not recomputed: members trust each other, and the frame checksum covers it.
fn take_key(reader: &mut Reader) -> Option<Key> {
    let token = Token(reader.u64()?);
    let bucket = BucketId(u32::try_from(reader.varint()?).ok()?);
    Some(Key::at(token, bucket, reader.bytes()?))
}

fn put_dot(out: &mut BytesMut, dot: &Dot) {
    out.put_u64_le(dot.actor.0);
    put_varint(out, dot.seq);
}

/// Events are numbered from 1.
fn take_dot(reader: &mut Reader) -> Option<Dot> {
    let dot = Dot { actor: Actor(reader.u64()?), seq: reader.varint()? };
    (dot.seq > 0).then_some(dot)
}

fn take_partition(reader: &mut Reader) -> Option<PartitionId> {
    reader.u16().map(PartitionId)
}

fn number_of_level(level: Consistency) -> u8 {
    match level {
        Consistency::One => 0,
        Consistency::Sloppy => 1,
        Consistency::Quorum => 2,
        Consistency::Strict => 3,
        Consistency::All => 4,
        Consistency::Local => 5,
        Consistency::Each => 6,
        Consistency::Available => 7,
    }
}

fn level_of(number: u8) -> Option<Consistency> {
    Consistency::VARIANTS.iter().copied().find(|level| number_of_level(*level) == number)
}

fn put_refusal(out: &mut BytesMut, refusal: Option<Nack>) {
    out.put_u8(refusal.map_or(0, number_of));
    if let Some(Nack::Outranked(floor)) = refusal {
        out.put_u64_le(floor.0);
    }
}

fn number_of(nack: Nack) -> u8 {
    match nack {
        Nack::Overloaded => 1,
        Nack::DiskFull => 2,
        Nack::Rebuilding => 3,
        Nack::NotOwner => 4,
        Nack::Expired => 5,
        Nack::Stopping => 6,
        Nack::HintsFull => 7,
        Nack::AlreadyApplied => 8,
        Nack::Locked => 9,
        Nack::CorruptRecord => 10,
        Nack::Outranked(_) => 11,
        Nack::MemoryFull => 12,
    }
}

fn take_nack(number: u8, reader: &mut Reader) -> Option<Nack> {
    match number {
        1 => Some(Nack::Overloaded),
        2 => Some(Nack::DiskFull),
        3 => Some(Nack::Rebuilding),
        4 => Some(Nack::NotOwner),
        5 => Some(Nack::Expired),
        6 => Some(Nack::Stopping),
        7 => Some(Nack::HintsFull),
        8 => Some(Nack::AlreadyApplied),
        9 => Some(Nack::Locked),
        10 => Some(Nack::CorruptRecord),
        11 => Some(Nack::Outranked(Hlc(reader.u64()?))),
        12 => Some(Nack::MemoryFull),
        _ => None,
    }
}
