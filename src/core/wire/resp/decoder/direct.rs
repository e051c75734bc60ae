//! Runs GET, MGET and SET straight from the input buffer (`shard/dispatch/direct.rs`).
//!
//! Reads are answered at once. Consecutive SETs become one call, which waits for the last of them
//! to be durable. The first other command ends this, and is left in the buffer.

use std::ops::Range;
use std::sync::LazyLock;

use bytes::{Buf, Bytes, BytesMut};
use smallvec::SmallVec;

use super::split::Part;
use super::{Decoder, Expects, mark_all};
use crate::api::Role;
use crate::hash::Key;
use crate::marks::sometimes;
use crate::redis::Arguments;
use crate::redis::commands::{self, Command};
use crate::shard::{Declined, Direct};
use crate::time::{Mono, Now};
use crate::wire::diagnostics::{Excerpt, Timeline, Work};
use crate::wire::resp::answer::Body;
use crate::wire::resp::writer::Writer;
use crate::wire::stats::{Answered, CommandId};
use crate::wire::{Call, Codec, Connection, Facts};

/// The most commands and reply bytes at a time, so that other connections get their turn.
pub(super) const COMMANDS_MAX: u64 = 256;
pub(super) const REPLY_BYTES_MAX: usize = 64 * 1024;

/// The rows of GET, MGET and SET.
pub(super) static ROWS: LazyLock<[&Command; 3]> = LazyLock::new(|| {
    ["get", "mget", "set"].map(|name| commands::find(name.as_bytes()).expect("it has a row"))
});

/// What a connection has done directly.
#[derive(Debug, Default)]
pub struct Served {
    /// The reads that are answered.
    pub reads: u64,
    /// The SETs that followed them. Its reply is that of [`Direct::acknowledge`].
    pub writes: Option<Call>,
    /// In place of both, the commands may have been split among the shards.
    pub parts: Vec<Part>,
}

/// The commands of a call that stands for several SETs.
#[derive(Debug)]
pub(in crate::wire) struct Sets {
    pub(super) frames: Bytes,
    pub(super) count: u64,
}

impl Decoder {
    fn is_plain(&self) -> bool {
        let (planner, [get, ..]) = (&self.planner, *ROWS);
        matches!(self.expects, Expects::Command)
            && self.position == 0
            && !self.is_paused()
            && planner.client.next_id.is_none()
            && planner.modes.is_none()
            && !planner.transactions.queues(get)
            && !planner.subscriptions.restricts(self.version())
    }
}

impl Connection {
    /// Runs the commands at the start of `buffer` that `shard` takes directly. No call of the
    /// connection may be pending.
    pub fn serve_directly(
        &mut self,
        shard: &mut dyn Direct,
        facts: &Facts<'_>,
        (buffer, out): (&mut BytesMut, &mut BytesMut),
        may_split: bool,
    ) -> Served {
        let (now, session) = (facts.now, &self.session);
        let Codec::Resp(decoder) = &mut self.codec else { return Served::default() };
        let is_plain = shard.admits(now, session.bucket)
            && decoder.is_plain()
            && self.split.is_none()
            && session.witnessed.is_none()
            && session.access.scope().is_none()
            && !session.placed(session.bucket).is_single_partition()
            && !facts.gauges.activity.monitors.is_used()
            && !facts.gauges.slow_log.is_slow(0);
        if !is_plain {
            return Served::default();
        }
        let mut marks = std::mem::take(&mut decoder.marks);
        let (writer, mut served) =
            (&mut Writer { out, version: decoder.version() }, Served::default());
        if may_split
            && facts.shards > 1
            && let Some(parts) = self.split(shard, facts, (buffer, &mut marks))
        {
            served.parts = parts;
        } else {
            served.reads = self.read_directly(shard, now, (buffer, &mut marks), writer);
            let sets = self.set_directly(shard, now, (buffer, &mut marks));
            served.writes = sets.map(|sets| self.applied_call(sets, now.mono));
        }
        sometimes!("a connection read a key directly", served.reads > 0);
        sometimes!("a connection wrote keys directly", served.writes.is_some());
        marks.clear();
        if let Codec::Resp(decoder) = &mut self.codec {
            let has_served = served.reads > 0 || served.writes.is_some() || self.split.is_some();
            decoder.marks = marks;
            decoder.planner.subcommand.take_if(|_| has_served);
        }
        served
    }

    /// The call for SETs that were read at this time, and are applied.
    pub(super) fn applied_call(&mut self, sets: Sets, read_at: Mono) -> Call {
        let Codec::Resp(decoder) = &self.codec else { unreachable!("they are RESP commands") };
        let (mut call, [.., set]) =
            (Call::applied(sets, decoder.planner.answer(Body::Done)), *ROWS);
        (call.command, call.decoded_at) = (CommandId::of_resp(Some(set)), read_at);
        call.consistency = (self.session.level, self.session.bucket);
        self.last = Some((call.command, read_at));
        self.session.note_call();
        call
    }

    /// Returns the number of commands that it has answered.
    fn read_directly(
        &mut self,
        shard: &mut dyn Direct,
        now: Now,
        (buffer, marks): (&mut BytesMut, &mut Vec<Range<usize>>),
        writer: &mut Writer<'_>,
    ) -> u64 {
        let ([get, mget, _], mut count) = (*ROWS, 0);
        while count < COMMANDS_MAX
            && let Some((length, name)) = next_command(buffer, marks)
        {
            let command = match marks.len() {
                2 if name.eq_ignore_ascii_case(b"get") => get,
                2.. if name.eq_ignore_ascii_case(b"mget") => mget,
                _ => break,
            };
            let names = marks.iter().skip(1).filter_map(|mark| buffer.get(mark.clone()));
            if self.session.access.require(Role::Read).is_err()
                || !names.clone().all(|name| shard.owns(name))
            {
                break;
            }
            let start = writer.out.len();
            if std::ptr::eq(command, mget) {
                writer.array(marks.len() - 1);
            }
            if self.put_values(shard, now, names, writer).is_err() {
                writer.out.truncate(start);
                break;
            }
            let id = CommandId::of_resp(Some(command));
            self.counters.iter().for_each(|counters| counters.count(id, Answered::Ok, 0));
            self.last = Some((id, now.mono));
            buffer.advance(length);
            count += 1;
        }
        count
    }

    fn put_values<'a>(
        &mut self,
        shard: &mut dyn Direct,
        now: Now,
        names: impl Iterator<Item = &'a [u8]>,
        writer: &mut Writer<'_>,
    ) -> Result<(), Declined> {
        let mut read = SmallVec::<[_; 1]>::new();
        for name in names {
            let key = Key::new(self.session.bucket, Bytes::copy_from_slice(name));
            let entry = shard.get(now, &key)?;
            match &entry {
                Some(it) if writer.out.len() + it.payload.len() > REPLY_BYTES_MAX => {
                    return Err(Declined);
                }
                Some(it) => writer.bulk(&it.payload),
                None => writer.null(),
            }
            read.push((key, entry.is_some()));
        }
        self.sample_client(now.mono);
        for (key, is_hit) in &read {
            self.note_read(key, *is_hit, now.mono);
        }
        Ok(())
    }

    /// Counts the read of a key.
    #[inline]
    pub(super) fn note_read(&mut self, key: &Key, is_hit: bool, now: Mono) {
        self.sample_key(key, false, now);
        self.counters.iter().for_each(|it| it.count_reads((is_hit.into(), (!is_hit).into())));
    }

    /// Adds each of these commands to the slow log.
    pub(super) fn log_each(
        &mut self,
        mut frame: Bytes,
        times: (Mono, &Timeline),
        facts: &Facts<'_>,
    ) {
        let (mut marks, bucket) = (Vec::new(), self.session.placed(self.session.bucket));
        while let Some((length, _)) = next_command(&frame, &mut marks) {
            let arguments = Arguments { frame: &frame, marks: &marks, bucket };
            self.log_if_slow(Excerpt::of_words(arguments, false), times, facts);
            frame.advance(length);
        }
    }

    fn set_directly(
        &mut self,
        shard: &mut dyn Direct,
        now: Now,
        (buffer, marks): (&mut BytesMut, &mut Vec<Range<usize>>),
    ) -> Option<Sets> {
        let (mut rest, mut count): (&[u8], u64) = (buffer, 0);
        while count < COMMANDS_MAX
            && let Some((length, name)) = next_command(rest, marks)
            && name.eq_ignore_ascii_case(b"set")
            && let [_, key, value] = marks.as_slice()
            && let Some((key, value)) = rest.get(key.clone()).zip(rest.get(value.clone()))
            && value.len() <= self.value_bytes_max
            && self.session.access.require(Role::Write).is_ok()
            && shard.owns(key)
        {
            let key = Key::new(self.session.bucket, Bytes::copy_from_slice(key));
            if shard.set(now, &key, Bytes::copy_from_slice(value)).is_err() {
                break;
            }
            self.sample_client(now.mono);
            self.sample_key(&key, true, now.mono);
            (rest, count) = (rest.get(length..).unwrap_or_default(), count + 1);
        }
        let length = buffer.len() - rest.len();
        (count > 0).then(|| Sets { frames: buffer.split_to(length).freeze(), count })
    }

    /// Appends the answer to a call once for each of its SETs.
    pub(in crate::wire) fn encode_sets(
        &mut self,
        call: Call,
        sets: &Sets,
        facts: &Facts<'_>,
        out: &mut BytesMut,
    ) {
        let (command, decoded_at, start) = (call.command, call.decoded_at, out.len());
        let latency_us = facts.now.mono.0.saturating_sub(decoded_at.0);
        if facts.gauges.slow_log.is_slow(latency_us) {
            let timeline = Timeline::of_direct(Work::Write);
            self.log_each(sets.frames.clone(), (decoded_at, &timeline), facts);
        }
        self.encode(call, facts, out);
        let answer = SmallVec::<[u8; 8]>::from_slice(out.get(start..).unwrap_or_default());
        for _ in 1..sets.count {
            out.extend_from_slice(&answer);
            self.counters
                .iter()
                .for_each(|it| it.count(command, Answered::of(&answer), latency_us));
        }
    }
}

/// Marks the arguments of a whole command of short parts. Returns its length and its name.
pub(super) fn next_command<'a>(
    buffer: &'a [u8],
    marks: &mut Vec<Range<usize>>,
) -> Option<(usize, &'a [u8])> {
    marks.clear();
    Some((mark_all(buffer, marks)?, buffer.get(marks.first()?.clone())?))
}

const _: () = assert!(crate::limits::KEY_BYTES_MAX >= 999, "a short argument is a valid key");
