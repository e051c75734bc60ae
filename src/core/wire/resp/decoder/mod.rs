//! The incremental RESP decoder: splits a byte stream into commands.
//!
//! Progress on an incomplete command is kept as offsets into the connection's buffer, so each byte
//! is scanned once, however slowly it arrives. A command that exceeds a limit is discarded as it
//! arrives and then answered with an error, and the connection stays usable.

pub(super) mod direct;
pub(super) mod inline;
pub(super) mod split;

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};

use super::answer::Body;
use super::plan::Planner;
use super::writer::Writer;
use super::{Answer, ClientInfo, Version, protocol_error, pubsub};
use crate::api::{Consistency, Fault, Port, Session};
use crate::cluster::Layout;
use crate::hash::BucketId;
use crate::limits::{
    INLINE_BYTES_MAX, RESP_ARRAY_MAX, RESP_BULK_BYTES_MAX, RESP_NAMES_BYTES_MAX,
    TRANSACTION_BYTES_MAX, UNAUTHENTICATED_ARGUMENTS_MAX, UNAUTHENTICATED_BYTES_MAX,
};
use crate::redis::pubsub::{Change, Delivery, Topic};
use crate::redis::rdb::dump;
use crate::redis::{Arguments, commands};
use crate::time::Mono;
use crate::wire::allowance::Allowance;
use crate::wire::call::{Call, Replies};
use crate::wire::diagnostics::monitor::Monitored;
use crate::wire::{Facts, check, sniff};

/// Longest line that announces a length: a sign, 20 digits, and some zeros in front.
const LENGTH_LINE_BYTES_MAX: usize = 64;
/// The length of the CRLF after an argument.
const LINE_END_BYTES: usize = 2;
/// Arguments for which a connection keeps room between commands.
const MARKS_KEPT: usize = 256;
/// The memory of an argument besides its bytes: its mark here, and another in its statement.
const ARGUMENT_BYTES: usize = 2 * size_of::<Range<usize>>();

/// The reading half of a connection that speaks RESP.
#[derive(Debug)]
pub(in crate::wire) struct Decoder {
    value_bytes_max: usize,
    expects: Expects,
    /// Bytes at the start of the buffer that are parsed, or searched for a line end.
    position: usize,
    /// The byte ranges of the current command's arguments.
    marks: Vec<Range<usize>>,
    /// The total size of the current command's arguments.
    command_bytes: usize,
    /// The error for the current command, whose bytes are discarded as they arrive.
    refused: Option<Fault>,
    pub(super) planner: Planner,
    /// The client is not authenticated yet, so tight size limits apply.
    is_stranger: bool,
}

/// The parser state: what the next byte belongs to.
#[derive(Clone, Copy, Debug)]
enum Expects {
    Command,
    /// The length of the next argument; `missing` arguments remain, including this one.
    Length {
        missing: usize,
    },
    /// The bytes of an argument and its CRLF.
    Body {
        missing: usize,
        length: usize,
    },
    /// An argument of a refused command, with `left` bytes still to discard.
    Skip {
        missing: usize,
        left: usize,
    },
    /// Nothing: framing is lost or the connection is closing.
    Nothing,
}

/// One step of parsing.
enum Step {
    /// More bytes are needed.
    Starved,
    /// Progress was made; continue.
    Advanced,
    /// The command is complete, and ends at `position`.
    Complete,
    /// An inline command is complete; its length includes the line end.
    Inline { line_bytes: usize },
    /// A protocol error: framing is lost.
    Broken(&'static str),
}

impl Decoder {
    pub(in crate::wire) fn new(value_bytes_max: usize) -> Self {
        Self {
            value_bytes_max,
            expects: Expects::Command,
            position: 0,
            marks: Vec::new(),
            command_bytes: 0,
            refused: None,
            planner: Planner::new(value_bytes_max),
            is_stranger: false,
        }
    }

    /// Whether a command was begun and its rest is awaited.
    pub(in crate::wire) fn is_inside(&self) -> bool {
        match self.expects {
            Expects::Command | Expects::Nothing => false,
            Expects::Length { .. } | Expects::Body { .. } | Expects::Skip { .. } => true,
        }
    }

    /// A lower bound on the further bytes needed for progress, given `buffered` bytes.
    pub(in crate::wire) fn awaited_bytes(&self, buffered: usize) -> usize {
        let awaited = match self.expects {
            Expects::Body { length, .. } => {
                (self.position + length + LINE_END_BYTES).saturating_sub(buffered)
            }
            Expects::Skip { left, .. } => left,
            Expects::Command | Expects::Length { .. } | Expects::Nothing => 1,
        };
        awaited.max(1)
    }

    pub(in crate::wire) fn next(
        &mut self,
        now: Mono,
        buffer: &mut BytesMut,
        session: &mut Session,
        allowance: &Allowance,
    ) -> Option<Call> {
        if self.is_paused() {
            return None;
        }
        if self.planner.allowance != *allowance {
            self.planner.allowance = allowance.clone();
        }
        self.is_stranger = !session.access.is_authenticated();
        if let Some(length) = self.whole(buffer) {
            let frame = buffer.split_to(length).freeze();
            return Some(self.finish(&frame, session, now));
        }
        loop {
            match self.step(buffer) {
                Step::Starved => return None,
                Step::Advanced => {}
                Step::Complete => {
                    let frame = buffer.split_to(self.position).freeze();
                    return Some(self.finish(&frame, session, now));
                }
                Step::Inline { line_bytes } => {
                    let line = buffer.split_to(line_bytes).freeze();
                    self.position = 0;
                    if sniff::is_http(&line) {
                        self.expects = Expects::Nothing;
                        return Some(Call::close_silently());
                    }
                    let Some(text) = inline::words(&line, &mut self.marks) else {
                        return Some(self.broken("unbalanced quotes in request"));
                    };
                    if !self.marks.is_empty() {
                        return Some(self.finish(&text.freeze(), session, now));
                    }
                }
                Step::Broken(text) => return Some(self.broken(text)),
            }
        }
    }

    /// Fast path: marks the next command's arguments and returns its length, if it is fully
    /// buffered and every length has at most three digits. Nearly all commands qualify; the rest
    /// are parsed incrementally.
    fn whole(&mut self, buffer: &[u8]) -> Option<usize> {
        if self.is_stranger || !matches!(self.expects, Expects::Command) {
            return None;
        }
        let length = mark_all(buffer, &mut self.marks);
        if length.is_none() {
            self.marks.clear();
        }
        length
    }

    fn finish(&mut self, frame: &Bytes, session: &mut Session, now: Mono) -> Call {
        let bucket = session.placed(session.bucket);
        let arguments = Arguments { frame, marks: &self.marks, bucket };
        let call = match self.refused.take() {
            Some(fault) => {
                self.planner.transactions.on_refusal();
                let call = self.planner.refuse(fault);
                self.planner.note(&call, None, session, now);
                call
            }
            None => self.planner.plan(arguments, session, now),
        };
        self.expects = if call.closes() { Expects::Nothing } else { Expects::Command };
        self.position = 0;
        self.command_bytes = 0;
        self.marks.clear();
        self.marks.shrink_to(MARKS_KEPT);
        call
    }

    /// Whether it decodes nothing more until an earlier call is answered.
    pub(in crate::wire) fn is_paused(&self) -> bool {
        self.planner.transactions.is_paused()
    }

    /// The memory of an open transaction, and of the arguments of an incomplete command.
    pub(in crate::wire) fn queued_bytes(&self) -> usize {
        self.planner.transactions.queued_bytes() + size_of_val(self.marks.as_slice())
    }

    /// Its own size, and the room that it keeps for arguments.
    pub(in crate::wire) fn idle_bytes(&self) -> usize {
        size_of::<Self>() + (self.marks.capacity() - self.marks.len()) * size_of::<Range<usize>>()
    }

    /// Updates the state of the connection from an answer that is about to be encoded.
    pub(in crate::wire) fn on_answer(
        &mut self,
        (answer, consistency): (&mut Answer, (Option<Consistency>, BucketId)),
        replies: &Replies,
        layout: Option<&Layout>,
    ) {
        if let Body::Wait { required } = answer.body {
            answer.body = self.planner.copies.report(required, consistency, layout);
        } else if let Body::WaitForFsync(wait) = &mut answer.body {
            wait.others = self.planner.copies.take_others(consistency, layout);
        } else if let Some(layout) = layout {
            self.planner.copies.on_replies(replies, consistency, layout);
        }
        self.planner.transactions.on_answer(&answer.body, replies);
        self.planner.subscriptions.on_answer(&answer.body);
    }

    pub(in crate::wire) fn set_monitored(&mut self, is_monitored: bool) {
        self.planner.is_monitored = is_monitored;
    }

    /// What monitors are to see of the last command.
    pub(in crate::wire) fn take_monitored(&mut self) -> Option<Monitored> {
        self.planner.monitored.take().map(|monitored| *monitored)
    }

    /// The name that the client has given itself; empty if none.
    pub(in crate::wire) fn client_name(&self) -> &Bytes {
        &self.planner.client.name
    }

    pub(in crate::wire) fn is_listening(&self) -> bool {
        self.planner.subscriptions.counts() != (0, 0, 0)
            || self.planner.modes.as_ref().is_some_and(|modes| modes.is_listening())
    }

    /// Adds what only a RESP connection has to its line of CLIENT LIST.
    pub(in crate::wire) fn describe(&self, info: &mut ClientInfo) {
        info.settings = self.planner.client.clone();
        (info.channels, info.patterns, info.shard_channels) = self.planner.subscriptions.counts();
        info.queued = self.planner.transactions.queued();
        if let Some(modes) = &self.planner.modes {
            modes.describe(info);
        }
        info.command = info.command.map(|(name, _)| (name, self.planner.subcommand));
    }

    /// Appends `MOVED` if that is to replace the answer, and returns whether it did.
    pub(in crate::wire) fn redirect(
        &mut self,
        (answer, slot): (&Answer, Option<u16>),
        replies: &Replies,
        (facts, port): (&Facts<'_>, Option<Port>),
        out: &mut BytesMut,
    ) -> bool {
        let moved = self.planner.redirects.moved(slot, replies, facts, port);
        moved.map(|line| Writer { out, version: answer.version }.error(&line)).is_some()
    }

    #[inline]
    pub(in crate::wire) fn has_new_subscription(&self) -> bool {
        self.planner.subscriptions.has_new()
    }

    pub(in crate::wire) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.planner.subscriptions.topics.iter()
    }

    pub(in crate::wire) fn take_subscription_changes(&mut self) -> Vec<Change> {
        self.planner.subscriptions.take_changes()
    }

    pub(in crate::wire) fn put_message_head(&self, delivery: &Delivery, out: &mut BytesMut) {
        pubsub::put_message_head(&mut Writer { out, version: self.version() }, delivery);
    }

    /// Frees what has arrived of the current command and of an open transaction. The rest is
    /// discarded as it arrives, and answered with `fault`. Returns whether there was anything.
    pub(in crate::wire) fn discard(&mut self, buffer: &mut BytesMut, fault: Fault) -> bool {
        let had_queued = self.queued_bytes() > 0;
        self.expects = match self.expects {
            Expects::Length { missing } => Expects::Length { missing },
            Expects::Body { missing, length } => {
                Expects::Skip { missing, left: length + LINE_END_BYTES }
            }
            Expects::Command | Expects::Skip { .. } | Expects::Nothing => {
                self.planner.transactions.on_refusal();
                return had_queued;
            }
        };
        self.planner.transactions.on_refusal();
        self.note_refused_name(buffer);
        buffer.advance(std::mem::take(&mut self.position));
        self.marks = Vec::new();
        self.refused.get_or_insert(fault);
        if matches!(self.expects, Expects::Skip { .. }) {
            self.step(buffer);
        }
        true
    }

    /// A call that is answered with `fault`.
    pub(in crate::wire) fn refuse(&self, fault: Fault) -> Call {
        self.planner.refuse(fault)
    }

    fn broken(&mut self, text: &str) -> Call {
        self.expects = Expects::Nothing;
        protocol_error(self.version(), text)
    }

    fn version(&self) -> Version {
        self.planner.version()
    }

    fn step(&mut self, buffer: &mut BytesMut) -> Step {
        match self.expects {
            Expects::Command => match buffer.first() {
                None => Step::Starved,
                Some(b'*') => self.on_array(buffer),
                Some(_) => self.on_inline(buffer),
            },
            Expects::Length { missing: 0 } => Step::Complete,
            Expects::Length { missing } => self.on_length(missing, buffer),
            Expects::Body { missing, length } => self.on_body(missing, length, buffer),
            Expects::Skip { missing, left } => {
                let dropped = left.min(buffer.len());
                buffer.advance(dropped);
                if dropped < left {
                    self.expects = Expects::Skip { missing, left: left - dropped };
                    return Step::Starved;
                }
                self.expects = Expects::Length { missing: missing - 1 };
                Step::Advanced
            }
            Expects::Nothing => {
                buffer.clear();
                Step::Starved
            }
        }
    }

    fn on_inline(&mut self, buffer: &BytesMut) -> Step {
        let bytes_max = if self.is_stranger { UNAUTHENTICATED_BYTES_MAX } else { INLINE_BYTES_MAX };
        let fresh = buffer.get(self.position..).unwrap_or_default();
        match fresh.iter().position(|&byte| byte == b'\n') {
            Some(offset) if self.position + offset < bytes_max => {
                Step::Inline { line_bytes: self.position + offset + 1 }
            }
            None if buffer.len() < bytes_max => {
                self.position = buffer.len();
                Step::Starved
            }
            Some(_) | None => Step::Broken("the inline command is too long"),
        }
    }

    fn on_array(&mut self, buffer: &mut BytesMut) -> Step {
        const BAD: Step = Step::Broken("the multibulk length is not a number from 0 to 1048576");
        let (count, end) = match number_line(buffer, 1) {
            Line::Starved => return Step::Starved,
            Line::Bad => return BAD,
            Line::Number(count, end) => (count, end),
        };
        match usize::try_from(count) {
            Ok(missing) if missing > RESP_ARRAY_MAX => return BAD,
            Ok(missing) if self.is_stranger && missing > UNAUTHENTICATED_ARGUMENTS_MAX => {
                return Step::Broken("unauthenticated multibulk length");
            }
            Ok(missing) if missing > 0 => {
                self.position = end;
                self.expects = Expects::Length { missing };
            }
            // An empty or null array is no command and gets no answer.
            Ok(_) | Err(_) => buffer.advance(end),
        }
        Step::Advanced
    }

    fn on_length(&mut self, missing: usize, buffer: &mut BytesMut) -> Step {
        const BAD: Step = Step::Broken("the bulk length is not a number from 0 to 536870912");
        match buffer.get(self.position) {
            None => return Step::Starved,
            Some(b'$') => {}
            Some(_) => return Step::Broken("an argument must begin with $"),
        }
        let (length, end) = match number_line(buffer, self.position + 1) {
            Line::Starved => return Step::Starved,
            Line::Bad => return BAD,
            Line::Number(length, end) => (length, end),
        };
        let Ok(length) = usize::try_from(length) else { return BAD };
        if length > RESP_BULK_BYTES_MAX {
            return BAD;
        }
        if self.is_stranger && length > UNAUTHENTICATED_BYTES_MAX {
            return Step::Broken("unauthenticated bulk length");
        }
        self.position = end;
        self.command_bytes = self.command_bytes.saturating_add(length);
        if self.refused.is_none() {
            self.refused = self.over_limit(missing, length, buffer);
        }
        if self.refused.is_some() {
            self.note_refused_name(buffer);
            buffer.advance(self.position);
            self.position = 0;
            self.marks.clear();
            self.expects = Expects::Skip { missing, left: length + LINE_END_BYTES };
        } else {
            self.expects = Expects::Body { missing, length };
        }
        Step::Advanced
    }

    /// Whether the next argument is the payload of a RESTORE, and fits without its framing.
    #[cold]
    fn fits_as_payload(&self, length: usize, buffer: &[u8]) -> bool {
        let [name, _, _] = self.marks.as_slice() else { return false };
        buffer.get(name.clone()).is_some_and(|it| it.eq_ignore_ascii_case(b"RESTORE"))
            && length.saturating_sub(dump::FRAMING_BYTES) <= self.value_bytes_max
    }

    /// The error for the first of `missing` arguments, if it exceeds a limit with this length.
    fn over_limit(&self, missing: usize, length: usize, buffer: &[u8]) -> Option<Fault> {
        if length > self.value_bytes_max.max(RESP_NAMES_BYTES_MAX)
            && !self.fits_as_payload(length, buffer)
        {
            let max = check::length(self.value_bytes_max);
            return Some(Fault::ValueTooLarge { bytes: check::length(length), max });
        }
        if self.command_bytes > TRANSACTION_BYTES_MAX {
            return Some(check::batch_too_large(self.marks.len() / 2, self.command_bytes));
        }
        // The name is read first, because it matters whether a WATCH is refused.
        let arguments = if self.marks.is_empty() { 1 } else { self.marks.len() + missing };
        let bytes = self.position + length + arguments * ARGUMENT_BYTES;
        self.planner.allowance.check_bytes(bytes).err()
    }

    /// Call this before the arguments of a refused command are dropped.
    #[cold]
    fn note_refused_name(&mut self, buffer: &[u8]) {
        let name = self.marks.first().and_then(|name| buffer.get(name.clone()));
        if let Some(command) = name.and_then(commands::find) {
            self.planner.transactions.on_forbidden(command);
        }
    }

    fn on_body(&mut self, missing: usize, length: usize, buffer: &BytesMut) -> Step {
        let end = self.position + length;
        let Some(line_end) = buffer.get(end..end + LINE_END_BYTES) else {
            return Step::Starved;
        };
        if line_end != b"\r\n" {
            return Step::Broken("an argument does not match its declared length");
        }
        self.marks.push(self.position..end);
        self.position = end + LINE_END_BYTES;
        self.expects = Expects::Length { missing: missing - 1 };
        Step::Advanced
    }
}

const _: () = assert!(RESP_NAMES_BYTES_MAX > 999 && TRANSACTION_BYTES_MAX > 999 * 999);

/// Marks the arguments of a whole command of short parts; returns its length.
fn mark_all(buffer: &[u8], marks: &mut Vec<Range<usize>>) -> Option<usize> {
    let (count, mut position) = short_line(buffer, 0, b'*')?;
    for _ in 0..count {
        let (length, start) = short_line(buffer, position, b'$')?;
        let end = start + length;
        if buffer.get(end..end + 2)? != b"\r\n" {
            return None;
        }
        marks.push(start..end);
        position = end + 2;
    }
    (count > 0).then_some(position)
}

/// Parses a length line of this type with up to three digits. Returns the number and the offset of
/// the next line.
fn short_line(buffer: &[u8], start: usize, kind: u8) -> Option<(usize, usize)> {
    let (digits, end) = match *buffer.get(start..)? {
        [first, c, b'\r', b'\n', ..] if first == kind => ([b'0', b'0', c], start + 4),
        [first, b, c, b'\r', b'\n', ..] if first == kind => ([b'0', b, c], start + 5),
        [first, a, b, c, b'\r', b'\n', ..] if first == kind => ([a, b, c], start + 6),
        _ => return None,
    };
    let [a, b, c] = digits.map(|digit| usize::from(digit.wrapping_sub(b'0')));
    (a.max(b).max(c) < 10).then_some((100 * a + 10 * b + c, end))
}

enum Line {
    Starved,
    Bad,
    /// The number, and the offset after the line end.
    Number(i64, usize),
}

/// The number between `start` and the next line end.
fn number_line(buffer: &[u8], start: usize) -> Line {
    let rest = buffer.get(start..).unwrap_or_default();
    let (is_negative, signs) = match rest.first() {
        Some(b'-') => (true, 1),
        Some(b'+') => (false, 1),
        Some(_) | None => (false, 0),
    };
    let mut number = 0_i64;
    let mut at = signs;
    while let Some(&byte) = rest.get(at).filter(|_| at < LENGTH_LINE_BYTES_MAX) {
        let digit = byte.wrapping_sub(b'0');
        if digit < 10 {
            let next = number.checked_mul(10).and_then(|tens| tens.checked_add(i64::from(digit)));
            let Some(next) = next else { return Line::Bad };
            number = next;
            at += 1;
            continue;
        }
        return match (byte, rest.get(at + 1)) {
            (b'\r', None) => Line::Starved,
            (b'\r', Some(b'\n')) if at > signs => {
                Line::Number(if is_negative { -number } else { number }, start + at + 2)
            }
            _ => Line::Bad,
        };
    }
    if rest.len() < LENGTH_LINE_BYTES_MAX { Line::Starved } else { Line::Bad }
}
