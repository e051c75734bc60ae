//! A shard's answer to a poll.
//!
//! It takes the changed keys from the journal, reads them, and fills the rest of the limit with
//! pages of the snapshots that are under way. It may stop at any entry of the journal: the new
//! positions cover exactly the entries before that one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;

use super::journal::{Change, Entries, Journal};
use super::keep_journal;
use crate::api::deadline::Deadline;
use crate::api::{Read, Scan, is_split};
use crate::bounds::Bound;
use crate::causality::{Entry, NodeId, Object, PartitionClock};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{CHANGES_BYTES_MAX, PAGE_BYTES_MAX};
use crate::marks::sometimes;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::protocol::changes::{
    Bookmark, Envelope, FeedProgress, Poll, Position, Refusal, Start,
};
use crate::shard::protocol::freshness::JournalEnd;
use crate::shard::protocol::{Message, PageOf, ReadAnswer, Seq};
use crate::shard::replica::{Duty, Lookup, Partition};
use crate::shard::replication::expiry;
use crate::shard::view::Quorum;
use crate::time::Mono;

/// Most reads that wait for the disk at once.
const READS_MAX: usize = 16;
/// Most partitions of which one poll reads a snapshot page.
const PAGES_MAX: usize = 64;
/// Most pages that a poll awaits at once. That many full ones fill it.
const PAGES_AT_ONCE: usize = CHANGES_BYTES_MAX / PAGE_BYTES_MAX;
/// How much later than planned a purge may happen, in milliseconds.
const PURGE_DELAY_MS: u64 = 10_000;
/// The request index of the page of partition 0. Lower ones are those of keys.
const FIRST_PAGE: usize = 1 << 15;

/// A poll that is reading keys.
#[derive(Debug)]
pub(crate) struct PollOp {
    id: OperationId,
    asker: NodeId,
    poll: Poll,
    deadline: Deadline,
    /// The partitions that the poll serves, and the answers for the others.
    served: BTreeMap<PartitionId, Served>,
    declined: Vec<(PartitionId, Result<FeedProgress, Refusal>)>,
    /// The end of the journal when the poll began.
    end: Bookmark,
    /// The entries that the poll has examined.
    examined: std::ops::Range<u64>,
    changed: Vec<Changed>,
    /// How many of `changed` have been read or asked for.
    started: usize,
    /// The reads and pages that have not come back.
    awaited: usize,
    /// The partitions whose pages have been asked for, in order.
    paged: Vec<PartitionId>,
    /// How many more events fit.
    room: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Served {
    position: Position,
    /// Where the position goes on in this journal.
    offset: u64,
    /// Whether the position has come from another journal.
    is_newcomer: bool,
    /// The partition's clock when the poll began.
    clock: PartitionClock,
    /// Identifies the tenure of this shard.
    since: u32,
    page: Vec<(Key, Object)>,
}

/// A key to report, under its first entry.
#[derive(Debug)]
struct Changed {
    offset: u64,
    partition: PartitionId,
    key: Key,
    state: KeyState,
}

#[derive(Debug)]
enum KeyState {
    Unread,
    Read(Object),
    /// The key's record is corrupt, and no replica has another copy.
    Lost,
}

impl Operation for PollOp {
    type Owner = Journal;

    fn wake(&self) -> Mono {
        self.deadline.at()
    }

    fn step(
        self: Box<Self>,
        cx: &mut Context<'_>,
        journal: &mut Journal,
        event: Event,
    ) -> Next<Self> {
        match event {
            Event::Answer(by, message) if cx.view.is_me(by.from) => {
                self.on_answer(cx, journal, by.request_index, message)
            }
            Event::Timer | Event::ViewChange => self.advance(cx, journal),
            Event::Answer(..) | Event::RingChange => Some(self),
        }
    }
}

impl PollOp {
    pub(super) fn begin(
        cx: &mut Context<'_>,
        journal: &mut Journal,
        asker: NodeId,
        mut poll: Poll,
    ) {
        keep_journal(cx, journal);
        let Some((me, entries)) = cx.view.me().zip(journal.active.as_deref_mut()) else {
            return;
        };
        let end @ Bookmark { offset, .. } = end_of(cx, me, entries);
        let (mut served, mut declined) = (BTreeMap::new(), Vec::new());
        for (id, start, wanted) in std::mem::take(&mut poll.partitions) {
            match Served::admit(cx, entries, end, id, (start, &wanted)) {
                Ok(partition) => drop(served.insert(id, partition)),
                Err(refusal) => declined.push((id, Err(refusal))),
            }
        }
        let mut operation = Box::new(Self {
            id: cx.operations.open(),
            asker,
            // Half of the time is left for the answer to become durable and arrive.
            deadline: Deadline::after(cx.now.mono, poll.left_ms / 2),
            served,
            declined,
            end,
            examined: offset..offset,
            changed: Vec::new(),
            started: 0,
            awaited: 0,
            paged: Vec::new(),
            room: (poll.limit as usize).min(FIRST_PAGE),
            bytes: 0,
            poll,
        });
        operation.select(entries);
        cx.start(operation.id, operation, |operation, cx| operation.advance(cx, journal));
    }

    /// Lists the keys to report.
    fn select(&mut self, journal: &Entries) {
        let first = self.served.values().map(|served| served.offset).min();
        self.examined.start = first.unwrap_or(self.end.offset);
        // A consumer that changes its replica at every poll must still get past what it knows.
        let has_newcomer = self.served.values().any(|served| served.is_newcomer);
        let examined_max = if has_newcomer { usize::MAX } else { Bound::PollEntries.count() };
        let mut listed = BTreeSet::new();
        for (count, (offset, change)) in journal.since(self.examined.start).enumerate() {
            let partition = change.partition;
            let is_news = change.matches(&self.poll.filter)
                && self.served.get(&partition).is_some_and(|served| served.is_news(offset, change));
            let key = is_news.then(|| change.key()).filter(|key| !listed.contains(key));
            if count == examined_max || key.is_some() && self.room == 0 {
                self.examined.end = offset;
                break;
            }
            if let Some(key) = key {
                listed.insert(key.clone());
                self.changed.push(Changed { offset, partition, key, state: KeyState::Unread });
                self.room -= 1;
            }
        }
    }

    /// Starts as many reads as allowed, and answers once none is pending or the deadline has
    /// passed.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>, journal: &mut Journal) -> Next<Self> {
        while self.started < self.changed.len() && self.awaited < READS_MAX && !self.is_full() {
            let index = self.started;
            self.started += 1;
            let Changed { partition, key, .. } = &self.changed[index];
            // A read waits for the disk and for batches, and has a corrupt record repaired.
            let is_blocked = cx.queues.parked.blocks(key.token);
            match if is_blocked { Lookup::Cold } else { cx.table.get(key).0 } {
                Lookup::Found(object) => self.on_object(index, object),
                Lookup::Absent => self.on_object(index, Object::default()),
                Lookup::Cold | Lookup::Unknown => {
                    let (call, left_ms) = (cx.operations.call(self.id, index), self.poll.left_ms);
                    let read = Message::read_object(call, *partition, key.clone(), left_ms);
                    cx.send_local(Seq(0), read);
                    self.awaited += 1;
                }
            }
        }
        if self.awaited == 0 && !self.deadline.has_passed(cx.now.mono) {
            self.ask_pages(cx);
        }
        if self.awaited > 0 && !self.deadline.has_passed(cx.now.mono) {
            return Some(self);
        }
        self.finish(cx, journal);
        None
    }

    /// Takes a key or a page that this shard has read.
    fn on_answer(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        journal: &mut Journal,
        index: usize,
        message: Message,
    ) -> Next<Self> {
        if let Some(Changed { partition, key, state, .. }) = self.changed.get_mut(index) {
            let Message::ReadReply { answer, .. } = message else { return Some(self) };
            let is_beyond_repair = cx.view.replicas(*partition).len() == 1
                || cx.partitions.unclaimed.contains(&key.token);
            match answer {
                ReadAnswer::Object(object) => self.on_object(index, object),
                ReadAnswer::Unknown(_) if is_beyond_repair => *state = KeyState::Lost,
                ReadAnswer::Unknown(_) | ReadAnswer::Digest(_) | ReadAnswer::Refused(_) => {
                    let id = *partition;
                    self.decline(id);
                }
            }
        } else if let Message::PageReply { items, next, refusal, .. } = message
            && let Some(Ok(number)) = index.checked_sub(FIRST_PAGE).map(u16::try_from)
        {
            match refusal {
                None => self.on_page(PartitionId(number), items, next),
                Some(_) => self.decline(PartitionId(number)),
            }
        }
        self.awaited = self.awaited.saturating_sub(1);
        self.advance(cx, journal)
    }

    fn is_full(&self) -> bool {
        self.bytes >= CHANGES_BYTES_MAX
    }

    fn decline(&mut self, id: PartitionId) {
        self.declined.extend(self.served.remove(&id).map(|_| (id, Err(Refusal::NotServed))));
    }

    fn on_object(&mut self, index: usize, object: Object) {
        self.bytes += bytes(&self.changed[index].key, &object);
        self.changed[index].state = KeyState::Read(object);
    }

    /// Asks for the next few snapshot pages, as far as they are likely to fit.
    fn ask_pages(&mut self, cx: &mut Context<'_>) {
        let (filter, left_ms) = (&self.poll.filter, self.poll.left_ms);
        let mut wanted = if self.is_full() { 0 } else { self.room as u64 };
        let after = self.paged.last().map_or(Unbounded, |&last| Excluded(last));
        for (&partition, served) in self.served.range_mut((after, Unbounded)) {
            if self.awaited == PAGES_AT_ONCE {
                break;
            }
            let Some(cursor) = served.position.scan else { continue };
            let keys = cx.table.count(partition, filter.bucket);
            if keys == 0 && cx.view.replicas(partition).len() == 1 {
                served.position.scan = None;
            } else if wanted > 0 && self.paged.len() < PAGES_MAX {
                let (bucket, prefix) = (filter.bucket, filter.prefix.clone());
                let limit = u32::try_from(wanted).unwrap_or(u32::MAX);
                let pattern = Bytes::new();
                let scan = Scan { bucket, cursor, limit, prefix, pattern, values: true };
                let call = cx.operations.call(self.id, FIRST_PAGE + usize::from(partition.0));
                let page = Message::Page { call, partition, scan, of: PageOf::Bucket, left_ms };
                cx.send_local(Seq(0), page);
                wanted = wanted.saturating_sub(keys);
                self.paged.push(partition);
                self.awaited += 1;
            }
        }
    }

    /// Takes as much of a page as fits, and never only some keys of a token.
    fn on_page(&mut self, id: PartitionId, items: Vec<(Key, Object)>, next: Option<Token>) {
        let Some(served) = self.served.get_mut(&id) else { return };
        served.position.scan = next;
        for (key, object) in items {
            if !object.has_value() || !self.poll.filter.matches(key.bucket, &key.bytes) {
                continue;
            }
            let is_full = self.room == 0 || self.bytes >= CHANGES_BYTES_MAX;
            if is_full && served.page.last().is_none_or(|(last, _)| last.token != key.token) {
                served.position.scan = Some(key.token);
                break;
            }
            self.room = self.room.saturating_sub(1);
            self.bytes += bytes(&key, &object);
            served.page.push((key, object));
        }
    }

    fn finish(mut self, cx: &mut Context<'_>, journal: &mut Journal) {
        let is_unread = |changed: &&Changed| {
            matches!(changed.state, KeyState::Unread)
                && self.served.contains_key(&changed.partition)
        };
        let cut =
            self.changed.iter().find(is_unread).map_or(self.examined.end, |changed| changed.offset);
        let Some(entries) = journal.active.as_deref() else { return };
        let has_more = cut < self.end.offset;
        sometimes!("a poll of the change feed stopped within the journal", has_more);
        let passed = entries.since(self.examined.start).take_while(|(at, _)| has_more && *at < cut);
        for (at, change) in passed {
            if let Some(served) = self.served.get_mut(&change.partition)
                && at >= served.offset
            {
                change.dots.iter().for_each(|&dot| served.position.reported.add(dot));
            }
        }
        let mut objects: BTreeMap<PartitionId, Vec<(Key, Object)>> = BTreeMap::new();
        for changed in self.changed.into_iter().take_while(|changed| changed.offset < cut) {
            if let KeyState::Read(object) = changed.state {
                objects.entry(changed.partition).or_default().push((changed.key, object));
            }
        }
        let (mut outcomes, mut depends_on) = (self.declined, Seq(0));
        for (id, mut served) in self.served {
            let Some(owned) = cx
                .partitions
                .able_to(Duty::ServeFeed, id)
                .filter(|owned| owned.since == served.since)
            else {
                outcomes.push((id, Err(Refusal::NotServed)));
                continue;
            };
            depends_on = depends_on.max(owned.newest());
            let mut objects = objects.remove(&id).unwrap_or_default();
            objects.append(&mut served.page);
            let seen = (!objects.is_empty()).then(|| owned.clock().clone());
            let mut position = served.into_position(self.end, cut, seen);
            if !objects.is_empty() {
                // A faster clock may have settled the time at which these values will expire.
                position.bookmark.settled_ms = position.bookmark.settled_ms.min(cx.now.unix_ms);
            }
            let items = objects.into_iter().map(|object| item(cx, journal, id, object)).collect();
            let has_more = has_more || position.scan.is_some();
            outcomes.push((id, Ok(FeedProgress { items, position, has_more })));
        }
        let call = self.poll.call;
        cx.send(depends_on, self.asker, Envelope::Answer { call, outcomes }.into());
    }
}

impl Served {
    fn admit(
        cx: &Context<'_>,
        journal: &mut Entries,
        end: Bookmark,
        id: PartitionId,
        (start, wanted): (Start, &PartitionClock),
    ) -> Result<Self, Refusal> {
        let owned = cx
            .partitions
            .able_to(Duty::ServeFeed, id)
            .filter(|owned| cx.view.serves(id) && !is_sick(cx, owned));
        let owned = owned.ok_or(Refusal::NotServed)?;
        let clock = owned.clock().clone();
        let position = match start {
            Start::After(position) => position,
            Start::Now | Start::Snapshot => {
                let scan = (start == Start::Snapshot && !clock.is_empty()).then_some(Token(0));
                let bookmark = Bookmark { settled_ms: cx.now.unix_ms, ..end };
                Position { reported: clock.clone(), seen: None, bookmark, scan }
            }
        };
        if !clock.includes(position.required()) || clock.hides_lost_event_of(position.required()) {
            sometimes!("a replica was behind a cursor of the change feed");
            return Err(Refusal::Behind);
        }
        if !clock.includes(wanted) {
            sometimes!("a replica lacked writes that a change feed had to report");
            return Err(Refusal::Stale);
        }
        let held = journal.offset_of(id, &position);
        let offset = held.or_else(|| journal.take_over(id, &position)).ok_or(Refusal::Forgotten)?;
        let is_newcomer = held.is_none();
        sometimes!("a change feed went on in another journal", is_newcomer);
        Ok(Self { position, offset, is_newcomer, clock, since: owned.since, page: Vec::new() })
    }

    /// Whether the consumer may not know of an entry.
    fn is_news(&self, offset: u64, change: &Change) -> bool {
        let Position { reported, bookmark, .. } = &self.position;
        if offset < self.offset {
            false
        } else if change.dots.is_empty() {
            !self.is_newcomer || change.at_ms > bookmark.settled_ms
        } else {
            !change.dots.iter().all(|&dot| reported.contains(dot))
        }
    }

    /// The position after the entries before `cut`. `seen` is the clock now, if keys were read.
    fn into_position(self, end: Bookmark, cut: u64, seen: Option<PartitionClock>) -> Position {
        let Self { mut position, offset, clock, .. } = self;
        let mut settled_ms = position.bookmark.settled_ms;
        let seen = seen.or(position.seen.take());
        if cut == end.offset {
            (position.reported, settled_ms) = (clock, settled_ms.max(end.settled_ms));
        } else {
            position.reported.retire_like(&clock);
        }
        position.seen = seen.filter(|seen| !position.reported.includes(seen)).map(|mut seen| {
            seen.join(&position.reported);
            seen
        });
        position.bookmark = Bookmark { offset: cut.max(offset), settled_ms, ..end };
        position
    }
}

/// How far the journal reaches, unless consumers should poll to find out whether it is of use.
pub(crate) fn journal_end(cx: &Context<'_>, journal: &Journal) -> Option<JournalEnd> {
    let is_sound = cx.reason_to_avoid(Duty::ServeFeed).is_none() && cx.may(Duty::StoreValues);
    let (me, entries) = cx.view.me().zip(journal.active.as_deref()).filter(|_| is_sound)?;
    Some(JournalEnd { bookmark: end_of(cx, me, entries), dotless: entries.dotless })
}

fn end_of(cx: &Context<'_>, me: NodeId, entries: &Entries) -> Bookmark {
    // Every value that expired before this time has been purged, and so is in the journal.
    let purged_ms = expiry::earliest_purge_ms(cx);
    let settled_ms = purged_ms.saturating_sub(Bound::ExpiredKeptMs.get() + PURGE_DELAY_MS);
    let (offset, settled_ms) = (entries.end(), settled_ms.min(cx.now.unix_ms));
    Bookmark { node: me.tag(), journal: entries.id, offset, settled_ms }
}

/// Whether another replica should serve the feed, because this one's disk hangs or it had no room
/// for a write. Of two full replicas that refuse each other's writes, both go on serving.
fn is_sick(cx: &Context<'_>, owned: &Partition) -> bool {
    let is_behind = owned.missed.is_some_and(|(dot, holder)| {
        !owned.clock().contains(dot)
            && cx.view.reaches(holder)
            && !cx.view.is_me(holder)
            && !cx.latency.is_avoided(holder, cx.now.mono)
    });
    (cx.reason_to_avoid(Duty::ServeFeed).is_some() || is_behind && !cx.may(Duty::StoreValues))
        && !cx.is_needed_for(Quorum::one(cx.view.replicas(owned.id())))
}

/// A key with what a read would show of it.
fn item(
    cx: &mut Context<'_>,
    journal: &mut Journal,
    id: PartitionId,
    (key, mut object): (Key, Object),
) -> (Key, Option<Read>) {
    object.hide_expired(cx.now.unix_ms);
    if let Some(journal) = journal.active.as_deref_mut()
        && object.has_expiry()
    {
        journal.expect_expiry(id, &key, &object);
    }
    let rule = || cx.view.merge_rule(&key);
    let mut read =
        (!object.entries.is_empty()).then(|| Read::of_object(&object, cx.now.unix_ms, rule));
    // The members are read later, and must then be no older than the cursor.
    if let Some((read, owned)) = read.as_mut().zip(cx.partitions.owned(id))
        && is_split(&object)
    {
        read.unsettled = owned.clock().clone();
    }
    (key, read)
}

/// What an event counts for; never 0.
fn bytes(key: &Key, object: &Object) -> usize {
    size_of::<Key>() + key.bytes.len() + object.entries.iter().map(Entry::bytes).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, NodeTag};

    #[test]
    fn a_position_that_has_not_caught_up_retires_only_actors_whose_events_were_reported() {
        let actor = |epoch| Actor::new(NodeTag(1), epoch);
        let upto = |last| PartitionClock::upto(&(1..=last).map(|it| (actor(it), 1)).collect());
        let mut clock = upto(30);
        clock.retire(clock.retirement_before(actor(30)).unwrap());
        for (last, entries) in [(27, 27), (29, 2)] {
            let position = Position { reported: upto(last), ..Position::default() };
            let (clock, page) = (clock.clone(), Vec::new());
            let served = Served { position, offset: 0, is_newcomer: true, clock, since: 0, page };
            let end = Bookmark { offset: 9, ..Bookmark::default() };
            let reported = served.into_position(end, 8, None).reported;
            assert_eq!((reported.actors(), reported.events()), (entries, u64::from(last)));
        }
    }
}
