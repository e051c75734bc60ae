//! Compaction: copies the live records of some segments, sorted, to a new one and removes the old.
//!
//! A copy keeps its LSN and its dots, so the highest LSN still wins. Snapshots of the partition
//! clocks preserve the dots of dropped records. A crash between any two steps leaves either the old
//! segments or the new one in MANIFEST, and either way no data is lost:
//!
//! 1. Read the segments in slices. With a [live bitmap](super::live_bitmap), read only the live
//!    records; otherwise read all, and ask each shard which ones its index points to.
//! 2. Write the live records, sorted by partition and token, to a cold segment; fsync and rename
//!    it.
//! 3. Each shard updates the index entries that still point to an old segment, and responds once it
//!    has no read in flight there.
//! 4. Wait until the records that replaced the dropped ones are fsynced, and a later fsynced record
//!    proves it. Corruption in the WAL's last group passes for a torn tail, and the old records
//!    would then be the only copy.
//! 5. Replace the old segments with the new one in MANIFEST, then remove the old files.
//!
//! A segment known to be corrupt is never compacted, because its bytes are the evidence. A
//! compaction is abandoned if a possibly live record fails verification.

pub(in crate::store) mod buffer;
pub(in crate::store) mod picker;
pub(in crate::store) mod request_ids;
pub(in crate::store) mod writer;

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::append::WalEnd;
use super::live_bitmap::{LiveBitmap, Newest};
use super::maintenance::FileStep;
use super::throttle::SLICE_BYTES;
use super::{SegmentInfo, Wal};
use crate::hash::{Key, PartitionId};
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};
use crate::shard::{ACCEPTOR_BUCKET, Seq, ShardId, StoredVote, TOKEN_TOMBSTONE_BUCKET};
use crate::store::disk::{DiskDone, DiskError, DiskOp, FileName};
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::location::Location;
use crate::store::format::record::{
    Clocks, HEADER_BYTES, Header, Kind, encode_clock, encode_write, verify,
};
use crate::store::format::segment::SEGMENT_HEADER_BYTES;
use crate::store::format::votes::decode_votes;
use crate::store::messages::{Ask, Event, Liveness, NewSegment, Placed, WalError, WalNotification};
use crate::store::table::tail_cache::tail_bytes;
use crate::time::Now;
use buffer::CopyBuffer;
use request_ids::{DedupRecord, decode_stamp, decode_stamped};
use writer::{GROUP_RECORDS, Output};

/// The minimum read size where live records are sparse.
const SPARSE_BYTES: usize = 256 * 1024;
/// A range is sparse if it has at most this many live records, about as many as a normal slice.
const SPARSE_RECORDS: u32 = 256;

/// A compaction under way.
#[derive(Debug)]
pub(in crate::store) struct Compaction {
    victims: Vec<u32>,
    /// The index of the victim (input segment) being read.
    reading: usize,
    step: Step,
    pub(super) keep: CopyBuffer,
    /// An upper bound on the LSNs of records with a request id; `None` if there are none.
    stamped_lsn: Option<u64>,
    /// The highest LSN dropped per partition, which a clock snapshot must cover.
    dropped: Newest,
    clocks: Clocks,
    /// The idempotency records of dropped writes.
    stamps: Vec<DedupRecord>,
    /// The clocks cover every record below this LSN.
    clocks_lsn: Option<u64>,
    /// The new segment, once it is complete and renamed.
    written: Option<u32>,
}

#[derive(Debug)]
enum Step {
    /// Read the slice at `at`, at least `bytes` long.
    Read {
        at: u64,
        bytes: usize,
    },
    /// Wait for the shards to report liveness or clocks, then continue reading at `next`.
    Asking {
        next: Option<u64>,
        asked: BTreeMap<usize, Vec<Candidate>>,
    },
    /// Write the new segment.
    Create(Output, FileStep),
    Fill(Output),
    /// Wait for `left` more responses from shards releasing an old segment.
    Releasing {
        left: usize,
    },
    /// Wait until all puts handed over so far are in the WAL.
    Settling {
        handed: Vec<Seq>,
    },
    /// Wait for a `SyncProof` that the WAL is fsynced up to this point.
    Proving(WalEnd),
}

/// A record whose shard is being asked whether it is live.
#[derive(Debug)]
struct Candidate {
    header: Header,
    place: Location,
    bytes: Bytes,
    /// The key's fingerprint, for a tombstone.
    mark: Option<u64>,
    /// Boxed, because few records have a request id.
    stamp: Option<Box<DedupRecord>>,
}

impl Wal {
    /// Starts a compaction if one is worthwhile. Returns whether a compaction has a disk operation
    /// ready.
    pub(in crate::store) fn compaction_has_work(&mut self, now: Now) -> bool {
        if self.maintenance.compaction.is_none() {
            self.maintenance.idle_due = self.idle_due(now);
            if self.maintenance.idle_due.is_some() {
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
                *bytes = self.throttle.slice_bytes().max(*bytes);
                let length = u32::try_from(*bytes).expect("a slice is shorter than 4 GiB");
                Some(DiskOp::Read { file: FileName::Segment(victim), offset: *at, length })
            }
            // Reserve the full length: XFS preallocates up to twice the size for a growing file.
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
                let parts = output.write(keep, self.config.shards, self.throttle.slice_bytes());
                self.throttle.reduce_debt(output.at - offset);
                let file = FileName::Prepared(output.segment.number);
                Some(DiskOp::Write { file, offset, parts })
            }
            Step::Asking { .. }
            | Step::Releasing { .. }
            | Step::Settling { .. }
            | Step::Proving(_) => None,
        }
    }

    /// Handles the completion of a compaction's disk operation.
    pub(in crate::store) fn on_compacted(
        &mut self,
        now: Now,
        result: Result<DiskDone, DiskError>,
    ) -> Result<(), WalError> {
        let Some(mut compaction) = self.maintenance.compaction.take() else { return Ok(()) };
        let idle = Step::Asking { next: None, asked: BTreeMap::new() };
        match (std::mem::replace(&mut compaction.step, idle), result) {
            (Step::Read { at, bytes: wanted }, Ok(DiskDone::Bytes(bytes))) => {
                self.throttle.reduce_debt(to_u64(bytes.len()));
                self.on_slice(compaction, at, wanted, &bytes);
            }
            (Step::Read { .. }, _) => self.abandon_compaction(&compaction),
            (Step::Create(output, _) | Step::Fill(output), Err(DiskError::Full)) => {
                self.on_no_room_to_compact();
                self.on_no_space(now, Some(output.segment.number));
            }
            (Step::Create(output, _) | Step::Fill(output), Err(error)) => {
                let file = FileName::Prepared(output.segment.number).to_string();
                return Err(WalError::Io { doing: "compacting into", file, error });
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

    /// Handles a shard's response about which records are live.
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
        let needed = self.needed_tombstones(&compaction.victims, &answered, records);
        for ((candidate, liveness), is_needed) in answered.into_iter().zip(records).zip(needed) {
            let Candidate { header, place, bytes, stamp, .. } = candidate;
            if header.kind == Kind::Votes {
                if *liveness == Liveness::Live {
                    compaction.keep_vote(&header, place, &bytes);
                }
                continue;
            }
            let stays = match (header.kind, liveness) {
                (Kind::Write | Kind::Value, Liveness::Live) => true,
                (Kind::Forget, Liveness::Unknown) => is_needed,
                (_, Liveness::Live | Liveness::Replaced | Liveness::Unknown) => false,
            };
            sometimes!("a compaction dropped a dead record", !stays);
            if stays {
                let is_delete = header.kind == Kind::Forget;
                sometimes!("a compaction kept a needed tombstone", is_delete);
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

    /// Handles a shard's confirmation that it has updated its index and has no read in flight in
    /// the old segment.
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

    /// Finishes the compaction once every put handed over before the last release is provably
    /// durable.
    pub(in crate::store) fn settle_compaction(&mut self) {
        let stays = |handed: &[Seq]| {
            handed.iter().zip(&self.writers.durable).all(|(put, upto)| put <= upto)
        };
        let data_end = match self.maintenance.compaction.as_ref().map(|compaction| &compaction.step)
        {
            Some(Step::Settling { handed }) if stays(handed) => self.data_end(),
            Some(Step::Proving(data_end)) => *data_end,
            _ => return,
        };
        if let Some(compaction) = &mut self.maintenance.compaction {
            compaction.step = Step::Proving(data_end);
        }
        if !self.prove(data_end) {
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
            self.discard(victim);
        }
    }

    /// Whether the partition's newest clock snapshot covers the record with this LSN.
    fn clock_covers(&self, partition: PartitionId, lsn: u64) -> bool {
        self.clock_records.get(&partition).is_some_and(|newest| lsn <= newest.0)
    }

    /// For each record, whether it is a tombstone that may still hide an older record of its key in
    /// another segment. One filter is asked about all of them in a row, so it stays in the cache.
    fn needed_tombstones(
        &self,
        victims: &[u32],
        candidates: &[Candidate],
        records: &[Liveness],
    ) -> Vec<bool> {
        let mut is_needed = vec![false; candidates.len()];
        let mut open: Vec<(usize, &Header)> = (candidates.iter().map(|it| &it.header).zip(records))
            .enumerate()
            .filter(|(_, (header, it))| header.kind == Kind::Forget && **it == Liveness::Unknown)
            .map(|(index, (header, _))| (index, header))
            .collect();
        let others = self.segments.files.values();
        for held in others.filter(|held| !victims.contains(&held.number()) && !held.spare) {
            if open.is_empty() {
                break;
            }
            let filter = self.segments.filters.get(&held.number()).filter(|_| !held.damaged);
            let may_hold = |forget: &Header| {
                // The filters leave out the keys of Votes records.
                [ACCEPTOR_BUCKET, TOKEN_TOMBSTONE_BUCKET].contains(&forget.bucket)
                    && !held.segment.cold
                    || filter.is_none_or(|filter| filter.may_hold(forget.token))
            };
            let lowest = held.segment.lowest();
            open.retain(|&(index, forget)| {
                is_needed[index] = lowest < forget.lsn && may_hold(forget);
                !is_needed[index]
            });
        }
        is_needed
    }

    /// Processes a slice read from an old segment.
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
                    return self.abandon_compaction(&compaction);
                }
                // The record continues past the slice: re-read from its start, unless the file is
                // truncated.
                if bytes.len() < wanted {
                    return self.abandon_compaction(&compaction);
                }
                let more = whole.max(SLICE_BYTES);
                compaction.step = self.after_slice(&mut compaction, next, more, asked);
                self.maintenance.compaction = Some(compaction);
                return;
            };
            let place = Location::new(held.number(), offset, header.length.into());
            let record = &rest[..header.bytes()];
            let is_left = remains.map(|remains| remains.has(offset));
            if matches!(header.kind, Kind::Write | Kind::Value) && is_left == Some(true) {
                compaction.keep.copy(&header, place, record);
            } else {
                let record = bytes.slice_ref(record);
                if self.classify(&mut compaction, header, record, place, &mut asked).is_none() {
                    return self.abandon_compaction(&compaction);
                }
            }
            next = self.next_to_read(&held, offset + to_u64(header.bytes()));
        }
        compaction.step = self.after_slice(&mut compaction, None, SLICE_BYTES, asked);
        self.maintenance.compaction = Some(compaction);
    }

    /// Classifies a record that the live bitmap does not show as a live write: keeps it, drops it,
    /// or queues a query to its shard.
    fn classify(
        &self,
        compaction: &mut Compaction,
        header: Header,
        bytes: Bytes,
        place: Location,
        asked: &mut BTreeMap<usize, Vec<Candidate>>,
    ) -> Option<()> {
        let mut ask = |candidate: Candidate| {
            let shard = usize::from(candidate.header.partition.0 % self.config.shards);
            asked.entry(shard).or_default().push(candidate);
        };
        match header.kind {
            Kind::Value => ask(Candidate { header, place, bytes, mark: None, stamp: None }),
            Kind::Votes => {
                for StoredVote { partition, token, state } in decode_votes(&header, &bytes)? {
                    let header = Header { token, partition, ..header };
                    let (place, bytes) = (place.shared(), bytes.slice_ref(state));
                    ask(Candidate { header, place, bytes, mark: None, stamp: None });
                }
            }
            Kind::Write | Kind::Forget => {
                let (key, stamp) = decode_stamped(&header, &bytes)?;
                let stamp = stamp.and_then(|stamp| self.stamped(&header, stamp)).map(Box::new);
                if header.kind == Kind::Write
                    && self.segments.live.of(compaction.victim()).is_some()
                {
                    sometimes!("the live bitmap showed a record as dead");
                    compaction.drop_record(&header, stamp);
                    return Some(());
                }
                // Only for a tombstone does it matter whether the key was written again.
                let fingerprint_of = |key| Key::at(header.token, header.bucket, key).mark;
                let mark = (header.kind == Kind::Forget).then(|| fingerprint_of(key));
                let stamped_lsn = stamp.is_some().then_some(header.lsn);
                compaction.stamped_lsn = compaction.stamped_lsn.max(stamped_lsn);
                ask(Candidate { header, place, bytes, mark, stamp });
            }
            Kind::ClockAdopt => {
                // A compaction's newest snapshot covers all older ones. A snapshot appended since
                // then comes from anti-entropy, so it needs a fresh snapshot too.
                let newest = self.clock_records.get(&header.partition);
                if newest.is_none_or(|newest| newest.1 == place || newest.0 < header.lsn) {
                    compaction.dropped.raise(header.partition, u64::MAX);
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

    /// Starts a compaction of these segments. It first sends every shard an empty query as a
    /// barrier: a shard reports its freed records before it responds, and only then is the live
    /// bitmap accurate. Otherwise a deleted value could be copied while its tombstone is dropped.
    fn begin_compaction(&mut self, victims: Vec<u32>) -> Compaction {
        let held = victims.iter().filter_map(|victim| self.segments.files.get(victim));
        let keep = CopyBuffer::with_room(held.map(|held| held.live + held.tombstones).sum());
        let mut compaction = Compaction::new(victims, keep);
        for rest in compaction.victims.iter().filter_map(|victim| self.segments.live.of(*victim)) {
            compaction.dropped.join(&rest.newest);
            compaction.stamped_lsn = compaction.stamped_lsn.max(rest.stamped_lsn);
        }
        let next = self.first_to_read(compaction.victim());
        let asked =
            (0..usize::from(self.config.shards)).map(|shard| (shard, Vec::new())).collect_map();
        compaction.step = self.after_slice(&mut compaction, next, SLICE_BYTES, asked);
        compaction
    }

    fn first_to_read(&self, victim: u32) -> Option<u64> {
        self.next_to_read(self.segments.files.get(&victim)?, to_u64(SEGMENT_HEADER_BYTES))
    }

    /// The offset of the next record that the compaction must examine; `at` is the end of a record.
    fn next_to_read(&self, held: &SegmentInfo, at: u64) -> Option<u64> {
        let rest = self.segments.live.of(held.number());
        let is_remembered =
            |rest: &&LiveBitmap| rest.stamped_lsn.is_some_and(|lsn| self.ages.is_recent(lsn));
        let next = match rest.filter(|rest| !is_remembered(rest)) {
            Some(rest) => rest.next(at),
            None => Some(at),
        };
        sometimes!("a compaction skipped dead records", next != Some(at));
        next.filter(|next| *next < held.end)
    }

    /// Chooses the step after a slice; `asked` holds the records to query the shards about.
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

    /// Reads at least `bytes` from `at`, and more if live records are sparse there.
    fn read_slice(&self, compaction: &Compaction, at: u64, bytes: usize) -> Step {
        let rest = self.segments.live.of(compaction.victim());
        let is_sparse = rest.is_some_and(|rest| rest.count(at, SPARSE_BYTES) <= SPARSE_RECORDS);
        Step::Read { at, bytes: if is_sparse { bytes.max(SPARSE_BYTES) } else { bytes } }
    }

    fn ask(&mut self, shard: usize, ask: Ask) {
        let shard = ShardId(u16::try_from(shard).expect("shards are counted by 16 bits"));
        self.events.push(Event::Note { shard, note: WalNotification::Ask(ask) });
    }

    /// Requests the clocks of partitions with dropped records that no snapshot covers, if any.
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
        // The shards hear of every record below this LSN before they get the query.
        compaction.clocks_lsn = Some(self.lsns.announced);
        let asked = by_shard.keys().map(|shard| (*shard, Vec::new())).collect_map();
        for (shard, partitions) in by_shard {
            self.ask(shard, Ask { records: Vec::new(), partitions });
        }
        Some(Step::Asking { next: None, asked })
    }

    /// Lays out the new segment once all queries are answered.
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
        let mut output = Output::new(number, salt, &keep.records, self.lsns.next);
        // The WAL takes up to twice its live bytes. In a larger store, these old records would only
        // evict recent writes.
        let fits = 2 * self.status().live_bytes <= to_u64(tail_bytes(self.config.cache_bytes));
        output.pieces = fits.then(Vec::new);
        Step::Create(output, FileStep::Create)
    }

    /// Publishes the complete, renamed segment and tells the shards to update their indexes.
    fn publish(&mut self, now: Now, compaction: &mut Compaction, mut output: Output) -> Step {
        let segment = output.segment;
        compaction.written = Some(segment.number);
        self.status.moved_bytes += segment.bytes;
        let kept = std::mem::take(&mut compaction.keep).records;
        self.segments.files.insert(segment.number, output.held(&kept, now.mono));
        self.track_stamps(segment.number, &kept);
        output.rest.stamped_lsn = compaction.stamped_lsn;
        self.segments.live.begin(segment.number, output.rest);
        self.segments.filters.insert(segment.number, output.filter);
        let note = NewSegment { number: segment.number, seed: segment.seed() };
        self.notify_all(&WalNotification::Segment(note));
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
            let (upto, shard) = (self.writers.durable[usize::from(shard)], ShardId(shard));
            if let Some(pieces) = output.pieces.clone() {
                let (headroom, excess) = (self.headroom(), self.disk_excess());
                let placed = Placed { upto, places: Vec::new(), pieces, headroom, excess };
                let note = WalNotification::Placed(placed);
                self.events.push(Event::Note { shard, note });
            }
            for slice in moves.chunks(GROUP_RECORDS) {
                sometimes!("a compaction moved a live record");
                let note = WalNotification::Moved(slice.to_vec());
                self.events.push(Event::Note { shard, note });
            }
        }
        self.release(&compaction.victims)
    }

    fn release(&mut self, victims: &[u32]) -> Step {
        for &segment in victims {
            self.notify_all(&WalNotification::Release { segment });
        }
        Step::Releasing { left: usize::from(self.config.shards) * victims.len() }
    }

    /// Abandons the compaction because the old segment is corrupt. The segment is kept, and reads
    /// will detect the corrupt records.
    fn abandon_compaction(&mut self, compaction: &Compaction) {
        sometimes!("a compaction abandoned a corrupt segment");
        let file = FileName::Segment(compaction.victim());
        let line = format!(
            "{file} is corrupt and will not be compacted; its records are still read as before"
        );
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

    /// Copies one vote of a Votes record as a Write.
    fn keep_vote(&mut self, header: &Header, from: Location, state: &[u8]) {
        let Header { partition, token, lsn, .. } = *header;
        let mut bytes = BytesMut::new();
        encode_write(&mut bytes, &StoredVote { partition, token, state }.record());
        let header = Header::decode(&bytes).expect("the store wrote this header");
        self.keep.copy(&Header { lsn, ..header }, from, &bytes);
    }

    /// Drops a dead record, preserving its effect on the partition clock and its request id.
    fn drop_record(&mut self, header: &Header, stamp: Option<Box<DedupRecord>>) {
        self.dropped.raise(header.partition, header.lsn);
        if let Some(stamped) = stamp {
            request_ids::keep(&mut self.stamps, *stamped);
        }
    }

    /// Whether the compaction is blocked until something is appended.
    pub(in crate::store) fn waits_for_writes(&self) -> bool {
        matches!(self.step, Step::Settling { .. } | Step::Proving(_))
    }

    /// The new segment, while MANIFEST must not list it yet.
    pub(in crate::store) fn written(&self) -> Option<u32> {
        self.written
    }

    /// The segment that is being read.
    fn victim(&self) -> u32 {
        *self.victims.get(self.reading).expect("a compaction has a segment to read")
    }
}
