//! The encoding of RESP replies.

use std::iter;

use bytes::{Bytes, BytesMut};

use super::admin::clients::ClientsCall;
use super::admin::{cluster, config, describe, info, node, sentinel, slow_log};
use super::documents::replies as documents;
use super::modes::options::Enabling;
use super::pubsub::Confirmation;
use super::pubsub::broadcast::Sums;
use super::queued_info::QueuedInfo;
use super::writer::Writer;
use super::{Version, own, own_slots, search, transaction};
use crate::api::audience::{Audience, Dismissal};
use crate::api::collection::Kind;
use crate::api::search::Results;
use crate::api::{
    Consistency, Denial, Fault, Outcome, Port, Read, Rejection, Reply, RequestId, Session, Written,
};
use crate::hash::{BucketId, Key, Token};
use crate::limits::ANSWER_BYTES_MAX;
use crate::redis::commands::Command;
use crate::redis::notifications::EventFlags;
use crate::redis::{Value, rejection_line};
use crate::search::documents::aggregate::Aggregation;
use crate::wire::Facts;
use crate::wire::call::pages::Shown;
use crate::wire::call::removal::Removal;
use crate::wire::call::{self, Replies, Walked};
use crate::wire::shown::plain;

/// How one command is answered.
#[derive(Debug)]
pub(in crate::wire) struct Answer {
    pub(super) version: Version,
    pub(super) body: Body,
}

/// The kind of answer to encode.
#[derive(Debug)]
pub(super) enum Body {
    /// The whole error line.
    Error(String),
    Refusal(Box<Fault>),
    /// `+OK`, unless a shard returns an error.
    Done,
    Simple(&'static str),
    Bulk(Bytes),
    Null,
    Bulks(Vec<Bytes>),
    Number(i64),
    EmptyPage,
    Hello,
    Modules,
    Role,
    Sentinel(Box<sentinel::Question>),
    ClientId,
    Clients(Box<ClientsCall>),
    Tracking(Box<Enabling>),
    /// WAIT, which fails with fewer further copies than `required`. The decoder replaces it.
    Wait {
        required: i64,
    },
    WaitForFsync(super::wait::FsyncWait),
    /// The sections, and the connection's bucket.
    Info(Vec<Bytes>, BucketId),
    /// The patterns, and the connection's bucket.
    Settings(Vec<Bytes>, BucketId),
    SlowLog(slow_log::Action),
    /// CONFIG SET for keyspace notifications, with the denial if the user may not change them.
    KeyspaceEvents(EventFlags, Option<Box<Fault>>),
    Commands(Vec<Option<describe::Entry>>),
    Manual(Vec<describe::Entry>),
    Help(&'static Command),
    /// The number of keys that a DEL removed.
    Deleted,
    Value,
    Values,
    Size,
    Page,
    Keys,
    /// At most `count` keys, silently truncated.
    Some {
        count: usize,
    },
    /// The number of keys that a multi-page scan found.
    Counted,
    Siblings(Box<Key>),
    Written {
        is_degraded: bool,
    },
    /// The value that a write replaced, or whose expiry it changed.
    Previous,
    Explained,
    Verified,
    Searched {
        shows_cursor: bool,
    },
    /// The matches of FT.SEARCH.
    Rows {
        has_fields: bool,
        shows_scores: bool,
    },
    Aggregated {
        plan: Box<Aggregation>,
        has_cursor: bool,
    },
    IndexInfo,
    /// The names of the document indexes of this bucket.
    Indexes(BucketId),
    Removal(Box<Removal>),
    Conflicts,
    /// The outcome of an earlier write.
    Outcome,
    /// The connection switched to this bucket; an error if the bucket does not exist.
    InBucket(BucketId),
    /// The connection's consistency level, if it has chosen one, and its bucket.
    Consistency(Option<Consistency>, BucketId),
    /// The connection's session token at the time the answer is encoded.
    Session,
    Map(cluster::Map),
    /// 1 if the write took effect, else 0.
    Changed,
    /// `+OK`, or null if the condition of the write did not hold.
    DoneOrNull,
    /// The new value of a counter, or the new length of a value.
    Result,
    /// A page with only the keys of this type.
    PageOfKind(Kind),
    /// The first key that a scan found, or null.
    AnyKey,
    Flushed,
    Reset,
    Known(Box<Value>),
    /// The result of a transaction.
    Evaluated {
        /// Whether the decoder waits for it.
        resumes: bool,
    },
    /// The same for a MULTI block with INFO.
    WithInfo(Box<QueuedInfo>),
    /// `+OK` once the versions of these keys are known.
    Watched(Vec<Key>),
    Sums(Box<Sums>),
    Confirmations(Vec<Confirmation>),
}

impl Answer {
    /// Only the map of KV.PUT and KV.DEL has room for the mark.
    pub(in crate::wire) fn mark_degraded(&mut self) {
        if let Body::Written { is_degraded } = &mut self.body {
            *is_degraded = true;
        }
    }

    /// Whether it shows only what Redis does, so that the evaluator can stand in for its request.
    pub(in crate::wire) fn is_standard(&self) -> bool {
        use Body::{Changed, Deleted, Done, Evaluated, Result, Value};
        matches!(self.body, Evaluated { .. } | Value | Done | Result | Changed | Deleted)
    }

    /// Makes it show the result of the evaluator.
    pub(in crate::wire) fn expect_evaluated(&mut self) {
        if !matches!(self.body, Body::Evaluated { .. } | Body::WithInfo(_)) {
            self.body = Body::Evaluated { resumes: false };
        }
    }

    /// Its query on the connections of the node, if it has one.
    pub(in crate::wire) fn clients(&self) -> Option<&ClientsCall> {
        if let Body::Tracking(enabling) = &self.body {
            return enabling.target.as_ref();
        }
        if let Body::Clients(call) = &self.body { Some(call) } else { None }
    }

    pub(in crate::wire) fn clients_mut(&mut self) -> Option<&mut ClientsCall> {
        let body = &mut self.body;
        if let Body::Tracking(enabling) = body {
            return enabling.target.as_mut();
        }
        if let Body::Clients(call) = body { Some(call) } else { None }
    }

    /// Whether it belongs to a command that deletes the documents of an index.
    pub(in crate::wire) fn is_removal(&self) -> bool {
        matches!(self.body, Body::Removal(_))
    }

    pub(in crate::wire) fn removal_mut(&mut self) -> Option<&mut Removal> {
        if let Body::Removal(removal) = &mut self.body { Some(removal) } else { None }
    }

    /// The values that it shows whatever their type is.
    pub(in crate::wire) fn shown(&self) -> Option<Shown<'_>> {
        let keys = if let Body::Siblings(key) = &self.body {
            std::slice::from_ref(&**key)
        } else {
            matches!(self.body, Body::Conflicts).then_some(&[][..])?
        };
        Some(Shown { keys, has_losers: true, bytes_max: usize::MAX })
    }
}

/// Appends the answer.
pub(in crate::wire) fn encode(
    mut answer: Answer,
    mut replies: Replies,
    session: &mut Session,
    facts: &Facts<'_>,
    out: &mut BytesMut,
) {
    if let Body::Sentinel(question) = &answer.body {
        question.on_asked(&mut session.audience, facts);
    }
    if session.audience.dismissal == Some(Dismissal::WithoutReplies) {
        return;
    }
    if session.audience.port == Some(Port::RedisCluster) {
        own_slots::narrow(&mut answer.body, &mut replies, facts);
    }
    let start = out.len();
    let mut writer = Writer { out, version: answer.version };
    match replies {
        Replies::None if matches!(answer.body, Body::Session) => {
            let token = session.witnessed.as_ref().map(|witnessed| witnessed.encode());
            own::put_token(&mut writer, &token.unwrap_or_default());
        }
        Replies::None => immediate(&mut writer, answer.body, session.audience, facts),
        Replies::One(reply) => one(&mut writer, answer.body, &reply, session, facts),
        Replies::Many(replies) => many(&mut writer, answer.body, &replies),
        Replies::Evaluated(value) if let Body::WithInfo(info) = &answer.body => {
            info.put(&mut writer, &value, facts);
        }
        Replies::Evaluated(value) => writer.value(&value),
        Replies::Walked(walked) => keys(&mut writer, &answer.body, &walked),
    }
    if let Some([b'-', error @ ..]) = out.get(start..) {
        sentinel::on_error(error, session, facts);
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "`one` and `many` take the other half")]
fn immediate(writer: &mut Writer<'_>, body: Body, audience: Audience, facts: &Facts<'_>) {
    match body {
        Body::Error(text) => writer.error(&text),
        Body::Refusal(fault) => put_fault(writer, &fault),
        Body::Done => writer.simple("OK"),
        Body::Simple(text) => writer.simple(text),
        Body::Bulk(bytes) => writer.bulk(&bytes),
        Body::Null => writer.null(),
        Body::Bulks(bulks) => {
            writer.array(bulks.len());
            for bulk in &bulks {
                writer.bulk(bulk);
            }
        }
        Body::Number(number) => writer.signed(number),
        Body::EmptyPage => put_page(writer, Token(0), iter::empty()),
        Body::Hello => node::put_hello(writer, audience.mode(), facts),
        Body::Role => writer.value(&sentinel::role(audience, facts)),
        Body::Sentinel(question) => writer.value(&question.answer(audience, facts)),
        Body::ClientId => writer.number(facts.connection),
        Body::Clients(call) => call.put(writer),
        Body::Info(sections, bucket) => {
            info::put_info(writer, (&sections, bucket), &[], audience, facts);
        }
        Body::WaitForFsync(wait) => writer.value(&wait.reply(facts.config.durability)),
        Body::Reset => writer.simple("RESET"),
        Body::Known(value) => writer.value(&value),
        Body::Confirmations(all) => all.iter().for_each(|confirmation| confirmation.put(writer)),
        Body::Settings(patterns, bucket) => node::put_settings(writer, &patterns, bucket, facts),
        Body::KeyspaceEvents(it, Some(denial)) => config::put_unchanged(writer, it, &denial, facts),
        Body::SlowLog(action) => writer.value(&action.run(&facts.gauges.slow_log)),
        Body::Commands(commands) => describe::put_commands(writer, &commands),
        Body::Manual(commands) => describe::put_manual(writer, &commands),
        Body::Modules => node::put_modules(writer),
        Body::Indexes(bucket) => documents::put_names(writer, bucket, facts),
        Body::Help(command) => writer.value(&command.help()),
        Body::Map(map) => cluster::put(writer, map, audience.port, facts),
        Body::Consistency(level, bucket) => {
            writer.bulk(level.unwrap_or_else(|| facts.default_level(bucket)).name().as_bytes());
        }
        Body::InBucket(bucket) => {
            let layout = facts.view.layout.as_ref();
            if layout.is_none_or(|layout| layout.buckets.exists(bucket)) {
                writer.simple("OK");
            } else {
                put_fault(writer, &Fault::NoBucket);
            }
        }
        _ => unreachable!("the other commands ask a shard, or are answered before"),
    }
}

fn one(
    writer: &mut Writer<'_>,
    body: Body,
    reply: &Reply,
    session: &mut Session,
    facts: &Facts<'_>,
) {
    match (body, reply) {
        // Clients send INFO when they connect, so it does without the counts rather than fail.
        (Body::Info(sections, bucket), _) => {
            let counts = reply.sums();
            info::put_info(writer, (&sections, bucket), &counts, session.audience, facts);
        }
        (Body::WithInfo(info), Reply::Evaluated { result, .. }) => {
            info.put(writer, &result.value, facts);
        }
        (Body::Evaluated { .. } | Body::WithInfo(_), _) => {
            transaction::put_evaluated(writer, reply);
        }
        (Body::Sums(sums), _) => sums.put(writer, reply),
        (Body::Tracking(enabling), _) => enabling.put(writer, reply),
        (Body::KeyspaceEvents(it, _), Reply::Fault(fault))
            if !matches!(fault, Fault::OutcomeUnknown { .. }) =>
        {
            config::put_unchanged(writer, it, fault, facts);
        }
        (_, Reply::Fault(fault)) => put_fault(writer, fault),
        (Body::Value, Reply::Read(read)) if is_collection(read) => {
            put_fault(writer, &Rejection::WrongType.into());
        }
        (Body::Deleted, Reply::BatchWritten { count, .. }) => writer.number((*count).into()),
        (Body::Value, Reply::Read(read)) => put_value(writer, read),
        (Body::Done, Reply::Written(_) | Reply::BatchWritten { .. })
        | (_, Reply::Defined { .. })
        | (Body::DoneOrNull, Reply::Written(_)) => writer.simple("OK"),
        (Body::Size, Reply::Count(count)) => writer.number(*count),
        (Body::Page, Reply::Page(page)) => {
            put_page(writer, page.next, page.items.iter().map(|(key, _)| key));
        }
        (Body::PageOfKind(wanted), Reply::Page(page)) => {
            let fits =
                |(_, read): &&(Key, Option<Read>)| read.as_ref().and_then(kind) == Some(wanted);
            let keys: Vec<&Key> = page.items.iter().filter(fits).map(|(key, _)| key).collect();
            put_page(writer, page.next, keys.into_iter());
        }
        (Body::Siblings(_), Reply::Read(read)) => own::put_siblings(writer, read),
        (Body::Written { is_degraded }, Reply::Written(written)) => {
            own::put_written(writer, written, is_degraded);
        }
        (
            Body::Previous,
            Reply::Written(Written { previous: shown, .. }) | Reply::Unchanged { shown, .. },
        ) => match shown {
            Some(value) => writer.bulk(value),
            None => writer.null(),
        },
        (Body::DoneOrNull, Reply::Unchanged { .. }) => writer.null(),
        (Body::Result, Reply::Written(written)) => match crate::wire::check::result(written) {
            Some(number) => writer.signed(number),
            None => writer.null(),
        },
        (Body::Changed, Reply::Written(_)) => writer.signed(1),
        (Body::Changed, Reply::Unchanged { .. }) => writer.signed(0),
        (Body::Explained, Reply::Explained(explained)) => {
            own::put_explained(writer, explained, call::Contents::default());
        }
        (Body::Searched { shows_cursor }, Reply::Searched(searched)) => {
            search::put(writer, searched, shows_cursor);
        }
        (body, Reply::Searched(searched)) if let Results::Documents(found) = &searched.results => {
            documents::put(writer, &body, (searched, found), facts);
        }
        (Body::Verified, Reply::Verified(verified)) => own::put_verified(writer, verified),
        (Body::Outcome, Reply::Outcome(settled)) => writer.bulk(settled.known.name().as_bytes()),
        (Body::Conflicts, Reply::Conflicts(conflicts)) => own::put_conflicts(writer, conflicts),
        (body, reply) => unreachable!("{body:?} is not answered by {reply:?}"),
    }
}

/// The type of the value that was read; `None` if there is none.
fn kind(read: &Read) -> Option<Kind> {
    read.siblings.first().map(Kind::of)
}

fn is_collection(read: &Read) -> bool {
    kind(read).is_some_and(|kind| kind != Kind::String)
}

fn put_value(writer: &mut Writer<'_>, read: &Read) {
    match plain(read).filter(|_| !is_collection(read)) {
        Some(value) => writer.bulk(&value),
        None => writer.null(),
    }
}

fn many(writer: &mut Writer<'_>, body: Body, replies: &[Reply]) {
    if let Some((explained, contents)) = call::explanation(replies) {
        return own::put_explained(writer, explained, contents);
    }
    let hits = replies.iter().filter(|it| matches!(it, Reply::Written(it) if it.existed)).count();
    let faults = replies
        .iter()
        .filter_map(|reply| if let Reply::Fault(fault) = reply { Some(fault) } else { None });
    // A refusal promises that nothing was applied, so it must not hide the fate of another key.
    let is_refusal = |fault: &Fault| !matches!(fault, Fault::OutcomeUnknown { .. });
    let fault = faults.min_by_key(|&fault| is_refusal(fault));
    match (body, fault) {
        (Body::Deleted, Some(fault)) if replies.len() > 1 => {
            let line = if hits > 0 && is_refusal(fault) {
                format!("UNKNOWN the command was applied in part; for one of its keys, {fault}")
            } else {
                error_line(fault)
            };
            let asked = replies.len();
            writer.error(&format!("{line}; {hits} of the {asked} keys were deleted"));
        }
        (_, Some(fault)) => put_fault(writer, fault),
        (Body::Deleted, None) => {
            writer.number(crate::wire::check::length(hits));
        }
        (Body::Values, None) => {
            writer.array(replies.len());
            for reply in replies {
                let Reply::Read(read) = reply else { unreachable!("a key was read") };
                put_value(writer, read);
            }
        }
        (Body::Watched(_), None) => writer.simple("OK"),
        (body, None) => unreachable!("{body:?} asks once"),
    }
}

/// Writes the result of a multi-page scan.
fn keys(writer: &mut Writer<'_>, body: &Body, walked: &Walked) {
    match (body, &walked.fault) {
        (Body::Flushed, Some(fault)) if walked.count > 0 || fault.outcome() != Outcome::Refused => {
            let (line, count) = (error_line(fault), walked.count);
            return writer.error(&format!("{line}; {count} keys were deleted; repeat the command"));
        }
        (_, Some(fault)) => return put_fault(writer, fault),
        (Body::Flushed, None) => return writer.simple("OK"),
        (Body::AnyKey, None) => {
            let name = walked.items.iter().next().map(Bytes::copy_from_slice);
            return writer.value(&Value::optional(name.as_ref()));
        }
        _ => {}
    }
    if matches!(body, Body::Counted) {
        return writer.number(walked.count);
    }
    let mut shown = walked.items.len();
    if let Body::Some { count } = body {
        shown = shown.min(*count);
    } else if walked.next != Token(0) {
        // A truncated array would be mistaken for the complete list.
        return writer.error(&format!(
            "ERR the keys would take more than {ANSWER_BYTES_MAX} bytes; use SCAN instead"
        ));
    }
    writer.array(shown);
    for name in walked.items.iter().take(shown) {
        writer.bulk(name);
    }
}

fn put_page<'k>(
    writer: &mut Writer<'_>,
    next: Token,
    keys: impl ExactSizeIterator<Item = &'k Key>,
) {
    writer.array(2);
    writer.bulk(next.cursor().to_string().as_bytes());
    writer.array(keys.len());
    for key in keys {
        writer.bulk(&key.bytes);
    }
}

pub(super) fn put_fault(writer: &mut Writer<'_>, fault: &Fault) {
    writer.error(&error_line(fault));
}

/// The error line for a fault: an upper-case prefix, then the description.
pub(super) fn error_line(fault: &Fault) -> String {
    match fault {
        Fault::OutcomeUnknown { request_id: RequestId(0), .. } => format!("UNKNOWN {fault}"),
        Fault::OutcomeUnknown { request_id, .. } => {
            let line = format!("UNKNOWN request id {request_id}: {fault}");
            line.replace(&format!(" (request id {request_id})"), "")
        }
        Fault::Overloaded { .. } => format!("OVERLOADED {fault}"),
        Fault::Unavailable { .. }
        | Fault::KeyInUse
        | Fault::DiskStalled { .. }
        | Fault::Stale { .. }
        | Fault::NoCluster { .. }
        | Fault::ShuttingDown => {
            format!("UNAVAILABLE {fault}")
        }
        Fault::Rejected(rejection) => rejection_line(rejection),
        Fault::OutOfMemory => format!("OOM {fault}"),
        Fault::Denied(denial) => denial_line(denial),
        Fault::BadRequest { .. }
        | Fault::NotSupported { .. }
        | Fault::KeyTooLarge { .. }
        | Fault::ValueTooLarge { .. }
        | Fault::BatchTooLarge { .. }
        | Fault::DuplicateKey { .. }
        | Fault::NotOneGroup
        | Fault::BadContext { .. }
        | Fault::BadSession { .. }
        | Fault::BadLevel { .. }
        | Fault::BadCursor { .. }
        | Fault::RequestIdReused { .. }
        | Fault::RequestIdRefused { .. }
        | Fault::DiskFull
        | Fault::Damaged { .. }
        | Fault::TooManySiblings { .. }
        | Fault::NoBucket
        | Fault::BadBucket { .. }
        | Fault::TimedOut => format!("ERR {fault}"),
    }
}

/// The error line for an access denial, with the prefix that Redis clients recognise.
fn denial_line(denial: &Denial) -> String {
    match denial {
        Denial::NotAuthenticated => format!("NOAUTH {denial}"),
        Denial::WrongToken => {
            format!("WRONGPASS invalid username-password pair or user is disabled: {denial}")
        }
        Denial::NotPermitted { .. } => format!("NOPERM {denial}"),
        Denial::TooManyFailures { .. } | Denial::NoTokens => format!("ERR {denial}"),
    }
}
