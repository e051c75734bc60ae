//! Runs GET, MGET and SET straight from the input buffer (`shard/direct.rs`).
//!
//! Reads are answered at once. Consecutive SETs become one call, which waits for the last of them
//! to be durable. The first other command ends this, and is left in the buffer.

use std::ops::Range;
use std::sync::LazyLock;

use bytes::{Buf, Bytes, BytesMut};
use smallvec::SmallVec;

use super::{Decoder, Expects, mark_all};
use crate::api::{AccessExt, Role, WriteContext};
use crate::hash::Key;
use crate::marks::sometimes;
use crate::redis::Arguments;
use crate::redis::commands::{self, Command};
use crate::shard::{Declined, Direct};
use crate::time::Now;
use crate::wire::diagnostics::{Excerpt, Timeline};
use crate::wire::resp::answer::Body;
use crate::wire::resp::writer::Writer;
use crate::wire::stats::{Answered, CommandId};
use crate::wire::{Call, Codec, Connection, Facts};

/// The most commands and reply bytes at a time, so that other connections get their turn.
const COMMANDS_MAX: u64 = 256;
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// The rows of GET, MGET and SET.
static ROWS: LazyLock<[&Command; 3]> = LazyLock::new(|| {
    ["get", "mget", "set"].map(|name| commands::find(name.as_bytes()).expect("it has a row"))
});

/// What a connection has done directly.
#[derive(Debug, Default)]
pub struct Served {
    /// The reads that are answered.
    pub reads: u64,
    /// The SETs that followed them. Its reply is that of [`Direct::acknowledge`].
    pub writes: Option<Call>,
}

/// The commands of a call that stands for several SETs.
#[derive(Debug)]
pub(in crate::wire) struct Sets {
    frames: Bytes,
    count: u64,
}

impl Decoder {
    fn is_plain(&self) -> bool {
        let (planner, [get, ..]) = (&self.planner, *ROWS);
        matches!(self.expects, Expects::Command)
            && self.position == 0
            && !self.is_paused()
            && planner.client.next_id.is_none()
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
        buffer: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Served {
        let (now, session) = (facts.now, &self.session);
        let Codec::Resp(decoder) = &mut self.codec else { return Served::default() };
        let is_plain = shard.admits(now, session.bucket)
            && decoder.is_plain()
            && session.witnessed.is_none()
            && session.access.scope().is_none()
            && !session.placed(session.bucket).is_single_partition()
            && !facts.gauges.slow_log.is_slow(0);
        if !is_plain {
            return Served::default();
        }
        let (mut marks, done) =
            (std::mem::take(&mut decoder.marks), decoder.planner.answer(Body::Done));
        let writer = &mut Writer { out, version: decoder.version() };
        let reads = self.read_directly(shard, now, (buffer, &mut marks), writer);
        let sets = self.set_directly(shard, now, (buffer, &mut marks));
        sometimes!("a connection read a key directly", reads > 0);
        sometimes!("a connection wrote keys directly", sets.is_some());
        marks.clear();
        if let Codec::Resp(decoder) = &mut self.codec {
            decoder.marks = marks;
            decoder.planner.subcommand.take_if(|_| reads > 0 || sets.is_some());
        }
        let writes = sets.map(|sets| {
            let (mut call, [.., set]) = (Call::applied(sets, done), *ROWS);
            (call.command, call.decoded_at) = (CommandId::of_resp(Some(set)), now.mono);
            call.consistency = (self.session.consistency(), self.session.bucket);
            self.last = Some((call.command, now.mono));
            self.session.note_call();
            call
        });
        Served { reads, writes }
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
            read.push((key, entry.map(|it| it.dot)));
        }
        self.sample_client(now.mono);
        for (key, dot) in &read {
            self.sample_key(key, false, now.mono);
            self.counters
                .iter()
                .for_each(|it| it.count_reads((dot.is_some().into(), dot.is_none().into())));
            if let Some(dot) = *dot {
                self.session.note_shown(key.token, WriteContext::Shown(dot), now.mono);
            }
        }
        Ok(())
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
            let context = self.session.take_context(&key, now.mono);
            if shard.set(now, &key, Bytes::copy_from_slice(value), &context).is_err() {
                if context != WriteContext::Known {
                    self.session.note_shown(key.token, context, now.mono);
                }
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
        let (mut frame, mut marks, [.., set]) = (sets.frames.clone(), Vec::new(), *ROWS);
        while facts.gauges.slow_log.is_slow(latency_us)
            && let Some((length, _)) = next_command(&frame, &mut marks)
        {
            let arguments = Arguments {
                frame: &frame,
                marks: &marks,
                bucket: self.session.placed(call.consistency.1),
            };
            let excerpt = Excerpt::of_resp(Some(set), arguments, &call);
            self.log_if_slow(excerpt, (decoded_at, &Timeline::of_direct_writes()), facts);
            frame.advance(length);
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
fn next_command<'a>(buffer: &'a [u8], marks: &mut Vec<Range<usize>>) -> Option<(usize, &'a [u8])> {
    marks.clear();
    Some((mark_all(buffer, marks)?, buffer.get(marks.first()?.clone())?))
}

const _: () = assert!(crate::limits::KEY_BYTES_MAX >= 999, "a short argument is a valid key");
