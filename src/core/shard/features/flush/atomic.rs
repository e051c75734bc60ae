//! A flush at one instant: one transaction deletes all the keys of a cut (`replication/cut/`).
//!
//! The transaction locks the keys, and commits only if the buckets are then still as at the cut.
//! That is the instant of the flush. From then on a read of an old key waits for the outcome, and
//! any write comes later and is kept. The logs decide the transaction, so a crash leaves all of
//! the keys or none. An empty cut needs no transaction.
//!
//! New writes to the buckets pause meanwhile. If one gets through, the flush starts again.

use std::mem;
use std::sync::Arc;

use super::deletes::resolved;
use super::{FlushOp, UnfinishedFlushes, is_transient};
use crate::api::flush::Flush;
use crate::api::{Command, Fault, Op, Outcome, Page, Reply, Request};
use crate::hash::{BucketId, Key, Token};
use crate::limits::{
    ATOMIC_FLUSH_KEYS_MAX, BATCH_BYTES_MAX, SCAN_TIMEOUT_MS, SPANNING_TIMEOUT_MS,
    TRANSACTION_KEY_BYTES,
};
use crate::shard::calls::cuts::Cut;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::features::SpanningOp;
use crate::shard::protocol::cut::{CutNotice, bucket_bit};
use crate::shard::protocol::{Message, Origin};
use crate::shard::replication::cut::{self, CutOp};
use crate::shard::replication::{ScanOp, full_page};
use crate::time::Mono;

#[derive(Debug)]
pub(super) struct AtomicFlushOp {
    id: OperationId,
    origin: Origin,
    flush: Flush,
    /// The client's options, as they came and at the level that they resolve to.
    template: Request,
    strict: Request,
    began: Mono,
    /// `None` while it is being found.
    cut: Option<Arc<Cut>>,
    /// The buckets that are yet to be listed, the current one last.
    unlisted: Vec<BucketId>,
    keys: Vec<Key>,
}

impl Operation for AtomicFlushOp {
    type Owner = UnfinishedFlushes;

    /// Each stage answers by its own deadline.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        unfinished: &mut UnfinishedFlushes,
        event: Event,
    ) -> Next<Self> {
        let Event::Answer(_, Message::ForwardReply { reply, .. }) = event else {
            return Some(self);
        };
        let listed = if let Reply::Count(cursor) = *reply {
            self.on_cut(cx, Token(cursor))
        } else if let Reply::Page(page) = *reply {
            self.on_page(cx, page)
        } else if let Reply::BatchWritten { count, .. } = *reply {
            return self.succeed(cx, unfinished, count);
        } else {
            let Reply::Fault(fault) = *reply else { unreachable!("no stage has another reply") };
            Err(fault)
        };
        match listed {
            Ok(()) if !self.unlisted.is_empty() => Some(self),
            Ok(()) if self.keys.is_empty() => self.succeed(cx, unfinished, 0),
            Ok(()) => self.delete(cx),
            Err(fault) => self.on_fault(cx, fault),
        }
    }
}

impl AtomicFlushOp {
    /// Starts a flush, unless its level, a bucket or the cluster rules out a transaction.
    pub(super) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        flush: &Flush,
        template: &Request,
    ) -> bool {
        let view = cx.view;
        // Intents need room on every replica, and the log of a primary does not use them.
        let has_intents = view.full.is_empty() && !view.has_primary();
        let Some(layout) = view.layout().filter(|_| has_intents) else { return false };
        let at_level =
            |bucket| resolved(view, Request { op: Op::Count { bucket }, ..template.clone() });
        let allows = |&bucket: &BucketId| {
            layout.buckets.exists(bucket)
                && !view.is_convergent(bucket)
                && layout.conversion(bucket).is_none()
                && cut::is_strict(&at_level(bucket))
        };
        let Some(&first) = flush.buckets.first().filter(|_| flush.buckets.iter().all(allows))
        else {
            return false;
        };
        let operation = Box::new(Self {
            id: cx.operations.open(),
            origin,
            flush: flush.clone(),
            template: template.clone(),
            strict: at_level(first),
            began: cx.now.mono,
            cut: None,
            unlisted: Vec::new(),
            keys: Vec::new(),
        });
        cx.start(operation.id, operation, Self::find_cut);
        true
    }

    fn read_timeout_ms(&self, cx: &Context<'_>) -> u32 {
        if self.strict.is_timeout_chosen {
            self.strict.left_ms
        } else {
            cx.latency.request_timeout_ms(SCAN_TIMEOUT_MS)
        }
    }

    #[expect(clippy::unnecessary_wraps, reason = "it is a step")]
    fn find_cut(self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let (origin, left_ms) = (cx.origin_of(self.id, 0), self.read_timeout_ms(cx));
        CutOp::begin_for_flush(cx, origin, &self.flush.buckets, left_ms);
        Some(self)
    }

    fn on_cut(&mut self, cx: &mut Context<'_>, cursor: Token) -> Result<(), Fault> {
        let cut = cx.cuts.take(self.flush.buckets[0], cursor).ok_or(Fault::KeyInUse)?;
        let (keys, buckets) = (cut.keys, self.flush.buckets.iter().enumerate());
        let occupied = buckets.filter(|&(index, _)| cut.stored & bucket_bit(index) != 0);
        self.unlisted = occupied.map(|(_, &bucket)| bucket).collect();
        self.cut = Some(cut);
        self.keys.clear();
        check_size(cx, usize::try_from(keys).unwrap_or(usize::MAX), 0)?;
        self.list(cx, Token(0))
    }

    /// Asks for the next page, if a bucket is left.
    fn list(&self, cx: &mut Context<'_>, cursor: Token) -> Result<(), Fault> {
        let (Some(&bucket), Some(cut)) = (self.unlisted.last(), &self.cut) else { return Ok(()) };
        let (op, left_ms) = (Op::Scan(full_page(bucket, cursor, false)), self.read_timeout_ms(cx));
        let request = Request { op, left_ms, ..self.strict.clone() };
        ScanOp::begin_at_cut(cx, cx.origin_of(self.id, 0), request, Arc::clone(cut))
    }

    fn on_page(&mut self, cx: &mut Context<'_>, page: Page) -> Result<(), Fault> {
        let is_in_scope = |key: &Key| self.flush.scope.as_ref().is_none_or(|it| it.has_key(key));
        self.keys.extend(page.items.into_iter().map(|(key, _)| key).filter(is_in_scope));
        check_size(cx, self.keys.len(), self.keys.iter().map(|key| key.bytes.len()).sum())?;
        if page.next == Token(0) {
            self.unlisted.pop();
        }
        self.list(cx, page.next)
    }

    fn delete(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        // The log is not ordered with the plain writes of a key that keeps its siblings.
        if self.keys.iter().any(|key| cx.view.keeps_losers(key)) {
            return self.sweep(cx);
        }
        let mut keys = mem::take(&mut self.keys);
        keys.sort_unstable();
        let op = Op::Conditional(Box::new(Command::DeleteMany { keys }));
        let request = Request { op, request_id: None, ..self.strict.clone() };
        let cut = self.cut.clone().expect("the keys are those of a cut");
        SpanningOp::begin_at_cut(cx, cx.origin_of(self.id, 0), request, cut);
        Some(self)
    }

    fn succeed(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        unfinished: &mut UnfinishedFlushes,
        deleted: u32,
    ) -> Next<Self> {
        self.close_cut(cx);
        if self.flush.scope.is_none() {
            unfinished.buckets.retain(|bucket, _| !self.flush.buckets.contains(bucket));
        }
        cx.finish(self.origin, Reply::Count(deleted.into()))
    }

    fn on_fault(mut self: Box<Self>, cx: &mut Context<'_>, fault: Fault) -> Next<Self> {
        // The keys are too many for a transaction, or some of them are damaged.
        if self.cut.is_some() && fault.outcome() == Outcome::Refused && !is_transient(&fault) {
            return self.sweep(cx);
        }
        self.close_cut(cx);
        if fault != Fault::KeyInUse {
            return cx.abort(self.origin, fault);
        }
        let is_chosen = self.strict.is_timeout_chosen;
        let patience_ms = if is_chosen { self.strict.left_ms.into() } else { SPANNING_TIMEOUT_MS };
        if cx.now.mono.ms_since(self.began) < patience_ms {
            return self.find_cut(cx);
        }
        let problem = String::from("other clients kept writing while the flush locked its keys");
        cx.abort(self.origin, cut::refusal(problem))
    }

    /// Hands over to a flush that deletes the keys page by page.
    fn sweep(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.close_cut(cx);
        FlushOp::begin_sweep(cx, self.origin, &self.flush, &self.template);
        None
    }

    fn close_cut(&mut self, cx: &mut Context<'_>) {
        if let Some(cut) = self.cut.take() {
            cut::announce(cx, cut.id, &CutNotice::Close);
        }
    }
}

fn check_size(cx: &Context<'_>, keys: usize, bytes: usize) -> Result<(), Fault> {
    let fits = keys <= ATOMIC_FLUSH_KEYS_MAX
        && bytes <= BATCH_BYTES_MAX
        && keys * TRANSACTION_KEY_BYTES + bytes <= cx.node_memory();
    if fits { Ok(()) } else { Err(Fault::BatchTooLarge { keys: keys as u64, bytes: bytes as u64 }) }
}
