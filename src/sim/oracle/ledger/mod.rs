//! The ledger: the contents of all disks, parsed from their durable images rather than reported by
//! the nodes.
//!
//! After each fsync, the file's new bytes are scanned for complete commit groups. The simulator
//! thus knows independently which events each disk holds. Oracles use this to check that messages
//! and replies are backed by durable data, and fault injection uses it to see which copies it may
//! destroy.

mod file_records;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use peerage_core::api::Cause;
use peerage_core::causality::{Actor, Dot, NodeId, PartitionClock, VersionVector};
use peerage_core::hash::{Key, PartitionId, Token};
#[cfg(test)]
use peerage_core::shard::message::ReplicaItem;
use peerage_core::shard::{ACCEPTOR_BUCKET, HINT_BUCKET, Record, TOKEN_TOMBSTONE_BUCKET, hinted};
use peerage_core::store::FileName;
use peerage_core::store::inspect::{Inspected, InspectedKind, InspectedSegment, VALUE_BUCKET};

use crate::machines::SimDisk;
use crate::scenario::Place;
use file_records::{Clocks, Kept, SegmentFile};

/// An event: dots are minted per partition.
pub(crate) type Event = (PartitionId, Dot);

/// The contents of all disks.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    segment_files: BTreeMap<(Place, FileName), SegmentFile>,
    payloads: values::Payloads,
    /// Events that a disk has held at any time.
    held: BTreeMap<Place, BTreeSet<Event>>,
    /// Events held by a node's earlier disks, which have since been replaced.
    replaced: BTreeMap<Place, BTreeSet<Event>>,
    /// Events that a disk has held as hints, apart from those that a fault has taken from it.
    kept: BTreeMap<Place, Kept>,
    /// Hinted events that a disk had held before a fault wiped or damaged it.
    kept_before_fault: BTreeSet<(Place, Key, Dot)>,
    /// The join of the stored contexts of each key.
    covered: BTreeMap<(Place, Key), VersionVector>,
    /// Clocks that a disk has held; replicas adopt clocks from each other.
    clocks: BTreeMap<Place, Clocks>,
    /// For each retirement entry, the disks that have stored it, each with its clock until then.
    before_retirement: BTreeMap<(PartitionId, Actor), BTreeMap<Place, PartitionClock>>,
    /// Events that processes put and that their disks do not hold yet.
    in_memory: BTreeMap<Place, BTreeMap<Event, Key>>,
    /// Expired events whose removal is durable on a node.
    dropped: BTreeMap<Place, BTreeSet<Event>>,
    /// The LSN of the newest record of a key that was corrupted on a disk.
    corrupted: BTreeMap<Place, BTreeMap<Key, u64>>,
    /// The hosts whose disks have lost a segment to a fault.
    with_lost_files: BTreeSet<Place>,
    /// The same in the backup of each disk.
    corrupted_in_backup: BTreeMap<Place, BTreeMap<Key, u64>>,
    /// The Values that a fault has hit on any disk of a node, which may return as a backup.
    corrupted_values: BTreeMap<Place, BTreeSet<Key>>,
    /// The highest dot that each process has put of an actor of its own.
    minted: BTreeMap<(u64, PartitionId, Actor), u64>,
}

/// The last actor of each retirement entry.
fn retired_actors(clock: &PartitionClock) -> impl Iterator<Item = Actor> {
    clock.retirements().map(|entry| entry.actor)
}

impl Ledger {
    /// Records a put, whose events are in memory only until they are synced.
    pub(crate) fn put(&mut self, place: Place, record: &Record) {
        let held = self.held.entry(place).or_default();
        let in_memory = self.in_memory.entry(place).or_default();
        for &dot in &record.dots {
            if !held.contains(&(record.partition, dot)) {
                in_memory.insert((record.partition, dot), record.key.clone());
            }
        }
    }

    /// Records that a process put a dot of its own actor. Returns whether it skipped one.
    pub(crate) fn skips_a_dot(&mut self, pid: u64, (partition, dot): Event) -> bool {
        let highest = self.minted.entry((pid, partition, dot.actor)).or_insert(dot.seq);
        let before = std::mem::replace(highest, dot.seq.max(*highest));
        dot.seq > before + 1
    }

    /// Records that the removal of these expired events is durable on a node.
    pub(crate) fn dropped(&mut self, place: Place, events: Vec<Event>) {
        if !events.is_empty() {
            self.dropped.entry(place).or_default().extend(events);
        }
    }

    /// Whether a node has durably removed an event because it expired.
    pub(crate) fn has_dropped(&self, place: Place, event: Event) -> bool {
        self.dropped.get(&place).is_some_and(|dropped| dropped.contains(&event))
    }

    /// Forgets one removal, which its node has taken back.
    pub(crate) fn restored(&mut self, place: Place, event: Event) {
        self.dropped.entry(place).or_default().remove(&event);
    }

    /// Forgets a node's removals after corruption, which may have erased them.
    pub(crate) fn forget_dropped(&mut self, place: Place) {
        self.dropped.remove(&place);
    }

    /// Forgets the in-memory events of a process that has died.
    pub(crate) fn forget_memory(&mut self, place: Place) {
        self.in_memory.remove(&place);
    }

    /// The key of an event that a node has in its memory only.
    pub(crate) fn in_memory(&self, place: Place, event: Event) -> Option<&Key> {
        self.in_memory.get(&place)?.get(&event)
    }

    /// Every event that a node has in its memory only.
    pub(crate) fn all_in_memory(&self, place: Place) -> impl Iterator<Item = &Event> {
        self.in_memory.get(&place).into_iter().flat_map(BTreeMap::keys)
    }

    /// Whether an event is new to a node: neither on its disk nor in its memory.
    pub(crate) fn is_new(&self, place: Place, event: Event) -> bool {
        !self.has_held(place, event) && self.in_memory(place, event).is_none()
    }

    /// Marks an event as held by a disk, without a record.
    #[cfg(test)]
    pub(crate) fn hold(&mut self, place: Place, event: Event) {
        self.held.entry(place).or_default().insert(event);
    }

    /// Whether a node's disk has ever held an event, or a clock that covers it.
    pub(crate) fn has_held(&self, place: Place, event: Event) -> bool {
        let clock = self.clocks.get(&place).and_then(|clocks| clocks.get(&event.0));
        self.held.get(&place).is_some_and(|held| held.contains(&event))
            || clock.is_some_and(|clock| clock.contains(event.1) && !self.is_gap(clock, event))
    }

    /// Whether a clock covers an event only by a retirement, and no disk that stored the retirement
    /// had that event. A retirement also covers the events that were lost with their leader.
    fn is_gap(&self, clock: &PartitionClock, event @ (partition, dot): Event) -> bool {
        let covers = |last: &Actor| last.tag() == dot.actor.tag() && dot.actor <= *last;
        let Some(last) = retired_actors(clock).find(covers) else { return false };
        let mut disks = self.before_retirement.get(&(partition, last)).into_iter().flatten();
        !disks.any(|(&place, before)| {
            before.contains(dot) || self.held.get(&place).is_some_and(|held| held.contains(&event))
        })
    }

    /// Whether a node's disk has ever held an event of a key as a hint.
    pub(crate) fn has_kept(&self, place: Place, key: &Key, dot: Dot) -> bool {
        let known = self.kept.get(&place).and_then(|kept| kept.get(key));
        known.is_some_and(|known| known.values().any(|known| known.contains(&dot)))
    }

    /// Whether a node's disk had held an event of a key as a hint before a fault hit that disk.
    pub(crate) fn had_kept_before_fault(&self, place: Place, key: &Key, dot: Dot) -> bool {
        self.kept_before_fault.contains(&(place, key.clone(), dot))
    }

    /// Ends a node's responsibility for its hints. The caller finds those that survived the fault.
    fn set_hints_aside(&mut self, place: Place) {
        for (key, hints) in self.kept.remove(&place).unwrap_or_default() {
            let dots = hints.into_values().flatten();
            self.kept_before_fault.extend(dots.map(|dot| (place, key.clone(), dot)));
        }
    }

    /// Like `has_kept`, but only for the hint with the key `name`.
    pub(crate) fn has_kept_as(&self, place: Place, key: &Key, name: &Key, dot: Dot) -> bool {
        let known = self.kept.get(&place).and_then(|kept| kept.get(key)?.get(name));
        known.is_some_and(|known| known.contains(&dot))
    }

    /// Whether a node's disk has ever held a record of a key whose own context covers an event.
    pub(crate) fn has_covered(&self, place: Place, key: &Key, dot: Dot) -> bool {
        self.covered.get(&(place, key.clone())).is_some_and(|known| known.covers(dot))
    }

    /// Marks a hint as held by a node's disk.
    #[cfg(test)]
    pub(crate) fn keep(&mut self, place: Place, name: &Key, item: &ReplicaItem) {
        file_records::note_kept(self.kept.entry(place).or_default(), name, item);
    }

    /// Every event that the disk of a node has held at any time.
    pub(crate) fn held(&self, place: Place) -> impl Iterator<Item = &Event> {
        self.held.get(&place).into_iter().flatten()
    }

    /// Records a write to a file, which invalidates the records from that offset on.
    pub(crate) fn on_write(&mut self, place: Place, file: FileName, bytes: &Range<u64>) {
        if let Some(segment_file) = self.segment_files.get_mut(&(place, file)) {
            segment_file.cut(bytes.start);
            segment_file.written = segment_file.written.max(bytes.end);
        }
    }

    /// Records an fsync. Returns the events that are newly on the disk, each with whether its value
    /// is there too.
    pub(crate) fn on_sync(
        &mut self,
        place: Place,
        node: NodeId,
        disk: &SimDisk,
        file: FileName,
    ) -> Vec<(Event, bool)> {
        let mut events = self.read(place, node, disk, file, None);
        self.discard_holders_of_lost_values(place);
        let held = self.held.entry(place).or_default();
        events.retain(|&(event, _)| held.insert(event));
        if let Some(in_memory) = self.in_memory.get_mut(&place) {
            for (event, _) in &events {
                in_memory.remove(event);
            }
        }
        events
    }

    /// Reads a file's new records and returns their events. `next` is the first LSN that belongs to
    /// another file.
    fn read(
        &mut self,
        place: Place,
        node: NodeId,
        disk: &SimDisk,
        file: FileName,
        next: Option<u64>,
    ) -> Vec<(Event, bool)> {
        let (FileName::Segment(number) | FileName::Prepared(number)) = file else {
            return Vec::new();
        };
        let Some(stable) = disk.stable(file) else { return Vec::new() };
        let segment_file = match self.segment_files.entry((place, file)) {
            std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
            std::collections::btree_map::Entry::Vacant(entry) => {
                let Some(segment) = InspectedSegment::of(stable, number, node) else {
                    return Vec::new();
                };
                entry.insert(SegmentFile::new(segment, stable))
            }
        };
        // Compaction output is renamed only when complete, and is not in LSN order.
        let is_in_place = segment_file.segment.is_cold() && matches!(file, FileName::Segment(_));
        let next = if is_in_place { Some(u64::MAX) } else { next };
        let clocks = self.clocks.entry(place).or_default();
        let known = segment_file.records.len();
        let events = segment_file.read_on(
            stable,
            (self.kept.entry(place).or_default(), &mut self.payloads),
            next,
        );
        for found in &segment_file.records[known..] {
            if let InspectedKind::Clock(partition, clock) = &found.contents {
                let before = clocks.entry(*partition).or_default();
                for actor in retired_actors(clock) {
                    let disks = self.before_retirement.entry((*partition, actor)).or_default();
                    disks.entry(place).or_insert_with(|| before.clone());
                }
                before.join(clock);
            }
            if let InspectedKind::Key(record) = &found.contents
                && !record.object.ctx.is_empty()
            {
                self.covered
                    .entry((place, record.key.clone()))
                    .or_default()
                    .join(&record.object.ctx);
            }
        }
        events
    }

    /// Records a file rename.
    pub(crate) fn on_rename(&mut self, place: Place, from: FileName, to: FileName) {
        if let Some(segment_file) = self.segment_files.remove(&(place, from)) {
            self.segment_files.insert((place, to), segment_file);
        }
    }

    /// Records a file removal.
    pub(crate) fn on_remove(&mut self, place: Place, file: FileName) {
        self.segment_files.remove(&(place, file));
    }

    /// The events that a write to a file would store. `None` if its contents are unknown, or if
    /// losing it would lose more than those events. That is so if this disk has the only copy of a
    /// value that the record carries over or supersedes: only the newest record of a key counts.
    pub(crate) fn events_of(
        &self,
        place: Place,
        places: usize,
        (file, offset): (FileName, u64),
        bytes: &[u8],
    ) -> Option<Vec<Event>> {
        let segment_file = self.segment_files.get(&(place, file))?;
        let found = segment_file.segment.records(bytes, offset);
        let spares = |found: &Inspected| match &found.contents {
            // The record that refers to it is in the same write.
            InspectedKind::Key(record) if record.key.bucket == VALUE_BUCKET => true,
            InspectedKind::Key(record) => {
                let old = record.object.dots().filter(|dot| !record.dots.contains(dot));
                let is_alone = !self.others_have_held(place, places, record);
                let before = is_alone.then(|| self.newest_of_key(place, &record.key)).flatten();
                let replaced = before.into_iter().flat_map(|before| before.object.dots());
                self.have_other_copies(place, places, &record.key, old.chain(replaced))
            }
            InspectedKind::Request(_)
            | InspectedKind::Clock(..)
            | InspectedKind::Control
            | InspectedKind::Commit
            | InspectedKind::Noop => true,
        };
        events_in(found.iter()).filter(|_| found.iter().all(spares))
    }

    /// The events that recovery will discard as a torn tail, rather than report as corrupt, if
    /// these bytes are corrupted. They are those of the final commit groups that no later record
    /// proves synced. `None` if something essential would be lost with them.
    pub(crate) fn torn_by(
        &self,
        place: Place,
        file: FileName,
        bytes: &Range<u64>,
    ) -> Option<Vec<Event>> {
        let Some((_, segment_file)) = self.newest_of(place).filter(|(newest, _)| *newest == file)
        else {
            return Some(Vec::new());
        };
        if bytes.end - bytes.start == 1 {
            // Recovery repairs a flipped bit there.
            return Some(Vec::new());
        }
        if segment_file.ends_in_a_hole
            && segment_file.records.last().is_some_and(|last| last.touches(bytes))
        {
            // The two holes would merge, and the torn group would then count as corruption.
            return None;
        }
        // A record that is itself corrupted proves nothing.
        let is_left = |record: &&Inspected| !record.touches(bytes);
        let proofs = segment_file.records.iter().filter(|record| record.after_sync).filter(is_left);
        let proved = proofs.map(|record| record.group).max().unwrap_or(0);
        let touched = self.touched(place, file, bytes.clone())?;
        let torn = touched.iter().map(|record| record.group).filter(|&group| group >= proved).min();
        let Some(torn) = torn else { return Some(Vec::new()) };
        events_in(segment_file.records.iter().filter(|record| record.group >= torn))
    }

    /// Records that a disk acknowledged these events without storing them, which is undetectable.
    pub(crate) fn note_false_ack(&mut self, place: Place, events: &[Event]) {
        if let Some(in_memory) = self.in_memory.get_mut(&place) {
            in_memory.retain(|event, _| !events.contains(event));
        }
    }

    /// Records corruption of these bytes. The affected records no longer count as copies, and the
    /// node is responsible only for the hints that remain.
    pub(crate) fn note_corruption(&mut self, place: Place, file: FileName, bytes: &Range<u64>) {
        let holders = self.holders_of_values(place, file, bytes);
        self.note_corrupt_values(place, file, bytes);
        for (file, bytes) in holders.into_iter().chain([(file, bytes.clone())]) {
            self.discard(place, file, &bytes);
        }
        self.set_hints_aside(place);
        let mut kept = Kept::new();
        for (_, segment_file) in self.segment_files_of(place) {
            segment_file.note_hints(&mut kept);
        }
        self.kept.insert(place, kept);
    }

    /// Takes out the records that overlap these bytes, and notes their keys as corrupted.
    fn discard(&mut self, place: Place, file: FileName, bytes: &Range<u64>) {
        let Some(segment_file) = self.segment_files.get_mut(&(place, file)) else { return };
        for found in segment_file.records.extract_if(.., |record| record.touches(bytes)) {
            if let InspectedKind::Key(record) = found.contents {
                let lsn = self.corrupted.entry(place).or_default().entry(record.key);
                lsn.and_modify(|lsn| *lsn = found.lsn.max(*lsn)).or_insert(found.lsn);
            }
        }
    }

    /// Rereads a disk after a power loss. Unsynced data that happened to survive counts once it is
    /// synced.
    pub(crate) fn rescan(&mut self, place: Place, node: NodeId, disk: &SimDisk) {
        let past: Vec<FileName> = self.segment_files_of(place).map(|(file, _)| file).collect();
        for file in past {
            self.segment_files.remove(&(place, file));
        }
        // If a segment has a successor, all its records before the successor's first LSN count,
        // even if its last commit record has rotted.
        let mut next = None;
        let files: BTreeSet<FileName> = disk.list().into_iter().map(|(file, _)| file).collect();
        for file in files.into_iter().rev() {
            self.read(place, node, disk, file, next);
            let segment_file = self
                .segment_files
                .get(&(place, file))
                .filter(|segment_file| !segment_file.segment.is_cold());
            next = segment_file
                .and_then(|segment_file| Some(segment_file.records.first()?.lsn))
                .or(next);
        }
        self.discard_holders_of_lost_values(place);
    }

    /// A fault has deleted a segment.
    pub(crate) fn note_lost_file(&mut self, place: Place) {
        self.with_lost_files.insert(place);
    }

    /// A recovery has named these lost records. Those of a deleted segment hide the remaining
    /// records of their keys, as corrupt ones do.
    pub(crate) fn on_named_losses(&mut self, place: Place, named: &[(PartitionId, Token)]) {
        if named.is_empty() || !self.with_lost_files.contains(&place) {
            return;
        }
        let mut newest = self.newest_with_lsns(place);
        newest.retain(|key, _| named.iter().any(|(_, token)| *token == key.token));
        let hidden: Vec<_> = newest.iter().map(|(&key, (lsn, _))| (key.clone(), lsn + 1)).collect();
        self.corrupted.entry(place).or_default().extend(hidden);
    }

    /// Rereads a disk that has lost files; the node is responsible only for the hints that remain.
    pub(crate) fn after_loss(&mut self, place: Place, node: NodeId, disk: &SimDisk) {
        self.set_hints_aside(place);
        self.rescan(place, node, disk);
    }

    /// Records that a node's disk was replaced, so the old disk's contents no longer count.
    pub(crate) fn replace(&mut self, place: Place, node: NodeId, disk: &SimDisk) {
        // What the old disk has held still stands behind the retirements that it has stored.
        for ((partition, _), disks) in &mut self.before_retirement {
            let Some(before) = disks.get_mut(&place) else { continue };
            let held = self.held.get(&place).into_iter().flatten();
            held.filter(|event| event.0 == *partition).for_each(|event| before.add(event.1));
        }
        self.clocks.remove(&place);
        self.corrupted.remove(&place);
        self.dropped.remove(&place);
        self.after_loss(place, node, disk);
        let records =
            self.segment_files_of(place).flat_map(|(_, segment_file)| &segment_file.records);
        let mut held = BTreeSet::new();
        for record in records {
            if let InspectedKind::Key(record) = &record.contents {
                // The entries of a vote or a hint have dots that are no events of this replica.
                let is_event = |&dot: &Dot| {
                    let event = (record.partition, dot);
                    self.has_held(place, event) || self.had_stored(place, event)
                };
                let dots = record.dots.iter().copied().chain(record.object.dots().filter(is_event));
                held.extend(dots.map(|dot| (record.partition, dot)));
            }
        }
        let before = self.held.insert(place, held).unwrap_or_default();
        self.replaced.entry(place).or_default().extend(before);
    }

    /// A backup copies the corruption of a disk with it.
    pub(crate) fn note_backup(&mut self, place: Place) {
        let corrupted = self.corrupted.get(&place).cloned().unwrap_or_default();
        self.corrupted_in_backup.insert(place, corrupted);
    }

    /// Must follow [`Self::replace`] if the new disk is that backup.
    pub(crate) fn note_restore(&mut self, place: Place) {
        self.corrupted.extend(self.corrupted_in_backup.get(&place).map(|it| (place, it.clone())));
    }

    /// Records that a node was removed, so that its disk no longer counts as a copy of anything.
    pub(crate) fn retire(&mut self, place: Place) {
        self.replace(place, NodeId::default(), &SimDisk::default());
    }

    /// Whether a node has stored an event on a disk that was replaced since.
    pub(crate) fn had_stored(&self, place: Place, event: Event) -> bool {
        self.replaced.get(&place).is_some_and(|events| events.contains(&event))
    }

    /// The events that no other disk holds.
    pub(crate) fn held_alone(&self, place: Place, places: usize) -> Vec<Event> {
        let others = || (0..places).filter(|&other| other != place);
        let is_alone = |event: &&Event| others().all(|other| !self.has_held(other, **event));
        self.held(place).filter(is_alone).copied().collect()
    }

    /// Whether a byte lies within a file's complete commit groups. Later bytes are still being
    /// written, so the effect of losing them is not known yet.
    pub(crate) fn is_settled(&self, place: Place, file: FileName, byte: u64) -> bool {
        self.segment_files.get(&(place, file)).is_none_or(|segment_file| byte < segment_file.end)
    }

    /// The records that overlap `bytes` of a file; `None` if the file's contents are unknown.
    pub(crate) fn touched(
        &self,
        place: Place,
        file: FileName,
        bytes: Range<u64>,
    ) -> Option<Vec<&Inspected>> {
        let segment_file = self.segment_files.get(&(place, file))?;
        let records = segment_file.records.iter().take_while(|record| record.offset < bytes.end);
        Some(records.filter(|record| record.touches(&bytes)).collect())
    }

    /// The records that refer to a Value in `bytes` of a file, and would be lost with it.
    pub(crate) fn holders_of_values(
        &self,
        place: Place,
        file: FileName,
        bytes: &Range<u64>,
    ) -> Vec<(FileName, Range<u64>)> {
        let Some(hit) = self.segment_files.get(&(place, file)) else { return Vec::new() };
        let names = &hit.values.names_in(bytes);
        let files = self.segment_files_of(place);
        files.flat_map(|(file, it)| it.values.holders(names).map(move |at| (file, at))).collect()
    }

    /// Every record on the disk of a node: file, offset, length.
    pub(crate) fn all(&self, place: Place) -> Vec<(FileName, u64, u64)> {
        self.segment_files_of(place)
            .flat_map(|(file, segment_file)| {
                segment_file.records.iter().map(move |found| (file, found.offset, found.length))
            })
            .collect()
    }

    /// Where a disk has the records of one kind.
    pub(crate) fn newest_first(
        &self,
        place: Place,
        is_wanted: &dyn Fn(&InspectedKind) -> bool,
    ) -> Vec<(FileName, Range<u64>)> {
        let mut by_lsn = BTreeMap::new();
        for (file, segment_file) in self.segment_files_of(place) {
            for found in segment_file.records.iter().filter(|found| is_wanted(&found.contents)) {
                by_lsn.insert(found.lsn, (file, found.offset..found.offset + found.length));
            }
        }
        by_lsn.into_values().rev().collect()
    }

    /// The records of the last commit group that a node appended: file, offset, length.
    pub(crate) fn all_last(&self, place: Place) -> Vec<(FileName, u64, u64)> {
        let Some((file, segment_file)) = self.newest_of(place) else { return Vec::new() };
        let last = segment_file.records.iter().map(|record| record.group).max();
        let records = segment_file.records.iter().filter(|record| Some(record.group) == last);
        records.map(|record| (file, record.offset, record.length)).collect()
    }

    /// The newest record of every key on the disk of a node: file, offset, length.
    pub(crate) fn all_newest(&self, place: Place) -> Vec<(FileName, u64, u64)> {
        let mut newest: BTreeMap<&Key, (u64, (FileName, u64, u64))> = BTreeMap::new();
        for (file, segment_file) in self.segment_files_of(place) {
            for found in &segment_file.records {
                if let InspectedKind::Key(record) = &found.contents {
                    let here = (found.lsn, (file, found.offset, found.length));
                    let known = newest.entry(&record.key).or_insert(here);
                    *known = (*known).max(here);
                }
            }
        }
        newest.into_values().map(|(_, lies)| lies).collect()
    }

    /// Whether the same disk holds a record of `key` that is newer than `lsn`.
    pub(crate) fn is_replaced(&self, place: Place, lsn: u64, key: &Key) -> bool {
        self.segment_files_of(place).flat_map(|(_, segment_file)| &segment_file.records).any(
            |found| {
                found.lsn > lsn
                    && matches!(&found.contents, InspectedKind::Key(other) if other.key == *key)
            },
        )
    }

    /// The newest record of a key on the disk of a node.
    fn newest_of_key(&self, place: Place, key: &Key) -> Option<&Record> {
        let found =
            self.segment_files_of(place).flat_map(|(_, segment_file)| &segment_file.records);
        let records = found.filter_map(|found| {
            let InspectedKind::Key(record) = &found.contents else { return None };
            (record.key == *key).then_some((found.lsn, &**record))
        });
        records.max_by_key(|(lsn, _)| *lsn).map(|(_, record)| record)
    }

    /// The newest record of each key on the disk of a node.
    pub(crate) fn newest(&self, place: Place) -> BTreeMap<&Key, &Record> {
        self.newest_with_lsns(place).into_iter().map(|(key, (_, record))| (key, record)).collect()
    }

    /// The same, without the records that a corrupt one has replaced. A node never serves those.
    pub(crate) fn current(&self, place: Place) -> impl Iterator<Item = &Record> {
        let corrupted = self.corrupted.get(&place);
        self.newest_with_lsns(place).into_iter().filter_map(move |(key, (lsn, record))| {
            (corrupted.and_then(|keys| keys.get(key)) <= Some(&lsn)).then_some(record)
        })
    }

    fn newest_with_lsns(&self, place: Place) -> BTreeMap<&Key, (u64, &Record)> {
        let mut newest: BTreeMap<&Key, (u64, &Record)> = BTreeMap::new();
        for (_, segment_file) in self.segment_files_of(place) {
            for found in &segment_file.records {
                if let InspectedKind::Key(record) = &found.contents {
                    let known = newest.entry(&record.key).or_insert((found.lsn, record));
                    if known.0 <= found.lsn {
                        *known = (found.lsn, record);
                    }
                }
            }
        }
        let tombstones = newest.iter().filter(|(key, _)| key.bucket == TOKEN_TOMBSTONE_BUCKET);
        let deleted: BTreeMap<_, _> = tombstones.map(|(key, &(lsn, _))| (key.token, lsn)).collect();
        newest.retain(|key, (lsn, _)| {
            key.bucket == HINT_BUCKET || deleted.get(&key.token) < Some(lsn)
        });
        newest
    }

    /// Whether disks other than that of `place` hold all of this record's siblings and events.
    /// Events matter because a delete has no value.
    pub(crate) fn has_other_copy(&self, place: Place, places: usize, record: &Record) -> bool {
        self.others_have_held(place, places, record)
            && self.have_other_copies(place, places, &record.key, record.object.dots())
    }

    /// Whether disks other than that of `place` have held every event of this record.
    fn others_have_held(&self, place: Place, places: usize, record: &Record) -> bool {
        let others = || (0..places).filter(|&other| other != place);
        let is_held = |dot: &Dot| {
            let event = (record.partition, *dot);
            others().any(|other| self.has_held(other, event))
        };
        record.dots.iter().all(is_held)
    }

    /// Whether disks other than that of `place` hold these siblings of a key.
    fn have_other_copies(
        &self,
        place: Place,
        places: usize,
        key: &Key,
        mut siblings: impl Iterator<Item = Dot>,
    ) -> bool {
        siblings.all(|dot| {
            (0..places).filter(|&other| other != place).any(|other| {
                let newest = self.newest_of_key(other, key);
                newest.is_some_and(|copy| copy.object.dots().any(|own| own == dot))
            })
        })
    }

    /// The siblings of each key on a node's disk, by dot.
    pub(crate) fn siblings(&self, place: Place) -> BTreeMap<Key, BTreeMap<Dot, Bytes>> {
        let newest = self.newest(place).into_iter();
        newest
            .map(|(key, record)| {
                let entries = record.object.entries.iter();
                (key.clone(), entries.map(|entry| (entry.dot, entry.payload.clone())).collect())
            })
            .collect()
    }

    /// A node's active segment. One that was created but is still empty is ignored.
    fn newest_of(&self, place: Place) -> Option<(FileName, &SegmentFile)> {
        let is_in_use = |segment_file: &SegmentFile| {
            !segment_file.segment.is_cold() && !segment_file.records.is_empty()
        };
        self.segment_files_of(place).filter(|(_, segment_file)| is_in_use(segment_file)).last()
    }

    fn segment_files_of(&self, place: Place) -> impl Iterator<Item = (FileName, &SegmentFile)> {
        let first = (place, FileName::Segment(0));
        let all =
            self.segment_files.range(first..).take_while(move |((other, _), _)| *other == place);
        all.map(|((_, file), segment_file)| (*file, segment_file))
    }
}

/// Whether it is an acceptor record, or a write of a lone replica's log, which stands for one.
fn is_vote(record: &Record) -> bool {
    record.key.bucket == ACCEPTOR_BUCKET
        || record.cause == Cause::Led && record.dots.iter().any(|dot| dot.actor.is_log())
}

/// The events in these records; `None` if one of them holds other essential state.
fn events_in<'a>(records: impl Iterator<Item = &'a Inspected>) -> Option<Vec<Event>> {
    let mut events = Vec::new();
    for found in records {
        match &found.contents {
            // A lost write or a blank sector leaves no trace, and Paxos cannot survive an acceptor
            // that forgets a vote unawares. The control plane's votes are spared below likewise.
            InspectedKind::Key(record) if is_vote(record) => return None,
            InspectedKind::Key(record) => {
                events.extend(record.dots.iter().map(|&dot| (record.partition, dot)));
                let kept = hinted(record).map(|item| item.dots).unwrap_or_default();
                events.extend(kept.into_iter().map(|dot| (record.partition, dot)));
            }
            InspectedKind::Clock(..) | InspectedKind::Control => return None,
            InspectedKind::Request(_) | InspectedKind::Commit | InspectedKind::Noop => {}
        }
    }
    Some(events)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::Clients;
    use crate::scenario::Scenario;
    use crate::scenario::options::Options;
    use crate::world::World;

    /// The last commit record of a sealed segment rots, and power is lost. Recovery keeps the
    /// group, because the next segment proves that it was synced, and so must the ledger.
    #[test]
    fn a_group_proved_by_a_later_segment_needs_no_commit_record() {
        let options = Options { segment_bytes: 16 * 1024, ..Options::calm(3) };
        let mut world = World::new(Scenario::of("ends", options), false);
        world.run_until(4_000_000);
        world.with_clients(Clients::start);
        let is_in_use = |segment_file: &SegmentFile| {
            !segment_file.segment.is_cold() && !segment_file.records.is_empty()
        };
        while world
            .truth
            .ledger
            .segment_files_of(0)
            .filter(|(_, segment_file)| is_in_use(segment_file))
            .count()
            < 2
        {
            assert!(world.env.now_us < 60_000_000, "clients write enough for two segments");
            world.run_until(world.env.now_us + 100_000);
        }
        let (file, first) = world
            .truth
            .ledger
            .segment_files_of(0)
            .find(|(_, segment_file)| is_in_use(segment_file))
            .unwrap();
        let end = first.records.iter().next_back().unwrap();
        assert!(matches!(end.contents, InspectedKind::Commit));
        let (offset, held) = (end.offset, first.records.len() - 1);
        let host = &mut world.hosts[0];
        host.disk.rot(file, offset, 3);
        world.truth.ledger.rescan(0, host.node, &host.disk);
        assert_eq!(world.truth.ledger.segment_files[&(0, file)].records.len(), held);
    }

    /// Three fault-free nodes after five seconds of load.
    fn worked() -> World {
        let mut world = World::new(Scenario::of("work", Options::calm(3)), false);
        world.run_until(4_000_000);
        world.with_clients(Clients::start);
        world.run_until(9_000_000);
        world
    }

    /// One sector holds the log's last commit groups and every record that proves them synced. If
    /// it rots, recovery treats all of them as a torn tail.
    #[test]
    fn groups_corrupted_with_their_proof_count_as_a_torn_tail() {
        let mut world = worked();
        // The tail must hold some writes and no vote, which faults spare.
        for _ in 0..100 {
            let ledger = &world.truth.ledger;
            let (file, segment_file) = ledger.newest_of(0).unwrap();
            let groups: BTreeSet<u64> =
                segment_file.records.iter().map(|record| record.group).collect();
            let first = groups.iter().rev().nth(8).copied().unwrap_or(u64::MAX);
            let last = || segment_file.records.iter().filter(|record| record.group >= first);
            if let Some(events) = events_in(last()).filter(|events| events.len() > 2) {
                let bytes = last().next().unwrap().offset..segment_file.end;
                return assert_eq!(ledger.torn_by(0, file, &bytes), Some(events));
            }
            world.run_until(world.env.now_us + 20_000);
        }
        panic!("the log never ended in plain writes");
    }

    /// A power loss took the start of a control-plane commit group, and then the preceding record
    /// rotted. Recovery repairs one bit, but cannot tell more from a promise in a dead sector.
    #[test]
    fn rot_spares_the_record_before_the_hole_of_a_torn_group() {
        let mut world = worked();
        let (file, offset, length) = world.truth.ledger.all_last(0)[0];
        let (before, bit) = (offset - 8..offset, offset - 1..offset);
        let host = &mut world.hosts[0];
        host.disk.blank(file, &(offset..offset + length));
        world.truth.ledger.rescan(0, host.node, &host.disk);
        assert_eq!(world.truth.ledger.torn_by(0, file, &before), None);
        assert_eq!(world.truth.ledger.torn_by(0, file, &bit), Some(Vec::new()));
    }

    /// Only the newest record of a key counts. If it carries the only copy of an older value,
    /// losing the write loses that value too.
    #[test]
    fn the_only_copy_of_an_older_value_is_not_lost_with_a_newer_one() {
        let mut world = worked();
        let range = |at: u64| usize::try_from(at).unwrap();
        // Find a durable record that repeats an older value, and may be lost because other nodes
        // hold that value too.
        let (file, offset, bytes) = loop {
            let found =
                world.truth.ledger.all_newest(0).into_iter().find_map(|(file, offset, length)| {
                    let touched =
                        world.truth.ledger.touched(0, file, offset..offset + length).unwrap();
                    let InspectedKind::Key(record) = &touched[0].contents else { return None };
                    record.object.dots().find(|dot| !record.dots.contains(dot))?;
                    let stable = world.hosts[0].disk.stable(file)?;
                    let bytes = stable.get(range(offset)..range(offset + length))?;
                    let events = world.truth.ledger.events_of(0, 3, (file, offset), bytes)?;
                    (!events.is_empty()).then(|| (file, offset, bytes.to_vec()))
                });
            match found {
                Some(found) => break found,
                None => world.run_until(world.env.now_us + 10_000),
            }
            assert!(world.env.now_us < 60_000_000, "clients write beside one another");
        };
        let bytes = &bytes[..];
        let mut ledger = world.truth.ledger;
        ledger.segment_files.retain(|(place, _), _| *place == 0);
        assert_eq!(ledger.events_of(0, 3, (file, offset), bytes), None);
    }

    /// A write superseded the only copy of a value, and the disk lost the write. Its record does
    /// not say what it supersedes, so both were lost at once.
    #[test]
    fn the_only_copy_of_a_value_is_not_lost_with_what_replaces_it() {
        let mut world = worked();
        let replaces = |newer: &Record, older: &Record| {
            let mut gone = older.object.dots();
            newer.key == older.key && gone.any(|dot| newer.object.dots().all(|it| it != dot))
        };
        let replacement = |ledger: &Ledger| {
            let (file, segment_file) = ledger.newest_of(0)?;
            let keys = segment_file.records.iter().filter_map(|found| {
                let InspectedKind::Key(record) = &found.contents else { return None };
                Some((found, record))
            });
            let mut pairs =
                keys.clone().flat_map(|newer| keys.clone().map(move |older| (newer, older)));
            pairs
                .find(|((newer, new), (older, old))| newer.lsn > older.lsn && replaces(new, old))
                .map(|((newer, _), _)| (file, newer.offset, newer.length))
        };
        let (file, offset, length) = loop {
            if let Some(found) = replacement(&world.truth.ledger) {
                break found;
            }
            assert!(world.env.now_us < 60_000_000, "clients replace values");
            world.run_until(world.env.now_us + 100_000);
        };
        let mut ledger = world.truth.ledger;
        let range = |at: u64| usize::try_from(at).unwrap();
        let stable = world.hosts[0].disk.stable(file).unwrap();
        let bytes = &stable[range(offset)..range(offset + length)];
        ledger.on_write(0, file, &(offset..offset + length));
        assert!(ledger.events_of(0, 3, (file, offset), bytes).is_some());
        ledger.segment_files.retain(|(place, _), _| *place == 0);
        ledger.held.retain(|place, _| *place == 0);
        ledger.clocks.clear();
        assert_eq!(ledger.events_of(0, 3, (file, offset), bytes), None);
    }
}
