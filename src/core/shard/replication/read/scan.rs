//! Paged scans of the whole ring: SCAN, KEYS and CONFLICTS.
//!
//! Token order is the same on all nodes and in all layouts. So the cursor is a token, any node can
//! continue any cursor, and a key that exists throughout the scan appears exactly once. A page ends
//! on a token block boundary; the low bits of the cursor identify the cluster. Partitions are
//! queried in ring order through a window that grows while they turn out to be sparse, so 1,024
//! nearly empty partitions take only a few round trips. If most of this shard's own partitions have
//! no key of the bucket, a survey of the nodes comes first, and the empty partitions are skipped.
//!
//! What replicas have read beyond the end of a page is read again for the next one. So the window
//! holds only partitions that the page will very likely need, and it drains before time runs out.
//!
//! For each partition, as many replicas answer as the consistency level requires. Their pages are
//! merged key by key, up to the token that all of them reached. A key missing from a replica's page
//! is absent there, and the bases of that replica's clock say which of its versions are gone.
//!
//! For CONFLICTS, each replica lists only its keys with siblings. Such a key is left out if another
//! replica has seen all those siblings and lists no conflict.
//!
//! A strict page first has the log delete the expired keys that it leaves out (`expired.rs`).
//!
//! A scan at a cut reads each partition from the snapshot of one replica (`replication/cut/`).
//!
//! If a partition is unavailable or the request times out, the page ends before that partition.
//! Only a page that made no progress fails.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::expired::{ExpiredKeys, PageShape};
use super::partition_query::PartitionQuery;
use super::survey::{Question, Survey};
use crate::api::deadline::Deadline;
use crate::api::shown::shown;
use crate::api::{Conflicts, Fault, Op, Page, Read, Reply, Request, Scan, Variation};
use crate::causality::{Entry, Object, VersionVector, reconcile};
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::{
    PAGE_BYTES_MAX, PAGE_KEYS_MAX, PARTITIONS_MAX, READ_TIMEOUT_MS, SCAN_TIMEOUT_MS,
};
use crate::shard::calls::cuts::Cut;
use crate::shard::calls::{
    CallState, Collector, Context, Event, Next, Operation, OperationId, Patience, Stragglers,
};
use crate::shard::protocol::cut::CutNotice;
use crate::shard::protocol::survey::Subject;
use crate::shard::protocol::{Message, Origin, PageOf, Ticket};
use crate::shard::replication::cut::announce;
use crate::shard::replication::holds::blame;
use crate::shard::view::{Demand, ShardView};
use crate::time::Mono;

/// Initial number of partitions queried at once.
const WINDOW_MIN: usize = 4;
/// Maximum number of partitions queried at once.
const WINDOW_MAX: usize = 256;
/// The records in the partitions of a window, beyond which it does not grow.
const WINDOW_RECORDS_MAX: usize = 4_096;
/// Reading this many records in vain is cheaper than a further round trip.
const SPARE_RECORDS: usize = 4;
/// The partitions from which a shard estimates how sparse a bucket is.
const SAMPLE_PARTITIONS: usize = 16;

/// A scan page that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct ScanOp {
    id: OperationId,
    origin: Origin,
    scan: Scan,
    /// The cluster tag that cursors carry.
    cluster_tag: u64,
    conflicts: bool,
    is_for_flush: bool,
    cut: Option<Arc<Cut>>,
    variation: Option<Variation>,
    /// Whether the reply has the siblings of each key, although `scan` may ask for no payloads.
    shows_siblings: bool,
    consistency: Demand,
    limit: usize,
    deadline: Deadline,
    /// When a page that has made progress ends. By default it takes no longer than any other read.
    partial_deadline: Deadline,
    /// From this time on, a page that has made progress asks for no further partition.
    drains_at: Mono,
    silent: Stragglers,
    /// The first stage, while it lasts.
    survey: Option<Survey>,
    /// The partitions that the survey has found empty, in order.
    empty: Vec<u32>,
    /// Partitions being queried, in ring order.
    ranges: VecDeque<Range>,
    /// The next partition to query; past the last one when all have been started.
    next: u32,
    /// The partition after the last one that may have keys.
    end: u32,
    partitions: u16,
    window: usize,
    /// The estimated number of keys in a partition.
    density: usize,
    /// The deleted and expired keys that the page has passed.
    dead: usize,
    expired: ExpiredKeys,
    /// Number of partitions read completely.
    finished: usize,
    items: Vec<(Key, Object)>,
    bytes: usize,
    /// The page covers all tokens before this one.
    reached: Token,
}

/// The unread token range of one partition.
#[derive(Debug)]
struct Range {
    query: PartitionQuery<ReplicaPage>,
    from: Token,
    last: Token,
    /// The number of the current request round in this partition; each round reads a later range.
    round: usize,
}

#[derive(Debug)]
struct ReplicaPage {
    items: Vec<(Key, Object)>,
    known: VersionVector,
    next: Option<Token>,
}

impl Operation for ScanOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        if let Some(survey) = &self.survey {
            return survey.wake();
        }
        let all = self.ranges.iter().map(|range| &range.query.replicas);
        all.filter(|range| range.has_candidates()).map(Collector::wake).fold(self.ends(), Mono::min)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        if let Some(survey) = &mut self.survey {
            if !survey.step(cx, event, &mut self.silent) {
                return Some(self);
            }
            self.empty = survey.empty_partitions(cx.view);
            self.survey = None;
            return self.advance(cx);
        }
        match event {
            Event::Answer(by, Message::PageReply { items, known, next, refusal, .. }) => {
                let page =
                    CallState::of(refusal, ReplicaPage { items, known: known.bases(), next });
                let range = self.ranges.iter_mut().find(|range| range.index() == by.request_index);
                if !range.is_some_and(|range| range.query.record(cx, by.from, page)) {
                    return Some(self);
                }
            }
            Event::Answer(..) => return Some(self),
            Event::Timer if cx.now.mono >= self.ends() => {
                let fault = blame::fault_of(cx, self.id).unwrap_or(Fault::TimedOut);
                return self.finish(cx, Some(fault));
            }
            Event::Timer => self.replace_silent(cx),
            Event::ViewChange => {
                self.ranges
                    .iter_mut()
                    .for_each(|range| range.query.replicas.lose_unreachable(cx.view));
            }
            Event::RingChange => {
                // The replica sets may have changed, so ask again for what is not in the page yet.
                self.id = cx.operations.open();
                self.next =
                    self.ranges.front().map_or(self.next, |range| range.query.partition.0.into());
                self.ranges.clear();
                cx.start(self.id, self, Self::advance);
                return None;
            }
        }
        self.advance(cx)
    }
}

impl ScanOp {
    pub(crate) fn bucket(&self) -> BucketId {
        self.scan.bucket
    }

    /// Starts a SCAN, KEYS or CONFLICTS page.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Fault> {
        Self::begin_in(cx, Origin::Client(ticket), request, None)
    }

    /// Starts a page in the partitions `used`, or else in the partitions that the bucket uses.
    pub(crate) fn begin_in(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        used: Option<std::ops::Range<u32>>,
    ) -> Result<(), Fault> {
        let operation = Self::new(cx, origin, request, used)?;
        cx.start(operation.id, operation, Self::ask_first);
        Ok(())
    }

    /// Starts a page of the names that a bucket had at a cut.
    pub(crate) fn begin_at_cut(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        cut: Arc<Cut>,
    ) -> Result<(), Fault> {
        let mut operation = Self::new(cx, origin, request, None)?;
        operation.cut = Some(cut);
        cx.start(operation.id, operation, Self::ask_first);
        Ok(())
    }

    /// Starts a page of one partition, which does not wait for the flush that asks for it.
    pub(crate) fn begin_for_flush(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        partition: PartitionId,
    ) -> Result<(), Fault> {
        let number = u32::from(partition.0);
        let mut operation = Self::new(cx, origin, request, Some(number..number + 1))?;
        operation.is_for_flush = true;
        cx.start(operation.id, operation, Self::advance);
        Ok(())
    }

    fn new(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        used: Option<std::ops::Range<u32>>,
    ) -> Result<Box<Self>, Fault> {
        let layout = cx.view.require_layout()?;
        let (partitions, cluster_tag) =
            (layout.partitions, layout.cursor_tag(request.op.bucket().unwrap_or_default()));
        let consistency = Demand::of_read(&request);
        let expired = ExpiredKeys::of(cx.view, origin, &request);
        let (mut scan, conflicts) = if let Op::Conflicts { bucket, cursor, limit } = request.op {
            let (prefix, pattern) = (Bytes::new(), Bytes::new());
            (Scan { bucket, cursor, limit, prefix, pattern, values: true }, true)
        } else {
            let Op::Scan(scan) = request.op else { unreachable!("the caller matched a scan") };
            (scan, false)
        };
        // An untagged cursor is a position chosen by the client, or by the shell on its behalf.
        if ![0, cluster_tag].contains(&scan.cursor.cluster_tag()) {
            let text = "it belongs to another cluster, or its bucket was converted; restart the \
                        scan from 0"
                .to_string();
            return Err(Fault::BadCursor { text });
        }
        scan.cursor = scan.cursor.block();
        let limit = usize::try_from(scan.limit).unwrap_or(usize::MAX).clamp(1, PAGE_KEYS_MAX);
        let used = used.unwrap_or_else(|| cx.view.partitions_of(scan.bucket));
        let shows_siblings = scan.values;
        // The type of a convergent value follows from its parts.
        scan.values &= request.variation != Some(Variation::WithoutValues)
            || cx.view.is_convergent(scan.bucket);
        let partial_ms = if request.left_ms == SCAN_TIMEOUT_MS && !request.is_timeout_chosen {
            cx.latency.request_timeout_ms(READ_TIMEOUT_MS)
        } else {
            request.left_ms
        };
        Ok(Box::new(Self {
            id: cx.operations.open(),
            origin,
            cluster_tag,
            conflicts,
            is_for_flush: false,
            cut: None,
            variation: request.variation.filter(|_| !conflicts),
            consistency,
            limit,
            deadline: Deadline::after(cx.now.mono, request.left_ms),
            partial_deadline: Deadline::after(cx.now.mono, partial_ms),
            drains_at: cx.now.mono.plus_ms(u64::from(partial_ms / 4 * 3)),
            silent: Stragglers::known(cx),
            shows_siblings,
            survey: None,
            empty: Vec::new(),
            ranges: VecDeque::new(),
            next: used.start.max(scan.cursor.partition(partitions).0.into()),
            end: used.end,
            partitions,
            window: WINDOW_MIN,
            density: 0,
            dead: 0,
            expired,
            finished: 0,
            items: Vec::new(),
            bytes: 0,
            reached: scan.cursor,
            scan,
        }))
    }

    fn lists_expired(&self) -> bool {
        matches!(self.variation, Some(Variation::WithExpired | Variation::Versions))
    }

    fn ends(&self) -> Mono {
        if self.reached.block() == self.scan.cursor {
            self.deadline.at()
        } else {
            self.partial_deadline.at()
        }
    }

    /// Begins with a survey if the bucket seems sparse, and a silent node would leave time to scan.
    fn ask_first(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if let Some(Variation::UpTo(bits)) = self.variation {
            let last = Token(u64::from(bits) << 48 | u64::MAX >> 16).partition(self.partitions);
            self.end = self.end.min(u32::from(last.0) + 1);
        }
        let bucket = self.scan.bucket;
        let counts = cx.partitions.iter().map(|owned| cx.table.count(owned.id(), bucket));
        let mut counts: Vec<u64> = counts.take(SAMPLE_PARTITIONS).collect();
        counts.sort_unstable();
        let (sampled, occupied) = (counts.len(), counts.iter().filter(|&&keys| keys > 0).count());
        let median = counts.get(sampled / 2).copied().unwrap_or(0);
        self.density = usize::try_from(median).unwrap_or(usize::MAX);
        self.window = WINDOW_MIN.min(self.useful_window());
        if 2 * occupied <= sampled
            && self.cut.is_none()
            && !self.deadline.has_passed(Patience::AnyReplica(self.consistency).ends(cx))
        {
            // Twice as many partitions as should fill the page.
            let width = (2 * self.limit * sampled).checked_div(occupied);
            let width = width.and_then(|width| u32::try_from(width).ok()).unwrap_or(self.end);
            let (subject, demand) = (Subject::Bucket(bucket), self.consistency);
            let partitions = self.next..self.end.min(self.next + width);
            let question = Question { subject, partitions, demand };
            self.survey = Survey::begin(cx, self.id, question, self.deadline);
        }
        if self.survey.is_some() { Some(self) } else { self.advance(cx) }
    }

    /// Asks additional replicas in place of silent ones.
    fn replace_silent(&mut self, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        for range in self.ranges.iter_mut().filter(|range| range.query.replicas.is_overdue(now)) {
            if range.query.awaits_busy(cx) {
                range.query.replicas.postpone(cx);
            } else {
                self.silent.add(cx, &range.query.replicas);
            }
        }
        for index in 0..self.ranges.len() {
            let replicas = &self.ranges[index].query.replicas;
            if replicas.is_overdue(now) || self.silent.hold_up(replicas) {
                self.ask_one(cx, index);
            }
        }
    }

    /// Sends pending requests and consumes responses. Replies when the page is full, the ring is
    /// exhausted, or the next partition is unavailable.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        loop {
            if let Err(fault) = self.open_ranges(cx) {
                return self.finish(cx, Some(fault));
            }
            for index in 0..self.ranges.len() {
                while self.ranges[index].query.needs_more(cx.view) && self.ask_one(cx, index) {}
            }
            let Some(Range { query, .. }) = self.ranges.front() else {
                if self.next >= self.end {
                    // The remaining partitions are empty, or the bucket does not use them.
                    self.reached = DONE;
                }
                return self.finish(cx, None);
            };
            if !query.is_complete(cx.view) {
                if !query.needs_more(cx.view) {
                    return Some(self);
                }
                let fault = query.replicas.too_few_left(cx.view, query.quorum(cx.view));
                return self.finish(cx, Some(fault));
            }
            if self.take(cx.view, cx.now.unix_ms) || self.is_drained(cx.now.mono) {
                return self.finish(cx, None);
            }
        }
    }

    /// Whether only the rest of a large partition is left to ask for, and too little time for it.
    fn is_drained(&self, now: Mono) -> bool {
        now >= self.drains_at
            && self.reached.block() != self.scan.cursor
            && self.ranges.len() == 1
            && self.ranges[0].round > 0
    }

    /// Opens partitions until the window is full.
    fn open_ranges(&mut self, cx: &Context<'_>) -> Result<(), Fault> {
        if self.finished > 0 && cx.now.mono >= self.drains_at {
            return Ok(());
        }
        while self.ranges.len() < self.window && self.next < self.end {
            let sources = self.cut.as_ref().map(|cut| cut.sources.get(&self.next));
            if sources == Some(None) || self.empty.binary_search(&self.next).is_ok() {
                self.next += 1;
                continue;
            }
            let Self { next, consistency, ref silent, deadline, .. } = *self;
            let query = match sources.flatten() {
                Some(sources) => PartitionQuery::of_any(cx.view, next, sources, deadline),
                None => PartitionQuery::new(cx.view, next, consistency, silent, deadline)?,
            };
            let (first, last) = query.partition.tokens(self.partitions);
            self.ranges.push_back(Range { query, from: first.max(self.reached), last, round: 0 });
            self.next += 1;
        }
        Ok(())
    }

    /// Asks one more replica for a partition. Returns `false` if none is left.
    fn ask_one(&mut self, cx: &mut Context<'_>, index: usize) -> bool {
        let wanted = self.limit.saturating_sub(self.items.len()).max(1);
        // Request less from later partitions, whose keys may never be needed.
        let limit = if index == 0 {
            wanted
        } else {
            wanted.min((wanted / 8).max(16).max(2 * self.density))
        };
        // Replicas count dead keys too, and a long run of those must not take a round trip each.
        let limit = limit + self.dead / 4;
        let range = &mut self.ranges[index];
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let message = Message::Page {
            call: cx.operations.call(self.id, range.index()),
            partition: range.query.partition,
            scan: Scan { cursor: range.from, limit, ..self.scan.clone() },
            of: match &self.cut {
                Some(cut) => PageOf::Snapshot(cut.snapshot),
                None if self.conflicts => PageOf::Conflicts,
                None if self.is_for_flush => PageOf::Flush,
                None => PageOf::Bucket,
            },
            left_ms: self.deadline.left_ms_ceil(cx.now.mono),
        };
        range.query.ask(cx, message)
    }

    /// Appends the merged range of the first partition. Returns whether the page is full.
    fn take(&mut self, view: &ShardView, unix_ms: u64) -> bool {
        let lists_expired = self.lists_expired();
        let range = self.ranges.front_mut().expect("the caller looked at it");
        let (merged, next) = if self.conflicts { range.conflicts() } else { range.merged() };
        self.items.reserve(merged.len());
        for (key, mut object) in merged {
            let is_full = self.items.len() >= self.limit || self.bytes >= PAGE_BYTES_MAX;
            if is_full && !is_inside(&self.items, key.token) {
                self.reached = key.token;
                return true;
            }
            if self.expired.ends_before(key.token) {
                self.reached = key.token;
                return true;
            }
            if self.expired.takes(&key, &object, unix_ms) {
                self.dead += 1;
                continue;
            }
            if !lists_expired && object.entries.iter().any(|entry| entry.is_expired(unix_ms)) {
                let mut shown = object.clone();
                shown.hide_expired(unix_ms);
                if shown.entries.is_empty() {
                    object = shown;
                }
            }
            if !object.has_value() {
                self.dead += 1;
                continue;
            }
            let value: usize = object.entries.iter().map(Entry::bytes).sum();
            self.bytes += key.bytes.len() + value;
            self.items.push((key, object));
        }
        let is_full = self.items.len() >= self.limit || self.bytes >= PAGE_BYTES_MAX;
        if let Some(next) = next {
            self.reached = next;
            (range.from, range.round) = (next, range.round + 1);
            range.query.replicas.restart(self.silent.order(view, range.query.quorum(view)));
            return is_full && !is_inside(&self.items, next);
        }
        let is_last = u32::from(range.query.partition.0) + 1 == self.end;
        self.reached = if is_last { DONE } else { Token(range.last.0 + 1) };
        self.ranges.pop_front();
        self.finished += 1;
        self.window = (2 * self.window).min(self.useful_window());
        is_full
    }

    /// How many further partitions the page will very likely need.
    fn useful_window(&self) -> usize {
        let missing = self.limit.saturating_sub(self.items.len());
        let expected = missing * self.finished / (self.items.len() + 1);
        // This many fit the page even if all their keys match.
        let fitting = (missing + SPARE_RECORDS).checked_div(self.density);
        let by_keys = fitting.map_or(WINDOW_MIN.max(expected), |fitting| fitting.max(expected / 4));
        let room = PAGE_BYTES_MAX.saturating_sub(self.bytes).saturating_mul(self.finished);
        let by_bytes = room.checked_div(self.bytes).unwrap_or(WINDOW_MAX);
        by_keys.min(by_bytes).min(WINDOW_RECORDS_MAX / self.density.max(1)).clamp(1, WINDOW_MAX)
    }

    /// Replies with the keys collected, or with the fault if the scan made no progress.
    fn finish(&mut self, cx: &mut Context<'_>, fault: Option<Fault>) -> Next<Self> {
        let next = self.reached.block();
        if next != DONE {
            // A fault may have come in the middle of a block.
            self.items.retain(|(key, _)| key.token < next);
        }
        let mut reply = match fault {
            Some(fault) if next == self.scan.cursor => Reply::Fault(fault),
            Some(_) | None => {
                let mut items = std::mem::take(&mut self.items);
                // Check expiry now rather than on arrival, since the page took time to collect.
                items.retain(|(key, object)| !self.expired.takes(key, object, cx.now.unix_ms));
                for (_, object) in items.iter_mut().filter(|_| !self.lists_expired()) {
                    object.hide_expired(cx.now.unix_ms);
                }
                items.retain(|(_, object)| !object.entries.is_empty());
                let next =
                    if next == DONE { DONE } else { next.with_cluster_tag(self.cluster_tag) };
                if self.conflicts {
                    conflicts(items, next, cx.now.unix_ms)
                } else {
                    self.page(cx, items, next)
                }
            }
        };
        if let Some(cut) = self.cut.take() {
            if let Reply::Page(page) = &mut reply
                && page.next != DONE
            {
                page.next = cx.cuts.keep(cut, page.next, cx.now.mono);
            } else {
                announce(cx, cut.id, &CutNotice::Close);
            }
        }
        // No durability dependency: every shard, this one too, sends only pages that are durable.
        let Self { origin, deadline, limit, cluster_tag, shows_siblings, .. } = *self;
        let shape = PageShape { limit, cluster_tag, shows_siblings };
        std::mem::take(&mut self.expired).reply(cx, origin, deadline, reply, shape);
        None
    }

    fn page(&self, cx: &Context<'_>, items: Vec<(Key, Object)>, next: Token) -> Reply {
        let (values, view, unix_ms) = (self.shows_siblings, cx.view, cx.now.unix_ms);
        let item = |(key, object): (Key, Object)| {
            if self.variation == Some(Variation::Versions) {
                return (key, Some(Read::of(object.entries, None)));
            }
            let read = values.then(|| Read::of_object(&object, unix_ms, || view.merge_rule(&key)));
            (key, read)
        };
        Reply::Page(Page { items: items.into_iter().map(item).collect(), next })
    }
}

impl Range {
    /// The request index of the current round.
    fn index(&self) -> usize {
        self.round % ROUNDS * ROUND_STRIDE + usize::from(self.query.partition.0)
    }

    /// Merges the replicas' pages, up to the token that all of them reached.
    fn merged(&mut self) -> (Vec<(Key, Object)>, Option<Token>) {
        let mut merged: Option<ReplicaPage> = None;
        for mut page in self.query.replicas.take_answers() {
            // A replica lists the keys of one token in any order.
            page.items.sort_unstable_by(|one, other| one.0.cmp(&other.0));
            merged = Some(match merged {
                Some(merged) => merged.merge(page),
                None => page,
            });
        }
        let ReplicaPage { mut items, next, .. } = merged.expect("enough members answered");
        items.retain(|(key, _)| next.is_none_or(|next| key.token < next));
        (items, next)
    }

    /// Like `merged`, for pages of the keys that have siblings.
    fn conflicts(&mut self) -> (Vec<(Key, Object)>, Option<Token>) {
        let (mut listed, mut pages) = (BTreeMap::<Key, Object>::new(), Vec::new());
        for ReplicaPage { items, known, next } in self.query.replicas.take_answers() {
            let mut keys: Vec<_> = items.iter().map(|(key, _)| key.clone()).collect();
            keys.sort_unstable();
            pages.push((keys, known, next));
            for (key, object) in items {
                let merged = listed.entry(key).or_default();
                *merged = reconcile(merged, &object);
            }
        }
        let next = pages.iter().filter_map(|(.., next)| *next).min();
        listed.retain(|key, object| {
            let is_resolved = pages.iter().any(|(keys, known, _)| {
                object.dots().all(|dot| known.covers(dot)) && keys.binary_search(key).is_err()
            });
            next.is_none_or(|next| key.token < next) && object.entries.len() > 1 && !is_resolved
        });
        (listed.into_iter().collect(), next)
    }
}

impl ReplicaPage {
    /// Both pages must be in key order.
    fn merge(self, other: Self) -> Self {
        let [absent_here, absent_there] =
            [self.known, other.known].map(|ctx| Object { entries: Vec::new(), ctx });
        let only_there = |(key, object): (Key, Object)| (key, reconcile(&absent_here, &object));
        let mut items = Vec::with_capacity(self.items.len());
        let mut others = other.items.into_iter().peekable();
        for (key, object) in self.items {
            while let Some(earlier) = others.next_if(|(other, _)| *other < key) {
                items.push(only_there(earlier));
            }
            let same = others.next_if(|(other, _)| *other == key).map(|(_, object)| object);
            let there = same.as_ref().unwrap_or(&absent_there);
            let is_settled = object.plain_sibling().is_some()
                && !object.ctx.has_retry_markers()
                && object == *there;
            items.push((key, if is_settled { object } else { reconcile(&object, there) }));
        }
        items.extend(others.map(only_there));
        let known = reconcile(&absent_here, &absent_there).ctx;
        Self { items, known, next: self.next.into_iter().chain(other.next).min() }
    }
}

/// Whether ending the page before `next` would split a token block.
fn is_inside(items: &[(Key, Object)], next: Token) -> bool {
    items.last().is_some_and(|(last, _)| last.token.block() == next.block())
}

/// The cursor after the end of the ring.
const DONE: Token = Token(0);

/// A request index encodes the partition and the round. A ring has at most 16,384 partitions, so 16
/// bits distinguish four rounds before they repeat.
const ROUND_STRIDE: usize = PARTITIONS_MAX as usize;
const ROUNDS: usize = 4;

fn conflicts(items: Vec<(Key, Object)>, next: Token, unix_ms: u64) -> Reply {
    let item = |(key, object): (Key, Object)| (key, shown(&object, unix_ms));
    Reply::Conflicts(Conflicts { items: items.into_iter().map(item).collect(), next })
}
