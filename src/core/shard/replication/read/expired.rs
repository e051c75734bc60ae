//! How a strict read or scan reports an expiry: only after the consensus log has deleted the value.
//!
//! Nodes agree on cluster time only to within a message, and it goes back if most clocks do. A
//! value that was merely hidden could therefore be shown again. So the key is read once more
//! through the log, whose leader judges it and deletes what has expired before it replies. That
//! also orders the expiry with a concurrent `EXPIRE` or `PERSIST`: if one came first, the read
//! shows the value.
//!
//! Each key costs this once, and the keys of one partition share an entry of its log.
//! The delete is a write, so it waits while writers pause for a cut (`replication/cut/`).
//!
//! A value that a flush may have removed is left to the log in the same way (`protocol/ledger.rs`),
//! and so is a hash with an expired field (`api/collection/hash.rs`).

use crate::api::collection::hash::shows_due_fields;
use crate::api::deadline::Deadline;
use crate::api::{Fault, Op, Page, Read, Reply, Request, Variation};
use crate::causality::{Object, PartitionClock};
use crate::hash::{Key, Token};
use crate::limits::{PAGE_KEYS_MAX, WRITE_TIMEOUT_MS};
use crate::planted::{Bug, planted};
use crate::shard::calls::cuts::longest_wait_ms;
use crate::shard::calls::log_requests::{Continuation, build_job, submit};
use crate::shard::calls::{Context, Event, Next, Operation};
use crate::shard::protocol::{Message, Origin, Seq};
use crate::shard::view::ShardView;
use crate::shard::view::plan::makes_expiry_durable;
use crate::time::Mono;

/// How often a read looks whether a pause has ended, in milliseconds.
const PAUSE_POLL_MS: u64 = 2;

/// Marks a request that leaves some values to the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogRead {
    is_timeout_chosen: bool,
}

/// The expired keys that a page of a scan has passed. It stays empty unless the scan is strict.
#[derive(Debug, Default)]
pub(super) struct ExpiredKeys {
    expiry: Option<LogRead>,
    keys: Vec<Key>,
}

/// What is needed to add a key to a finished page.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageShape {
    pub(super) limit: usize,
    pub(super) cluster_tag: u64,
    pub(super) shows_siblings: bool,
}

/// A page that waits for the logs of its expired keys.
#[derive(Debug)]
struct PageOp {
    origin: Origin,
    deadline: Deadline,
    page: Page,
    shape: PageShape,
    /// The keys by request index, until they are answered.
    keys: Vec<Option<Key>>,
    missing: usize,
}

/// A read that waits for the end of a pause.
#[derive(Debug)]
struct PausedRead {
    origin: Origin,
    key: Key,
    deadline: Deadline,
    timeout_ms: u32,
    /// When it goes ahead in spite of a pause.
    due: Mono,
    seen: PartitionClock,
    next_poll: Mono,
}

/// Whether an object has a value or a field that is hidden at `unix_ms`, and would be shown before.
#[inline]
pub(super) fn has_expired(object: &Object, unix_ms: u64) -> bool {
    object.entries.iter().any(|entry| entry.is_expired(unix_ms))
        || shows_due_fields(object, unix_ms)
}

impl LogRead {
    #[inline]
    pub(super) fn for_expiry(view: &ShardView, request: &Request) -> Option<Self> {
        if planted(Bug::ExpiryNotDurable) || planted(Bug::ExpiredShown) {
            return None;
        }
        Self::of(request)
            .filter(|_| view.layout().is_some_and(|it| makes_expiry_durable(it, request)))
    }

    /// `None` if the request shows no value to a client.
    #[inline]
    pub(super) fn of(request: &Request) -> Option<Self> {
        let is_internal = matches!(
            request.variation,
            Some(Variation::BeforeWrite | Variation::WithExpired | Variation::Versions)
        );
        (!is_internal).then_some(Self { is_timeout_chosen: request.is_timeout_chosen })
    }

    /// Has the log answer a read. `seen` is what the reader's session must remember so far.
    #[cold]
    pub(super) fn read(
        self,
        cx: &mut Context<'_>,
        origin: Origin,
        key: &Key,
        deadline: Deadline,
        seen: PartitionClock,
    ) {
        let (key, deadline) = (key.clone(), self.extend(cx, deadline));
        let (timeout_ms, next_poll) = (deadline.left_ms(cx.now.mono), cx.now.mono);
        let due = cx.now.mono.plus_ms(longest_wait_ms(timeout_ms, !self.is_timeout_chosen));
        let read = PausedRead { origin, key, deadline, timeout_ms, due, seen, next_poll };
        if let Some(read) = Box::new(read).advance(cx) {
            let id = cx.operations.open();
            cx.wait(id, Some(read));
        }
    }

    /// The deadline of a request that has become a write. It may have to wait for an election.
    fn extend(self, cx: &Context<'_>, deadline: Deadline) -> Deadline {
        if self.is_timeout_chosen {
            return deadline;
        }
        deadline.max(Deadline::after(cx.now.mono, cx.latency.request_timeout_ms(WRITE_TIMEOUT_MS)))
    }
}

impl Operation for PausedRead {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.next_poll
    }

    fn step(self: Box<Self>, cx: &mut Context<'_>, (): &mut (), _: Event) -> Next<Self> {
        self.advance(cx)
    }
}

impl PausedRead {
    /// Only a client's own read waits. Another may be part of a write that the cut waits for.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let (origin, now) = (self.origin, cx.now.mono);
        let left_ms = self.deadline.left_ms(now);
        if matches!(origin, Origin::Client(_))
            && now < self.due
            && cx.cuts.pause.delays_write(Some(self.key.bucket), self.timeout_ms, now)
        {
            self.deadline = self.deadline.max(Deadline::after(now, self.timeout_ms / 2));
            self.next_poll = now.plus_ms(PAUSE_POLL_MS);
            return Some(self);
        }
        match build_job(cx, origin, Request::new(Op::Get { key: self.key })) {
            Ok((partition, job)) => {
                let continuation = Continuation::Answer { origin, seen: Some(self.seen) };
                submit(cx, (partition, left_ms), job, continuation);
            }
            Err(fault) => cx.fail(origin, fault),
        }
        None
    }
}

impl ExpiredKeys {
    /// The scan of a transaction must not wait for the log, where its own locks may be in the way.
    pub(super) fn of(view: &ShardView, origin: Origin, request: &Request) -> Self {
        let is_of_client = matches!((origin, &request.op), (Origin::Client(_), Op::Scan(_)));
        let expiry = LogRead::for_expiry(view, request).filter(|_| is_of_client);
        Self { expiry, keys: Vec::new() }
    }

    /// Whether the log is to decide about a key, which is then left out of the page for now.
    pub(super) fn takes(&mut self, key: &Key, object: &Object, unix_ms: u64) -> bool {
        let takes = self.expiry.is_some() && has_expired(object, unix_ms);
        self.keys.extend(takes.then(|| key.clone()));
        takes
    }

    /// Whether the page must end before a token, so that its deletes take a bounded time.
    pub(super) fn ends_before(&self, token: Token) -> bool {
        self.keys.len() >= PAGE_KEYS_MAX
            && self.keys.last().is_some_and(|last| last.token.block() != token.block())
    }

    /// Sends the reply of a scan, once the expired keys of its page are deleted.
    pub(super) fn reply(
        mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        deadline: Deadline,
        reply: Reply,
        shape: PageShape,
    ) {
        let Reply::Page(page) = reply else { return cx.answer(origin, Seq(0), reply) };
        self.keys.retain(|key| page.next == Token(0) || key.token < page.next.block());
        let Some(expiry) = self.expiry.filter(|_| !self.keys.is_empty()) else {
            return cx.answer(origin, Seq(0), Reply::Page(page));
        };
        // A scan has more time than a write, so its deadline is not extended.
        let id = cx.operations.open();
        for (index, key) in self.keys.iter().enumerate() {
            expiry.read(cx, cx.origin_of(id, index), key, deadline, PartitionClock::new());
        }
        let (missing, keys) = (self.keys.len(), self.keys.into_iter().map(Some).collect());
        cx.wait(id, Some(Box::new(PageOp { origin, deadline, page, shape, keys, missing })));
    }
}

impl Operation for PageOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.deadline.at()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::ForwardReply { reply, .. }) if cx.view.is_me(by.from) => {
                let Some(key) = self.keys.get_mut(by.request_index).and_then(Option::take) else {
                    return Some(self);
                };
                let Reply::Read(read) = *reply else { return cx.finish(self.origin, *reply) };
                if !read.siblings.is_empty() {
                    self.add(key, read);
                }
                self.missing -= 1;
                if self.missing > 0 {
                    return Some(self);
                }
                cx.finish(self.origin, Reply::Page(self.page))
            }
            Event::Timer => cx.abort(self.origin, Fault::TimedOut),
            Event::Answer(..) | Event::ViewChange | Event::RingChange => Some(self),
        }
    }
}

impl PageOp {
    /// Lists a key that its leader has found alive. The page ends earlier if it gets too long.
    fn add(&mut self, key: Key, read: Read) {
        let (Page { items, next }, shape) = (&mut self.page, self.shape);
        if *next != Token(0) && key.token >= next.block() {
            return;
        }
        let read = shape.shows_siblings.then(|| Read::of(read.siblings, read.merge));
        items.insert(items.partition_point(|(other, _)| *other < key), (key, read));
        let block = |index: usize| items[index].0.token.block();
        if let Some(end) = (shape.limit..items.len()).find(|&at| block(at) != block(at - 1)) {
            *next = block(end).with_cluster_tag(shape.cluster_tag);
            items.truncate(end);
        }
    }
}
