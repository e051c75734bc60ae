//! Range reads on one replica: a background job builds a page record by record.
//!
//! The index holds no names, so a page reads every record of its bucket and filters afterwards.
//! Large values have records of their own, which a listing of names leaves alone.
//! Cold records are fetched a few at a time while other inputs and pages proceed. A page ends on a
//! token boundary: when it is full, when it has examined enough records that it should report
//! progress, or at the end of the partition.
//!
//! The clock is captured before the first record is read. So a key missing from the page was absent
//! at a moment when this replica had at least that clock (as in rule R2).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::api::deadline::Deadline;
use crate::api::{Capability, Scan};
use crate::causality::{Entry, NodeId, Object, PartitionClock, VersionVector};
use crate::hash::{BucketId, Fingerprint, Key, PartitionId, Token};
use crate::limits::{PAGE_BYTES_MAX, PAGE_KEYS_MAX};
use crate::redis::Glob;
use crate::shard::calls::{Context, Reader};
use crate::shard::protocol::{
    ACCEPTOR_BUCKET, CallId, HINT_BUCKET, Message, Nack, PageOf, REFUSED_BUCKET, Seq, UNDO_BUCKET,
};
use crate::shard::replica::{Duty, IndexEntry, Lookup, Partition, Table};
use crate::time::Mono;

/// Index entries fetched at a time.
const LOOK_AHEAD: usize = 256;
/// Records that a page may read in the step that requests it.
const FIRST_RECORDS: usize = 32;
/// Maximum concurrent disk reads per page.
const READ_AHEAD: usize = 16;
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
    jobs: BTreeMap<u64, Page>,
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
    /// The next token to look up in the index.
    cursor: Token,
    /// The last token of the partition.
    last: Token,
    /// The read-ahead buffer, in token order.
    ahead: VecDeque<(IndexEntry, Prefetched)>,
    known: PartitionClock,
    depends_on: Seq,
    items: Vec<(Key, Object)>,
    bytes: usize,
    examined: usize,
}

/// The state of a record in the read-ahead buffer.
#[derive(Debug)]
enum Prefetched {
    Unread,
    Cold,
    /// `None` if the filter rejected the record.
    Read(Option<(Key, Object)>),
}

/// Selects the keys of a page.
#[derive(Debug)]
struct Filter {
    scan: Scan,
    glob: Option<Glob>,
    of: PageOf,
    /// Whether each value is replaced by its digest.
    digests: bool,
}

/// The result of one slice of work on a page.
enum Slice {
    /// The page has more work.
    More,
    /// The page is waiting for disk reads.
    Cold,
    /// The page is complete. Holds the next token, or `None` at the end of the partition.
    Full(Option<Token>),
    /// A record is corrupt, and other replicas may still have its contents.
    Corrupt,
}

fn is_still_owned(cx: &Context<'_>, page: &Page) -> bool {
    cx.partitions.owned(page.partition).is_some_and(|owned| owned.since == page.since)
}

/// Decides how a page treats a corrupt record. It is omitted if this is the only replica, if
/// the page is for a key comparison that will treat it as missing, or if no other replica holds
/// the key. Otherwise the page fails, so that a replica that may still hold the value answers
/// instead.
fn on_corrupt_record(
    cx: &mut Context<'_>,
    page: &Page,
    token: Token,
) -> Result<Prefetched, Corrupt> {
    let is_alone = cx.view.replicas(page.partition).len() == 1;
    let is_for_itself = page.filter.of == PageOf::Replica && cx.view.is_me(page.from);
    let has_lost_data = cx.partitions.owned(page.partition).is_some_and(Partition::has_lost_data);
    let is_left_out = is_alone
        || is_for_itself
        || page.filter.of == PageOf::Remains && has_lost_data
        || page.filter.of == PageOf::Token
        || cx.partitions.unclaimed.contains(&token);
    if is_left_out {
        return Ok(Prefetched::Read(None));
    }
    cx.repairs.add_corrupt(cx.now.mono, token, None);
    Err(Corrupt)
}

fn answer_page(
    cx: &mut Context<'_>,
    to: NodeId,
    call: CallId,
    answer: Result<(Page, Option<Token>), Nack>,
) {
    let (items, known, next, refusal, depends_on) = match answer {
        Ok((page, next)) => (page.items, page.known, next, None, page.depends_on),
        Err(why) => (Vec::new(), PartitionClock::new(), None, Some(why), Seq(0)),
    };
    cx.send(depends_on, to, Message::PageReply { call, items, known, next, refusal });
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
        };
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
        filter: Filter,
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
        let page = Page {
            from,
            call,
            partition,
            since: owned.since,
            deadline: Deadline::after(cx.now.mono, left_ms),
            cutoff: cx.now.mono.plus_ms(u64::from(left_ms / 3)),
            limit,
            cursor: scan.cursor.max(first),
            last,
            filter,
            ahead: VecDeque::new(),
            known,
            depends_on: owned.newest(),
            items: Vec::new(),
            bytes: 0,
            examined: 0,
        };
        self.next += 1;
        let id = self.next;
        self.jobs.insert(id, page);
        self.ready.push_back(id);
        // Most pages in a large ring are short, so try to answer in this step.
        let mut left = FIRST_RECORDS;
        self.work_on_page(cx, &mut left);
        Ok(())
    }

    /// Runs one slice of the pages in progress.
    pub(crate) fn work(&mut self, cx: &mut Context<'_>, records: u32) {
        let mut left = usize::try_from(records).unwrap_or(usize::MAX);
        while left > 0 && !self.ready.is_empty() {
            self.work_on_page(cx, &mut left);
        }
    }

    /// Lets waiting pages read a record in the step in which it arrived from disk.
    pub(crate) fn on_fetched(&mut self, cx: &mut Context<'_>, token: Token) {
        for id in self.cold.remove(&token).unwrap_or_default() {
            let Some(mut page) = self.jobs.remove(&id) else { continue };
            if !is_still_owned(cx, &page) {
                answer_page(cx, page.from, page.call, Err(Nack::NotOwner));
                continue;
            }
            let was_waiting = page.is_waiting();
            for state in &mut page.ahead {
                if state.0.token == token && matches!(state.1, Prefetched::Cold) {
                    state.1 = Prefetched::Unread;
                }
            }
            // Keep ring order: read only this token in this step.
            let read = self.read_ahead(cx, &mut page, id, Some(token));
            let is_runnable = was_waiting && !page.is_waiting();
            if read.is_err() {
                answer_page(cx, page.from, page.call, Err(Nack::CorruptRecord));
                continue;
            }
            self.jobs.insert(id, page);
            self.ready.extend(is_runnable.then_some(id));
        }
    }

    /// Runs the next runnable page.
    fn work_on_page(&mut self, cx: &mut Context<'_>, left: &mut usize) {
        let Some(id) = self.ready.pop_front() else { return };
        let Some(mut page) = self.jobs.remove(&id) else { return };
        *left = left.saturating_sub(1);
        if page.deadline.has_passed(cx.now.mono) {
            return;
        }
        if !is_still_owned(cx, &page) {
            return answer_page(cx, page.from, page.call, Err(Nack::NotOwner));
        }
        let (from, call) = (page.from, page.call);
        match self.slice(cx, &mut page, id, left) {
            Slice::More => self.ready.push_back(id),
            Slice::Cold => {}
            Slice::Full(next) => return answer_page(cx, from, call, Ok((page, next))),
            Slice::Corrupt => return answer_page(cx, from, call, Err(Nack::CorruptRecord)),
        }
        self.jobs.insert(id, page);
    }

    fn slice(&mut self, cx: &mut Context<'_>, page: &mut Page, id: u64, left: &mut usize) -> Slice {
        if cx.now.mono > page.cutoff && page.examined > 0 && !page.filter.compares() {
            page.limit = 0;
        }
        while *left > 0 {
            if page.ahead.is_empty() {
                if page.is_full() {
                    return Slice::Full(Some(page.cursor));
                }
                if !page.look_ahead(cx.table) {
                    return Slice::Full(None);
                }
            }
            if self.read_ahead(cx, page, id, None).is_err() {
                return Slice::Corrupt;
            }
            let before = page.examined;
            if let Some(next) = page.take() {
                return Slice::Full(Some(next));
            }
            let taken = page.examined - before;
            if taken == 0 && page.is_waiting() {
                return Slice::Cold;
            }
            *left = left.saturating_sub(taken.max(1));
        }
        Slice::More
    }

    /// Reads the first few records ahead, or only those of a token.
    fn read_ahead(
        &mut self,
        cx: &mut Context<'_>,
        page: &mut Page,
        id: u64,
        only: Option<Token>,
    ) -> Result<(), Corrupt> {
        let mut index = 0;
        let mut again = None;
        while index < page.ahead.len().min(READ_AHEAD) {
            let (entry, state) = &page.ahead[index];
            let token = entry.token;
            if !matches!(state, Prefetched::Unread) || only.is_some_and(|only| only != token) {
                index += 1;
                continue;
            }
            let (read, depends_on) = page.filter.read(cx.table, entry);
            page.depends_on = page.depends_on.max(depends_on);
            let state = match read {
                Some((_, Lookup::Cold)) => {
                    cx.loader.wait(Reader::RangeReads, token);
                    let waiting = self.cold.entry(token).or_default();
                    if waiting.last() != Some(&id) {
                        waiting.push(id);
                    }
                    Prefetched::Cold
                }
                Some((key, Lookup::Found(stored))) => {
                    let owned = cx.partitions.owned(page.partition).expect("it stays owned");
                    let wanted = page.filter.takes(&key, &stored);
                    Prefetched::Read(wanted.then(|| {
                        (
                            key,
                            page.filter.prepare(
                                owned,
                                token,
                                stored,
                                cx.view.supports(Capability::NamedRounds),
                            ),
                        )
                    }))
                }
                Some((_, Lookup::Absent)) => Prefetched::Read(None),
                Some((_, Lookup::Unknown)) => on_corrupt_record(cx, page, token)?,
                None if again == Some(token) => on_corrupt_record(cx, page, token)?,
                None => {
                    // The record was replaced after the index lookup.
                    again = Some(token);
                    page.refresh(cx.table, token);
                    index = 0;
                    continue;
                }
            };
            page.ahead[index].1 = state;
            index += 1;
        }
        Ok(())
    }
}

/// A record cannot be read.
struct Corrupt;

impl Page {
    fn is_full(&self) -> bool {
        self.items.len() >= self.limit
            || self.bytes >= PAGE_BYTES_MAX
            || self.examined >= PAGE_RECORDS_MAX
    }

    fn is_waiting(&self) -> bool {
        self.ahead.front().is_some_and(|(_, state)| matches!(state, Prefetched::Cold))
    }

    /// Fetches index entries from the cursor on. Returns `false` if there are no more.
    fn look_ahead(&mut self, table: &mut dyn Table) -> bool {
        if self.cursor > self.last {
            return false;
        }
        let mut found = Vec::new();
        table.page(self.cursor, self.last, LOOK_AHEAD, &mut found);
        let Some(last) = found.last() else { return false };
        // The next token overflows if this partition ends the ring.
        let next = last.token.0.checked_add(1).map(Token);
        let bucket = Some(self.filter.scan.bucket).filter(|_| !self.filter.compares());
        self.ahead.extend(found.into_iter().map(|entry| {
            let is_skipped = bucket.is_some_and(|bucket| table.is_outside(&entry, bucket));
            (entry, if is_skipped { Prefetched::Read(None) } else { Prefetched::Unread })
        }));
        match next {
            Some(next) => self.cursor = next,
            None => self.last = Token(0),
        }
        true
    }

    /// Looks a token up again after its records were replaced.
    fn refresh(&mut self, table: &mut dyn Table, token: Token) {
        let mut found = Vec::new();
        table.page(token, token, 1, &mut found);
        let start = self.ahead.partition_point(|(entry, _)| entry.token < token);
        let end = self.ahead.partition_point(|(entry, _)| entry.token <= token);
        let fresh = found.into_iter().map(|entry| (entry, Prefetched::Unread));
        let rest = self.ahead.split_off(end);
        self.ahead.truncate(start);
        self.ahead.extend(fresh);
        self.ahead.extend(rest);
        // Keys of this token may have been taken already; they are read again.
        let kept = self.items.partition_point(|(key, _)| key.token < token);
        self.items.truncate(kept);
    }

    /// Moves read records into the page, in order. If it fills up, returns the first token not in
    /// it.
    fn take(&mut self) -> Option<Token> {
        while let Some((entry, Prefetched::Read(_))) = self.ahead.front() {
            let token = entry.token;
            let begins = self.items.last().is_none_or(|(key, _)| key.token != token);
            if begins && self.is_full() {
                return Some(token);
            }
            self.examined += 1;
            let (_, state) = self.ahead.pop_front().expect("the caller has just seen it");
            if let Prefetched::Read(Some((key, object))) = state {
                let payloads: usize = object.entries.iter().map(Entry::bytes).sum();
                let context = object.ctx.len() * CONTEXT_ENTRY_BYTES;
                self.bytes += KEY_OVERHEAD_BYTES + key.bytes.len() + payloads + context;
                self.items.push((key, object));
            }
        }
        None
    }
}

impl Filter {
    /// Tombstones match too, because their contexts are needed to merge pages.
    fn takes(&self, key: &Key, object: &Object) -> bool {
        if self.compares() {
            return ![REFUSED_BUCKET, HINT_BUCKET, ACCEPTOR_BUCKET, UNDO_BUCKET]
                .contains(&key.bucket);
        }
        key.bucket == self.scan.bucket
            && key.bytes.starts_with(&self.scan.prefix)
            && self.glob.as_ref().is_none_or(|glob| glob.matches(&key.bytes))
            && (self.of == PageOf::Bucket || object.visible_count() > 1)
    }

    /// Reads a record, and its large values only if the page needs them.
    fn read(&self, table: &mut dyn Table, entry: &IndexEntry) -> (Option<(Key, Lookup)>, Seq) {
        if self.lists_names() {
            let outline = table.read_outline(entry);
            if !matches!(&outline.0, Some((_, Lookup::Found(object))) if self.needs_values(object))
            {
                return outline;
            }
        }
        table.read(entry)
    }

    fn needs_values(&self, object: &Object) -> bool {
        self.scan.values || self.lists_names() && object.expiry_needs_values()
    }

    /// Whether the page is for a scan that shows no values.
    fn lists_names(&self) -> bool {
        self.of == PageOf::Bucket && !self.scan.values
    }

    /// Whether the page is for a replica comparison.
    fn compares(&self) -> bool {
        matches!(self.of, PageOf::Replica | PageOf::Remains | PageOf::Token)
    }

    /// Prepares an object for sending. It is filled, except in a comparison, whose receiver has the
    /// clock.
    fn prepare(&self, owned: &Partition, token: Token, stored: Object, has_rounds: bool) -> Object {
        let is_listed = self.compares() && (!self.scan.values || self.digests);
        let mut object = if is_listed { stored } else { owned.fill_context(token, stored) };
        if self.of == PageOf::Remains && owned.has_lost_context(token) {
            object.ctx = VersionVector::new();
        }
        if self.digests {
            object.entries.iter_mut().for_each(replace_value_by_digest);
        } else if !self.needs_values(&object) {
            object
                .entries
                .iter_mut()
                .for_each(|entry| entry.shorten(has_rounds && !self.compares()));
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
pub(crate) fn replace_value_by_digest(entry: &mut Entry) {
    let mut digest = Fingerprint::default();
    for part in [&entry.hlc.0.to_le_bytes()[..], &[entry.tag], &entry.path, &entry.payload] {
        digest.add(part);
    }
    entry.payload = Bytes::copy_from_slice(&digest.finish().to_le_bytes());
}
