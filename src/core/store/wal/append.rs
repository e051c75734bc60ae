//! The write path: group commit, with one group in flight at a time.
//!
//! While a group is being written and fsynced, new puts queue up. They all go into the next group:
//! one vectored write that ends with a Commit, and one fsync. A failed write or fsync is never
//! retried. After a failed fsync the kernel may mark the lost pages clean, so a second fsync would
//! falsely succeed ("fsyncgate", 2018).

use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};

use super::bloom::Filter;
use super::live_bitmap::LiveBitmap;
use super::queue::Put;
use super::{SegmentInfo, Wal};
use crate::config::Durability;
use crate::limits::{SYNC_BYTES_MAX, SYNC_INTERVAL_MS};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::{ACCEPTOR_BUCKET, Seq, ShardId};
use crate::store::disk::{DiskDone, DiskError, DiskOp, FileName};
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::commit::{CommitDraft, Tally, commit_bytes};
use crate::store::format::location::Location;
use crate::store::format::record::{Header, Kind, SealFields, encode_noop, seal};
use crate::store::format::segment::SEGMENT_HEADER_BYTES;
use crate::store::messages::{Event, NewSegment, Placed, WalError, WalNotification};
use crate::store::recovery::replay::Control;
use crate::store::table::tail_cache::Piece;
use crate::time::{Mono, Now};

/// Idle time after an fsync before a Noop group is appended, in milliseconds. The last fsynced
/// group is then no longer last in the WAL, so corruption in it cannot pass for a torn tail.
/// A write that meets the Noop's fsync waits for two, so a slow disk idles for several fsyncs.
const NOOP_AFTER_MS: RangeInclusive<u64> = 10..=250;
const NOOP_AFTER_SYNCS: u64 = 8;
/// Idle time after which a wasteful active segment is sealed, in milliseconds. Only sealed segments
/// are compacted.
const SEAL_AFTER_MS: u64 = 30_000;
/// A segment is wasteful if its dead bytes exceed both half of its used bytes and 1/`SEAL_SHARE` of
/// its size.
const SEAL_SHARE: u64 = 64;
/// The minimum distance in bytes from a record to its `SyncProof`, which puts them in different
/// disk sectors. Otherwise one bad sector could destroy both, and the loss would pass for a torn
/// tail. Capped at 1/`PROOF_SHARE` of a segment, so that proofs alone do not fill segments.
const PROOF_DISTANCE: u64 = 4_096;
const PROOF_SHARE: u64 = 8;
/// The interval between `Event::Stored` reports under load, in milliseconds.
const STORED_MS: u64 = 1_000;
/// Puts of at least this many bytes are not copied next to others.
const OWN_PART_BYTES: usize = 64 * 1024;

/// The state of the write path.
#[derive(Debug, Default)]
pub(in crate::store) struct Append {
    step: Step,
    /// Puts taken from the queue that are waiting for a segment with space.
    staged: Option<Staged>,
    /// When to append a Noop after the last fsynced group.
    noop_due: Option<Mono>,
    /// The body length of that Noop.
    zeros: usize,
    /// When to seal the active segment, if nothing is written before then.
    seal_due: Option<Mono>,
    /// When the oldest unsynced record was written.
    unsynced_since: Option<Mono>,
    /// The proof that takes effect with the next fsync.
    proving: Option<SyncProof>,
    /// Forces an fsync, regardless of the durability level.
    pub(in crate::store) flush: bool,
    /// When the next `Event::Stored` is due.
    stored_due: Mono,
    /// When the last group other than a Noop was written.
    pub(in crate::store) last_put: Mono,
}

#[derive(Debug, Default)]
enum Step {
    #[default]
    Idle,
    Writing(Group),
    /// Written and awaiting its fsync.
    Written(Group),
    Syncing(Option<Group>),
}

/// An fsynced record which shows that all records below LSN `upto` were fsynced before it.
/// Corruption in one of those records therefore cannot pass for a torn tail.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::store) struct SyncProof {
    upto: u64,
    segment: u32,
    offset: u64,
}

/// The end of the WAL's data, ignoring Noops. Every record that a compaction relies on is before
/// it.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct WalEnd {
    upto: u64,
    segment: u32,
    end: u64,
}

/// The puts of the next group, or a Noop.
#[derive(Debug)]
struct Staged {
    puts: Vec<(usize, Put)>,
    noop: Option<BytesMut>,
    /// Whether to seal the active segment and roll over even though it has space.
    seals: bool,
    tally: Tally,
}

/// A commit group that was submitted to the disk.
#[derive(Clone, Debug)]
struct Group {
    /// Per writer: its newest put and the locations of its records.
    writers: Vec<(usize, Seq, Vec<Location>)>,
    /// The records as written, excluding the Commit.
    pieces: Vec<Piece>,
    segment: u32,
    end: u64,
    live: u64,
    tombstones: u64,
    next_lsn: u64,
    is_noop: bool,
    /// Whether it holds a promise or a vote of a partition's consensus log.
    has_votes: bool,
}

/// Log sequence numbers (LSNs): how far the WAL is written, announced and fsynced.
#[derive(Debug)]
pub(in crate::store) struct Lsns {
    /// The LSN of the next record.
    pub(in crate::store) next: u64,
    /// Every record below this was announced to its writer.
    pub(in crate::store) announced: u64,
    /// Every record below this LSN is fsynced.
    pub(in crate::store) synced: u64,
    /// Only no-op records have this LSN or a higher one.
    pub(in crate::store) data_end: u64,
    /// The newest record which shows that earlier records were fsynced. Recovery uses it to tell
    /// corruption from a torn tail.
    pub(in crate::store) proof: SyncProof,
}

impl Default for Lsns {
    fn default() -> Self {
        Self { next: 1, announced: 1, synced: 1, data_end: 1, proof: SyncProof::default() }
    }
}

impl Append {
    /// Whether a group is being written and its fsync has not started.
    pub(in crate::store) fn is_writing(&self) -> bool {
        matches!(self.step, Step::Writing(_))
    }

    /// Whether everything that was written is on stable storage.
    pub(in crate::store) fn is_synced(&self) -> bool {
        self.unsynced_since.is_none()
    }

    /// Whether no operation is in flight and no group is waiting for a segment.
    pub(in crate::store) fn is_idle(&self) -> bool {
        matches!(self.step, Step::Idle) && self.staged.is_none()
    }
}

impl Wal {
    /// The next operation of the write path.
    pub(in crate::store) fn begin_append(&mut self, now: Now) -> Option<DiskOp> {
        if let Step::Written(group) = std::mem::take(&mut self.append.step) {
            if self.checkpoint_goes_first() {
                self.append.step = Step::Written(group);
                return None;
            }
            return self.begin_sync(Some(group));
        }
        // A due fsync goes before queued puts; under load the queue is never empty.
        if self.append.staged.is_none() && self.sync_is_due(now) {
            return self.begin_sync(None);
        }
        if self.append.staged.is_none() {
            self.append.staged = self.stage(now);
        }
        let staged = self.append.staged.as_ref()?;
        let (wanted, seals) = (staged.wanted(), staged.seals);
        if seals || !self.has_room(wanted) {
            if self.lsns.synced < self.lsns.next {
                // Fsync before rolling: the torn-tail rule lets only the newest segment end
                // unsynced.
                return self.begin_sync(None);
            }
            if !self.roll(wanted) {
                return None;
            }
        }
        let staged = self.append.staged.take().expect("it was staged above");
        Some(self.write(staged))
    }

    /// Handles the completion of a write or fsync.
    pub(in crate::store) fn on_appended(
        &mut self,
        now: Now,
        result: Result<DiskDone, DiskError>,
    ) -> Result<(), WalError> {
        let step = std::mem::take(&mut self.append.step);
        if let Err(error) = result {
            sometimes!("a disk error stopped the process");
            let doing = if matches!(step, Step::Syncing(_)) { "syncing" } else { "writing" };
            if planted(Bug::SyncRetried)
                && let Step::Syncing(Some(group)) = step
            {
                self.append.step = Step::Written(group);
                return Ok(());
            }
            let file = self.appends_to().map_or(String::new(), |file| file.to_string());
            return Err(WalError::Io { doing, file, error });
        }
        match step {
            Step::Writing(group) => {
                self.append.unsynced_since.get_or_insert(now.mono);
                self.on_written(now, &group);
                match self.config.durability {
                    // Control records are always fsynced: peers rely on a vote, so it must never be
                    // lost.
                    Durability::Interval | Durability::Os
                        if group.has_votes || self.has_control(&group) =>
                    {
                        self.append.step = Step::Written(group);
                    }
                    Durability::Always if planted(Bug::AckBeforeSync) => {
                        self.announce(now, group.clone());
                        self.append.step = Step::Written(Group { writers: Vec::new(), ..group });
                    }
                    Durability::Always => self.append.step = Step::Written(group),
                    Durability::Interval | Durability::Os => self.announce(now, group),
                }
            }
            Step::Syncing(group) => {
                self.status.syncs += 1;
                self.lsns.synced = self.lsns.next;
                self.lsns.proof = self.append.proving.take().unwrap_or(self.lsns.proof);
                let written = self.append.unsynced_since.take().filter(|_| group.is_some());
                self.append.flush = false;
                let is_last = group.as_ref().is_none_or(|group| group.is_noop);
                if is_last || now.mono >= self.append.stored_due {
                    self.append.stored_due = now.mono.plus_ms(STORED_MS);
                    self.events.push(Event::Stored { lsn: self.lsns.synced - 1 });
                }
                if let Some(group) = group {
                    self.announce(now, group);
                }
                if self.append.staged.is_none() && self.lsns.data_end == self.lsns.next {
                    let sync_ms = written.map_or(0, |at| now.mono.ms_since(at));
                    let (least, most) = NOOP_AFTER_MS.into_inner();
                    let idle_ms = (NOOP_AFTER_SYNCS * sync_ms).clamp(least, most);
                    self.append.noop_due = Some(now.mono.plus_ms(idle_ms));
                }
            }
            Step::Idle | Step::Written(_) => unreachable!("only what was submitted returns"),
        }
        Ok(())
    }

    /// The next timer of the write path.
    pub(in crate::store) fn append_deadline(&self) -> Option<Mono> {
        let sync = match self.config.durability {
            Durability::Interval => self.append.unsynced_since,
            Durability::Always | Durability::Os => None,
        };
        let sync = sync.map(|since| since.plus_ms(SYNC_INTERVAL_MS));
        [sync, self.append.noop_due, self.append.seal_due].into_iter().flatten().min()
    }

    /// Schedules an immediate Noop after recovery, since nothing follows the last group yet.
    pub(in crate::store) fn on_recovered_tail(&mut self) {
        self.append.noop_due = self.segments.active.map(|_| Mono::default());
    }

    /// The current end of the WAL's data, ignoring Noops.
    pub(in crate::store) fn data_end(&self) -> WalEnd {
        let active = self.segments.active.and_then(|number| self.segments.files.get(&number));
        let (segment, end) = active.map_or((0, 0), |held| (held.number(), held.end));
        WalEnd { upto: self.lsns.data_end, segment, end }
    }

    /// Works towards a `SyncProof` for every record up to `data_end`. Returns whether one exists.
    pub(in crate::store) fn prove(&mut self, data_end: WalEnd) -> bool {
        let apart = PROOF_DISTANCE.min(self.config.segment_bytes / PROOF_SHARE);
        let SyncProof { upto, segment, offset } = self.lsns.proof;
        let is_apart = segment != data_end.segment || offset >= data_end.end + apart;
        if upto >= data_end.upto && is_apart || planted(Bug::CompactionNotProved) {
            return true;
        }
        if self.lsns.synced < self.lsns.next {
            self.append.flush = true;
        } else {
            // Any next group serves as the proof; append a Noop if no put is queued.
            self.append.noop_due = Some(Mono::default());
            self.append.zeros = to_usize(apart);
        }
        false
    }

    /// Stages the queued puts, or a Noop if the WAL has been idle for a while.
    fn stage(&mut self, now: Now) -> Option<Staged> {
        let puts = self.queue.take(SYNC_BYTES_MAX);
        if !puts.is_empty() {
            (self.append.noop_due, self.append.zeros, self.append.seal_due) = (None, 0, None);
            let mut tally = Tally::default();
            for (_, put) in &puts {
                tally += put.tally;
            }
            return Some(Staged { puts, noop: None, seals: false, tally });
        }
        let is_due = self.append.noop_due.is_some_and(|due| due <= now.mono);
        let is_idle = self.append.seal_due.take_if(|due| *due <= now.mono).is_some();
        let has_next = !self.full || self.segments.files.values().any(SegmentInfo::is_ready);
        let seals = is_idle && has_next && self.is_wasteful();
        if !is_due && !seals {
            return None;
        }
        self.append.noop_due = None;
        let noop = encode_noop(std::mem::take(&mut self.append.zeros));
        let tally = Tally::one(noop.len(), 0);
        Some(Staged { puts: Vec::new(), noop: Some(noop), seals, tally })
    }

    fn sync_is_due(&self, now: Now) -> bool {
        let Some(since) = self.append.unsynced_since else { return false };
        let interval = self.config.durability == Durability::Interval
            && now.mono >= since.plus_ms(SYNC_INTERVAL_MS);
        interval || self.append.flush
    }

    fn begin_sync(&mut self, group: Option<Group>) -> Option<DiskOp> {
        let number = self.segments.active?;
        self.append.step = Step::Syncing(group);
        Some(DiskOp::Sync { file: FileName::Segment(number) })
    }

    fn has_room(&self, wanted: u64) -> bool {
        let active = self.segments.active.and_then(|number| self.segments.files.get(&number));
        active.is_some_and(|held| held.end + wanted <= held.segment.bytes)
    }

    /// Rolls over to a new segment with space for a group of `wanted` bytes. Returns false if none
    /// is ready yet; one is then being prepared.
    fn roll(&mut self, wanted: u64) -> bool {
        let needed = wanted + to_u64(SEGMENT_HEADER_BYTES);
        let fits = |held: &SegmentInfo| held.is_ready() && held.segment.bytes >= needed;
        let Some(number) =
            self.segments.files.values().find(|held| fits(held)).map(SegmentInfo::number)
        else {
            sometimes!("an append waited for a segment with room");
            self.maintenance.want(needed);
            return false;
        };
        // Segments are filled in number order, so a spare that is too short is discarded.
        let short: Vec<u32> = self
            .segments
            .files
            .range(..number)
            .filter(|held| held.1.spare)
            .map(|held| *held.0)
            .collect();
        for number in short {
            self.discard(number);
        }
        if let Some(active) =
            self.segments.active.and_then(|number| self.segments.files.get_mut(&number))
        {
            sometimes!("a segment was sealed");
            active.segment.next = self.lsns.next;
            self.segments.filters.insert(active.number(), Filter::of(&self.segments.active_tokens));
            self.segments.active_tokens.clear();
        }
        let held = self.segments.files.get_mut(&number).expect("it was found just now");
        held.spare = false;
        held.segment.first = self.lsns.next;
        let bytes = held.segment.bytes;
        self.maintenance.is_behind_a_gap = false;
        let note = NewSegment { number, seed: held.segment.seed() };
        self.segments.active = Some(number);
        self.segments.live.begin(number, LiveBitmap::new(bytes));
        self.maintenance.dirty = true;
        self.notify_all(&WalNotification::Segment(note));
        true
    }

    /// Lays a group out at the end of the active segment.
    fn write(&mut self, staged: Staged) -> DiskOp {
        let number = self.segments.active.expect("a segment with room was found");
        let held = self.segments.files.get(&number).expect("the active segment is known");
        let is_noop = staged.noop.is_some();
        let mut layout = Layout::new(self, held.end, held.segment.seed(), &staged);
        let mut writers: Vec<(usize, Seq, Vec<Location>)> = Vec::new();
        let (tally, wanted) = (staged.tally, staged.wanted());
        for (writer, mut put) in staged.puts {
            if writers.last().is_none_or(|(last, ..)| *last != writer) {
                writers.push((writer, put.seq, Vec::with_capacity(tally.records)));
            }
            let (_, seq, places) = writers.last_mut().expect("it was pushed where there was none");
            *seq = put.seq;
            layout.add(number, &mut put.bytes, places);
            layout.push(put.bytes);
        }
        if let Some(mut noop) = staged.noop {
            layout.add(number, &mut noop, &mut Vec::new());
            layout.push(noop);
        }
        let offset = held.end;
        let writes = layout.headers.iter().filter(|header| header.kind == Kind::Write);
        self.segments.active_tokens.extend(writes.map(|header| header.token));
        self.segments.live.add(number, offset, &layout.headers, tally.is_stamped);
        let (live, tombstones) = layout.live_bytes();
        let has_votes =
            tally.is_vote || layout.headers.iter().any(|header| header.bucket == ACCEPTOR_BUCKET);
        let proves = layout.after_sync.then_some(layout.first_lsn);
        let Finished { parts, mut spare_bytes, end, next_lsn } = layout.finish();
        assert_eq!(end, offset + wanted, "a group takes the room that was looked for");
        if let Some(upto) = proves {
            let commit = parts.last().map_or(0, Bytes::len);
            self.append.proving =
                Some(SyncProof { upto, segment: number, offset: end - to_u64(commit) });
        }
        let (mut at, control_writer) = (offset, self.control_writer());
        let pieces = parts.iter().map(|bytes| {
            let (bytes, spare_bytes) = (bytes.clone(), std::mem::take(&mut spare_bytes));
            let piece = Piece { segment: number, holders: 1, offset: at, bytes, spare_bytes };
            at += to_u64(piece.bytes.len());
            let shards = writers.iter().filter(|it| it.0 != control_writer && piece.has_any(&it.2));
            let holders = shards.count().clamp(1, self.config.shards.into());
            Piece { holders: u16::try_from(holders).expect("there are few shards"), ..piece }
        });
        let pieces = pieces.take(parts.len() - 1).collect();
        self.append.step = Step::Writing(Group {
            live,
            tombstones,
            writers,
            pieces,
            segment: number,
            end,
            next_lsn,
            is_noop,
            has_votes,
        });
        DiskOp::Write { file: FileName::Segment(number), offset, parts }
    }

    fn on_written(&mut self, now: Now, group: &Group) {
        let held =
            self.segments.files.get_mut(&group.segment).expect("the active segment is known");
        self.status.appended_bytes += group.end - held.end;
        held.end = group.end;
        held.filled = now.mono;
        held.live += group.live;
        held.tombstones += group.tombstones;
        self.lsns.next = group.next_lsn;
        if !group.is_noop {
            self.lsns.data_end = group.next_lsn;
        }
        self.status.groups += 1;
        let records: usize = group.writers.iter().map(|writer| writer.2.len()).sum();
        self.status.records += to_u64(records);
    }

    fn has_control(&self, group: &Group) -> bool {
        let control_writer = self.control_writer();
        group.writers.iter().any(|(writer, ..)| *writer == control_writer)
    }

    /// Notifies every writer with puts in the group that they are durable.
    fn announce(&mut self, now: Now, group: Group) {
        self.lsns.announced = group.next_lsn;
        let control_writer = self.control_writer();
        let excess = self.disk_excess();
        for (writer, upto, places) in group.writers {
            self.writers.durable[writer] = upto;
            if writer == control_writer {
                self.on_control_durable(upto, &places, group.next_lsn);
                continue;
            }
            let shard = ShardId(u16::try_from(writer).expect("shards are counted by 16 bits"));
            // A shard that writes little would keep the records of the others for long.
            let pieces = group.pieces.iter().filter(|it| it.has_any(&places)).cloned().collect();
            let headroom = self.headroom();
            let note = WalNotification::Placed(Placed { upto, places, pieces, headroom, excess });
            self.events.push(Event::Note { shard, note });
        }
        self.append.seal_due = Some(now.mono.plus_ms(SEAL_AFTER_MS));
        if !group.is_noop {
            self.append.last_put = now.mono;
        }
    }

    /// Whether most of the active segment's records are dead.
    fn is_wasteful(&self) -> bool {
        let active = self.segments.active.and_then(|number| self.segments.files.get(&number));
        active.is_some_and(|held| {
            let (used, dead) = held.used_and_dead();
            // A segment that holds only Noops is not worth sealing.
            let has_data = self.lsns.data_end > held.segment.first;
            has_data && dead > used / 2 && dead > held.segment.bytes / SEAL_SHARE
        })
    }

    fn on_control_durable(&mut self, upto: Seq, places: &[Location], next_lsn: u64) {
        let durable = self.control.pending.iter().take_while(|pending| pending.0 <= upto).count();
        let records: Vec<_> = self.control.pending.drain(..durable).collect();
        for ((_, slot, body), &place) in records.into_iter().zip(places) {
            // Within a group the later record wins, and all of them are older than the next group.
            let control = Control { lsn: next_lsn, place, body };
            if let Some(old) = self.control.durable.insert(slot, control) {
                self.free(old.place);
            }
        }
        self.events.push(Event::ControlDurable { upto });
    }
}

impl Staged {
    /// The group's size in bytes, Commit included.
    fn wanted(&self) -> u64 {
        to_u64(self.tally.bytes + commit_bytes(self.tally.name_bytes))
    }
}

/// A fully laid-out group.
struct Finished {
    /// Its bytes; the last part is the Commit.
    parts: Vec<Bytes>,
    /// The unused room of their buffers.
    spare_bytes: usize,
    /// The end offset in the segment.
    end: u64,
    /// The LSN of the next record.
    next_lsn: u64,
}

/// A group being laid out.
struct Layout {
    parts: Vec<Bytes>,
    tail: BytesMut,
    /// The unused room of `parts`.
    spare_bytes: usize,
    headers: Vec<Header>,
    commit: CommitDraft,
    at: u64,
    first_lsn: u64,
    after_sync: bool,
    seed: crate::store::format::record::Seed,
}

impl Layout {
    fn new(wal: &Wal, at: u64, seed: crate::store::format::record::Seed, staged: &Staged) -> Self {
        Self {
            parts: Vec::new(),
            tail: BytesMut::new(),
            spare_bytes: 0,
            headers: Vec::with_capacity(staged.tally.records),
            commit: CommitDraft::with_room(&staged.tally),
            at,
            first_lsn: wal.lsns.next,
            after_sync: wal.lsns.synced == wal.lsns.next,
            seed,
        }
    }

    /// Seals a put's records and collects their locations.
    fn add(&mut self, segment: u32, mut records: &mut [u8], places: &mut Vec<Location>) {
        while !records.is_empty() {
            let length = Header::decode(records).expect("the store wrote this header").bytes();
            let (record, rest) = records.split_at_mut(length);
            let header = seal(record, self.placing(), self.seed, self.at);
            places.push(Location::new(segment, self.at, to_u64(length)));
            self.commit.add(&header, record);
            self.headers.push(header);
            self.at += to_u64(length);
            records = rest;
        }
    }

    fn push(&mut self, bytes: BytesMut) {
        if bytes.len() >= OWN_PART_BYTES {
            let tail = std::mem::take(&mut self.tail);
            self.add_part(tail);
            self.add_part(bytes);
        } else {
            // Puts of one turn are contiguous in memory, so this does not copy.
            self.tail.unsplit(bytes);
        }
    }

    fn add_part(&mut self, bytes: BytesMut) {
        if !bytes.is_empty() {
            self.spare_bytes += bytes.capacity() - bytes.len();
            self.parts.push(bytes.freeze());
        }
    }

    /// Returns the group's live bytes and its tombstone bytes. Tombstones do not count as live, so
    /// that they attract a compaction, which decides whether they must be kept.
    fn live_bytes(&self) -> (u64, u64) {
        let (mut live, mut tombstones) = (0, 0);
        for header in &self.headers {
            let bytes = Location::new(0, 0, u64::from(header.length)).read_bytes();
            if header.kind == Kind::Forget {
                tombstones += bytes;
            } else if header.kind.counts_as_live() {
                live += bytes;
            }
        }
        (live, tombstones)
    }

    /// Ends the group with its Commit.
    fn finish(mut self) -> Finished {
        let mut commit = BytesMut::new();
        self.commit.encode(&mut commit);
        let header = seal(&mut commit, self.placing(), self.seed, self.at);
        let end = self.at + u64::from(header.length);
        let tail = std::mem::take(&mut self.tail);
        self.add_part(tail);
        self.parts.push(commit.freeze());
        Finished { parts: self.parts, spare_bytes: self.spare_bytes, end, next_lsn: header.lsn + 1 }
    }

    fn placing(&self) -> SealFields {
        let index = u32::try_from(self.headers.len()).expect("a group fits a segment");
        SealFields {
            lsn: self.first_lsn + u64::from(index),
            index,
            after_sync: self.after_sync,
            starts_group: index == 0,
        }
    }
}
