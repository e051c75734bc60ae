//! The journal: the recent changes of one shard in the order of their puts, as dots and keys.
//!
//! The dot log cannot serve a feed, because it drops an event once every replica has it. The
//! journal exists only while somebody watches, lives in memory, and drops its oldest entries at a
//! fixed size whatever its consumers have read. A [`Floor`] says what each partition is missing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use smallvec::SmallVec;

use super::listeners::Listeners;
use super::watchers::{Watcher, Watchers};
use crate::api::changes::KeyFilter;
use crate::api::{Cause, chunk_owner};
use crate::bounds::Bound;
use crate::causality::{Dots, Object, PartitionClock};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::EXPIRY_CHECK_MS;
use crate::marks::sometimes;
use crate::ordering::CollectMap;
use crate::planted::{Bug, planted};
use crate::shard::protocol::PAGE_BUCKET;
use crate::shard::protocol::changes::{Position, Prefix};
use crate::shard::replica::Record;
use crate::time::{Mono, Now};

/// The keys that are about to expire get one part in this many of the journal's memory.
const EXPIRING_SHARE: usize = 4;
/// Most expiries that one timer event notes.
const EXPIRIES_MAX: usize = 1_024;

/// A shard's journal, if it has one.
#[derive(Debug)]
pub(crate) struct Journal {
    /// The time of the current step.
    pub(crate) now: Now,
    /// Dates the changes without dots, in milliseconds since the Unix epoch. It is ahead of a slow
    /// local clock, because repair and ring changes bring in what other replicas have purged.
    pub(crate) dated_ms: u64,
    /// Replaces the size of the journal, so that the simulator can overflow it.
    pub(crate) bytes_max: Option<usize>,
    /// The consumers that this shard coordinates.
    pub(super) listeners: Listeners,
    pub(super) active: Option<Box<Entries>>,
}

/// The contents of a journal.
#[derive(Debug)]
pub(super) struct Entries {
    /// Distinguishes this journal from every other journal, also from an earlier one of this shard.
    pub(super) id: u64,
    queue: VecDeque<Change>,
    /// The offset of the oldest entry.
    first: u64,
    bytes: usize,
    bytes_max: usize,
    floors: BTreeMap<PartitionId, Floor>,
    expiring: Expiring,
    /// The offset after the last entry without dots.
    pub(super) dotless: u64,
    /// The bytes of the entries since all watchers were last woken.
    unseen_bytes: usize,
    watchers: Watchers,
    kept_until: Mono,
}

/// One change of one key.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) partition: PartitionId,
    /// Empty for a removal that each replica makes by itself.
    pub(super) dots: Dots,
    /// Dates a change without dots, in milliseconds since the Unix epoch.
    pub(super) at_ms: u64,
    token: Token,
    bucket: BucketId,
    mark: u64,
    /// A copy, since the original may pin a whole request.
    name: SmallVec<[u8; 24]>,
}

/// The changes of a partition that the journal does not hold.
#[derive(Debug, Default)]
struct Floor {
    clock: PartitionClock,
    /// The date of the latest missing change without dots.
    at_ms: u64,
    /// The offset after the last entry that was dropped.
    offset: u64,
    /// Whether a position from another journal has gone on in this one since `offset`.
    has_newcomers: bool,
}

/// Keys that will expire. A key that does not fit here is reported when it is purged.
#[derive(Debug, Default)]
struct Expiring {
    keys: BTreeMap<Token, Change>,
    due: BTreeSet<(u64, Token)>,
    bytes: usize,
}

impl Journal {
    pub(crate) fn new() -> Self {
        let now = Now { mono: Mono(0), unix_ms: 0 };
        Self { now, dated_ms: 0, bytes_max: None, listeners: Listeners::default(), active: None }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Notes a record that was put.
    #[inline]
    pub(crate) fn track(&mut self, record: &Record) {
        if let Some(entries) = &mut self.active {
            entries.track(record, self.dated_ms, self.now.mono);
        }
    }

    /// The shard has taken over a partition, so no earlier offset says anything about it.
    pub(crate) fn on_owned(&mut self, id: PartitionId, clock: &PartitionClock) {
        if let Some(entries) = &mut self.active {
            entries.start_over(id, Floor::new(clock.clone(), self.dated_ms), self.now.mono);
        }
    }

    /// The clock of a partition may have gained events that no record carries. What they changed
    /// here is in the journal, but only an offset finds it. A position that came from another
    /// journal may have skipped it, because repair can remove a value long before its event
    /// arrives. So then no offset holds any more.
    pub(crate) fn on_adopted(&mut self, id: PartitionId, clock: &PartitionClock, has_grown: bool) {
        let Some(entries) = &mut self.active else { return };
        let Some(floor) = entries.floors.get_mut(&id) else { return };
        let mut new = Floor::new(clock.clone(), self.dated_ms);
        new.at_ms = new.at_ms.max(floor.at_ms);
        if has_grown && floor.has_newcomers {
            entries.start_over(id, new, self.now.mono);
        } else {
            (floor.clock, floor.at_ms) = (new.clock, new.at_ms);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        let Some(entries) = &self.active else { return self.listeners.deadline() };
        // The wait is capped, because the wall clock may jump.
        let expiry = entries.expiring.due.first().map(|(at_ms, _)| {
            self.now.mono.plus_ms(at_ms.saturating_sub(self.now.unix_ms).min(EXPIRY_CHECK_MS))
        });
        let others = [expiry, entries.watchers.deadline(), self.listeners.deadline()];
        others.into_iter().flatten().chain([entries.kept_until]).min()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let bytes = |it: &Entries| it.bytes + it.expiring.bytes + it.watchers.memory_bytes();
        self.active.as_deref().map_or(0, bytes)
    }

    /// Follows a change of the memory budget.
    pub(crate) fn resize(&mut self, bytes_max: usize) {
        let Some(entries) = &mut self.active else { return };
        entries.bytes_max = self.bytes_max.unwrap_or(bytes_max);
        entries.expiring.shrink_to(entries.bytes_max / EXPIRING_SHARE);
        entries.drop_excess();
        entries.queue.shrink_to_fit();
    }

    /// Extends the journal's life. Returns `false` if there is no journal.
    pub(super) fn extend(&mut self) -> bool {
        let until = self.now.mono.plus_ms(Bound::JournalKeptMs.get());
        self.active.as_mut().map(|entries| entries.kept_until = until).is_some()
    }

    /// Begins a journal of the partitions that have these clocks.
    pub(super) fn start(
        &mut self,
        id: u64,
        bytes_max: usize,
        clocks: Vec<(PartitionId, PartitionClock)>,
    ) {
        let floor = |(id, clock)| (id, Floor::new(clock, self.dated_ms));
        self.active = Some(Box::new(Entries {
            id,
            queue: VecDeque::new(),
            first: 0,
            bytes: 0,
            bytes_max: self.bytes_max.unwrap_or(bytes_max),
            floors: clocks.into_iter().map(floor).collect_map(),
            expiring: Expiring::default(),
            dotless: 0,
            unseen_bytes: 0,
            watchers: Watchers::default(),
            kept_until: self.now.mono.plus_ms(Bound::JournalKeptMs.get()),
        }));
    }

    /// Adds or renews the prefixes of a watcher, and returns the new ones.
    pub(super) fn watch(&mut self, watcher: Watcher, prefixes: Vec<Prefix>) -> Vec<Prefix> {
        let Some(entries) = &mut self.active else { return prefixes };
        let end = entries.end();
        entries.watchers.add(watcher, prefixes, (end, self.now.mono))
    }

    /// Returns the prefixes to wake.
    pub(super) fn on_timer(&mut self) -> BTreeMap<Watcher, Vec<Prefix>> {
        let now = self.now;
        let unread = self.active.take_if(|entries| entries.kept_until <= now.mono);
        sometimes!("a journal of the change feed had no reader left", unread.is_some());
        let Some(entries) = &mut self.active else { return BTreeMap::new() };
        for _ in 0..EXPIRIES_MAX {
            let Some(change) = entries.expiring.take_due(now.unix_ms) else { break };
            entries.push(change, now.mono);
        }
        let mut watchers = std::mem::take(&mut entries.watchers);
        let woken = watchers.take_woken(entries, now.mono);
        entries.watchers = watchers;
        woken
    }
}

impl Entries {
    fn track(&mut self, record: &Record, unix_ms: u64, now: Mono) {
        let Record { key, partition, object, dots, removed, cause, .. } = record;
        self.expect_expiry(*partition, key, object);
        if dots.is_empty() && (removed.is_empty() || key.bucket.is_internal()) {
            return;
        }
        // A purge is dated by the latest expiry that it can have removed.
        let age_ms = if *cause == Cause::Expiry { Bound::ExpiredKeptMs.get() } else { 0 };
        let at_ms = unix_ms.saturating_sub(age_ms);
        // Repair may deliver a chunk after its head has been reported.
        let owner = chunk_owner(key);
        self.push(Change::new(*partition, owner.as_ref().unwrap_or(key), dots.clone(), at_ms), now);
    }

    /// Gives a partition a floor that lies above every offset so far.
    fn start_over(&mut self, id: PartitionId, floor: Floor, now: Mono) {
        let nothing = Key { token: Token(0), bucket: PAGE_BUCKET, bytes: Bytes::new(), mark: 0 };
        self.push(Change::new(id, &nothing, Dots::new(), 0), now);
        self.floors.insert(id, Floor { offset: self.end(), ..floor });
        self.watchers.wakes_all = true;
    }

    /// Plans an entry for the moment at which the first value of a key expires.
    pub(super) fn expect_expiry(&mut self, partition: PartitionId, key: &Key, object: &Object) {
        self.expiring.remove(key.token);
        let Some(at_ms) = object.expiries().min() else { return };
        if !key.bucket.is_internal() && self.expiring.bytes < self.bytes_max / EXPIRING_SHARE {
            self.expiring.insert(Change::new(partition, key, Dots::new(), at_ms));
        }
    }

    fn push(&mut self, change: Change, now: Mono) {
        self.bytes += change.bytes();
        self.unseen_bytes += change.bytes();
        if self.unseen_bytes > self.bytes_max / 2 {
            // A consumer whose keys never change must move on before its offset is dropped.
            (self.unseen_bytes, self.watchers.wakes_all) = (0, true);
        }
        if change.dots.is_empty() {
            self.dotless = self.end() + 1;
        }
        self.queue.push_back(change);
        self.watchers.on_change(now);
        self.drop_excess();
    }

    fn drop_excess(&mut self) {
        while self.bytes + self.expiring.bytes > self.bytes_max {
            let Some(dropped) = self.queue.pop_front() else { break };
            sometimes!("the journal of the change feed dropped an entry");
            self.bytes -= dropped.bytes();
            self.first += 1;
            if planted(Bug::FeedGap) {
                continue;
            }
            let floor = self.floors.entry(dropped.partition).or_default();
            floor.offset = floor.offset.max(self.first);
            dropped.dots.iter().for_each(|&dot| floor.clock.add(dot));
            if dropped.dots.is_empty() {
                floor.at_ms = floor.at_ms.max(dropped.at_ms);
            }
        }
    }

    /// The offset of the oldest entry.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// The offset of the next entry.
    pub(super) fn end(&self) -> u64 {
        self.first + self.queue.len() as u64
    }

    /// The entries from an offset on, with their offsets.
    pub(super) fn since(&self, offset: u64) -> impl Iterator<Item = (u64, &Change)> {
        let offset = offset.clamp(self.first, self.end());
        let skipped = usize::try_from(offset - self.first).expect("it is within the entries");
        (offset..).zip(self.queue.range(skipped..))
    }

    /// The offset at which a position goes on, if it has one in this journal.
    pub(super) fn offset_of(&self, id: PartitionId, position: &Position) -> Option<u64> {
        let (floor, bookmark) = (self.floors.get(&id)?, position.bookmark);
        let is_held = (floor.offset..=self.end()).contains(&bookmark.offset);
        (bookmark.journal == self.id && is_held).then_some(bookmark.offset)
    }

    /// Accepts a position from another journal, if this journal holds every change that the
    /// position has not covered. Returns the offset at which it goes on. That is the floor's,
    /// because a poll that stopped below it would have to begin again.
    pub(super) fn take_over(&mut self, id: PartitionId, position: &Position) -> Option<u64> {
        let floor = self.floors.get_mut(&id)?;
        let reaches =
            floor.at_ms <= position.bookmark.settled_ms && position.reported.includes(&floor.clock);
        floor.has_newcomers |= reaches;
        reaches.then_some(floor.offset)
    }
}

impl Floor {
    /// The floor of a partition whose past is unknown. Any value that may have been purged by now
    /// counts as missing.
    fn new(clock: PartitionClock, unix_ms: u64) -> Self {
        let at_ms =
            if clock.is_empty() { 0 } else { unix_ms.saturating_sub(Bound::ExpiredKeptMs.get()) };
        Self { clock, at_ms, ..Self::default() }
    }
}

impl Change {
    fn new(partition: PartitionId, key: &Key, dots: Dots, at_ms: u64) -> Self {
        let Key { token, bucket, ref bytes, mark } = *key;
        let name = SmallVec::from_slice(if bucket.is_internal() { &[] } else { bytes });
        Self { partition, dots, at_ms, token, bucket, mark, name }
    }

    pub(super) fn matches(&self, filter: &KeyFilter) -> bool {
        filter.matches(self.bucket, &self.name)
    }

    pub(super) fn name(&self) -> (BucketId, &[u8]) {
        (self.bucket, &self.name)
    }

    pub(super) fn key(&self) -> Key {
        let Self { token, bucket, mark, .. } = *self;
        Key { token, bucket, bytes: Bytes::copy_from_slice(&self.name), mark }
    }

    /// The memory that this change takes. The queue may have as much room again as it uses.
    fn bytes(&self) -> usize {
        let name = if self.name.spilled() { self.name.len() } else { 0 };
        let dots = if self.dots.spilled() { size_of_val(&self.dots[..]) } else { 0 };
        2 * size_of::<Self>() + name + dots
    }
}

impl Expiring {
    /// Forgets the keys that expire last.
    fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(&(_, token)) = self.due.last()
        {
            self.remove(token);
        }
    }

    fn insert(&mut self, change: Change) {
        self.bytes += change.bytes();
        self.due.insert((change.at_ms, change.token));
        self.keys.insert(change.token, change);
    }

    fn remove(&mut self, token: Token) -> Option<Change> {
        let change = self.keys.remove(&token)?;
        self.due.remove(&(change.at_ms, token));
        self.bytes -= change.bytes();
        Some(change)
    }

    fn take_due(&mut self, unix_ms: u64) -> Option<Change> {
        let &(_, token) = self.due.first().filter(|(at_ms, _)| *at_ms <= unix_ms)?;
        self.remove(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot, NodeTag};
    use crate::shard::protocol::changes::Bookmark;

    #[test]
    fn a_journal_follows_its_budget() {
        let (id, mut journal) = (PartitionId(0), Journal::new());
        journal.start(7, 1 << 20, vec![(id, PartitionClock::new())]);
        let entries = journal.active.as_mut().unwrap();
        for number in 0..100 {
            let key = Key::plain(format!("k{number}"));
            entries.push(Change::new(id, &key, Dots::new(), number), Mono(0));
            entries.expiring.insert(Change::new(id, &key, Dots::new(), number));
        }
        let quarter = journal.memory_bytes() / 4;
        journal.resize(quarter);
        assert!(journal.memory_bytes() <= quarter);
        let entries = journal.active.unwrap();
        assert!((1..100).contains(&entries.first()));
        assert_eq!(entries.floors[&id].offset, entries.first());
    }

    #[test]
    fn an_adopted_clock_voids_offsets_once_a_position_has_come_from_another_journal() {
        let (id, mut journal, mut clock) = (PartitionId(0), Journal::new(), PartitionClock::new());
        journal.start(7, 1_000, vec![(id, clock.clone())]);
        let bookmark = Bookmark { node: NodeTag(1), journal: 7, offset: 0, settled_ms: 0 };
        let mut position = Position { reported: clock.clone(), seen: None, bookmark, scan: None };
        let dot = |seq| Dot { actor: Actor::new(NodeTag(2), 1), seq };
        let offset = |it: &Journal, at: &Position| it.active.as_ref().unwrap().offset_of(id, at);

        clock.add(dot(1));
        journal.on_adopted(id, &clock, true);
        assert_eq!(offset(&journal, &position), Some(0));

        position.reported = clock.clone();
        assert_eq!(journal.active.as_mut().unwrap().take_over(id, &position), Some(0));
        journal.on_adopted(id, &clock, false);
        assert_eq!(offset(&journal, &position), Some(0));

        clock.add(dot(2));
        journal.on_adopted(id, &clock, true);
        assert_eq!(offset(&journal, &position), None);
        assert_eq!(journal.active.as_mut().unwrap().take_over(id, &position), None);
    }
}
