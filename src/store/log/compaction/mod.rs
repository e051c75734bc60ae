//! Compaction: the live records of some segments move to a new one, sorted; the old ones go.
//!
//! A copy keeps its log sequence number and its dots, so "the highest number wins" stays true. What
//! the dropped records said of clocks is kept by a snapshot of the clocks of their partitions. The
//! steps are chosen so that a crash between any two of them leaves either the old file or the new
//! one in MANIFEST, and whichever it is holds everything:
//!
//! 1. read the segments in slices: only [what is left](super::live_bitmap) where that is known,
//! else    all, and ask each shard which records its index points to; 2. write those, sorted by
//! partition and token, to a cold segment, sync it, name it; 3. each shard swaps the places that
//! still point to an old segment, and answers when no read is    under way there; 4. wait until
//! whatever replaced the dropped records is on stable storage, and until a later    record there
//! proves it: damage to the last group of a log passes for a torn tail, and then    the old records
//! are all there is; 5. list the new segment in MANIFEST and the old ones no more; then remove
//! those.
//!
//! A segment that is known to be damaged is never compacted: its bytes are the proof. One where a
//! record does not verify that may still count is given up.

pub(in crate::store) mod buffer;
pub(in crate::store) mod picker;
pub(in crate::store) mod request_ids;
pub(in crate::store) mod writer;

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::append::Said;
use super::live_bitmap::{LiveBitmap, Newest};
use super::maintenance::FileStep;
use super::throttle::SLICE_BYTES;
use super::{Log, SegmentInfo};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::{Seq, ShardId};
use crate::store::disk::{DiskDone, DiskError, DiskOp, FileName};
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::location::Location;
use crate::store::format::record::{Clocks, HEADER_BYTES, Header, Kind, encode_clock, verify};
use crate::store::format::segment::SEGMENT_HEADER_BYTES;
use crate::store::messages::{Ask, Event, Liveness, LogError, LogNote, NewSegment};
use crate::time::Now;
use buffer::CopyBuffer;
use request_ids::{Stamped, decode_stamp, decode_stamped};
use writer::{GROUP_RECORDS, Output};

/// Bytes that are read at least where few records in them may still count: ...
const SPARSE_BYTES: usize = 256 * 1024;
/// ... as many as a full slice usually has.
const SPARSE_RECORDS: u32 = 256;

/// A compaction under way.
#[derive(Debug)]
pub(in crate::store) struct Compaction {
    victims: Vec<u32>,
    /// Which of them is being read.
    reading: usize,
    step: Step,
    keep: CopyBuffer,
    /// No record of a request that has an id has a higher number; `None` = there is none.
    stamped_lsn: Option<u64>,
    /// What the dropped records said of clocks.
    dropped: Newest,
    clocks: Clocks,
    /// Stamps of records that are dropped.
    stamps: Vec<Stamped>,
    /// The clocks hold every record below this.
    clocks_lsn: Option<u64>,
    /// The new segment, once it is whole and has its name.
    written: Option<u32>,
}

#[derive(Debug)]
enum Step {
    /// Read the slice at `at`, at least `bytes` long.
    Read {
        at: u64,
        bytes: usize,
    },
    /// Wait for what the shards say of a slice, or of the clocks; then read on from `next`.
    Asking {
        next: Option<u64>,
        asked: BTreeMap<usize, Vec<Candidate>>,
    },
    /// Write the new segment.
    Create(Output, FileStep),
    Fill(Output),
    /// Wait for `left` answers of shards that have let go of an old segment.
    Releasing {
        left: usize,
    },
    /// Wait until everything handed before is in the log.
    Settling {
        handed: Vec<Seq>,
    },
    /// Wait until all that was said by then is proved to be on stable storage.
    Proving(Said),
}

/// A record of which it is asked whether it is live.
#[derive(Debug)]
struct Candidate {
    header: Header,
    place: Location,
    bytes: Bytes,
    /// The mark of its key, where it says that there is none any more.
    mark: Option<u64>,
    /// Few have one.
    stamp: Option<Box<Stamped>>,
}

impl Log {
    /// Whether an operation of a compaction can begin, after beginning one that is worth it.
    pub(in crate::store) fn compaction_has_work(&mut self, now: Now) -> bool {
        if self.maintenance.compaction.is_none() {
            self.maintenance.calm_due = self.calm_due(now);
            if self.maintenance.calm_due.is_some() {
                return false;
            }
            let victims = self.victims(self.wanted_bytes(now));
            if victims.is_empty() {
                return false;
            }
            self.maintenance.compaction = Some(self.begin_compaction(victims));
        }
        let step = self.maintenance.compaction.as_ref().map(|compaction| &compaction.step);
        matches!(step, Some(Step::Read { .. } | Step::Create(..) | Step::Fill(_)))
    }

    /// The next operation of the compaction.
    pub(in crate::store) fn compaction_operation(&mut self, now: Now) -> Option<DiskOp> {
        let node = self.config.node;
        let compaction = self.maintenance.compaction.as_mut()?;
        let victim = compaction.victim();
        let Compaction { step, keep, .. } = compaction;
        match step {
            Step::Read { at, bytes } => {
                *bytes = self.pace.slice_bytes().max(*bytes);
                let length = u32::try_from(*bytes).expect("a slice is shorter than 4 GiB");
                Some(DiskOp::Read { file: FileName::Segment(victim), offset: *at, length })
            }
            // In its whole length: XFS gives a file that grows up to twice the room.
            Step::Create(Output { segment, .. }, FileStep::Create) => {
                let file = FileName::Prepared(segment.number);
                Some(DiskOp::Reserve { file, bytes: segment.bytes })
            }
            Step::Create(output, step) => {
                let segment = output.segment;
                let from = FileName::Prepared(segment.number);
                let to = FileName::Segment(segment.number);
                let header = || segment.encode_header(node, now.unix_ms).into();
                Some(step.operation(from, to, segment.bytes, header))
            }
            Step::Fill(output) => {
                let offset = output.at;
                let parts = output.write(keep, self.config.shards, self.pace.slice_bytes());
                self.pace.pay(output.at - offset);
                let file = FileName::Prepared(output.segment.number);
                Some(DiskOp::Write { file, offset, parts })
            }
            Step::Asking { .. }
            | Step::Releasing { .. }
            | Step::Settling { .. }
            | Step::Proving(_) => None,
        }
    }

    /// The operation of the compaction has returned.
    pub(in crate::store) fn on_compacted(
        &mut self,
        now: Now,
        result: Result<DiskDone, DiskError>,
    ) -> Result<(), LogError> {
        let Some(mut compaction) = self.maintenance.compaction.take() else { return Ok(()) };
        let idle = Step::Asking { next: None, asked: BTreeMap::new() };
        match (std::mem::replace(&mut compaction.step, idle), result) {
            (Step::Read { at, bytes: wanted }, Ok(DiskDone::Bytes(bytes))) => {
                self.pace.pay(to_u64(bytes.len()));
                self.on_slice(compaction, at, wanted, &bytes);
            }
            (Step::Read { .. }, _) => self.give_up(&compaction),
            (Step::Create(output, _) | Step::Fill(output), Err(DiskError::Full)) => {
                self.on_no_room_to_compact();
                self.on_no_space(now, Some(output.segment.number));
            }
            (Step::Create(output, _) | Step::Fill(output), Err(error)) => {
                let file = FileName::Prepared(output.segment.number).to_string();
                return Err(LogError::Io { doing: "compacting into", file, error });
            }
            (Step::Create(output, FileStep::Write), Ok(_)) => {
                compaction.step = Step::Fill(output);
                self.maintenance.compaction = Some(compaction);
            }
            (Step::Create(output, FileStep::Sync), Ok(_)) if !output.is_written() => {
                compaction.step = Step::Fill(output);
                self.maintenance.compaction = Some(compaction);
            }
            (Step::Create(output, step), Ok(_)) => {
                match step.next() {
                    Some(next) => compaction.step = Step::Create(output, next),
                    None => compaction.step = self.publish(now, &mut compaction, output),
                }
                self.maintenance.compaction = Some(compaction);
            }
            (Step::Fill(mut output), Ok(_)) => {
                compaction.step = if output.is_sync_due(self.config.segment_bytes) {
                    Step::Create(output, FileStep::Sync)
                } else {
                    Step::Fill(output)
                };
                self.maintenance.compaction = Some(compaction);
            }
            (
                Step::Asking { .. }
                | Step::Releasing { .. }
                | Step::Settling { .. }
                | Step::Proving(_),
                _,
            ) => unreachable!("only what was submitted returns"),
        }
        Ok(())
    }

    /// A shard says which records are live.
    pub(in crate::store) fn on_live(&mut self, shard: usize, records: &[Liveness], clocks: Clocks) {
        let Some(mut compaction) = self.maintenance.compaction.take() else { return };
        let Step::Asking { next, asked } = &mut compaction.step else {
            self.maintenance.compaction = Some(compaction);
            return;
        };
        compaction.clocks.extend(clocks);
        let next = *next;
        let answered = asked.remove(&shard).unwrap_or_default();
        let done = asked.is_empty();
        for (candidate, liveness) in answered.into_iter().zip(records) {
            let Candidate { header, place, bytes, stamp, .. } = candidate;
            let stays = match (header.kind, liveness) {
                (Kind::Write, Liveness::Live) => true,
                (Kind::Forget, Liveness::Unknown) => self.may_matter(&compaction.victims, &header),
                (_, Liveness::Live | Liveness::Replaced | Liveness::Unknown) => false,
            };
            sometimes!("a compaction dropped a dead record", !stays);
            if stays {
                let is_delete = header.kind == Kind::Forget;
                sometimes!("a compaction kept a delete that still matters", is_delete);
                compaction.keep.copy(&header, place, &bytes);
            } else {
                compaction.drop_record(&header, stamp);
            }
        }
        if done {
            compaction.step = self.after_slice(&mut compaction, next, SLICE_BYTES, BTreeMap::new());
        }
        self.maintenance.compaction = Some(compaction);
    }

    /// A shard has swapped its places, and reads nothing in the old segment any more.
    pub(in crate::store) fn on_released(&mut self, segment: u32) {
        let handed = self.writers.handed.clone();
        let Some(compaction) = &mut self.maintenance.compaction else { return };
        let Step::Releasing { left } = &mut compaction.step else { return };
        if !compaction.victims.contains(&segment) {
            return;
        }
        *left -= 1;
        if *left == 0 {
            compaction.step = Step::Settling { handed };
        }
    }

    /// Goes on when everything that was handed before the last answer stays, whatever comes.
    pub(in crate::store) fn settle_compaction(&mut self) {
        let stays = |handed: &[Seq]| {
            handed.iter().zip(&self.writers.durable).all(|(put, upto)| put <= upto)
        };
        let said = match self.maintenance.compaction.as_ref().map(|compaction| &compaction.step) {
            Some(Step::Settling { handed }) if stays(handed) => self.said(),
            Some(Step::Proving(said)) => *said,
            _ => return,
        };
        if let Some(compaction) = &mut self.maintenance.compaction {
            compaction.step = Step::Proving(said);
        }
        if !self.prove(said) {
            return;
        }
        let Some(Compaction { victims, written, .. }) = self.maintenance.compaction.take() else {
            return;
        };
        let used =
            |number| self.segments.files.get(number).map_or(0, |held| held.used_and_dead().0);
        let freed = victims.iter().map(used).sum::<u64>();
        self.note_freed(freed.saturating_sub(written.as_ref().map_or(0, used)));
        self.maintenance.dirty = true;
        self.status.compactions += to_u64(victims.len());
        for victim in victims {
            self.doom(victim);
        }
    }

    /// Whether a clock record says what a record with this number says of its partition.
    fn clock_covers(&self, partition: PartitionId, lsn: u64) -> bool {
        self.clock_records.get(&partition).is_some_and(|newest| lsn <= newest.0)
    }

    /// Whether a Forget may still hide an older record of its key in another segment.
    fn may_matter(&self, victims: &[u32], forget: &Header) -> bool {
        let may_hold = |held: &SegmentInfo| {
            let filter = self.segments.filters.get(&held.number()).filter(|_| !held.damaged);
            filter.is_none_or(|filter| filter.may_hold(forget.token))
        };
        self.segments
            .files
            .values()
            .filter(|held| !victims.contains(&held.number()) && !held.spare)
            .any(|held| held.segment.lowest() < forget.lsn && may_hold(held))
    }

    /// Takes in a slice of the old segment.
    fn on_slice(&mut self, mut compaction: Compaction, from: u64, wanted: usize, bytes: &Bytes) {
        let Some(held) = self.segments.files.get(&compaction.victim()).copied() else { return };
        let mut asked: BTreeMap<usize, Vec<Candidate>> = BTreeMap::new();
        let remains = self.segments.live.of(held.number());
        let mut next = Some(from);
        while let Some(offset) = next {
            let at = to_usize(offset - from);
            let rest = bytes.get(at..).unwrap_or_default();
            let Some(header) = verify(rest, held.segment.seed(), offset) else {
                let whole = Header::decode(rest).map_or(HEADER_BYTES, |header| header.bytes());
                if rest.len() >= whole || offset + to_u64(whole) > held.end {
                    return self.give_up(&compaction);
                }
                // The record goes on behind the slice: read again from where it begins, unless the
                // file ends before it does.
                if bytes.len() < wanted {
                    return self.give_up(&compaction);
                }
                let more = whole.max(SLICE_BYTES);
                compaction.step = self.after_slice(&mut compaction, next, more, asked);
                self.maintenance.compaction = Some(compaction);
                return;
            };
            let place = Location::new(held.number(), offset, header.length.into());
            let record = &rest[..header.bytes()];
            let is_left = remains.map(|remains| remains.has(offset));
            if header.kind == Kind::Write && is_left == Some(true) {
                compaction.keep.copy(&header, place, record);
            } else {
                let record = bytes.slice_ref(record);
                if self.sort_out(&mut compaction, header, record, place, &mut asked).is_none() {
                    return self.give_up(&compaction);
                }
            }
            next = self.next_to_read(&held, offset + to_u64(header.bytes()));
        }
        compaction.step = self.after_slice(&mut compaction, None, SLICE_BYTES, asked);
        self.maintenance.compaction = Some(compaction);
    }

    /// Decides of a record that is no value known to be left, or asks its shard.
    fn sort_out(
        &self,
        compaction: &mut Compaction,
        header: Header,
        bytes: Bytes,
        place: Location,
        asked: &mut BTreeMap<usize, Vec<Candidate>>,
    ) -> Option<()> {
        match header.kind {
            Kind::Write | Kind::Forget => {
                let shard = usize::from(header.partition.0 % self.config.shards);
                let (key, stamp) = decode_stamped(&header, &bytes)?;
                let stamp = stamp.and_then(|stamp| self.stamped(&header, stamp)).map(Box::new);
                if header.kind == Kind::Write
                    && self.segments.live.of(compaction.victim()).is_some()
                {
                    sometimes!("a compaction knew that a record was dead");
                    compaction.drop_record(&header, stamp);
                    return Some(());
                }
                // Only of a delete it matters whether its key was written again.
                let mark_of = |key| Key::at(header.token, header.bucket, key).mark;
                let mark = (header.kind == Kind::Forget).then(|| mark_of(key));
                let stamped_lsn = stamp.is_some().then_some(header.lsn);
                compaction.stamped_lsn = compaction.stamped_lsn.max(stamped_lsn);
                let candidate = Candidate { header, place, bytes, mark, stamp };
                asked.entry(shard).or_default().push(candidate);
            }
            Kind::ClockAdopt => {
                // The newest one of a compaction says what every older one says; one that was put
                // since is of a comparison with other replicas.
                let newest = self.clock_records.get(&header.partition);
                if newest.is_none_or(|newest| newest.1 == place || newest.0 < header.lsn) {
                    compaction.dropped.note(header.partition, u64::MAX);
                }
            }
            Kind::Control => {
                let newest = self.control.durable.get(&header.slot);
                if newest.is_some_and(|control| control.place == place) {
                    compaction.keep.copy(&header, place, &bytes);
                }
            }
            Kind::Stamp => {
                if let Some(stamped) = self.stamped(&header, decode_stamp(&header, &bytes)?) {
                    request_ids::keep(&mut compaction.stamps, stamped);
                }
            }
            Kind::Commit | Kind::Noop => {}
        }
        Some(())
    }

    /// A compaction of these segments. It first asks every shard about nothing: what is left of a
    /// segment is live only once all that was freed has come, which it does before an answer. Else
    /// a value might be copied whose delete is dropped.
    fn begin_compaction(&mut self, victims: Vec<u32>) -> Compaction {
        let held = victims.iter().filter_map(|victim| self.segments.files.get(victim));
        let keep = CopyBuffer::with_room(held.map(|held| held.live + held.forgets).sum());
        let mut compaction = Compaction::new(victims, keep);
        for rest in compaction.victims.iter().filter_map(|victim| self.segments.live.of(*victim)) {
            compaction.dropped.join(&rest.newest);
            compaction.stamped_lsn = compaction.stamped_lsn.max(rest.stamped_lsn);
        }
        let next = self.first_to_read(compaction.victim());
        let asked = (0..usize::from(self.config.shards)).map(|shard| (shard, Vec::new())).collect();
        compaction.step = self.after_slice(&mut compaction, next, SLICE_BYTES, asked);
        compaction
    }

    fn first_to_read(&self, victim: u32) -> Option<u64> {
        self.next_to_read(self.segments.files.get(&victim)?, to_u64(SEGMENT_HEADER_BYTES))
    }

    /// Where the next record begins at which a compaction must look; `at` is where one ends.
    fn next_to_read(&self, held: &SegmentInfo, at: u64) -> Option<u64> {
        let rest = self.segments.live.of(held.number());
        let is_remembered =
            |rest: &&LiveBitmap| rest.stamped_lsn.is_some_and(|lsn| self.ages.remember(lsn));
        let next = match rest.filter(|rest| !is_remembered(rest)) {
            Some(rest) => rest.next(at),
            None => Some(at),
        };
        sometimes!("a compaction passed dead records over", next != Some(at));
        next.filter(|next| *next < held.end)
    }

    /// What follows a slice of which these records are asked about.
    fn after_slice(
        &mut self,
        compaction: &mut Compaction,
        next: Option<u64>,
        bytes: usize,
        asked: BTreeMap<usize, Vec<Candidate>>,
    ) -> Step {
        if !asked.is_empty() {
            for (shard, candidates) in &asked {
                let of = |it: &Candidate| (it.header.token, it.place, it.mark);
                let records = candidates.iter().map(of).collect();
                self.ask(*shard, Ask { records, partitions: Vec::new() });
            }
            return Step::Asking { next, asked };
        }
        if let Some(at) = next {
            return self.read_slice(compaction, at, bytes);
        }
        while compaction.reading + 1 < compaction.victims.len() {
            compaction.reading += 1;
            if let Some(at) = self.first_to_read(compaction.victim()) {
                return self.read_slice(compaction, at, SLICE_BYTES);
            }
        }
        if compaction.clocks_lsn.is_none() {
            for (header, bytes) in compaction.keep.take_older_deletes() {
                let stamp = decode_stamped(&header, &bytes).and_then(|(_, stamp)| stamp);
                let stamp = stamp.and_then(|stamp| self.stamped(&header, stamp)).map(Box::new);
                compaction.drop_record(&header, stamp);
            }
            if let Some(asking) = self.ask_clocks(compaction) {
                return asking;
            }
        }
        self.plan(compaction)
    }

    /// Reads on from `at`: at least so many bytes, and more where little is left in them.
    fn read_slice(&self, compaction: &Compaction, at: u64, bytes: usize) -> Step {
        let rest = self.segments.live.of(compaction.victim());
        let is_sparse = rest.is_some_and(|rest| rest.count(at, SPARSE_BYTES) <= SPARSE_RECORDS);
        Step::Read { at, bytes: if is_sparse { bytes.max(SPARSE_BYTES) } else { bytes } }
    }

    fn ask(&mut self, shard: usize, ask: Ask) {
        let shard = ShardId(u16::try_from(shard).expect("shards are counted by 16 bits"));
        self.events.push(Event::Note { shard, note: LogNote::Ask(ask) });
    }

    /// Asks for the clocks of the partitions of which something is dropped that no clock record
    /// says, if there are any.
    fn ask_clocks(&mut self, compaction: &mut Compaction) -> Option<Step> {
        let mut by_shard: BTreeMap<usize, Vec<PartitionId>> = BTreeMap::new();
        for (partition, lsn) in compaction.dropped.iter() {
            if !self.clock_covers(partition, lsn) {
                let shard = usize::from(partition.0 % self.config.shards);
                by_shard.entry(shard).or_default().push(partition);
            }
        }
        if by_shard.is_empty() {
            return None;
        }
        // The shards were told of everything below this before they are asked.
        compaction.clocks_lsn = Some(self.lsns.announced);
        let asked = by_shard.keys().map(|shard| (*shard, Vec::new())).collect();
        for (shard, partitions) in by_shard {
            self.ask(shard, Ask { records: Vec::new(), partitions });
        }
        Some(Step::Asking { next: None, asked })
    }

    /// Everything is known: lays out the new segment.
    fn plan(&mut self, compaction: &mut Compaction) -> Step {
        let Compaction { keep, clocks, stamps, .. } = compaction;
        if planted(Bug::CompactionDropsLive)
            && let Some(first) = keep.records.iter().position(|kept| kept.kind == Kind::Write)
        {
            keep.records.remove(first);
        }
        let lsn = compaction.clocks_lsn.map_or(0, |lsn| lsn - 1);
        for (partition, clock) in std::mem::take(clocks) {
            let mut bytes = BytesMut::new();
            encode_clock(&mut bytes, partition, &clock);
            keep.add(lsn, &bytes);
        }
        for stamped in std::mem::take(stamps) {
            keep.add(stamped.lsn, &stamped.encode());
        }
        if keep.records.is_empty() {
            return self.release(&compaction.victims);
        }
        keep.sort();
        let number = match self.new_number() {
            Ok(number) => number,
            Err(error) => {
                self.fail(error);
                return Step::Asking { next: None, asked: BTreeMap::new() };
            }
        };
        let salt = self.new_salt();
        Step::Create(Output::new(number, salt, &keep.records, self.lsns.next), FileStep::Create)
    }

    /// The new segment is whole and has its name: the shards swap their places.
    fn publish(&mut self, now: Now, compaction: &mut Compaction, mut output: Output) -> Step {
        let segment = output.segment;
        compaction.written = Some(segment.number);
        self.status.moved_bytes += segment.bytes;
        let kept = std::mem::take(&mut compaction.keep).records;
        self.segments.files.insert(segment.number, output.held(&kept, now.mono));
        self.note_stamps(segment.number, &kept);
        output.rest.stamped_lsn = compaction.stamped_lsn;
        self.segments.live.begin(segment.number, output.rest);
        self.segments.filters.insert(segment.number, output.filter);
        let note = NewSegment { number: segment.number, seed: segment.seed() };
        self.notify_all(&LogNote::Segment(note));
        for (partition, lsn, place) in output.clocks {
            if let Some((_, old)) = self.clock_records.insert(partition, (lsn, place)) {
                self.free(old);
            }
        }
        for moved in &output.control_moves {
            let newest =
                self.control.durable.values_mut().find(|control| control.place == moved.from);
            if let Some(control) = newest {
                control.place = moved.to;
            }
        }
        for (shard, moves) in output.moves {
            let shard = ShardId(shard);
            for slice in moves.chunks(GROUP_RECORDS) {
                sometimes!("a compaction moved a live record");
                let note = LogNote::Moved(slice.to_vec());
                self.events.push(Event::Note { shard, note });
            }
        }
        self.release(&compaction.victims)
    }

    fn release(&mut self, victims: &[u32]) -> Step {
        for &segment in victims {
            self.notify_all(&LogNote::Release { segment });
        }
        Step::Releasing { left: usize::from(self.config.shards) * victims.len() }
    }

    /// The old segment does not verify: it stays, and what is damaged shows when it is read.
    fn give_up(&mut self, compaction: &Compaction) {
        sometimes!("a compaction gave a damaged segment up");
        let file = FileName::Segment(compaction.victim());
        let line =
            format!("{file} is damaged: it is not compacted, its records are read as before");
        self.events.push(Event::Notice(line));
        if let Some(held) = self.segments.files.get_mut(&compaction.victim()) {
            held.damaged = true;
        }
    }
}

impl Compaction {
    fn new(victims: Vec<u32>, keep: CopyBuffer) -> Self {
        Self {
            victims,
            reading: 0,
            step: Step::Asking { next: None, asked: BTreeMap::new() },
            keep,
            stamped_lsn: None,
            dropped: Newest::default(),
            clocks: Clocks::new(),
            stamps: Vec::new(),
            clocks_lsn: None,
            written: None,
        }
    }

    /// What a dead record said of its partition and of its request stays.
    fn drop_record(&mut self, header: &Header, stamp: Option<Box<Stamped>>) {
        self.dropped.note(header.partition, header.lsn);
        if let Some(stamped) = stamp {
            request_ids::keep(&mut self.stamps, *stamped);
        }
    }

    /// Whether it cannot go on before something is appended.
    pub(in crate::store) fn waits_for_writes(&self) -> bool {
        matches!(self.step, Step::Settling { .. } | Step::Proving(_))
    }

    /// The new segment, as long as MANIFEST must not list it.
    pub(in crate::store) fn written(&self) -> Option<u32> {
        self.written
    }

    /// The segment that is being read.
    fn victim(&self) -> u32 {
        *self.victims.get(self.reading).expect("a compaction has a segment to read")
    }
}
