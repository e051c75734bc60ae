//! Paged scans of the whole ring: SCAN, KEYS and CONFLICTS.
//!
//! Token order is the same on all nodes and in all layouts. So the cursor is a token, any node can
//! continue any cursor, and a key that exists throughout the scan appears exactly once. A page ends
//! on a token block boundary; the low bits of the cursor identify the cluster. Partitions are
//! queried in ring order through a window that grows while they turn out to be sparse, so 1,024
//! nearly empty partitions take only a few round trips.
//!
//! For each partition, as many replicas answer as the consistency level requires. Their pages are
//! merged key by key, up to the token that all of them reached. A key missing from a replica's page
//! is absent there, and the bases of that replica's clock say which of its versions are gone.
//!
//! If a partition is unavailable or the request times out, the page ends before that partition.
//! Only a page that made no progress fails.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::api::{Conflicts, Fault, Op, Page, Read, Reply, Request, Scan, Variation};
use crate::causality::{Entry, NodeId, Object, VersionVector, merge};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{PAGE_BYTES_MAX, PAGE_KEYS_MAX, PARTITIONS_MAX, REPLICA_TIMEOUT_MS};
use crate::seq::Seq;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Responder};
use crate::shard::protocol::{
    Message, Nack, Origin, PageOf, Ticket, describe_refusal, remaining_ms_ceil, unavailable,
};
use crate::shard::view::{Demand, Quorum, ReplicaSet, ShardView};
use crate::time::Mono;

/// Initial number of partitions queried at once.
const WINDOW_MIN: usize = 4;
/// Maximum number of partitions queried at once.
const WINDOW_MAX: usize = 256;

/// A scan page that is waiting for replicas.
#[derive(Debug)]
pub(crate) struct ScanOp {
    id: OperationId,
    origin: Origin,
    scan: Scan,
    /// The cluster tag that cursors carry.
    cluster_tag: u64,
    conflicts: bool,
    lists_expired: bool,
    consistency: Demand,
    limit: usize,
    deadline: Mono,
    /// Replicas that timed out. They are asked last from then on, so each costs only one timeout.
    silent: Vec<NodeId>,
    /// Partitions being queried, in ring order.
    ranges: VecDeque<Range>,
    /// The next partition to query; past the last one when all have been started.
    next: u32,
    /// The partition after the last one that may have keys.
    end: u32,
    partitions: u16,
    window: usize,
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
    partition: PartitionId,
    replica_set: ReplicaSet,
    consistency: Demand,
    from: Token,
    last: Token,
    /// The number of the current request round in this partition; each round reads a later range.
    round: usize,
    /// Replicas not asked yet, the next one last.
    left: Vec<NodeId>,
    asked: Vec<Asked>,
    /// When to ask one more replica.
    next_ask: Mono,
}

#[derive(Debug)]
struct Asked {
    node: NodeId,
    answer: Answer,
}

#[derive(Debug)]
enum Answer {
    Waiting,
    Lost,
    Refused(Nack),
    Page { items: Vec<(Key, Object)>, known: VersionVector, next: Option<Token> },
}

impl Operation for ScanOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        let asks =
            self.ranges.iter().filter(|range| !range.left.is_empty()).map(|range| range.next_ask);
        asks.min().map_or(self.deadline, |at| at.min(self.deadline))
    }

    fn on_event(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, message @ Message::PageReply { .. }) => self.on_page(cx, by, message),
            Event::Timer => self.on_timer(cx),
            Event::ViewChange => self.on_view_change(cx),
            Event::RingChange => {
                self.on_ring_change(cx);
                None
            }

            Event::Answer(..) => Some(self),
        }
    }
}

impl ScanOp {
    /// Starts a SCAN, KEYS or CONFLICTS page.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Request,
    ) -> Result<(), Fault> {
        Self::begin_in(cx, Origin::Client(ticket), request, None)
    }

    /// The same in these partitions, or else in those that the bucket uses.
    pub(crate) fn begin_in(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        used: Option<std::ops::Range<u32>>,
    ) -> Result<(), Fault> {
        let layout = cx.view.require_layout()?;
        let (partitions, cluster_tag) =
            (layout.partitions, layout.cursor_tag(request.op.bucket().unwrap_or_default()));
        let consistency = Demand::of_read(&request);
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
        // List conflicts as one replica sees them; a read shows the result across replicas.
        let consistency = if conflicts { consistency.one() } else { consistency };
        let limit = usize::try_from(scan.limit).unwrap_or(usize::MAX).clamp(1, PAGE_KEYS_MAX);
        let used = used.unwrap_or_else(|| cx.view.partitions_of(scan.bucket));
        let operation = Self {
            id: cx.operations.open(),
            origin,
            cluster_tag,
            conflicts,
            lists_expired: request.variation == Some(Variation::WithExpired) && !conflicts,
            consistency,
            limit,
            deadline: cx.now.mono.plus_ms(u64::from(request.left_ms)),
            silent: cx.latency.avoided(cx.now.mono),
            ranges: VecDeque::new(),
            next: used.start.max(scan.cursor.partition(partitions).0.into()),
            end: used.end,
            partitions,
            window: WINDOW_MIN,
            finished: 0,
            items: Vec::new(),
            bytes: 0,
            reached: scan.cursor,
            scan,
        };
        let id = operation.id;
        let operation = Box::new(operation).advance(cx);
        cx.wait(id, operation);
        Ok(())
    }

    /// Records one replica's page for a partition.
    fn on_page(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        Responder { request_index, from }: Responder,
        message: Message,
    ) -> Next<Self> {
        let Message::PageReply { items, known, next, refusal, .. } = message else {
            unreachable!("the caller matched a PageReply");
        };
        let (partition, round) = (request_index % ROUND_STRIDE, request_index / ROUND_STRIDE);
        let range =
            self.ranges.iter_mut().find(|range| usize::from(range.partition.0) == partition);
        let Some(range) = range.filter(|range| range.round % ROUNDS == round) else {
            return Some(self);
        };
        let asked = range.asked.iter_mut().find(|asked| asked.node == from);
        let Some(asked) = asked else { return Some(self) };
        match &asked.answer {
            Answer::Waiting | Answer::Lost => {}
            Answer::Refused(_) | Answer::Page { .. } => return Some(self),
        }
        asked.answer = match refusal {
            Some(why) => Answer::Refused(why),
            None => Answer::Page { items, known: known.bases(), next },
        };
        self.advance(cx)
    }

    /// Asks additional replicas in place of silent ones, or ends the page at the deadline.
    fn on_timer(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let now = cx.now.mono;
        if now >= self.deadline {
            self.finish(cx, Some(Fault::TimedOut));
            return None;
        }
        for range in self.ranges.iter().filter(|range| range.next_ask <= now) {
            let known = &mut self.silent;
            for node in range.waiting() {
                if !known.contains(&node) {
                    known.push(node);
                    if !cx.view.is_me(node) {
                        cx.latency.avoid(node, now);
                    }
                }
            }
        }
        for index in 0..self.ranges.len() {
            let range = &self.ranges[index];
            let is_late =
                range.next_ask <= now || range.waiting().any(|node| self.silent.contains(&node));
            if is_late && !range.left.is_empty() {
                self.ask_one(cx, index);
            }
        }
        self.advance(cx)
    }

    /// Asks again for what is not in the page yet, because the replica sets may have changed.
    fn on_ring_change(mut self: Box<Self>, cx: &mut Context<'_>) {
        let id = cx.operations.open();
        self.id = id;
        self.next = self.ranges.front().map_or(self.next, |range| u32::from(range.partition.0));
        self.ranges.clear();
        let operation = self.advance(cx);
        cx.wait(id, operation);
    }

    /// Stops waiting for replicas that became unreachable.
    fn on_view_change(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        for asked in self.ranges.iter_mut().flat_map(|range| &mut range.asked) {
            if matches!(asked.answer, Answer::Waiting) && !cx.view.reaches(asked.node) {
                asked.answer = Answer::Lost;
            }
        }
        self.advance(cx)
    }

    /// Sends pending requests and consumes responses. Replies when the page is full, the ring is
    /// exhausted, or the next partition is unavailable.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        loop {
            if let Err(fault) = self.open_ranges(cx) {
                self.finish(cx, Some(fault));
                return None;
            }
            for index in 0..self.ranges.len() {
                while self.ranges[index].lacks(cx.view) > 0 && !self.ranges[index].left.is_empty() {
                    self.ask_one(cx, index);
                }
            }
            let Some(range) = self.ranges.front() else {
                // The cursor may have been beyond the partition of a single-partition bucket.
                self.reached = DONE;
                self.finish(cx, None);
                return None;
            };
            if !range.quorum(cx.view).is_met(|node| range.has_page(node)) {
                if range.lacks(cx.view) == 0 {
                    return Some(self);
                }
                let fault = range.fault(cx.view);
                self.finish(cx, Some(fault));
                return None;
            }
            if self.take(cx.view) {
                self.finish(cx, None);
                return None;
            }
        }
    }

    /// Opens partitions until the window is full.
    fn open_ranges(&mut self, cx: &Context<'_>) -> Result<(), Fault> {
        while self.ranges.len() < self.window && self.next < self.end {
            let number = u16::try_from(self.next).expect("the ring has at most 16,384 partitions");
            let partition = PartitionId(number);
            let (first, last) = partition.tokens(self.partitions);
            let replica_set = cx.view.replica_set(partition).ok_or_else(|| cx.view.no_cluster())?;
            let quorum = Quorum::checked(cx.view, self.consistency, &replica_set)?;
            self.ranges.push_back(Range {
                partition,
                replica_set,
                consistency: self.consistency,
                from: first.max(self.reached),
                last,
                round: 0,
                left: quorum.candidate_stack(cx.view, &self.silent),
                asked: Vec::with_capacity(quorum.size()),
                next_ask: cx.now.mono.plus_ms(REPLICA_TIMEOUT_MS),
            });
            self.next += 1;
        }
        Ok(())
    }

    /// Asks one more replica for a partition.
    fn ask_one(&mut self, cx: &mut Context<'_>, index: usize) {
        let wanted = self.limit.saturating_sub(self.items.len()).max(1);
        // Request less from later partitions, whose keys may never be needed.
        let limit = if index == 0 { wanted } else { (wanted / 8).max(16) };
        let range = &mut self.ranges[index];
        let Some(node) = range.left.pop() else { return };
        let request_index = range.round % ROUNDS * ROUND_STRIDE + usize::from(range.partition.0);
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let message = Message::Page {
            call: cx.operations.call(self.id, request_index),
            partition: range.partition,
            scan: Scan { cursor: range.from, limit, ..self.scan.clone() },
            of: if self.conflicts { PageOf::Conflicts } else { PageOf::Bucket },
            left_ms: remaining_ms_ceil(cx.now.mono, self.deadline),
        };
        let is_settled = super::must_settle(self.consistency, range.quorum(cx.view));
        let message = cx.view.settled_if(is_settled, message);
        range.asked.push(Asked { node, answer: Answer::Waiting });
        range.next_ask = cx.latency.earliest_answer(node, cx.now.mono).plus_ms(REPLICA_TIMEOUT_MS);
        cx.send(Seq(0), node, message);
    }

    /// Appends the merged range of the first partition. Returns whether the page is full.
    fn take(&mut self, view: &ShardView) -> bool {
        let range = self.ranges.front_mut().expect("the caller looked at it");
        let (merged, next) = range.merged();
        for (key, object) in merged {
            let is_full = self.items.len() >= self.limit || self.bytes >= PAGE_BYTES_MAX;
            if is_full && !is_inside(&self.items, key.token) {
                self.reached = key.token;
                return true;
            }
            if !object.has_value() {
                continue;
            }
            let value: usize = object.entries.iter().map(Entry::bytes).sum();
            self.bytes += key.bytes.len() + value;
            self.items.push((key, object));
        }
        let is_full = self.items.len() >= self.limit || self.bytes >= PAGE_BYTES_MAX;
        if let Some(next) = next {
            self.reached = next;
            range.next_round(next, range.quorum(view).candidate_stack(view, &self.silent));
            return is_full && !is_inside(&self.items, next);
        }
        let is_last = u32::from(range.partition.0) + 1 == self.end;
        self.reached = if is_last { DONE } else { Token(range.last.0 + 1) };
        self.ranges.pop_front();
        self.finished += 1;
        self.grow();
        is_full
    }

    /// Resizes the window to the estimated number of partitions still needed, at most doubling it.
    fn grow(&mut self) {
        let guess = |most: usize, so_far: usize| {
            let wanted = most.saturating_sub(so_far).saturating_mul(self.finished);
            wanted.checked_div(so_far).unwrap_or(WINDOW_MAX)
        };
        let keys = guess(self.limit, self.items.len());
        let bytes = guess(PAGE_BYTES_MAX, self.bytes);
        self.window = (2 * self.window).min(keys.min(bytes) + 1).clamp(1, WINDOW_MAX);
    }

    /// Replies with the keys collected, or with the fault if the scan made no progress.
    fn finish(&mut self, cx: &mut Context<'_>, fault: Option<Fault>) {
        let next = self.reached.block();
        if next != DONE {
            // A fault may have come in the middle of a block.
            self.items.retain(|(key, _)| key.token < next);
        }
        let reply = match fault {
            Some(fault) if next == self.scan.cursor => Reply::Fault(fault),
            Some(_) | None => {
                let mut items = std::mem::take(&mut self.items);
                // Check expiry now rather than on arrival, since the page took time to collect.
                for (_, object) in items.iter_mut().filter(|_| !self.lists_expired) {
                    object.hide_expired(cx.now.unix_ms);
                }
                items.retain(|(_, object)| !object.entries.is_empty());
                let next =
                    if next == DONE { DONE } else { next.with_cluster_tag(self.cluster_tag) };
                if self.conflicts {
                    conflicts(items, next)
                } else {
                    self.page(cx.view, items, next)
                }
            }
        };
        // No durability dependency: every shard, this one too, sends only pages that are durable.
        cx.answer(self.origin, Seq(0), reply);
    }

    fn page(&self, view: &ShardView, items: Vec<(Key, Object)>, next: Token) -> Reply {
        let values = self.scan.values;
        let item = |(key, object): (Key, Object)| {
            let merge = if object.entries.len() > 1 { view.merge_rule(&key) } else { None };
            let read = values.then(|| Read::of(super::shown(&object), merge));
            (key, read)
        };
        Reply::Page(Page { items: items.into_iter().map(item).collect(), next })
    }
}

impl Range {
    /// Number of replicas that must still be asked.
    fn lacks(&self, view: &ShardView) -> usize {
        self.quorum(view).missing(|node| self.has_page(node) || self.waiting().any(|it| it == node))
    }

    /// The replicas that have not answered yet.
    fn waiting(&self) -> impl Iterator<Item = NodeId> {
        let waits = |asked: &&Asked| matches!(asked.answer, Answer::Waiting);
        self.asked.iter().filter(waits).map(|asked| asked.node)
    }

    fn has_page(&self, node: NodeId) -> bool {
        self.asked.iter().any(|it| it.node == node && matches!(it.answer, Answer::Page { .. }))
    }

    fn quorum<'a>(&'a self, view: &'a ShardView) -> Quorum<'a> {
        Quorum::new(view, self.consistency, &self.replica_set)
    }

    /// Merges the replicas' pages, up to the token that all of them reached.
    fn merged(&mut self) -> (BTreeMap<Key, Object>, Option<Token>) {
        let mut pages: Vec<(BTreeMap<Key, Object>, Object)> = Vec::new();
        let mut reached = None;
        for asked in self.asked.drain(..) {
            let Answer::Page { items, known, next } = asked.answer else { continue };
            reached = reached.into_iter().chain(next).min();
            let absent = Object { entries: Vec::new(), ctx: known };
            pages.push((items.into_iter().collect(), absent));
        }
        let is_within = |key: &Key| reached.is_none_or(|reached| key.token < reached);
        let (mut merged, mut gone) = pages.pop().expect("enough members answered");
        for (mut page, absent) in pages {
            for (key, held) in &mut merged {
                *held = merge(held, &page.remove(key).unwrap_or_else(|| absent.clone()));
            }
            merged.extend(page.into_iter().map(|(key, object)| (key, merge(&gone, &object))));
            gone = merge(&gone, &absent);
        }
        merged.retain(|key, _| is_within(key));
        (merged, reached)
    }

    /// Starts the next round at a token within the partition.
    fn next_round(&mut self, next: Token, replicas: Vec<NodeId>) {
        self.from = next;
        self.round += 1;
        self.asked.clear();
        self.left = replicas;
    }

    /// The fault that explains why this partition is unavailable.
    fn fault(&self, view: &ShardView) -> Fault {
        let quorum = self.quorum(view);
        let problems: Vec<String> = quorum
            .members()
            .filter_map(|node| {
                let asked = self.asked.iter().find(|asked| asked.node == node);
                match asked.map(|asked| &asked.answer) {
                    None | Some(Answer::Lost) => {
                        Some(format!("{} cannot be reached", view.name(node)))
                    }
                    Some(Answer::Refused(why)) => {
                        Some(format!("{} {}", view.name(node), describe_refusal(*why)))
                    }
                    Some(Answer::Waiting | Answer::Page { .. }) => None,
                }
            })
            .collect();
        unavailable(quorum.size(), quorum.count(|node| self.has_page(node)), &problems)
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

fn conflicts(items: Vec<(Key, Object)>, next: Token) -> Reply {
    let item = |(key, object): (Key, Object)| (key, super::shown(&object));
    Reply::Conflicts(Conflicts { items: items.into_iter().map(item).collect(), next })
}
