//! The node's write-ahead log: makes the puts of the shards and the control plane durable.
//!
//! This file holds the state and the public interface. The write path is in `append`, segments and
//! MANIFEST are in `maintenance`, and compaction is in `compaction`. Invariants:
//!
//! - Log sequence numbers (LSNs) increase by one per record, in file order.
//! - Nothing is reported durable before the operation that makes it durable has completed.
//! - After the first failure, the WAL reports nothing and does nothing.

pub(super) mod append;
pub(super) mod bloom;
mod capacity;
pub(super) mod compaction;
mod format_gate;
mod headroom;
pub(super) mod invariants;
pub(super) mod live_bitmap;
pub(super) mod maintenance;
pub(super) mod queue;
pub(super) mod scrub;
mod segments;
pub(super) mod space;
pub(super) mod throttle;

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::disk::{Disk, DiskDone, DiskError, DiskOp, FileName, IoId};
use super::format::codec::to_u64;
use super::format::commit::Tally;
use super::format::location::Location;
use super::format::record::{Seed, encode_control};
use super::messages::{
    Answer, Event, Recovered, WalBatch, WalConfig, WalError, WalNotification, WalPut, WalStatus,
};
use super::recovery::replay::Control;
use super::recovery::{Outcome, Recovery};
use crate::cluster::ControlRecord;
use crate::config::Durability;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::prefetch;
use crate::shard::{Seq, ShardId};
use crate::time::{Mono, Now};
use append::{Append, Lsns};
use compaction::request_ids::Ages;
use format_gate::FormatGate;
use maintenance::Maintenance;
pub use maintenance::reserve_bytes;
use queue::{Put, Queue};
pub(super) use segments::SegmentInfo;
use segments::Segments;
use throttle::Throttle;

/// The write-ahead log of one node.
#[derive(Debug)]
pub struct Wal {
    pub(super) config: WalConfig,
    pub(super) phase: Phase,
    pub(super) queue: Queue,
    pub(super) append: Append,
    pub(super) maintenance: Maintenance,
    pub(super) throttle: Throttle,
    pub(super) segments: Segments,
    pub(super) lsns: Lsns,
    pub(super) control: ControlRecords,
    /// The newest clock record of each partition; it covers every record up to that LSN.
    pub(super) clock_records: BTreeMap<PartitionId, (u64, Location)>,
    pub(super) writers: Writers,
    /// Tracks which records are older than the deduplication window.
    pub(super) ages: Ages,
    pub(super) full: bool,
    pub(super) rng: Xoshiro256PlusPlus,
    pub(super) events: Vec<Event>,
    pub(super) status: WalStatus,
    format: FormatGate,
    io: Vec<(IoId, Owner)>,
    next_io: u64,
}

/// The records of the control plane, by slot.
#[derive(Debug, Default)]
pub(super) struct ControlRecords {
    /// The newest durable record of each slot.
    pub(super) durable: BTreeMap<u8, Control>,
    /// Records that are not durable yet.
    pub(super) pending: Vec<(Seq, u8, Bytes)>,
}

/// The progress of each writer: the shards, then the control plane.
#[derive(Debug)]
pub(super) struct Writers {
    /// The newest put that it has handed to the WAL.
    pub(super) handed: Vec<Seq>,
    /// The newest put that was announced to it as durable.
    pub(super) durable: Vec<Seq>,
}

/// The WAL's lifecycle phase.
#[derive(Debug)]
pub(super) enum Phase {
    Recovering(Box<Recovery>),
    Running,
    Failed,
}

/// The component that submitted a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Recovery,
    Append,
    Maintenance,
}

impl Wal {
    /// Creates a WAL, which starts recovery from disk when it is first pumped.
    pub fn new(config: WalConfig) -> Self {
        assert!(config.shards > 0, "a node has at least one shard");
        let writers = usize::from(config.shards) + 1;
        Self {
            phase: Phase::Recovering(Box::new(Recovery::new(config.clone()))),
            queue: Queue::new(writers),
            append: Append::default(),
            maintenance: Maintenance::default(),
            throttle: Throttle::default(),
            segments: Segments::new(config.memory_bytes),
            lsns: Lsns::default(),
            control: ControlRecords::default(),
            clock_records: BTreeMap::new(),
            writers: Writers { handed: vec![Seq(0); writers], durable: vec![Seq(0); writers] },
            ages: Ages::default(),
            full: false,
            rng: Xoshiro256PlusPlus::seed_from_u64(config.seed),
            events: Vec::new(),
            status: WalStatus::default(),
            format: FormatGate::default(),
            io: Vec::new(),
            next_io: 0,
            config,
        }
    }

    /// Accepts a shard's batch after a turn. Call it only after `Event::Recovered`.
    pub fn submit(&mut self, shard: ShardId, batch: WalBatch) {
        let writer = usize::from(shard.0);
        let WalBatch { mut bytes, puts, freed, answers, evicts } = batch;
        self.maintenance.capacity.is_watched = evicts;
        for WalPut { seq, group, tally } in puts {
            // The last put takes the unused room along, which the tail cache must count.
            let is_last = tally.bytes == bytes.len();
            let bytes =
                if is_last { std::mem::take(&mut bytes) } else { bytes.split_to(tally.bytes) };
            self.writers.handed[writer] = seq;
            self.queue.push(writer, Put { seq, group, bytes, tally });
        }
        for places in freed.chunks(prefetch::AT_ONCE) {
            self.segments.live.prefetch(places);
            for &place in places {
                self.free(place);
            }
        }
        for answer in answers {
            match answer {
                Answer::Live { records, clocks } => self.on_live(writer, &records, clocks),
                Answer::Released { segment } => self.on_released(segment),
            }
        }
    }

    /// Accepts a control plane record; `seq` must increase. Call it only after `Event::Recovered`.
    pub fn submit_control(&mut self, seq: Seq, record: ControlRecord) {
        let writer = self.control_writer();
        let mut bytes = BytesMut::new();
        let tally = Tally::one(encode_control(&mut bytes, record.slot, &record.body), 0);
        self.writers.handed[writer] = seq;
        self.control.pending.push((seq, record.slot, record.body));
        self.queue_control(Put { seq, group: None, bytes, tally });
    }

    /// Submits every operation that can begin now.
    pub fn pump(&mut self, now: Now, disk: &mut impl Disk) {
        if matches!(self.phase, Phase::Running) {
            self.sample_age(now);
        }
        while let Some((owner, op)) = self.next_operation(now) {
            let id = IoId(self.next_io);
            self.next_io += 1;
            self.io.push((id, owner));
            disk.submit(id, op);
        }
    }

    /// Handles the completion of a disk operation.
    pub fn on_io(&mut self, now: Now, id: IoId, result: Result<DiskDone, DiskError>) {
        let position = self.io.iter().position(|(other, _)| *other == id);
        let Some((_, owner)) = position.map(|position| self.io.swap_remove(position)) else {
            return;
        };
        let outcome = match (&mut self.phase, owner) {
            (Phase::Recovering(recovery), _) => recovery.on_done(result),
            (Phase::Running, Owner::Append) => self.on_appended(now, result),
            (Phase::Running, Owner::Maintenance) => self.on_upkeep(now, result),
            (Phase::Running, Owner::Recovery) | (Phase::Failed, _) => Ok(()),
        };
        if let Err(error) = outcome {
            self.fail(error);
        }
    }

    /// Takes the events since the last call.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// When to pump again even if nothing happens.
    pub fn deadline(&self) -> Option<Mono> {
        match self.phase {
            Phase::Running => {
                // A component with an operation in flight cannot act until it completes, and an
                // overdue deadline would wake the WAL in a busy loop.
                let append = self.append_deadline().filter(|_| self.append.is_idle());
                let maintenance = self.upkeep_deadline().filter(|_| self.maintenance.is_idle());
                append.into_iter().chain(maintenance).min()
            }
            Phase::Recovering(_) | Phase::Failed => None,
        }
    }

    /// The active segment's file.
    pub(super) fn appends_to(&self) -> Option<FileName> {
        self.segments.active.map(FileName::Segment)
    }

    /// Whether every put handed over is durable and no operation is in flight.
    pub fn is_idle(&self) -> bool {
        match self.phase {
            Phase::Running => {
                self.queue.is_empty()
                    && self.io.is_empty()
                    && self.writers.handed == self.writers.durable
            }
            Phase::Recovering(_) => false,
            Phase::Failed => true,
        }
    }

    /// Requests an fsync of everything written, regardless of the durability level.
    pub fn flush(&mut self) {
        self.append.flush = true;
    }

    /// Whether the WAL is idle and every put handed over is fsynced.
    pub fn is_synced(&self) -> bool {
        self.is_idle() && (self.append.is_synced() || matches!(self.phase, Phase::Failed))
    }

    /// How urgently the next segment is needed: the active segment's fill level, in percent. It is
    /// 100 if a write is blocked on it, if space is scarce, or if writes do not wait for the disk.
    pub fn need_percent(&self) -> u8 {
        if self.maintenance.is_urgent()
            || self.throttle.under_pressure
            || self.config.durability == Durability::Os
        {
            return 100;
        }
        let active = self.segments.active.and_then(|number| self.segments.files.get(&number));
        let filled = active.map_or(100, |held| held.end * 100 / held.segment.bytes);
        u8::try_from(filled).expect("records end within their segment")
    }

    /// The WAL's counters and gauges.
    pub fn status(&self) -> WalStatus {
        let segments = self.segments.files.values();
        let sealed = segments.clone().filter(|held| self.is_sealed(held));
        WalStatus {
            sidecars_due: to_u64(sealed.filter(|held| held.sidecar.is_none()).count()),
            is_compacting: self.maintenance.compaction.is_some(),
            segments: to_u64(self.segments.files.len()),
            file_bytes: segments.clone().map(|held| held.segment.bytes).sum(),
            live_bytes: segments.map(|held| held.live).sum(),
            full: self.full,
            ..self.status
        }
    }

    fn next_operation(&mut self, now: Now) -> Option<(Owner, DiskOp)> {
        let is_free = |owner| self.io.iter().all(|(_, other)| *other != owner);
        let (append_free, upkeep_free) = (is_free(Owner::Append), is_free(Owner::Maintenance));
        match &self.phase {
            Phase::Recovering(recovery) if self.io.is_empty() => {
                if let Some(op) = recovery.operation() {
                    return Some((Owner::Recovery, op));
                }
                self.finish_recovery();
                self.next_operation(now)
            }
            Phase::Running => {
                // This may request an fsync and a new MANIFEST, so it runs first.
                self.settle_compaction();
                let append = if append_free { self.begin_append(now) } else { None };
                append.map(|op| (Owner::Append, op)).or_else(|| {
                    let maintenance = if upkeep_free { self.begin_upkeep(now) } else { None };
                    maintenance.map(|op| (Owner::Maintenance, op))
                })
            }
            Phase::Recovering(_) | Phase::Failed => None,
        }
    }

    fn finish_recovery(&mut self) {
        let Phase::Recovering(recovery) = std::mem::replace(&mut self.phase, Phase::Running) else {
            unreachable!("only a recovery is finished");
        };
        let format = recovery.format;
        self.report_repairs(&recovery.repaired);
        let Outcome { segments, replay, next_lsn, has_lost_tail, last_number, torn_bytes } =
            recovery.into_outcome();
        self.maintenance.is_behind_a_gap = has_lost_tail;
        self.lsns.next = next_lsn;
        self.lsns.announced = next_lsn;
        self.lsns.synced = next_lsn;
        self.lsns.data_end = next_lsn;
        self.segments.last_number = last_number;
        let seeds: BTreeMap<u32, Seed> = segments
            .iter()
            .map(|recalled| (recalled.segment.number, recalled.segment.seed()))
            .collect_map();
        let (hlc, records) = (replay.hlc, replay.records);
        let found = replay.finish(&seeds, &self.config);
        let (is_whole, unnamed) = (found.damage.is_none(), found.damage.unnamed);
        sometimes!("recovery found corruption of unknown keys", unnamed);
        sometimes!("recovery identified every corrupt key", !is_whole && !unnamed);
        for recalled in segments {
            let mut segment = recalled.segment;
            let spare = !segment.cold && segment.first == 0;
            if recalled.appendable && !spare {
                self.segments.active = Some(segment.number);
            } else if !spare && segment.next == 0 && !recalled.open_ended {
                // It cannot be appended to, so seal it.
                segment.next = next_lsn;
            }
            let tombstones = found.tombstones.get(&segment.number).copied().unwrap_or(0);
            let overhead = found.overhead.get(&segment.number).copied().unwrap_or(0);
            let kept_tombstones = if segment.cold { tombstones } else { 0 };
            self.segments.files.insert(
                segment.number,
                SegmentInfo {
                    segment,
                    end: recalled.end,
                    live: found.live.get(&segment.number).copied().unwrap_or(0),
                    tombstones: tombstones - kept_tombstones,
                    kept_tombstones,
                    commits: overhead.saturating_sub(kept_tombstones),
                    filled: Mono::default(),
                    damaged: recalled.damaged || (spare && !recalled.appendable),
                    listed: true,
                    spare,
                    sidecar: recalled.sidecar,
                },
            );
        }
        self.segments.filters = found.filters;
        if self.segments.active == Some(found.newest_tokens.0) {
            self.segments.active_tokens = found.newest_tokens.1;
        }
        self.status.damaged_regions += to_u64(found.damage.regions.len());
        self.control.durable = found.control;
        self.recover_format(format);
        self.clock_records = found.clock_records;
        self.maintenance.dirty = !self.segments.files.is_empty();
        self.on_recovered_tail();
        let control = self.control.durable.iter().map(|(slot, found)| (*slot, found.body.clone()));
        self.events.push(Event::Recovered(Box::new(Recovered {
            control: control.collect_map(),
            shards: found.shards,
            hlc,
            lsn: next_lsn - 1,
            records,
            torn_bytes,
            damage: found.damage,
        })));
    }

    /// Logs and counts the bytes in which recovery has repaired a flipped bit.
    fn report_repairs(&mut self, repaired: &[(FileName, u64)]) {
        self.status.damaged_regions = to_u64(repaired.len());
        for (file, offset) in repaired {
            let text = format!("repaired a flipped bit in {file} at byte {offset}; check the disk");
            self.events.push(Event::Notice(text));
        }
    }

    pub(super) fn fail(&mut self, error: WalError) {
        self.phase = Phase::Failed;
        self.events.push(Event::Fatal(error));
    }

    /// Marks the record at `place` as dead.
    pub(super) fn free(&mut self, place: Location) {
        // A segment that is gone has no live bytes to lose.
        let Some(number) = place.segment() else { return };
        if let Some(held) = self.segments.files.get_mut(&number) {
            held.live = held.live.saturating_sub(place.read_bytes());
            self.segments.live.free(number, place);
        }
    }

    /// Whether a segment is sealed: listed in MANIFEST and never appended to again.
    pub(super) fn is_sealed(&self, held: &SegmentInfo) -> bool {
        let is_full = !held.spare && held.segment.next != 0;
        held.listed && is_full && Some(held.number()) != self.segments.active
    }

    pub(super) fn control_writer(&self) -> usize {
        usize::from(self.config.shards)
    }

    /// Notifies the table of every shard.
    pub(super) fn notify_all(&mut self, note: &WalNotification) {
        for shard in 0..self.config.shards {
            self.events.push(Event::Note { shard: ShardId(shard), note: note.clone() });
        }
    }

    /// The memory of the active segment's tokens and of a compaction under way, in bytes.
    pub fn working_bytes(&self) -> usize {
        let tokens = self.segments.active_tokens.capacity() * size_of::<crate::hash::Token>();
        tokens + self.maintenance.compaction.as_ref().map_or(0, |it| it.keep.memory_bytes())
    }

    /// The memory of the filters and bitmaps of all segments, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let filters: usize = self.segments.filters.values().map(bloom::Filter::bytes).sum();
        filters + self.segments.live.bytes()
    }
}
