//! Range reads on one replica: a background job builds a page from a [`Walk`].
//!
//! The index holds no names, so a page reads every record of its bucket and filters afterwards.
//! Large values have records of their own, which a listing of names leaves alone.
//! Cold records are fetched in batches while other inputs and pages proceed. A page ends on a
//! token boundary: when it is full, when it has examined enough records that it should report
//! progress, or at the end of the partition.
//!
//! The clock is captured before the first record is read. So a key missing from the page was absent
//! at a moment when this replica had at least that clock (as in rule R2). The page ends before any
//! record whose context a later clock has replaced (`replica/partition/stripped.rs`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::api::Scan;
use crate::api::deadline::Deadline;
use crate::causality::{Entry, NodeId, Object, PartitionClock, VersionVector};
use crate::hash::{BucketId, Fingerprint, Key, PartitionId, Token};
use crate::limits::{PAGE_BYTES_MAX, PAGE_KEYS_MAX};
use crate::redis::Glob;
use crate::shard::calls::abridger::Abridger;
use crate::shard::calls::{Context, Reader, Selection, Walk};
use crate::shard::protocol::buckets::LOCAL_BUCKETS;
use crate::shard::protocol::listing::{Body, Listing, ListingMessage};
use crate::shard::protocol::{CallId, Message, Nack, PageOf, Seq};
use crate::shard::replica::{Duty, Lookup, Partition};
use crate::shard::replication::cut::replica::restore_page;
use crate::shard::replication::write::tentative;
use crate::time::Mono;

/// Maximum records that a page examines, however few of them match.
const PAGE_RECORDS_MAX: usize = 8 * PAGE_KEYS_MAX;
/// Maximum concurrent pages per shard; more are refused.
const PAGES_MAX: usize = 1_024;
/// Accounted overhead per key, in addition to its bytes and values.
const KEY_OVERHEAD_BYTES: usize = 64;
/// Accounted size of each context entry. There is one for every start of a replica.
const CONTEXT_ENTRY_BYTES: usize = 10;

/// All range reads in progress.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    jobs: BTreeMap<u64, Box<Page>>,
    /// Runnable pages, in order.
    ready: VecDeque<u64>,
    /// Pages waiting for a disk read, by token.
    cold: BTreeMap<Token, Vec<u64>>,
    next: u64,
}

/// One range read in progress.
#[derive(Debug)]
struct Page {
    from: NodeId,
    call: CallId,
    partition: PartitionId,
    /// The ring epoch in which the partition was taken over.
    since: u32,
    filter: Filter,
    deadline: Deadline,
    /// After this time a client's page ends where it is, so that a scan makes progress even on a
    /// slow disk.
    cutoff: Mono,
    limit: usize,
    walk: Walk,
    first: Token,
    known: PartitionClock,
    /// The partition's count of stripped records, as far as `end` accounts for them.
    stripped: u64,
    /// The first token that `known` is too old for.
    end: Option<Token>,
    depends_on: Seq,
    items: Vec<(Key, Object)>,
    bytes: usize,
    examined: usize,
}

/// Selects the keys of a page.
#[derive(Debug)]
struct Filter {
    scan: Scan,
    glob: Option<Glob>,
    of: PageOf,
    /// Whether each value is replaced by its digest.
    digests: bool,
    /// Set for an abridged listing, until its walk begins.
    abridger: Option<Abridger>,
}

/// The state of a page after a batch.
enum Slice {
    More,
    /// The page is complete. Holds the next token, or `None` at the end of the partition.
    Full(Option<Token>),
}

fn is_still_owned(cx: &Context<'_>, page: &Page) -> bool {
    cx.partitions.owned(page.partition).is_some_and(|owned| owned.since == page.since)
}

/// Decides how a page treats a corrupt record. It is omitted if this is the only replica, if
/// the page is for a key comparison that will treat it as missing, or if no other replica holds
/// the key. Otherwise the page fails, so that a replica that may still hold the value answers
/// instead.
fn on_corrupt_record(cx: &mut Context<'_>, page: &Page, token: Token) -> Result<(), Nack> {
    let is_alone = cx.view.replicas(page.partition).len() == 1;
    let is_for_itself = page.filter.of == PageOf::Replica && cx.view.is_me(page.from);
    let has_lost_data = cx.partitions.owned(page.partition).is_some_and(Partition::has_lost_data);
    let is_left_out = is_alone
        || is_for_itself
        || page.filter.of == PageOf::Remains && has_lost_data
        || page.filter.of == PageOf::Token
        || cx.partitions.unclaimed.contains(&token);
    if is_left_out {
        return Ok(());
    }
    cx.repairs.add_corrupt(cx.now.mono, token, None);
    Err(Nack::CorruptRecord)
}

fn answer_page(
    cx: &mut Context<'_>,
    to: NodeId,
    call: CallId,
    answer: Result<(Page, Option<Token>), Nack>,
) {
    let (Page { items, known, walk, depends_on, .. }, next) = match answer {
        Ok(answer) => answer,
        Err(why) => {
            let (items, known, refusal) = (Vec::new(), PartitionClock::new(), Some(why));
            let message = Message::PageReply { call, items, known, next: None, refusal };
            return cx.send(Seq(0), to, message);
        }
    };
    let depends_on = depends_on.max(walk.depends_on());
    let message = if let Some(mut abridger) = walk.abridger {
        abridger.end_before(next);
        Body::Answer(Listing { items, abridged: abridger.keys, known, next }).into_message(call)
    } else {
        Message::PageReply { call, items, known, next, refusal: None }
    };
    cx.send(depends_on, to, message);
}

impl Pages {
    /// Whether any page is runnable.
    pub(crate) fn has_work(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Number of pages in progress.
    pub(crate) fn len(&self) -> usize {
        self.jobs.len()
    }

    /// Begins to read a page. With `digests`, each value is replaced by its digest.
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        message: Message,
        digests: bool,
    ) {
        let Message::Page { call, partition, scan, of, left_ms } = message else {
            unreachable!("the caller matched a Page");
        };
        let filter = Filter {
            glob: (!scan.pattern.is_empty()).then(|| Glob::new(&scan.pattern)),
            scan,
            of,
            digests,
            abridger: None,
        };
        if let Err(why) = self.admit(cx, from, call, partition, filter, left_ms) {
            answer_page(cx, from, call, Err(why));
        }
    }

    /// Begins to read an abridged listing.
    pub(crate) fn begin_listing(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        ListingMessage { call, body }: ListingMessage,
    ) {
        let Body::Ask { partition, scan, of, left_ms, seen } = body else { return };
        let abridger = Some(Abridger::new(seen));
        let filter = Filter { scan, glob: None, of, digests: false, abridger };
        if let Err(why) = self.admit(cx, from, call, partition, filter, left_ms) {
            answer_page(cx, from, call, Err(why));
        }
    }

    fn admit(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        call: CallId,
        partition: PartitionId,
        mut filter: Filter,
        left_ms: u32,
    ) -> Result<(), Nack> {
        let (scan, of) = (&filter.scan, filter.of);
        let layout = cx.view.layout().ok_or(Nack::NotOwner)?;
        let (first, last) = partition.tokens(layout.partitions);
        let owned = cx.partitions.owned(partition).ok_or(Nack::NotOwner)?;
        let is_for_itself = of == PageOf::Replica && cx.view.is_me(from);
        let last = if of == PageOf::Token { scan.cursor } else { last };
        let reports_survivors =
            of == PageOf::Token || of == PageOf::Remains && owned.has_lost_data();
        if !owned.may(Duty::ServeReads) && !is_for_itself && !reports_survivors {
            return Err(Nack::Rebuilding);
        }
        let claims = owned.may(Duty::ServeReads) || is_for_itself;
        let known = if claims { owned.clock().clone() } else { PartitionClock::new() };
        if self.jobs.len() >= PAGES_MAX {
            return Err(Nack::Overloaded);
        }
        let limit = usize::try_from(scan.limit).unwrap_or(usize::MAX).clamp(1, PAGE_KEYS_MAX);
        let bucket = (!filter.compares()).then_some(scan.bucket);
        let selection = Selection { bucket, values: !filter.lists_names() };
        let first = scan.cursor.max(first);
        let mut walk = Walk::new((first, last), selection);
        walk.abridger = filter.abridger.take().filter(|_| !known.is_empty());
        let page = Page {
            from,
            call,
            partition,
            since: owned.since,
            deadline: Deadline::after(cx.now.mono, left_ms),
            cutoff: cx.now.mono.plus_ms(u64::from(left_ms / 3)),
            limit,
            walk,
            filter,
            first,
            known,
            stripped: owned.stripped.count(),
            end: None,
            depends_on: owned.newest(),
            items: Vec::new(),
            bytes: 0,
            examined: 0,
        };
        self.next += 1;
        let id = self.next;
        self.jobs.insert(id, Box::new(page));
        // Most pages in a large ring are short, so try to answer in this step.
        self.run(cx, id, limit);
        Ok(())
    }

    /// Runs one slice of the pages in progress.
    pub(crate) fn work(&mut self, cx: &mut Context<'_>, records: u32) {
        let mut left = usize::try_from(records).unwrap_or(usize::MAX);
        while left > 0
            && let Some(id) = self.ready.pop_front()
        {
            left = left.saturating_sub(self.run(cx, id, left).max(1));
        }
    }

    /// Lets waiting pages read their records in the step in which those arrived from disk.
    pub(crate) fn on_fetched(&mut self, cx: &mut Context<'_>, token: Token) {
        for id in self.cold.remove(&token).unwrap_or_default() {
            self.run(cx, id, 1);
        }
    }

    /// Advances a page by a batch of at most `max` records, and returns the size of that batch.
    fn run(&mut self, cx: &mut Context<'_>, id: u64, max: usize) -> usize {
        let Some(mut page) = self.jobs.remove(&id) else { return 0 };
        if page.deadline.has_passed(cx.now.mono) {
            return 0;
        }
        let records = page.walk.next_batch(max.min(page.records_needed()));
        let (from, call) = (page.from, page.call);
        match page.advance(cx, records) {
            Ok(Slice::More) => {
                match page.walk.awaited() {
                    Some(token) => self.cold.entry(token).or_default().push(id),
                    None => self.ready.push_back(id),
                }
                self.jobs.insert(id, page);
            }
            Ok(Slice::Full(next)) => {
                let answer = page.as_of_snapshot(cx, next).map(|next| (*page, next));
                answer_page(cx, from, call, answer);
            }
            Err(why) => answer_page(cx, from, call, Err(why)),
        }
        records
    }
}

impl Page {
    fn keys(&self) -> usize {
        self.items.len() + self.walk.abridger.as_ref().map_or(0, |abridger| abridger.keys.len())
    }

    /// Undoes the changes since the snapshot that a complete page is of, if any.
    fn as_of_snapshot(
        &mut self,
        cx: &mut Context<'_>,
        next: Option<Token>,
    ) -> Result<Option<Token>, Nack> {
        let PageOf::Snapshot(id) = self.filter.of else { return Ok(next) };
        let (_, last) = self.partition.tokens(cx.view.layout().ok_or(Nack::NotOwner)?.partitions);
        let snapshot = cx.partitions.key_snapshots.get(id, cx.now.mono);
        let snapshot = snapshot.filter(|it| it.ring_epoch >= self.since).ok_or(Nack::Expired)?;
        let filter = &self.filter;
        let is_wanted = |key: &Key| {
            key.bucket == filter.scan.bucket && filter.takes_name(key.bucket, &key.bytes)
        };
        restore_page(snapshot, &mut self.items, (self.first, last), next, is_wanted)
    }

    fn is_full(&self) -> bool {
        self.keys() >= self.limit || self.bytes >= PAGE_BYTES_MAX
    }

    /// A low estimate of the records that will fill the page. The next page reads any surplus
    /// again.
    fn records_needed(&self) -> usize {
        let missing = self.limit.saturating_sub(self.keys());
        missing.max(missing * self.examined / (self.keys() + 1) / 4)
    }

    /// Sets the end of the page before the records that were stripped since the last batch. A page
    /// that has passed no token takes the current clock instead, so that it always gets ahead.
    fn avoid_stripped(&mut self, owned: &Partition) -> Result<(), Nack> {
        let seen = std::mem::replace(&mut self.stripped, owned.stripped.count());
        let first_ahead = owned.stripped.since(seen).map_or(self.walk.position(), |tokens| {
            tokens.filter(|&token| self.walk.has_ahead(token)).min()
        });
        self.end = self.end.into_iter().chain(first_ahead).min();
        if self.end.is_some() && self.walk.position() == Some(self.first) {
            if !owned.may(Duty::ServeReads) {
                return Err(Nack::Rebuilding);
            }
            (self.known, self.depends_on, self.end) = (owned.clock().clone(), owned.newest(), None);
        }
        Ok(())
    }

    fn advance(&mut self, cx: &mut Context<'_>, records: usize) -> Result<Slice, Nack> {
        if !is_still_owned(cx, self) {
            return Err(Nack::NotOwner);
        }
        self.avoid_stripped(cx.partitions.owned(self.partition).expect("it stays owned"))?;
        let (filter, mut found) = (&self.filter, Vec::new());
        let wanted = |bucket: BucketId, name: &[u8]| filter.takes_name(bucket, name);
        self.examined += self.walk.step(cx, Reader::RangeReads, records, &wanted, &mut found);
        if self.walk.abridger.is_some() {
            // The index also shows versions that are not durable yet.
            self.depends_on = cx.partitions.owned(self.partition).expect("it stays owned").newest();
        }
        if self.items.is_empty() && !found.is_empty() {
            let is_dense = 2 * found.len() > self.examined && self.walk.position().is_some();
            self.items.reserve(if is_dense { self.limit } else { found.len() });
        }
        let end = self.end;
        let is_before_end = |token: Token| end.is_none_or(|end| token < end);
        for (key, lookup) in found.into_iter().filter(|(key, _)| is_before_end(key.token)) {
            if self.is_full() && self.items.last().is_some_and(|(last, _)| last.token != key.token)
            {
                return Ok(Slice::Full(Some(key.token)));
            }
            let Lookup::Found(stored) = lookup else {
                on_corrupt_record(cx, self, key.token)?;
                continue;
            };
            let owned = cx.partitions.owned(self.partition).expect("it stays owned");
            if self.filter.copies() && owned.tentative.hides(key.token) {
                tentative::pause_for_long(cx, self.partition);
                return Err(Nack::Overloaded);
            }
            owned.index_if_plain(cx.table, &key, &stored);
            if self.filter.of == PageOf::Conflicts && stored.visible_count() <= 1 {
                continue;
            }
            if let Some(abridger) = &mut self.walk.abridger
                && let Some(bytes) = abridger.take_object(&key, &stored, &self.known)
            {
                self.bytes += bytes;
                continue;
            }
            let object = self.filter.prepare(owned, key.token, stored);
            let payloads: usize = object.entries.iter().map(Entry::bytes).sum();
            let context = object.ctx.len() * CONTEXT_ENTRY_BYTES;
            self.bytes += KEY_OVERHEAD_BYTES + key.bytes.len() + payloads + context;
            self.items.push((key, object));
        }
        let is_late = cx.now.mono > self.cutoff && self.examined > 0 && !self.filter.compares();
        let is_long = is_late || self.examined >= PAGE_RECORDS_MAX;
        let next = self.walk.position();
        Ok(if !next.is_some_and(is_before_end) {
            Slice::Full(end)
        } else if self.is_full() || is_long {
            Slice::Full(next)
        } else {
            Slice::More
        })
    }
}

impl Filter {
    /// Tombstones match too, because their contexts are needed to merge pages.
    fn takes_name(&self, bucket: BucketId, name: &[u8]) -> bool {
        if self.compares() {
            return !LOCAL_BUCKETS.contains(&bucket);
        }
        name.starts_with(&self.scan.prefix)
            && self.glob.as_ref().is_none_or(|glob| glob.matches(name))
    }

    fn needs_values(&self, object: &Object) -> bool {
        self.scan.values || self.lists_names() && object.expiry_needs_values()
    }

    /// Whether the page is for a scan that shows no values.
    fn lists_names(&self) -> bool {
        matches!(self.of, PageOf::Bucket | PageOf::Snapshot(_) | PageOf::Flush) && !self.scan.values
    }

    /// Whether the page is for a replica comparison.
    fn compares(&self) -> bool {
        matches!(self.of, PageOf::Replica | PageOf::Remains | PageOf::Token)
    }

    /// Whether another replica stores what the page shows.
    fn copies(&self) -> bool {
        self.compares() && self.scan.values && !self.digests
    }

    /// Prepares an object for sending. It is filled, except in a comparison, whose receiver has the
    /// clock.
    fn prepare(&self, owned: &Partition, token: Token, stored: Object) -> Object {
        let is_listed = self.compares() && (!self.scan.values || self.digests);
        let mut object = if is_listed { stored } else { owned.fill_context(token, stored) };
        if self.of == PageOf::Remains && owned.has_lost_context(token) {
            object.ctx = VersionVector::new();
        }
        if self.digests {
            object.entries.iter_mut().for_each(replace_value_by_digest);
        } else if !self.needs_values(&object) {
            let shorten = if self.compares() { Entry::leave_out_value } else { Entry::shorten };
            object.entries.iter_mut().for_each(shorten);
        }
        object
    }
}

/// The scan for a full page of a bucket from `cursor` on, without filters.
pub(crate) fn full_page(bucket: BucketId, cursor: Token, values: bool) -> Scan {
    let limit = u32::try_from(PAGE_KEYS_MAX).expect("a page holds a thousand keys");
    Scan { bucket, cursor, limit, prefix: Bytes::new(), pattern: Bytes::new(), values }
}

/// Replaces the value of an entry by a digest of that value, its type and its timestamp.
fn replace_value_by_digest(entry: &mut Entry) {
    let mut digest = Fingerprint::default();
    for part in [&entry.hlc.0.to_le_bytes()[..], &[entry.tag], &entry.path, &entry.payload] {
        digest.add(part);
    }
    entry.payload = Bytes::copy_from_slice(&digest.finish().to_le_bytes());
}
