//! The encoding of the messages in a bundle: a partition, a kind, and fields (`fields.rs`).
//!
//! The messages of an ordinary write have kinds of their own, and all others use postcard. The keys
//! of an entry travel with their fingerprints, so the receiver does not hash them again.

use std::ops::Range;
use std::sync::Arc;

use super::fields::{Decoder, Encoder, Field, PackerExt};
use crate::api::transaction::{Statement, Transaction};
use crate::api::{Command, Reply, RequestId, Written};
use crate::causality::{Actor, Dot, Entry, Object, VersionVector};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::shard::message::{CallId, ReplicaItem};
use crate::shard::{
    Abridged, Append, Basis, Body, Done, EntryId, Envelope, FollowerProgress, Head, Job, KeyBasis,
    KeyRead, LogEntry, Phase, Resource, RetryName, Stamp, Task, VoterStatus, Window, pack,
};
use crate::time::Hlc;

const OTHER: u8 = 0;
const SUBMIT: u8 = 1;
const WRITTEN: u8 = 2;
const EVALUATED: u8 = 3;
/// An `Append` or an `Offer`.
const APPEND: u8 = 4;
/// The `FollowerProgress` of a voter that lacks no writes.
const VOTE: u8 = 5;
const DECIDED: u8 = 6;
const GUARDED: u8 = 7;

/// The usual size of a message, and of an item of an entry, without keys and values.
const MESSAGE_BYTES: usize = 96;
const ITEM_BYTES: usize = 128;

/// The space to reserve for a message. Replies and rare messages may be much longer.
pub(super) fn estimated_bytes(envelope: &Envelope) -> usize {
    let payload = if let Body::Append(append)
    | Body::Offer(append, _)
    | Body::Guarded(_, Abridged { append, .. }) = &envelope.body
    {
        append.entry.as_ref().map(|entry| entry.bytes() + ITEM_BYTES * entry.items.len())
    } else if let Body::Submit { job, .. } | Body::Resubmit { job, .. } = &envelope.body {
        job.task.command().map(Command::bytes)
    } else {
        None
    };
    MESSAGE_BYTES + payload.unwrap_or(0)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "postcard encodes every message")]
pub(super) fn put(envelope: &Envelope, out: &mut Encoder) {
    out.put(&envelope.partition);
    match &envelope.body {
        Body::Submit { call, left_ms, avoid, job } => {
            let Job { task, id, is_retry, previous, has_session, names_origins, copies } = &**job;
            out.put(&SUBMIT).put(call).put(left_ms).put(avoid);
            put_task(task, out);
            let flags = u8::from(*has_session) | u8::from(*names_origins) << 1;
            out.put(id).put(is_retry).put(previous).put(&flags).put(&u8::from(*copies));
        }
        Body::Done { call, result: Done::Reply(reply) } if let Reply::Written(it) = &**reply => {
            out.put(&WRITTEN).put(call).put(it);
        }
        Body::Done { call, result: Done::Reply(reply) }
            if let Reply::Evaluated { result, written } = &**reply =>
        {
            out.put(&EVALUATED).put(call).put(written).postcard(result);
        }
        Body::Append(append) if append.lags.is_none() => put_append(append, None, out.put(&APPEND)),
        Body::Offer(append, basis) if append.lags.is_none() => {
            put_append(append, Some(basis), out.put(&APPEND));
        }
        Body::Guarded(number, it) if it.append.lags.is_none() && it.omitted.is_empty() => {
            put_append(&it.append, it.basis.as_deref(), out.put(&GUARDED).put(number));
        }
        Body::Progress(FollowerProgress {
            ballot,
            serial,
            status: VoterStatus::Voter,
            accepted,
            applied,
            full,
            clock: None,
            objects,
        }) => {
            out.put(&VOTE).put(ballot).put(serial).put(accepted).put(applied);
            out.put(full).put(objects);
        }
        Body::Decided(id) => {
            out.put(&DECIDED).put(id);
        }
        other => out.put(&OTHER).postcard(other),
    }
}

/// The result is valid only if the decoder has not failed.
pub(super) fn take(input: &mut Decoder<'_>) -> Option<Box<Envelope>> {
    let (partition, kind) = input.take();
    let done = |call, reply| {
        Envelope::boxed(partition, Body::Done { call, result: Done::Reply(Box::new(reply)) })
    };
    Some(match kind {
        SUBMIT => {
            let (call, left_ms, avoid) = (input.take(), input.take(), input.take());
            let task = take_task(input)?;
            let (id, is_retry, previous) = (input.take(), input.take(), input.take());
            let flags = Some(input.take::<u8>()).filter(|&flags| flags < 4)?;
            let (has_session, names_origins) = (flags & 1 != 0, flags & 2 != 0);
            let copies = input.take::<u8>().into();
            let job = Job { task, id, is_retry, previous, has_session, names_origins, copies };
            let job = Box::new(job);
            Envelope::boxed(partition, Body::Submit { call, left_ms, avoid, job })
        }
        WRITTEN => done(input.take(), Reply::Written(input.take())),
        EVALUATED => done(
            input.take(),
            Reply::Evaluated { written: input.take(), result: input.postcard()? },
        ),
        APPEND | GUARDED => {
            let guard = (kind == GUARDED).then(|| input.take());
            let (basis, append) = input.section(|input| (input.take(), take_append(input)));
            let body = match (guard, basis) {
                (Some(number), basis) => {
                    Body::Guarded(number, Abridged { append, basis, omitted: Vec::new() })
                }
                (None, Some(basis)) => Body::Offer(append, basis),
                (None, None) => Body::Append(append),
            };
            Envelope::boxed(partition, body)
        }
        VOTE => {
            let progress = FollowerProgress {
                ballot: input.take(),
                serial: input.take(),
                status: VoterStatus::Voter,
                accepted: input.take(),
                applied: input.take(),
                full: input.take(),
                clock: None,
                objects: input.take(),
            };
            Envelope::boxed(partition, Body::Progress(progress))
        }
        DECIDED => Envelope::boxed(partition, Body::Decided(input.take())),
        OTHER => Envelope::boxed(partition, input.postcard()?),
        _ => return None,
    })
}

/// A flag, and then either an ordinary transaction or any task in postcard.
fn put_task(task: &Task, out: &mut Encoder) {
    let Task::Run(Command::Transaction(
        it @ Transaction {
            scope: None, receivers: None, relocation: None, is_traced: false, ..
        },
    )) = task
    else {
        return out.put(&false).postcard(task);
    };
    out.put(&true).postcard(&(it.bucket, it.impact));
    out.put(&it.statements).put(&it.keys).put(&it.watched).put(&it.is_block);
    out.put(&it.has_publish).put(&it.orders_messages).put(&it.has_script).put(&it.value_bytes_max);
}

fn take_task(input: &mut Decoder<'_>) -> Option<Task> {
    if !input.take::<bool>() {
        return input.postcard();
    }
    let (bucket, impact) = input.postcard()?;
    Some(Task::Run(Command::Transaction(Transaction {
        bucket,
        impact,
        statements: input.take(),
        keys: input.take(),
        watched: input.take(),
        is_block: input.take(),
        has_publish: input.take(),
        orders_messages: input.take(),
        has_script: input.take(),
        value_bytes_max: input.take(),
        scope: None,
        wait: None,
        needs_listing: false,
        requests: Box::default(),
        is_traced: false,
        receivers: None,
        relocation: None,
        listing: None,
    })))
}

fn put_append(append: &Append, basis: Option<&Basis>, out: &mut Encoder) {
    out.section(|out| {
        out.put(&basis.is_some());
        if let Some(basis) = basis {
            out.put(basis);
        }
        out.put(&append.head).put(&append.ballot).put(&append.serial).put(&append.phase);
        out.put(&append.entry.is_some());
        if let Some(LogEntry { head, items, adds }) = append.entry.as_deref() {
            debug_assert_eq!(*head, append.head, "a broadcast carries the entry that it names");
            out.put(items).put(adds);
        }
        out.put(&append.must_accept).put(&append.readmitted).put(&append.is_handed_over);
        out.put(&append.read);
    });
}

fn take_append(input: &mut Decoder<'_>) -> Box<Append> {
    let head = input.take();
    Box::new(Append {
        head,
        ballot: input.take(),
        serial: input.take(),
        phase: input.take(),
        entry: input
            .take::<bool>()
            .then(|| Arc::new(LogEntry { head, items: input.take(), adds: input.take() })),
        must_accept: input.take(),
        readmitted: input.take(),
        is_handed_over: input.take(),
        read: input.take(),
        lags: None,
    })
}

/// Encodes each structure as its fields, in the given order.
macro_rules! structures {
    ($($name:ident { $($field:ident),+ })+) => {$(
        impl Field for $name {
            #[inline]
            fn put(&self, out: &mut Encoder) {
                $(out.put(&self.$field);)+
            }

            #[inline(always)]
            fn take(input: &mut Decoder<'_>) -> Self {
                Self { $($field: input.take()),+ }
            }
        }
    )+};
}

/// The place of a word in a statement.
type WordRange = Range<usize>;

structures! {
    WordRange { start, end }
    Statement { frame, marks, script }
    Dot { actor, seq }
    EntryId { ballot, index }
    Object { entries, ctx }
    Stamp { id, at_ms, dot, fingerprint, existed, in_logged_batch }
    ReplicaItem { key, object, dots, stamp }
    KeyBasis { key, dots, ctx, is_written }
    Basis { serial, keys }
    KeyRead { key, known, retries }
    RetryName { id, marker }
    Written { dot, existed, context, acks_home, acks_fallback, siblings, previous }
}

/// Encodes numbers that are seldom small in their full width.
macro_rules! wide_numbers {
    ($($name:ident($number:ty)),+) => {$(
        impl Field for $name {
            #[inline]
            fn put(&self, out: &mut Encoder) {
                out.array(self.0.to_le_bytes());
            }

            #[inline(always)]
            fn take(input: &mut Decoder<'_>) -> Self {
                Self(<$number>::from_le_bytes(input.array()))
            }
        }
    )+};
}

wide_numbers!(PartitionId(u16), Token(u64), Actor(u64), Hlc(u64), CallId(u64), RequestId(u128));

impl Field for Head {
    fn put(&self, out: &mut Encoder) {
        let Self { id, parent, before, last, window } = self;
        out.put(id).put(parent);
        pack::<80>(&mut out.bytes, |out| {
            out.u64(before.actor.0).number(before.seq).u64(last.actor.0).number(last.seq);
            out.number(window.oldest).number(window.next);
            out.number(window.forgotten_ms).number(window.newest_ms);
        });
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        Self {
            id: input.take(),
            parent: input.take(),
            before: input.take(),
            last: input.take(),
            window: Window {
                oldest: input.take(),
                next: input.take(),
                forgotten_ms: input.take(),
                newest_ms: input.take(),
            },
        }
    }
}

impl Field for Entry {
    #[inline]
    fn put(&self, out: &mut Encoder) {
        let Self { dot, hlc, expiry_ms, rid, tag, path, payload } = self;
        pack::<64>(&mut out.bytes, |out| {
            out.u64(dot.actor.0).number(dot.seq).u64(hlc.0).number(*expiry_ms);
            out.number(*rid).byte(*tag).length_of(path);
        });
        out.raw(path);
        out.put(payload);
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        Self {
            dot: input.take(),
            hlc: input.take(),
            expiry_ms: input.take(),
            rid: input.take(),
            tag: input.take(),
            path: input.take(),
            payload: input.take(),
        }
    }
}

impl Field for Key {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        pack::<32>(&mut out.bytes, |out| {
            out.u64(self.token.0).number(self.bucket.0.into()).length_of(&self.bytes);
        });
        out.raw(&self.bytes);
        out.array(self.mark.to_le_bytes());
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        let (token, bucket, bytes) = (input.take(), BucketId(input.take()), input.take());
        let mark = u64::from_le_bytes(input.array());
        input.require(mark.trailing_zeros() >= 2);
        Self { token, bucket, bytes, mark }
    }
}

impl Field for VersionVector {
    #[inline(always)]
    fn put(&self, out: &mut Encoder) {
        out.put(&self.len());
        for (actor, seq) in self.iter() {
            out.put(&Dot { actor, seq });
        }
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        let (mut count, mut vector) = (input.take(), Self::new());
        while input.has_next(&mut count) {
            vector.raise_to(input.take());
        }
        vector
    }
}

impl Field for Resource {
    fn put(&self, out: &mut Encoder) {
        out.put(&(*self == Self::Memory));
    }

    fn take(input: &mut Decoder<'_>) -> Self {
        if input.take() { Self::Memory } else { Self::Disk }
    }
}

impl Field for Phase {
    fn put(&self, out: &mut Encoder) {
        out.put(&match self {
            Self::Establishing => 0_u8,
            Self::Proposed => 1,
            Self::Decided => 2,
        });
    }

    #[inline(always)]
    fn take(input: &mut Decoder<'_>) -> Self {
        let phases = [Self::Establishing, Self::Proposed, Self::Decided];
        let phase = phases.get(usize::from(input.take::<u8>())).copied();
        input.require(phase.is_some());
        phase.unwrap_or(Self::Establishing)
    }
}
