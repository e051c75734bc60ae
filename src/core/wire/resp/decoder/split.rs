//! Keeps a pipeline on the short path (`direct.rs`) when its keys belong to several shards.
//!
//! A series of reads, or of SETs, is split into one part for each shard. The shell takes each part
//! to its shard and brings it back, once its writes are durable. A shard stops at the first key
//! that it declines, and the commands that are left over become ordinary calls.
//!
//! At `strict` the commands must keep their order on all keys. So `SET`s are not split, and the
//! parts of reads make a second trip, on which each shard drops what may have changed since the
//! first. The rest is the state at one instant between the trips.
//!
//! Invariant: a connection has no call and decodes nothing while its parts are away. All commands
//! on a key are in one part, so they keep their order.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::direct::{COMMANDS_MAX, REPLY_BYTES_MAX, ROWS, Sets, next_command};
use crate::api::{Consistency, Fault, Reply, Role};
use crate::causality::Entry;
use crate::hash::{BucketId, Key, Token, slot};
use crate::marks::sometimes;
use crate::shard::{Direct, Seq, ShardId};
use crate::time::{Mono, Now};
use crate::wire::diagnostics::{Timeline, Work};
use crate::wire::resp::writer::Writer;
use crate::wire::stats::{Answered, CommandId};
use crate::wire::{Call, Codec, Connection, Facts};

/// Reads of fewer keys are not worth delaying the commands behind them.
const LEADING_KEYS_MIN: usize = 8;
/// The keys that room is reserved for.
const TYPICAL_KEYS: usize = 16;
/// The memory for a key besides its name and value, in bytes.
const KEY_BYTES: usize = 256;
/// The chances to split that a connection passes up after most of its commands were declined.
const BACKOFF: u8 = 16;

/// The keys of a split pipeline that belong to one shard.
#[derive(Debug, Default)]
pub struct Part {
    shard: ShardId,
    /// Its place among the parts.
    index: usize,
    /// The layout that the client may rely on.
    epoch: u64,
    bucket: BucketId,
    keys: Vec<Key>,
    /// What to store under each key; empty if the part reads.
    writes: Vec<Bytes>,
    /// How many of the writes are applied.
    applied: usize,
    /// Why they are not known to be durable.
    fault: Option<Box<Fault>>,
    /// What the first keys hold.
    found: Vec<Option<Entry>>,
    trip: Trip,
    /// If there are two trips: the newest put in the partition of each key that was found.
    puts: Vec<Option<Seq>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Trip {
    #[default]
    Only,
    First,
    Second,
}

/// The commands of a connection whose parts are away.
#[derive(Debug)]
pub(in crate::wire) struct Split {
    began: Mono,
    frames: Bytes,
    commands: Vec<Command>,
    /// The part of each key, and its position there.
    places: Vec<(usize, usize)>,
    /// The parts that have come back, and the number of the others.
    parts: Vec<Part>,
    missing: usize,
}

#[derive(Debug)]
struct Command {
    verb: Verb,
    frame: Range<usize>,
    /// Its keys among those of all commands.
    keys: Range<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Get,
    Mget,
    Set,
}

/// The reads, or the SETs, at the start of a buffer.
#[derive(Default)]
struct Series {
    commands: Vec<Command>,
    names: Vec<Range<usize>>,
    values: Vec<Range<usize>>,
    length: usize,
}

impl Part {
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Runs it on its shard. Returns whether it has written: then it must wait for the reply to
    /// [`Direct::acknowledge`] before it goes back.
    pub fn run(&mut self, shard: &mut dyn Direct, now: Now) -> bool {
        if shard.epoch() != Some(self.epoch) || !shard.admits(now, self.bucket) {
            self.found.clear();
            return false;
        }
        if self.trip == Trip::Second {
            let seen = self.keys.iter().zip(&self.puts);
            self.found
                .truncate(seen.take_while(|(key, put)| shard.newest_put(key) == **put).count());
            return false;
        }
        if self.writes.is_empty() {
            self.read(shard, now);
        }
        for (key, value) in self.keys.iter().zip(&mut self.writes) {
            if shard.set(now, key, std::mem::take(value)).is_err() {
                break;
            }
            self.applied += 1;
        }
        self.applied > 0
    }

    fn read(&mut self, shard: &mut dyn Direct, now: Now) {
        let mut bytes = 0;
        for key in &self.keys {
            let Ok(entry) = shard.get(now, key) else { break };
            bytes += entry.as_ref().map_or(0, |it| it.payload.len());
            if bytes > REPLY_BYTES_MAX {
                break;
            }
            self.found.push(entry);
            if self.trip == Trip::First {
                self.puts.push(shard.newest_put(key));
            }
        }
    }

    /// Takes the reply to [`Direct::acknowledge`].
    pub fn on_reply(&mut self, reply: &Reply) {
        if let Reply::Fault(fault) = reply {
            self.fault = Some(Box::new(fault.clone()));
        }
    }
}

impl Series {
    fn of(buffer: &[u8], marks: &mut Vec<Range<usize>>, value_bytes_max: usize) -> Self {
        let mut series = Self::default();
        while u64::try_from(series.names.len()).is_ok_and(|count| count < COMMANDS_MAX)
            && let Some((length, name)) =
                next_command(buffer.get(series.length..).unwrap_or_default(), marks)
        {
            let (verb, names, value) = match marks.as_slice() {
                [_, key] if name.eq_ignore_ascii_case(b"get") => {
                    (Verb::Get, std::slice::from_ref(key), None)
                }
                [_, key, value] if name.eq_ignore_ascii_case(b"set") => {
                    (Verb::Set, std::slice::from_ref(key), Some(value))
                }
                [_, keys @ ..] if name.eq_ignore_ascii_case(b"mget") && !keys.is_empty() => {
                    (Verb::Mget, keys, None)
                }
                _ => break,
            };
            let (start, first) = (series.length, series.names.len());
            let is_other_kind = start > 0 && value.is_none() != series.values.is_empty();
            if is_other_kind || value.is_some_and(|it| it.len() > value_bytes_max) {
                break;
            }
            if start == 0 {
                series.commands.reserve(TYPICAL_KEYS);
                series.names.reserve(TYPICAL_KEYS);
                series.values.reserve(if value.is_some() { TYPICAL_KEYS } else { 0 });
            }
            let in_buffer = |mark: &Range<usize>| start + mark.start..start + mark.end;
            series.names.extend(names.iter().map(in_buffer));
            series.values.extend(value.map(in_buffer));
            series.length += length;
            let (frame, keys) = (start..series.length, first..series.names.len());
            series.commands.push(Command { verb, frame, keys });
        }
        series
    }
}

impl Split {
    /// Each key of a read with its value; `None` for one that was declined. A value that has
    /// expired since is shown, because only a shard can make an expiry durable.
    fn found(&self, command: &Command) -> impl Iterator<Item = Option<(&Key, Option<&Entry>)>> {
        let places = self.places.get(command.keys.clone()).unwrap_or_default();
        places.iter().map(move |&(part, position)| {
            let part = self.parts.get(part)?;
            Some((part.keys.get(position)?, part.found.get(position)?.as_ref()))
        })
    }

    /// The outcome of a SET that was applied.
    fn outcome(&self, command: &Command) -> Option<Result<(), &Fault>> {
        let &(part, position) = self.places.get(command.keys.start)?;
        let part = self.parts.get(part).filter(|part| position < part.applied)?;
        Some(part.fault.as_deref().map_or(Ok(()), Err))
    }
}

impl Connection {
    /// Splits the commands at the start of `buffer`, if that is worthwhile.
    #[inline(never)]
    pub(super) fn split(
        &mut self,
        shard: &dyn Direct,
        facts: &Facts<'_>,
        (buffer, marks): (&mut BytesMut, &mut Vec<Range<usize>>),
    ) -> Option<Vec<Part>> {
        let layout = facts.view.layout.as_deref()?;
        if self.split_backoff > 0 {
            self.split_backoff -= 1;
            return None;
        }
        let Series { commands, names, values, length } =
            Series::of(buffer, marks, self.value_bytes_max);
        let (is_read, bucket, now) = (values.is_empty(), self.session.bucket, facts.now.mono);
        // Commands behind SETs would wait for an fsync that they can otherwise share. Single SETs
        // form larger groups for the disk when a turn hands them off.
        let is_strict = self.session.level.is_none_or(|level| level == Consistency::Strict);
        let is_worthwhile = if is_read {
            length == buffer.len() || names.len() >= LEADING_KEYS_MIN
        } else {
            length == buffer.len() && names.len() > 1 && !is_strict
        };
        let all = || names.iter().filter_map(|name| buffer.get(name.clone()));
        let is_elsewhere = |name: &[u8]| {
            let partition = Token::of_slot(slot(name)).0.partition(layout.partitions);
            layout.replica_set(partition) != [facts.view.me]
        };
        if !is_worthwhile
            || all().all(|name| shard.owns(name))
            || layout.roles.len() > 1 && all().any(is_elsewhere)
        {
            return None;
        }
        self.session.access.require(if is_read { Role::Read } else { Role::Write }).ok()?;
        sometimes!("a pipeline was split among shards");
        let frames = buffer.split_to(length).freeze();
        let copy = |range: Range<usize>| Bytes::copy_from_slice(frames.get(range).unwrap_or(&[]));
        let room = names.len().min(2 * names.len().div_ceil(facts.shards.into()));
        let (mut parts, mut places) = (Vec::<Part>::new(), Vec::with_capacity(names.len()));
        let mut values = values.into_iter();
        for name in names {
            let key = Key::new(bucket, if is_read { frames.slice(name) } else { copy(name) });
            let shard = ShardId(key.token.partition(layout.partitions).0 % facts.shards);
            let index = parts.iter().position(|part| part.shard == shard).unwrap_or(parts.len());
            if index == parts.len() {
                parts.push(Part {
                    shard,
                    index,
                    epoch: layout.epoch,
                    bucket,
                    keys: Vec::with_capacity(room),
                    writes: Vec::with_capacity(if is_read { 0 } else { room }),
                    found: Vec::with_capacity(if is_read { room } else { 0 }),
                    ..Part::default()
                });
            }
            let part = parts.get_mut(index).expect("it was found or added");
            if let Some(value) = values.next() {
                part.writes.push(copy(value));
            }
            places.push((index, part.keys.len()));
            part.keys.push(key);
        }
        if is_strict && parts.len() > 1 {
            for part in &mut parts {
                (part.trip, part.puts) = (Trip::First, Vec::with_capacity(part.keys.len()));
            }
        }
        let (missing, back) = (parts.len(), parts.iter().map(|_| Part::default()).collect());
        self.split =
            Some(Box::new(Split { began: now, frames, commands, places, parts: back, missing }));
        Some(parts)
    }

    /// Whether it has commands for [`Connection::join`].
    #[inline]
    pub fn is_split(&self) -> bool {
        self.split.is_some()
    }

    /// Whether all their parts are back.
    #[inline]
    pub fn can_join(&self) -> bool {
        self.split.as_ref().is_some_and(|it| it.missing == 0)
    }

    /// About their memory, in bytes.
    #[inline]
    pub fn split_bytes(&self) -> usize {
        self.split.as_ref().map_or(0, |it| 2 * it.frames.len() + KEY_BYTES * it.places.len())
    }

    /// Takes back one of its parts. After the last it returns those that must make another trip.
    /// If there are none, the connection can go on.
    pub fn on_part(&mut self, part: Part) -> Option<Vec<Part>> {
        let split = self.split.as_mut().expect("a part returns to its own connection");
        let place = split.parts.get_mut(part.index).expect("every part has a place");
        *place = part;
        split.missing -= 1;
        if split.missing > 0 {
            return None;
        }
        let unchecked = split.parts.iter_mut().filter(|part| part.trip == Trip::First);
        let again = unchecked.map(|part| Part { trip: Trip::Second, ..std::mem::take(part) });
        let again: Vec<Part> = again.collect();
        split.missing = again.len();
        Some(again)
    }

    /// Ends the split if all parts are back. Returns the number of reads that it has answered, and
    /// the calls for the other commands. Without room in `out`, all reads become calls.
    pub fn join(&mut self, facts: &Facts<'_>, out: Option<&mut BytesMut>) -> (u64, Vec<Call>) {
        let Some(split) = self.split.take_if(|it| it.missing == 0) else { return (0, Vec::new()) };
        let now = facts.now.mono;
        let answered = out.map_or(0, |out| self.answer_reads(&split, facts, out));
        for key in split.parts.iter().flat_map(|part| part.keys.iter().take(part.applied)) {
            self.sample_client(now);
            self.sample_key(key, true, now);
        }
        let applied: usize = split.parts.iter().map(|part| part.applied).sum();
        if 2 * (answered + applied) < split.commands.len() {
            self.split_backoff = BACKOFF;
        }
        (crate::wire::check::length(answered), self.remaining_calls(&split, answered))
    }

    /// Answers the reads before the first that was declined or is too large. Returns their number.
    fn answer_reads(&mut self, split: &Split, facts: &Facts<'_>, out: &mut BytesMut) -> usize {
        let Codec::Resp(decoder) = &self.codec else { return 0 };
        let (writer, now) = (&mut Writer { out, version: decoder.version() }, facts.now);
        let latency_us = now.mono.0.saturating_sub(split.began.0);
        let [get, mget, _] = ROWS.map(|row| CommandId::of_resp(Some(row)));
        let (mut count, mut length) = (0, 0);
        for command in &split.commands {
            let bytes = split.found(command).try_fold(writer.out.len(), |sum, found| {
                Some(sum + found?.1.map_or(0, |entry| entry.payload.len()))
            });
            if bytes.is_none_or(|bytes| bytes > REPLY_BYTES_MAX) {
                break;
            }
            let id = if command.verb == Verb::Mget {
                writer.array(command.keys.len());
                mget
            } else {
                get
            };
            self.sample_client(now.mono);
            for (key, entry) in split.found(command).flatten() {
                match entry {
                    Some(entry) => writer.bulk(&entry.payload),
                    None => writer.null(),
                }
                self.note_read(key, entry.is_some(), now.mono);
            }
            self.counters.iter().for_each(|counters| counters.count(id, Answered::Ok, latency_us));
            self.last = Some((id, split.began));
            (count, length) = (count + 1, command.frame.end);
        }
        if facts.gauges.slow_log.is_slow(latency_us) {
            let timeline = Timeline::of_direct(Work::Read);
            self.log_each(split.frames.slice(..length), (split.began, &timeline), facts);
        }
        count
    }

    /// The calls for the commands from `first` on. Adjacent SETs with one outcome share a call.
    fn remaining_calls(&mut self, split: &Split, first: usize) -> Vec<Call> {
        let (mut calls, commands) = (Vec::new(), split.commands.get(first..).unwrap_or_default());
        let is_uniform =
            split.parts.iter().all(|it| it.applied == it.keys.len() && it.fault.is_none());
        for group in
            commands.chunk_by(|one, next| is_uniform || split.outcome(one) == split.outcome(next))
        {
            let Some((first, last)) = group.first().zip(group.last()) else { continue };
            let frames = split.frames.slice(first.frame.start..last.frame.end);
            if let Some(outcome) = split.outcome(first) {
                let count = crate::wire::check::length(group.len());
                let mut call = self.applied_call(Sets { frames, count }, split.began);
                let reply = match outcome {
                    Ok(()) => Reply::BatchWritten { count: 0, isolated: false, events: Vec::new() },
                    Err(fault) => Reply::Fault(fault.clone()),
                };
                call.on_reply(0, reply);
                calls.push(call);
                continue;
            }
            let mut frames = BytesMut::from(frames);
            calls.extend(std::iter::from_fn(|| self.decode(split.began, &mut frames)));
            // The connection's access token may have been revoked meanwhile.
            if calls.last().is_some_and(Call::closes) {
                break;
            }
        }
        calls
    }
}
