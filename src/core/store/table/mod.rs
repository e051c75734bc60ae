//! A shard's table: the index, pending (not yet durable) records, caches and in-flight disk reads.
//!
//! Invariants:
//!
//! - Every index entry points to the newest record of its key.
//! - A record that is not in the WAL yet is in `pending`, so it is readable at once and order per
//!   key holds.
//! - Clocks hold only durable dots, because compactions persist them as snapshots.

pub(super) mod budget;
mod bulk;
pub(super) mod clock_buffer;
mod counts;
pub(super) mod index;
pub(super) mod invariants;
mod outlines;
mod pressure;
pub(super) mod read_cache;
pub(super) mod tail_cache;
pub(super) mod values;
mod votes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::disk::{DiskDone, DiskError, FileName, may_read_again};
use super::format::codec::{to_u64, to_usize};
use super::format::commit::Tally;
use super::format::location::Location;
use super::format::record::{
    Clocks, Header, Kind, Seed, decode_object, encode_clock, encode_write, key_range, verify,
};
use super::format::value::{Value, ValueId};
use super::format::votes::find_vote;
use super::messages::{
    Answer, Ask, CorruptRegions, DiskExcess, Liveness, Move, NewSegment, Placed, ReadId,
    ReadRequest, WalBatch, WalNotification, WalPut,
};
use crate::api::Cause;
use crate::api::collection::paged::Head;
use crate::causality::{Dot, Object, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::{CACHED_RECORD_BYTES_MAX, HELD_BYTES_MAX};
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::prefetch::{self, AT_ONCE, FORESEEN_MIN};
use crate::shard::{
    ACCEPTOR_BUCKET, Batch, Group, HandMove, IndexEntry, Lookup, Pressure, REFUSED_BUCKET, Record,
    Records, Seq, StoredVote, TOKEN_TOMBSTONE_BUCKET, Table,
};
use budget::Budget;
use bulk::BulkReads;
use clock_buffer::ClockBuffer;
use counts::KeyCounts;
use index::{Entry, Index, PositionHint};
use read_cache::Cache;
use tail_cache::{Tail, tail_bytes};
use values::Values;
use votes::{OpenVotes, PendingVotes};

/// The in-memory storage of one shard. It hands its writes to the WAL for durability.
#[derive(Debug, Default)]
pub struct Store {
    index: Index,
    /// The number of keys with siblings, per partition and bucket.
    counts: KeyCounts,
    /// The number of those that have a TTL.
    ttl_counts: KeyCounts,
    /// Puts that are not durable yet, oldest first.
    pending: VecDeque<Pending>,
    /// The number of the oldest pending record.
    pending_first: u64,
    pending_bytes: usize,
    last_seq: Seq,
    /// This turn's batch for the WAL.
    outgoing: WalBatch,
    /// The newest put before that batch, and the number of its puts that may be delayed.
    handed: Seq,
    delayable: u64,
    open_votes: Option<OpenVotes>,
    values: Values,
    /// The buffer sizes of the last batch that had a put.
    last_capacity: BatchCapacity,
    tail: Tail,
    cache: Cache,
    /// This shard's share of the node's caches, in bytes.
    pub(crate) cache_max: usize,
    /// Records read from disk, pinned because the cache may not admit them. They stay until the
    /// turn after next, and while more reads are in flight. An input that needs several records
    /// requests them one by one and restarts after each, so it would never finish if the first were
    /// evicted.
    held: [BTreeMap<Location, Bytes>; 2],
    /// The size of the newer generation of `held`.
    held_bytes: usize,
    reading: BTreeMap<ReadId, Reading>,
    bulk: BulkReads,
    requested: Vec<ReadRequest>,
    next_read: u64,
    /// The checksum seed of each segment.
    seeds: BTreeMap<u32, Seed>,
    /// Segments that the WAL wants to remove when no read is under way in them.
    releasing: Vec<u32>,
    clocks: Clocks,
    /// Partitions whose newest clock record is corrupt. They get no snapshot until they have been
    /// rebuilt, because the next recovery would take it for their whole clock.
    lost_clocks: BTreeSet<PartitionId>,
    /// Events that became durable since the clocks were last brought up to date.
    gained: ClockBuffer,
    full: bool,
    /// The WAL's headroom before the pending puts are written; `None` if it is ample.
    headroom: Option<usize>,
    disk_excess: DiskExcess,
    /// Whether some bucket evicts, so that the WAL must report the excess.
    pub(crate) evicts: bool,
    pub(crate) budget: Budget,
    damaged_reads: u64,
    /// Tokens of corrupt records not yet reported to the shard.
    damaged: Vec<Token>,
    /// Tokens whose records were corrupt at startup. Only there can the index have lost entries.
    damaged_at_start: BTreeSet<Token>,
    /// A copy of each put, for the simulator's oracles; `None` in production.
    pub(crate) observed: Option<Vec<(Seq, Batch)>>,
}

/// A batch's buffer sizes, used to preallocate the next batch. Consecutive turns are similar, and a
/// buffer that grows from empty is reallocated about ten times.
#[derive(Clone, Copy, Debug, Default)]
struct BatchCapacity {
    bytes: usize,
    puts: usize,
    freed: usize,
}

/// A record that is not durable yet.
#[derive(Debug)]
struct Pending {
    what: Written,
    /// A hint at its index entry's position.
    hint: PositionHint,
    partition: PartitionId,
    bytes: usize,
    seq: Seq,
}

/// The contents of a pending record.
#[derive(Debug)]
enum Written {
    /// A key's state, and the dots it adds to its partition's clock.
    Record(Box<Record>),
    /// A snapshot of a partition's clock.
    Clock(PartitionClock),
    Votes(Box<PendingVotes>),
    Value(Box<Value>),
}

/// A record that is in memory.
enum InMemory<'a> {
    /// It is not durable yet.
    Pending(&'a Key, &'a Object, Seq),
    /// An encoded record, with its offset in the buffer.
    Stored(Header, &'a Bytes, usize),
    /// One vote of a Votes record, with its put if that is not durable yet.
    Vote(StoredVote<'a>, Seq),
}

/// A read under way.
#[derive(Clone, Copy, Debug)]
struct Reading {
    token: Token,
    place: Location,
    /// Set if it reads a Value for the record at `token`.
    value: Option<ValueId>,
    /// The number of earlier attempts that failed verification.
    failed: u8,
}

/// The recovered state from which a table is built.
#[derive(Debug, Default)]
pub(super) struct TableParts {
    pub(super) index: Index,
    pub(super) values: Values,
    pub(super) counts: KeyCounts,
    pub(super) ttl_counts: KeyCounts,
    pub(super) clocks: Clocks,
    pub(super) lost_clocks: BTreeSet<PartitionId>,
    pub(super) seeds: BTreeMap<u32, Seed>,
    pub(super) cache_bytes: usize,
    pub(super) memory_bytes: usize,
    /// Tokens of corrupt records.
    pub(super) damaged: Vec<Token>,
}

/// Consecutive puts of a turn are merged up to this many bytes, to reduce the WAL's bookkeeping.
const JOINT_BYTES_MAX: usize = 16 * 1024;
/// A larger batch is never delayed.
const DELAYED_BYTES_MAX: usize = 64 * 1024;
/// The maximum preallocation for a batch; a larger batch grows by reallocation.
const CAPACITY_BYTES_MAX: usize = 256 * 1024;

impl BatchCapacity {
    fn of(batch: &WalBatch) -> Self {
        // Add slack, because the next batch rarely has the same length.
        let bytes = (batch.bytes.len() / 8 * 9).min(CAPACITY_BYTES_MAX);
        Self { bytes, puts: batch.puts.len(), freed: batch.freed.len() }
    }
}

impl Store {
    pub(super) fn new(parts: TableParts) -> Self {
        let tail_bytes = tail_bytes(parts.cache_bytes);
        Self {
            observed: None,
            index: parts.index,
            values: parts.values,
            counts: parts.counts,
            ttl_counts: parts.ttl_counts,
            clocks: parts.clocks,
            lost_clocks: parts.lost_clocks,
            seeds: parts.seeds,
            tail: Tail::new(tail_bytes),
            cache: Cache::new(parts.cache_bytes - tail_bytes),
            cache_max: parts.cache_bytes,
            budget: Budget { max: parts.memory_bytes, ..Budget::default() },
            damaged_at_start: parts.damaged.iter().copied().collect(),
            damaged: parts.damaged,
            ..Self::default()
        }
    }

    /// If every put of the next batch may be delayed: the newest put before them.
    pub(crate) fn delayable_after(&self) -> Option<Seq> {
        let may_wait = self.delayable > 0
            && self.delayable == self.last_seq.0 - self.handed.0
            && self.outgoing.answers.is_empty()
            && self.outgoing.bytes.len() <= DELAYED_BYTES_MAX;
        may_wait.then_some(self.handed)
    }

    /// Takes this turn's batch for the WAL, if there is one. Call it once after each turn.
    pub fn take_batch(&mut self) -> Option<WalBatch> {
        let [recent, older] = &mut self.held;
        let is_reading = !self.reading.is_empty() && self.held_bytes < HELD_BYTES_MAX;
        let is_holding = !recent.is_empty() || !older.is_empty();
        if is_holding && !is_reading {
            *older = std::mem::take(recent);
            self.held_bytes = 0;
        }
        self.fit_caches();
        let WalBatch { puts, freed, answers, .. } = &self.outgoing;
        if puts.is_empty() && freed.is_empty() && answers.is_empty() {
            return None;
        }
        self.close_votes();
        (self.handed, self.delayable) = (self.last_seq, 0);
        let mut batch = std::mem::take(&mut self.outgoing);
        batch.evicts = self.evicts;
        if !batch.puts.is_empty() {
            self.last_capacity = BatchCapacity::of(&batch);
            // The tail cache retains this buffer, so drop its unused capacity.
            if batch.bytes.capacity() > 2 * batch.bytes.len() {
                batch.bytes = BytesMut::from(batch.bytes.as_ref());
            }
        }
        Some(batch)
    }

    /// Handles a notification from the WAL. Returns the newest put that it made durable, to be
    /// passed to the shard as `Input::Durable`.
    pub fn on_notification(&mut self, note: WalNotification) -> Option<Seq> {
        match note {
            WalNotification::Placed(placed) => return self.on_placed(placed),
            WalNotification::Space { full } => self.full = full,
            WalNotification::Segment(NewSegment { number, seed }) => {
                self.seeds.insert(number, seed);
            }
            WalNotification::Ask(ask) => self.on_ask(&ask),
            WalNotification::Rotten(rotten) => self.on_corrupt_regions(&rotten),
            WalNotification::Moved(moves) => {
                moves.chunks(AT_ONCE).for_each(|moves| self.on_moved(moves));
            }
            WalNotification::Release { segment } => {
                self.tail.remove(segment);
                self.releasing.push(segment);
                self.answer_releases();
            }
        }
        None
    }

    /// Takes the disk reads requested since the last call. Each must be completed.
    pub fn take_reads(&mut self) -> Vec<ReadRequest> {
        if !self.bulk.arrived.is_empty() {
            self.bulk.arrived.clear();
        }
        std::mem::take(&mut self.requested)
    }

    /// Handles the result of a [`ReadRequest`]. Returns the token for `Input::Fetched`, to be
    /// stepped in this turn or the next.
    pub fn on_read(&mut self, id: ReadId, result: Result<DiskDone, DiskError>) -> Option<Token> {
        let bytes = match result {
            Ok(DiskDone::Bytes(bytes)) => bytes,
            Ok(DiskDone::Done | DiskDone::Files(_) | DiskDone::Space { .. }) | Err(_) => {
                Bytes::new()
            }
        };
        let Some(reading) = self.reading.remove(&id) else { return self.on_bulk_read(id, bytes) };
        let record = self.verified(reading, &bytes);
        // If the entry was replaced or moved meanwhile, this location will not be requested again.
        let known = match reading.value {
            Some(id) => self.values.at(id.token, reading.place).is_some(),
            None => self.index.find(reading.token).iter().any(|it| it.place == reading.place),
        };
        match record.clone() {
            Some(record) if known => self.keep(reading.place, record),
            None if known && may_read_again(reading.failed + 1) => {
                sometimes!("a record that did not verify was read again");
                self.request(Reading { failed: reading.failed + 1, ..reading });
                return None;
            }
            None if known => self.on_corrupt(reading),
            Some(_) | None => {}
        }
        self.answer_releases();
        self.gather(reading, record).then_some(reading.token)
    }

    /// Prefetches the index entries of up to [`AT_ONCE`] keys, and the records of those flagged as
    /// reads.
    pub(crate) fn prefetch(&mut self, keys: &[(Token, bool)]) {
        self.index.prefetch(keys.iter().map(|(token, _)| *token));
        let read = keys.iter().filter(|(_, is_read)| *is_read);
        let entries = read.filter_map(|(token, _)| self.index.find(*token).first());
        let places: SmallVec<[Location; AT_ONCE]> = entries.map(|entry| entry.place).collect();
        self.tail.prefetch(&places, |place| self.cache.prefetch(place));
    }

    /// Number of keys, those without siblings included.
    pub fn keys(&self) -> u64 {
        to_u64(self.index.len())
    }

    /// The part of the budget in use that neither an fsync nor shrinking the caches would free.
    pub(crate) fn needed_bytes(&self) -> usize {
        self.index.estimated_bytes() + self.values.memory_bytes() + self.budget.charged()
    }

    /// The approximate memory used by the index, caches and pending puts, in bytes.
    #[inline(always)]
    pub fn memory_bytes(&self) -> usize {
        let index = self.index.estimated_bytes() + self.values.memory_bytes();
        index + self.tail.bytes() + self.cache.bytes() + self.pending_bytes
    }

    /// The number of corrupt records found since startup.
    pub fn corrupt_reads(&self) -> u64 {
        self.damaged_reads
    }

    fn on_placed(&mut self, placed: Placed) -> Option<Seq> {
        self.headroom = placed.headroom;
        self.disk_excess = placed.excess;
        for piece in placed.pieces {
            self.tail.push(piece);
        }
        for places in placed.places.chunks(AT_ONCE) {
            if places.len() >= FORESEEN_MIN {
                self.prefetch_pending(places.len());
            }
            self.place(places);
        }
        (!placed.places.is_empty()).then_some(placed.upto)
    }

    /// Prefetches the `count` oldest pending records, which are about to get their locations.
    fn prefetch_pending(&self, count: usize) {
        let records = self.pending.iter().take(count).filter_map(|pending| match &pending.what {
            Written::Record(record) => Some((&**record, pending.hint)),
            Written::Clock(_) | Written::Votes(_) | Written::Value(_) => None,
        });
        records.clone().for_each(|(record, _)| prefetch::fetch(record));
        records.clone().for_each(|(record, _)| prefetch::fetch(&*record.object.entries));
        self.index.prefetch_hinted(records.map(|(record, hint)| (record.key.token, hint)));
    }

    /// Marks the oldest pending records durable at these locations.
    fn place(&mut self, places: &[Location]) {
        for &place in places {
            let pending = self.pending.pop_front().expect("the WAL places only submitted puts");
            let old = Location::pending(self.pending_first);
            self.pending_first += 1;
            self.pending_bytes -= pending.bytes;
            let record = match pending.what {
                Written::Record(record) => record,
                Written::Votes(votes) => {
                    self.place_votes(&votes, old, place);
                    continue;
                }
                Written::Value(value) => {
                    if !self.values.relocate(value.id.token, old, place) {
                        self.free(place);
                    }
                    continue;
                }
                Written::Clock(clock) => {
                    self.clocks.entry(pending.partition).or_default().join(&clock);
                    self.lost_clocks.remove(&pending.partition);
                    continue;
                }
            };
            self.gained.fold(&mut self.clocks, pending.partition, &record.dots);
            let token = record.key.token;
            if record.object.is_void() {
                sometimes!("a deleted key's metadata was dropped");
                // The WAL keeps the tombstone until a compaction drops it.
                self.index.remove(token, old, pending.hint);
            } else if !self.index.change(token, old, pending.hint, |entry| entry.place = place) {
                sometimes!("a put was overtaken by a newer one of its key");
                // A newer put of the key arrived while this one was pending.
                self.free(place);
            }
        }
    }

    fn on_ask(&mut self, ask: &Ask) {
        let values = &self.values;
        let liveness = |index: &Index, &(token, place, mark): &(Token, Location, Option<u64>)| {
            let entries = index.find(token);
            if entries.iter().any(|it| it.place == place) || values.at(token, place).is_some() {
                Liveness::Live
            } else if entries.iter().any(|entry| Some(entry.fingerprint()) == mark) {
                Liveness::Replaced
            } else {
                Liveness::Unknown
            }
        };
        let mut records = Vec::with_capacity(ask.records.len());
        for asked in ask.records.chunks(AT_ONCE) {
            self.index.prefetch(asked.iter().map(|(token, ..)| *token));
            records.extend(asked.iter().map(|asked| liveness(&self.index, asked)));
        }
        if !ask.partitions.is_empty() {
            self.gained.settle(&mut self.clocks);
        }
        let clock_of = |&partition: &PartitionId| {
            self.clocks.get(&partition).map(|clock| (partition, clock.clone()))
        };
        let whole = ask.partitions.iter().filter(|it| !self.lost_clocks.contains(it));
        let clocks = whole.filter_map(clock_of).collect_map();
        self.outgoing.answers.push(Answer::Live { records, clocks });
    }

    fn on_moved(&mut self, moves: &[Move]) {
        self.index.prefetch(moves.iter().map(|moved| moved.token));
        for &Move { token, from, to } in moves {
            if self
                .index
                .change(token, from, self.index.position_hint(token), |entry| entry.place = to)
                || self.values.relocate(token, from, to)
            {
                if let Some(record) =
                    self.cache.find(from).filter(|_| from.counts_as_live()).cloned()
                {
                    self.cache.remove(from);
                    self.cache.insert(to, record);
                }
            } else {
                sometimes!("a record changed while a compaction moved it");
                self.free(to);
            }
        }
    }

    /// Quarantines the records that a scrub found corrupt: their keys return `Unknown` unless the
    /// record is in memory. It scans the whole index, which is acceptable because corruption is
    /// rare.
    fn on_corrupt_regions(&mut self, rotten: &CorruptRegions) {
        let is_hit = |place: Location| {
            place.segment() == Some(rotten.segment)
                && rotten.regions.iter().any(|region| region.contains(&place.offset()))
        };
        self.mark_values_corrupt(is_hit);
        let marked = self.index.change_all(|entry| {
            let is_corrupt = is_hit(entry.place);
            if is_corrupt {
                entry.mark_corrupt();
                self.damaged.push(entry.token);
            }
            is_corrupt
        });
        sometimes!("a scrub quarantined a record", marked > 0);
        self.damaged_reads += to_u64(marked);
    }

    /// Releases each segment awaiting removal that has no read in flight.
    fn answer_releases(&mut self) {
        let (reading, bulk) = (&self.reading, &self.bulk);
        let answers = &mut self.outgoing.answers;
        let seeds = &mut self.seeds;
        self.releasing.retain(|&segment| {
            let busy = reading.values().any(|read| read.place.segment() == Some(segment))
                || bulk.is_reading(segment);
            if !busy {
                seeds.remove(&segment);
                answers.push(Answer::Released { segment });
            }
            busy
        });
    }

    /// Reports a dead record to the WAL. The cache evicts it lazily.
    fn free(&mut self, place: Location) {
        if place.counts_as_live() {
            self.outgoing.freed.push(place);
        }
    }

    /// The record that was read, if it passes verification.
    fn verified(&self, reading: Reading, bytes: &Bytes) -> Option<Bytes> {
        let place = reading.place;
        let seed = *self.seeds.get(&place.segment()?)?;
        let header = verify(bytes, seed, place.offset())?;
        let is_whole = match (header.kind, reading.value) {
            (Kind::Write, None) => decode_object(&header, bytes, 0).is_some(),
            (Kind::Votes, None) => find_vote(&header, bytes, reading.token).is_some(),
            (Kind::Value, Some(id)) => Value::decode(&header, bytes, 0)?.id == id,
            _ => false,
        };
        is_whole.then(|| bytes.slice(..header.bytes()))
    }

    /// Pins a record read from disk for at least this turn, and caches it if it is small.
    fn keep(&mut self, place: Location, record: Bytes) {
        if record.len() <= CACHED_RECORD_BYTES_MAX {
            self.cache.insert(place, record.clone());
        }
        self.hold(place, record);
    }

    fn hold(&mut self, place: Location, record: Bytes) {
        self.held_bytes += record.len();
        let [recent, _] = &mut self.held;
        recent.insert(place, record);
    }

    /// Whether a corrupt record was found and not yet reported to the shard.
    pub fn has_found_corruption(&self) -> bool {
        !self.damaged.is_empty()
    }

    fn on_corrupt(&mut self, reading: Reading) {
        if reading.value.is_some() {
            return self.mark_values_corrupt(|place| place == reading.place);
        }
        self.damaged_reads += 1;
        self.damaged.push(reading.token);
        self.index.change(
            reading.token,
            reading.place,
            PositionHint::default(),
            Entry::mark_corrupt,
        );
    }

    /// The record of an index entry, if it is in memory. A pending record comes with its put's
    /// sequence number.
    #[inline(always)]
    fn in_memory(&mut self, Entry { token, place, .. }: Entry) -> Option<InMemory<'_>> {
        if let Some(index) = place.pending_index(self.pending_first) {
            let Pending { what, seq, .. } = &self.pending[to_usize(index)];
            return Some(match what {
                Written::Record(record) => InMemory::Pending(&record.key, &record.object, *seq),
                Written::Votes(votes) => {
                    InMemory::Vote(votes.iter().find(|it| it.token == token)?, *seq)
                }
                Written::Clock(_) | Written::Value(_) => unreachable!("an entry points to a key"),
            });
        }
        let (bytes, at) = self.bytes_at(place)?;
        let header = Header::decode(&bytes[at..]).expect("what is kept in memory was whole");
        if header.kind == Kind::Votes {
            return Some(InMemory::Vote(find_vote(&header, &bytes[at..], token)?, Seq(0)));
        }
        Some(InMemory::Stored(header, bytes, at))
    }

    /// How the record at `place` reached this node, if the record is in memory.
    fn cause_at(&mut self, place: Location) -> Cause {
        if let Some(index) = place.pending_index(self.pending_first) {
            return match self.pending.get(to_usize(index)).map(|pending| &pending.what) {
                Some(Written::Record(record)) => record.cause,
                Some(Written::Clock(_) | Written::Votes(_) | Written::Value(_)) | None => {
                    Cause::Unsaid
                }
            };
        }
        let header = self.bytes_at(place).and_then(|(bytes, at)| Header::decode(&bytes[at..]));
        header.map_or(Cause::Unsaid, |header| Cause::of(header.slot))
    }

    /// The buffer and offset of the durable record at `place`, if it is in memory.
    fn bytes_at(&mut self, place: Location) -> Option<(&Bytes, usize)> {
        let [_, older] = &mut self.held;
        if !older.is_empty()
            && let Some(record) = older.remove(&place)
        {
            // Still in use, so renew the pin.
            self.hold(place, record);
        }
        let [recent, _] = &self.held;
        let (cache, arrived) = (&mut self.cache, &self.bulk.arrived);
        self.tail.find(place).or_else(|| {
            let pinned = arrived.get(&place).or_else(|| recent.get(&place));
            pinned.or_else(|| cache.find(place)).map(|record| (record, 0))
        })
    }

    fn request(&mut self, reading: Reading) {
        let Reading { token, place, .. } = reading;
        if self.reading.values().any(|other| (other.place, other.token) == (place, token)) {
            return;
        }
        self.reading.insert(ReadId(self.next_read), reading);
        self.start_read(place);
    }

    fn start_read(&mut self, place: Location) {
        let segment = place.segment().expect("what is not in memory is in a file");
        let id = ReadId(self.next_read);
        self.next_read += 1;
        self.requested.push(ReadRequest {
            id,
            file: FileName::Segment(segment),
            offset: place.offset(),
            length: u32::try_from(place.read_bytes()).expect("a record is shorter than 2 GiB"),
        });
    }

    #[cold]
    fn remove_corrupt(&mut self, token: Token, partition: PartitionId) {
        while let Some(&entry) = self.index.find(token).iter().find(|it| it.is_corrupt()) {
            self.index.remove(token, entry.place, PositionHint::default());
            self.free(entry.place);
            self.release_values(entry);
            let Some(bucket) = self.index.key_bucket(entry) else { continue };
            for (counts, is_counted) in
                [(&mut self.counts, entry.is_live()), (&mut self.ttl_counts, entry.has_ttl())]
            {
                let count = counts.get_mut(partition, bucket);
                *count = count.saturating_sub(is_counted.into());
            }
        }
    }

    /// The entry of a key that has its token to itself, unless its record is corrupt.
    #[inline]
    fn intact_entry(&mut self, key: &Key) -> Option<Entry> {
        self.index.only(key.token).filter(|it| !it.is_corrupt() && it.fingerprint() == key.mark)
    }

    /// The number that the next pending record gets.
    fn next_pending(&self) -> u64 {
        self.pending_first + to_u64(self.pending.len())
    }

    /// Numbers a put, and makes it part of the last [`WalPut`] or of a new one.
    #[inline]
    fn begin_put(&mut self, group: Option<Group>) -> Seq {
        self.last_seq = Seq(self.last_seq.0 + 1);
        let seq = self.last_seq;
        let votes = self.open_votes.map_or(0, |open| open.bytes);
        match self.outgoing.puts.last_mut() {
            Some(last)
                if group.or(last.group).is_none() && last.tally.bytes + votes < JOINT_BYTES_MAX =>
            {
                last.seq = seq;
                return seq;
            }
            Some(_) => self.close_votes(),
            None => {
                self.outgoing.bytes = self.tail.take_room(self.last_capacity.bytes);
                self.outgoing.puts.reserve(self.last_capacity.puts);
                self.outgoing.freed.reserve(self.last_capacity.freed);
            }
        }
        self.outgoing.puts.push(WalPut { seq, group, tally: Tally::default() });
        seq
    }

    #[inline]
    fn add_to_put(&mut self, tally: Tally) {
        self.outgoing.puts.last_mut().expect("a put has begun").tally += tally;
    }

    fn put_record(&mut self, record: Box<Record>, seq: Seq) {
        if matches!(record.key.bucket, ACCEPTOR_BUCKET | TOKEN_TOMBSTONE_BUCKET) {
            self.close_votes();
        }
        let ((bytes, gained), references) = if self.values.has_large_payload(&record.object) {
            let (lengths, references) = self.encode_holder(&record, seq);
            (lengths, Some(references))
        } else {
            (encode_write(&mut self.outgoing.bytes, &record), None)
        };
        let is_stamped = record.stamp.is_some();
        let Record { key, partition, object, .. } = &*record;
        if key.bucket == TOKEN_TOMBSTONE_BUCKET {
            self.remove_corrupt(key.token, *partition);
        }
        let number = self.next_pending();
        let live = !object.entries.is_empty();
        let entry = Entry::new(key.token, key.mark, Location::pending(number), live);
        let mut entry = self.index.with_bucket(entry, key.bucket);
        if let Some(dot) = object.plain() {
            entry = self.index.with_event(entry, dot);
        } else if object.entries.iter().any(|sibling| sibling.expiry_ms != 0) {
            entry = entry.with_ttl();
        } else if let Some(dot) = small_collection(object) {
            entry = self.index.with_event(entry, dot).with_collection();
        }
        // A refusal record shares its key's token but does not repair a lost record of that key.
        let repairs_lost_record = key.bucket != REFUSED_BUCKET;
        let (replaced, hint) =
            self.index.put(entry, self.index.position_hint(key.token), repairs_lost_record);
        self.on_replaced(replaced, entry, (*partition, key.bucket));
        if let Some(references) = references {
            self.values.add_holder(entry, references);
        }
        let (partition, what) = (*partition, Written::Record(record));
        self.pending.push_back(Pending { what, hint, partition, bytes, seq });
        self.pending_bytes += bytes;
        self.add_to_put(Tally { is_stamped, ..Tally::one(bytes, gained) });
    }

    /// Frees the record that a new index entry has replaced, and counts the keys.
    #[inline(always)]
    fn on_replaced(&mut self, old: Option<Entry>, new: Entry, counted_in: (PartitionId, BucketId)) {
        let (partition, bucket) = counted_in;
        if let Some(old) = old {
            self.free(old.place);
            if !self.values.is_empty() {
                self.release_values(old);
            }
        }
        if new.is_live() != old.is_some_and(Entry::is_live) {
            let count = self.counts.get_mut(partition, bucket);
            // A lost entry has no known partition or bucket, so it was never counted.
            *count = if new.is_live() { *count + 1 } else { count.saturating_sub(1) };
        }
        if new.has_ttl() != old.is_some_and(Entry::has_ttl) {
            let count = self.ttl_counts.get_mut(partition, bucket);
            *count = if new.has_ttl() { *count + 1 } else { count.saturating_sub(1) };
        }
    }
}

impl Table for Store {
    fn get(&mut self, key: &Key) -> (Lookup, Seq) {
        let entries = self.index.find(key.token);
        let count = entries.len();
        let mut next = entries.first().copied();
        let mut index = 0;
        while let Some(entry) = next {
            index += 1;
            // The search dominates the cost here, so skip the second one when the token has one
            // entry.
            next =
                if index < count { self.index.find(key.token).get(index).copied() } else { None };
            if entry.is_lost() {
                return (Lookup::Unknown, Seq(0));
            }
            if entry.fingerprint() != key.mark {
                continue;
            }
            let has_values = !self.values.is_empty();
            if let Some(known) = self.in_memory(entry) {
                if known.is_of(key) {
                    if !has_values {
                        return known.lookup();
                    }
                    let (found, seq) = known.lookup();
                    return (self.resolve(entry, found), seq);
                }
            } else if entry.is_corrupt() {
                return (Lookup::Unknown, Seq(0));
            } else {
                self.load_record(entry);
                return (Lookup::Cold, Seq(0));
            }
        }
        (Lookup::Absent, Seq(0))
    }

    fn cause(&mut self, key: &Key) -> Cause {
        let entries = self.index.find(key.token);
        let place =
            entries.iter().find(|entry| entry.fingerprint() == key.mark).map(|entry| entry.place);
        place.map_or(Cause::Unsaid, |place| self.cause_at(place))
    }

    fn plain_event(&mut self, key: &Key) -> Option<Dot> {
        let entry = self.intact_entry(key).filter(|entry| !entry.has_collection())?;
        self.index.event(entry)
    }

    fn sole_event(&mut self, key: &Key) -> Option<Dot> {
        let entry = self.intact_entry(key)?;
        self.index.event(entry)
    }

    fn learn_plain_event(&mut self, key: &Key, dot: Dot) {
        if let Some(entry) = self.intact_entry(key)
            && self.index.event(entry).is_none()
            && !entry.has_ttl()
            && self.values.held_by(entry).next().is_none()
        {
            let (known, hint) =
                (self.index.with_event(entry, dot), self.index.position_hint(key.token));
            self.index.change(key.token, entry.place, hint, |entry| *entry = known);
        }
    }

    fn sole_version(&self, entry: &IndexEntry, excluded: &[BucketId]) -> Option<(u64, Dot)> {
        self.index.sole_version(entry, excluded)
    }

    fn put(&mut self, batch: Batch) -> Seq {
        assert!(!batch.records.is_empty(), "a batch holds a record");
        let seq = self.begin_put(batch.group);
        if let Some(observed) = &mut self.observed {
            observed.push((seq, batch.clone()));
        }
        for record in batch.records {
            self.put_record(record, seq);
        }
        seq
    }

    fn put_vote(&mut self, vote: StoredVote<'_>, records: Records) -> Seq {
        if !self.may_share(vote) {
            return self.put(vote.batch(records));
        }
        let seq = self.begin_put(None);
        if let Some(observed) = &mut self.observed {
            observed.push((seq, vote.batch(records.clone())));
        }
        self.add_vote(vote, seq);
        for record in records {
            self.put_record(record, seq);
        }
        seq
    }

    fn allow_delay(&mut self) {
        self.delayable += 1;
    }

    fn require_sync(&mut self) {
        if let Some(last) = self.outgoing.puts.last_mut() {
            last.tally.is_vote = true;
        }
    }

    fn adopt(&mut self, partition: PartitionId, clock: &PartitionClock) -> Seq {
        self.last_seq = Seq(self.last_seq.0 + 1);
        let seq = self.last_seq;
        self.close_votes();
        // A snapshot stands for every earlier record, also for those of a copy that was given up.
        self.gained.settle(&mut self.clocks);
        let mut clock = clock.clone();
        if let Some(stored) = self.clocks.get(&partition) {
            clock.join(stored);
        }
        let bytes = encode_clock(&mut self.outgoing.bytes, partition, &clock);
        self.outgoing.puts.push(WalPut { seq, group: None, tally: Tally::one(bytes, 0) });
        let what = Written::Clock(clock);
        self.pending.push_back(Pending {
            what,
            hint: PositionHint::default(),
            partition,
            bytes,
            seq,
        });
        self.pending_bytes += bytes;
        seq
    }

    fn page(&mut self, from: Token, to: Token, max: usize, out: &mut Vec<IndexEntry>) {
        self.index.page(from, to, max, out);
    }

    fn read(&mut self, entry: &IndexEntry) -> (Option<(Key, Lookup)>, Seq) {
        let place = Location(entry.place);
        let known = self.index.find(entry.token).iter().find(|known| known.place == place).copied();
        let Some(known) = known else { return (None, Seq(0)) };
        let (token, mark) = (entry.token, known.fingerprint());
        if let Some(record) = self.in_memory(known) {
            let ((bucket, bytes), (found, seq)) = (record.name(), record.lookup());
            let lookup = self.resolve(known, found);
            return (Some((Key { token, bucket, bytes, mark }, lookup)), seq);
        }
        // The key is stored in the record, so only its token is known until the record is read.
        let key = Key { token, bucket: BucketId(0), bytes: Bytes::new(), mark };
        if known.is_corrupt() {
            return (Some((key, Lookup::Unknown)), Seq(0));
        }
        self.load_record(known);
        (Some((key, Lookup::Cold)), Seq(0))
    }

    fn load(&mut self, entries: &[IndexEntry], values: bool) -> (usize, Option<Token>) {
        self.load_batch(entries, values)
    }

    fn test_name(
        &mut self,
        entry: &IndexEntry,
        test: &dyn Fn(BucketId, &[u8]) -> bool,
    ) -> Option<bool> {
        let (header, bytes, at) = self.record_at(Location(entry.place))?;
        (header.kind == Kind::Write).then(|| test(header.bucket, &bytes[at..][key_range(&header)]))
    }

    fn is_outside(&self, entry: &IndexEntry, bucket: BucketId) -> bool {
        self.index.is_outside(entry, bucket)
    }

    fn get_outline(&mut self, key: &Key) -> (Lookup, Seq) {
        match self.outline(key.token, |it| it.fingerprint() == key.mark) {
            Some((found, lookup, seq)) if found == *key || lookup == Lookup::Cold => (lookup, seq),
            Some(_) | None => self.get(key),
        }
    }

    fn read_outline(&mut self, entry: &IndexEntry) -> (Option<(Key, Lookup)>, Seq) {
        match self.outline(entry.token, |it| it.place.0 == entry.place) {
            Some((key, lookup, seq)) => (Some((key, lookup)), seq),
            None => self.read(entry),
        }
    }

    fn has_lost_records(&self, (first, last): (Token, Token)) -> bool {
        let mut tokens = self.damaged_at_start.range(first..=last);
        tokens.any(|&token| self.index.find(token).iter().any(|it| it.is_lost()))
    }

    fn count_corrupt(&self, token: Token, bucket: BucketId) -> u64 {
        let corrupt = self.index.find(token).iter().filter(|it| it.is_corrupt() && it.is_live());
        to_u64(corrupt.filter(|it| self.index.key_bucket(**it) == Some(bucket)).count())
    }

    fn take_damaged(&mut self) -> Vec<Token> {
        std::mem::take(&mut self.damaged)
    }

    fn count(&self, partition: PartitionId, bucket: BucketId) -> u64 {
        self.counts.get(partition, bucket)
    }

    fn count_with_ttl(&self, partition: PartitionId, bucket: BucketId) -> u64 {
        self.ttl_counts.get(partition, bucket)
    }

    fn undurable_bytes(&self) -> usize {
        self.pending_bytes
    }

    fn is_full(&self) -> bool {
        self.full || self.headroom.is_some_and(|bytes| bytes < self.pending_bytes)
    }

    fn headroom(&self) -> Option<usize> {
        self.headroom.map(|bytes| bytes.saturating_sub(self.pending_bytes))
    }

    fn is_out_of_memory(&self) -> bool {
        self.memory_bytes() + self.budget.charged() > self.budget.available()
    }

    fn pressure(&self) -> Pressure {
        self.eviction_pressure()
    }

    fn stored_bytes(&self, entry: &IndexEntry) -> u64 {
        let place = Location(entry.place);
        place.segment().map_or(0, |_| place.read_bytes()) + self.value_bytes(entry)
    }

    fn touch(&mut self, token: Token) {
        self.index.touch(token);
    }

    fn move_hand(&mut self, tokens: (Token, Token), buckets: &[BucketId]) -> HandMove {
        let moved = self.index.move_hand(tokens, buckets);
        let cold = moved.cold.map(|(entry, bytes)| (entry, bytes + self.value_bytes(&entry)));
        HandMove { cold, ..moved }
    }
}

/// The dot of an object without a TTL that is plain except for being a collection without pages.
fn small_collection(object: &Object) -> Option<Dot> {
    let [it] = object.entries.as_slice() else { return None };
    (object.ctx.is_empty() && it.path.is_empty() && !it.is_part() && Head::of(it).is_none())
        .then_some(it.dot)
}

impl InMemory<'_> {
    /// Whether the record is for `key`, rather than another key with the same token.
    fn is_of(&self, key: &Key) -> bool {
        match self {
            Self::Pending(other, ..) => *other == key,
            Self::Vote(..) => key.bucket == ACCEPTOR_BUCKET,
            Self::Stored(header, bytes, at) => {
                header.bucket == key.bucket && bytes[*at..][key_range(header)] == key.bytes
            }
        }
    }

    /// The bucket and the bytes of its key.
    fn name(&self) -> (BucketId, Bytes) {
        match self {
            Self::Pending(key, ..) => (key.bucket, key.bytes.clone()),
            Self::Vote(..) => (ACCEPTOR_BUCKET, Bytes::new()),
            Self::Stored(header, bytes, at) => {
                // Copy: a slice would pin the whole value in memory for as long as the key is held.
                (header.bucket, Bytes::copy_from_slice(&bytes[*at..][key_range(header)]))
            }
        }
    }

    /// The record's object, and the put that must be durable before a reply may reveal it.
    #[inline(always)]
    fn lookup(&self) -> (Lookup, Seq) {
        let (object, seq) = match self {
            Self::Pending(_, object, seq) => ((*object).clone(), *seq),
            Self::Vote(vote, seq) => (vote.record().object, *seq),
            Self::Stored(header, bytes, at) => {
                let Some(object) = decode_object(header, bytes, *at) else {
                    return (Lookup::Unknown, Seq(0));
                };
                (object, Seq(0))
            }
        };
        (if object.is_void() { Lookup::Absent } else { Lookup::Found(object) }, seq)
    }
}
