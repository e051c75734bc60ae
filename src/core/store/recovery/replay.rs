//! WAL replay: rebuilds the newest record of each key, the clock of each partition and the newest
//! control record of each slot.
//!
//! Records arrive in any order, because compaction copies old ones to new files; the highest LSN
//! wins. A lost record can win too, and its key then returns `Unknown` until it is written again.
//!
//! Finding the newest records takes memory for every key in the log, deleted ones included. If that
//! is too much, the tokens are divided among several *passes*. Each pass adds its keys to the
//! index, and the next *revisits* the segments. That is cheap with a sidecar. A segment without one
//! leaves its drafts for all passes at once, unless it is intact and too many drafts are waiting
//! already.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use bytes::Bytes;

use super::sorter::Sorter;
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::planted::{Bug, planted};
use crate::shard::{HINT_BUCKET, MemoryBudget, REFUSED_BUCKET, Stamp, TOKEN_TOMBSTONE_BUCKET};
use crate::store::disk::FileName;
use crate::store::format::codec::{to_u64, to_usize};
use crate::store::format::commit::Name;
use crate::store::format::location::Location;
use crate::store::format::record::{Clocks, Kind, Seed, fold};
use crate::store::format::segment::Segment;
use crate::store::format::segment_reader::Contents;
use crate::store::format::sidecar::{Draft, FIELD_TIME, State, Summary};
use crate::store::format::value::ValueId;
use crate::store::messages::{CorruptRegion, Corruption, RecoveredShard, WalConfig};
use crate::store::table::index::{Entry, PositionHint};
use crate::store::table::values::References;
use crate::store::table::{Store, TableParts};
use crate::store::wal::bloom::Filter;
use crate::time::Hlc;

/// The drafts of one pass take at most about 1/`PASS_SHARE` of the tables' memory.
const PASS_SHARE: usize = 4;
const PASSES_MAX: u64 = 64;

/// The state accumulated during replay.
#[derive(Debug, Default)]
pub(in crate::store) struct Replay {
    /// For each pass, what has been found of each shard's keys.
    passes: Vec<Vec<Keys>>,
    /// The drafts that a pass should have at most.
    pass_drafts: usize,
    /// The segments that each later pass reads again.
    pub(in crate::store) revisited: BTreeSet<u32>,
    /// The current pass.
    pass: usize,
    /// What the earlier passes have built of each shard's table, and its expiry times.
    built: Vec<(TableParts, Vec<(Token, u64)>)>,
    /// The live bytes of each segment that those passes have found.
    live: BTreeMap<u32, u64>,
    /// The number and the written tokens of the newest hot segment that has any.
    newest_tokens: (u32, Vec<Token>),
    /// The tokens written in each segment; `tombstones` has each segment's tombstone bytes.
    filters: BTreeMap<u32, Filter>,
    tombstones: BTreeMap<u32, u64>,
    /// Clocks, per shard.
    clocks: Vec<Clocks>,
    /// Refusal records per shard: for each key, the newest LSN and whether the refusal is in force.
    refused: Vec<BTreeMap<Key, (u64, bool)>>,
    /// Whether records that may have carried request ids were dropped.
    is_pruned: bool,
    /// The lowest LSN.
    first_lsn: Option<u64>,
    /// The highest LSN of a data record. A compaction's copy keeps its LSN, and may be all that
    /// survives of the end of the WAL.
    pub(in crate::store) last_lsn: u64,
    /// Idempotency records per shard, each with its LSN.
    stamps: Vec<Vec<(u64, Token, Stamp)>>,
    /// The idempotency records that each shard remembers.
    stamps_max: usize,
    /// The newest control record of each slot.
    pub(in crate::store) control: BTreeMap<u8, Control>,
    /// The LSN and location of each partition's newest clock snapshot.
    clock_records: BTreeMap<PartitionId, (u64, Location)>,
    /// Bytes of Commits and tombstones of cold segments: another compaction would write them again.
    overhead: BTreeMap<u32, u64>,
    /// Every Value record, and the references of every record by its location.
    values: BTreeMap<ValueId, Location>,
    references: BTreeMap<Location, References>,
    /// The highest serial number in either.
    last_serial: u64,
    lost_slots: BTreeMap<u8, u64>,
    lost_clocks: BTreeMap<PartitionId, u64>,
    /// The highest timestamp of any value.
    pub(in crate::store) hlc: Hlc,
    /// Number of records.
    pub(in crate::store) records: u64,
    /// The corruption found.
    pub(in crate::store) damage: Corruption,
}

/// The keys of one shard in one pass.
#[derive(Clone, Debug)]
struct Keys {
    /// Writes and tombstones, including lost ones.
    drafts: Sorter<Draft>,
    /// The earliest expiry that any record of a token has.
    expiring: Sorter<(Token, u64)>,
}

/// A control record.
#[derive(Clone, Debug)]
pub(in crate::store) struct Control {
    pub(in crate::store) lsn: u64,
    pub(in crate::store) place: Location,
    pub(in crate::store) body: Bytes,
}

/// The result of WAL replay.
#[derive(Debug)]
pub(in crate::store) struct Replayed {
    /// One for each shard.
    pub(in crate::store) shards: Vec<RecoveredShard>,
    /// Bytes of each segment that are the newest of their key, slot or partition.
    pub(in crate::store) live: BTreeMap<u32, u64>,
    /// Those of them that are Commits and tombstones of a cold segment.
    pub(in crate::store) overhead: BTreeMap<u32, u64>,
    /// Tokens of the writes in each segment.
    pub(in crate::store) filters: BTreeMap<u32, Filter>,
    /// The number and the written tokens of the newest hot segment that has any.
    pub(in crate::store) newest_tokens: (u32, Vec<Token>),
    /// Bytes of the tombstones in each segment.
    pub(in crate::store) tombstones: BTreeMap<u32, u64>,
    /// The newest control record of each slot.
    pub(in crate::store) control: BTreeMap<u8, Control>,
    /// The newest clock record of each partition.
    pub(in crate::store) clock_records: BTreeMap<PartitionId, (u64, Location)>,
    /// The corruption found.
    pub(in crate::store) damage: Corruption,
}

impl Replay {
    /// An empty replay.
    pub(in crate::store) fn new(config: &WalConfig) -> Self {
        let keys = Keys { drafts: Sorter::new(), expiring: Sorter::new() };
        let shards = usize::from(config.shards);
        Self {
            passes: vec![vec![keys; shards]],
            pass_drafts: (config.memory_bytes / PASS_SHARE / size_of::<Draft>()).max(1),
            built: (0..shards).map(|_| Default::default()).collect(),
            stamps_max: MemoryBudget(config.memory_bytes / shards).requests(shards),
            clocks: vec![Clocks::new(); shards],
            stamps: vec![Vec::new(); shards],
            refused: vec![BTreeMap::new(); shards],
            ..Self::default()
        }
    }

    /// Chooses the number of passes, before the first segment is replayed.
    pub(in crate::store) fn expect_records(&mut self, records: u64) {
        let passes = records.div_ceil(to_u64(self.pass_drafts)).clamp(1, PASSES_MAX);
        self.passes.resize(to_usize(passes), self.passes[0].clone());
    }

    /// Replays a scanned segment, including its lost records.
    pub(in crate::store) fn take(&mut self, segment: &Segment, bytes: &Bytes, contents: &Contents) {
        let waiting: usize = self.passes[1..].iter().flatten().map(|it| it.drafts.len()).sum();
        let mut is_revisited = waiting > self.pass_drafts
            && segment.next != 0
            && contents.regions.is_empty()
            && !contents.appendable;
        let mut summary = Summary::default();
        for record in &contents.records {
            let whole = bytes.slice(to_usize(record.offset)..to_usize(record.end()));
            if summary.add(segment, &record.header, &whole, record.offset).is_none() {
                // A valid checksum with a malformed body counts as corruption.
                self.report(segment, record.offset..record.end(), "malformed record");
                self.lose(&Name::of(&record.header));
                is_revisited = false;
            }
        }
        summary.settle();
        self.absorb(segment, summary, is_revisited);
        for region in &contents.regions {
            self.report(segment, region.clone(), "fails verification");
        }
        contents.lost.iter().for_each(|name| self.lose(name));
        self.damage.unnamed |= contents.unnamed;
    }

    /// Records a corrupt region.
    pub(in crate::store) fn report(
        &mut self,
        segment: &Segment,
        region: std::ops::Range<u64>,
        reason: &'static str,
    ) {
        self.damage.regions.push(CorruptRegion {
            file: FileName::Segment(segment.number),
            offset: region.start,
            length: region.end - region.start,
            reason,
        });
    }

    /// Merges a segment's summary in the first pass.
    pub(in crate::store) fn absorb(
        &mut self,
        segment: &Segment,
        mut summary: Summary,
        is_revisited: bool,
    ) {
        self.is_pruned |= segment.cold;
        self.first_lsn = self.first_lsn.into_iter().chain(summary.first_lsn).min();
        self.last_lsn = self.last_lsn.max(summary.last_lsn());
        self.take_values(&mut summary.drafts);
        let mut tokens = Vec::with_capacity(summary.drafts.len());
        let tombstones = self.tombstones.entry(segment.number).or_default();
        for draft in &summary.drafts {
            if draft.state == State::Tombstone {
                *tombstones += draft.place.read_bytes();
            } else {
                tokens.push(draft.token);
            }
        }
        self.filters.insert(segment.number, Filter::of(&tokens));
        if !segment.cold && !tokens.is_empty() {
            self.newest_tokens = (segment.number, tokens);
        }
        self.take_keys(&summary, is_revisited);
        self.revisited.extend(is_revisited.then_some(segment.number));
        for (partition, clock) in summary.clocks {
            let shard = self.shard_of(partition);
            self.clocks[shard].entry(partition).or_default().join(&clock);
        }
        for (slot, found) in summary.control {
            if self.control.get(&slot).is_none_or(|old| old.lsn <= found.lsn) {
                self.control.insert(slot, found);
            }
        }
        for (partition, found) in summary.clock_records {
            let newest = self.clock_records.entry(partition).or_insert(found);
            *newest = (*newest).max(found);
        }
        if summary.overhead > 0 {
            *self.overhead.entry(segment.number).or_default() += summary.overhead;
        }
        for (partition, lsn, token, stamp) in summary.stamps {
            let shard = self.shard_of(partition);
            self.take_stamp(shard, (lsn, token, stamp));
        }
        for (partition, key, lsn, holds) in summary.refused {
            let shard = self.shard_of(partition);
            let newest = self.refused[shard].entry(key).or_insert((0, false));
            *newest = (*newest).max((lsn, holds));
        }
        self.hlc = self.hlc.max(summary.hlc);
        self.records += summary.records;
    }

    /// Takes the keys of the current pass from a segment that the first pass has absorbed.
    pub(in crate::store) fn revisit(&mut self, mut summary: Summary) {
        summary.drafts.retain(|it| !matches!(it.state, State::Value | State::Reference));
        self.take_keys(&summary, true);
    }

    fn take_keys(&mut self, summary: &Summary, is_revisited: bool) {
        let (passes, current) = (self.passes.len(), self.pass);
        let due = |token| Some(pass_of(token, passes)).filter(|&it| it == current || !is_revisited);
        let mut with_ttl = Vec::new();
        for &(partition, token, expiry_ms) in &summary.expiring {
            let (Some(pass), shard) = (due(token), self.shard_of(partition)) else { continue };
            self.passes[pass][shard].expiring.push((token, expiry_ms & !FIELD_TIME));
            with_ttl.extend((1..FIELD_TIME).contains(&expiry_ms).then_some(token));
        }
        with_ttl.sort_unstable();
        for &draft in &summary.drafts {
            if planted(Bug::SharedVotesNotRecovered) && !draft.place.counts_as_live() {
                continue;
            }
            if due(draft.token).is_some() {
                let may_expire = with_ttl.binary_search(&draft.token).is_ok();
                self.add_draft(Draft { may_expire, ..draft });
            }
        }
    }

    fn add_draft(&mut self, draft: Draft) {
        let (pass, shard) =
            (pass_of(draft.token, self.passes.len()), self.shard_of(draft.partition));
        self.passes[pass][shard].drafts.push(draft);
    }

    /// Takes out the drafts that describe no key.
    fn take_values(&mut self, drafts: &mut Vec<Draft>) {
        for draft in drafts.extract_if(.., |it| matches!(it.state, State::Value | State::Reference))
        {
            let id = ValueId { token: draft.token, serial: draft.mark };
            self.last_serial = self.last_serial.max(id.serial);
            if draft.state == State::Value {
                self.values.insert(id, draft.place);
            } else {
                self.references.entry(draft.place).or_default().push(id);
            }
        }
    }

    /// Adds an idempotency record, dropping the oldest if there are too many.
    fn take_stamp(&mut self, shard: usize, stamp: (u64, Token, Stamp)) {
        let max = self.stamps_max;
        let stamps = &mut self.stamps[shard];
        stamps.push(stamp);
        if stamps.len() >= 2 * max {
            stamps.sort_unstable_by_key(|(lsn, token, _)| (*lsn, *token));
            stamps.drain(..stamps.len() - max);
            self.is_pruned = true;
        }
    }

    fn lose(&mut self, name: &Name) {
        match name.kind {
            Kind::Write | Kind::Forget => {
                let shard = self.shard_of(name.partition);
                fold(&mut self.clocks[shard], name.partition, &name.dots);
                self.add_draft(Draft {
                    token: name.token,
                    lsn: name.lsn,
                    mark: 0,
                    place: Location::lost(),
                    partition: name.partition,
                    bucket: BucketId(0),
                    state: State::Lost,
                    may_expire: false,
                });
            }
            Kind::Votes => {
                self.damage.unnamed |= name.voters.is_empty();
                let write = Name { kind: Kind::Write, voters: Vec::new(), ..name.clone() };
                for &(token, partition) in &name.voters {
                    self.lose(&Name { token, partition, ..write.clone() });
                }
            }
            Kind::ClockAdopt => {
                let newest = self.lost_clocks.entry(name.partition).or_default();
                *newest = (*newest).max(name.lsn);
            }
            Kind::Control => {
                let newest = self.lost_slots.entry(name.slot).or_default();
                *newest = (*newest).max(name.lsn);
            }
            // A lost stamp needs no entry: any corruption already clears `is_complete`.
            // A lost Value is missed by the records that refer to it.
            Kind::Stamp | Kind::Value | Kind::Commit | Kind::Noop => {}
        }
    }

    /// Adds the keys of the current pass to the tables. Returns whether another pass follows.
    pub(in crate::store) fn end_pass(&mut self) -> bool {
        if self.pass == 0 {
            self.is_pruned |= !self.damage.is_none() || self.first_lsn > Some(1);
            self.report_lost_metadata();
        }
        let (found, mut built) = (take(&mut self.passes[self.pass]), take(&mut self.built));
        for (Keys { drafts, mut expiring }, (parts, times)) in found.into_iter().zip(&mut built) {
            let before = parts.index.len();
            for drafts in drafts.into_chunks() {
                // The leftover contexts of deleted keys may be collectable by now.
                let is_left =
                    |it: &&Draft| it.state == State::ContextOnly && it.bucket != REFUSED_BUCKET;
                drafts.iter().filter(is_left).for_each(|draft| expiring.push((draft.token, 0)));
                self.add_up(&drafts, parts);
            }
            // Deleted keys need no purge.
            times.reserve_exact(expiring.len().min(parts.index.len() - before));
            let all = expiring.into_chunks().flatten();
            times.extend(all.filter(|(token, _)| !parts.index.find(*token).is_empty()));
        }
        self.built = built;
        self.pass += 1;
        self.pass < self.passes.len()
    }

    /// Completes each shard's table, after the last pass.
    pub(in crate::store) fn finish(
        mut self,
        seeds: &BTreeMap<u32, Seed>,
        config: &WalConfig,
    ) -> Replayed {
        let mut live = take(&mut self.live);
        for (&segment, bytes) in &self.overhead {
            *live.entry(segment).or_default() += bytes;
        }
        let mut shards = Vec::new();
        let is_complete = !self.is_pruned;
        let requests = take(&mut self.stamps).into_iter().zip(take(&mut self.refused));
        let kept = take(&mut self.clocks).into_iter().zip(requests);
        for ((mut parts, expiring), (clocks, (mut stamps, refused))) in
            take(&mut self.built).into_iter().zip(kept)
        {
            parts.values.last_serial = self.last_serial;
            parts.values.places().for_each(|place| count_live(&mut live, place));
            let store = Store::new(TableParts {
                clocks: clocks.clone(),
                lost_clocks: self.damage.partitions.iter().copied().collect(),
                seeds: seeds.clone(),
                cache_bytes: config.cache_bytes / usize::from(config.shards),
                memory_bytes: config.memory_bytes / usize::from(config.shards),
                ..parts
            });
            stamps.sort_unstable_by_key(|(lsn, token, _)| (*lsn, *token));
            let stamps = stamps.into_iter().map(|(_, token, stamp)| (token, stamp)).collect();
            let refused = refused.into_iter().filter(|(_, (_, holds))| *holds);
            let refused = refused.map(|(key, _)| key).collect();
            shards.push(RecoveredShard { store, clocks, stamps, expiring, refused, is_complete });
        }
        for (_, place) in self.clock_records.values() {
            count_live(&mut live, *place);
        }
        for control in self.control.values() {
            count_live(&mut live, control.place);
        }
        let Self {
            overhead,
            filters,
            newest_tokens,
            tombstones,
            control,
            clock_records,
            damage,
            ..
        } = self;
        Replayed {
            shards,
            live,
            overhead,
            filters,
            newest_tokens,
            tombstones,
            control,
            clock_records,
            damage,
        }
    }

    /// Reports the control slots and partition clocks whose newest record is lost.
    fn report_lost_metadata(&mut self) {
        for (slot, lsn) in &self.lost_slots {
            if self.control.get(slot).is_none_or(|found| found.lsn < *lsn) {
                self.damage.slots.push(*slot);
            }
        }
        for (partition, lsn) in &self.lost_clocks {
            if self.clock_records.get(partition).is_none_or(|found| found.0 < *lsn) {
                self.damage.partitions.push(*partition);
            }
        }
    }

    /// Adds the newest records of the next tokens to a shard's index and live key counts.
    fn add_up(&mut self, drafts: &[Draft], parts: &mut TableParts) {
        let mut entries = Vec::new();
        for run in drafts.chunk_by(|one, other| one.token == other.token) {
            let tombstone = run.iter().rposition(|it| it.bucket == TOKEN_TOMBSTONE_BUCKET);
            let (deleted, run) = run.split_at(tombstone.map_or(0, |at| at + 1));
            if let Some(lost) = lost_of(run) {
                entries.push(Entry::lost(lost.token));
                parts.damaged.push(lost.token);
                self.damage.keys.push((lost.partition, lost.token));
                continue;
            }
            let hints = deleted.iter().filter(|it| it.bucket == HINT_BUCKET);
            for draft in
                hints.chain(run).filter(|it| matches!(it.state, State::Live | State::ContextOnly))
            {
                count_live(&mut self.live, draft.place);
                let has_siblings = draft.state == State::Live;
                if has_siblings {
                    *parts.counts.get_mut(draft.partition, draft.bucket) += 1;
                }
                let mut entry = Entry::new(draft.token, draft.mark, draft.place, has_siblings);
                if has_siblings && draft.may_expire {
                    *parts.ttl_counts.get_mut(draft.partition, draft.bucket) += 1;
                    entry = entry.with_ttl();
                }
                if let Some(references) = self.references.remove(&draft.place)
                    && !parts.values.recover(entry, references, &self.values)
                {
                    entry.mark_corrupt();
                    parts.damaged.push(draft.token);
                    self.report_missing_value(draft);
                }
                entries.push(parts.index.with_bucket(entry, draft.bucket));
            }
        }
        if self.pass == 0 {
            return parts.index.extend_sorted(&entries);
        }
        for entry in entries {
            parts.index.put(entry, PositionHint::default(), false);
        }
    }

    fn report_missing_value(&mut self, holder: &Draft) {
        self.damage.keys.push((holder.partition, holder.token));
        // Any other damage explains the loss, and keeps its fingerprint once the key is repaired.
        if let Some(segment) = holder.place.segment().filter(|_| self.damage.is_none()) {
            self.damage.regions.push(CorruptRegion {
                file: FileName::Segment(segment),
                offset: holder.place.offset(),
                length: holder.place.read_bytes(),
                reason: "refers to a missing value",
            });
        }
    }

    fn shard_of(&self, partition: PartitionId) -> usize {
        usize::from(partition.0) % self.clocks.len()
    }
}

/// The lost record at a token, unless it was overwritten. A lost record is identified only by its
/// token, which several keys may share, so every known key there must have a later record. Refusal
/// records share their key's token but say nothing about the key, and are ignored.
fn lost_of(run: &[Draft]) -> Option<&Draft> {
    let at = run.iter().rposition(|draft| draft.state == State::Lost)?;
    let is_of_key = |draft: &&Draft| draft.bucket != REFUSED_BUCKET && draft.state != State::Lost;
    let mut known = run[..at].iter().filter(is_of_key);
    let later = || run[at + 1..].iter().filter(is_of_key);
    let is_put_again =
        later().next().is_some() && known.all(|old| later().any(|newer| newer.mark == old.mark));
    (!is_put_again).then_some(&run[at])
}

/// Tokens are hashed again, because those of a single-partition bucket share their high bits.
fn pass_of(token: Token, passes: usize) -> usize {
    let mixed = token.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
    to_usize((mixed * to_u64(passes)) >> 32)
}

fn count_live(live: &mut BTreeMap<u32, u64>, place: Location) {
    if let Some(segment) = place.segment().filter(|_| place.counts_as_live()) {
        *live.entry(segment).or_default() += place.read_bytes();
    }
}
