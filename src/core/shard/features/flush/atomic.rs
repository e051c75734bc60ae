//! A flush at one instant. It finds a cut (`replication/cut/`), and one transaction then hides all
//! that was written up to that cut (`spanning/flush.rs`). An empty cut needs no transaction.
//!
//! New writes to the buckets pause from the cut until it is confirmed, which takes one round of the
//! logs however many keys there are. If a write gets through, the flush starts again.

use rand::RngExt;

use super::UnfinishedFlushes;
use super::deletes::resolved;
use crate::api::access::scope::AccessScope;
use crate::api::flush::Flush;
use crate::api::{Fault, Op, Reply, Request};
use crate::hash::Token;
use crate::limits::{SCAN_TIMEOUT_MS, SPANNING_TIMEOUT_MS};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::features::spanning::FlushTransaction;
use crate::shard::protocol::cut::CutNotice;
use crate::shard::protocol::ledger::FlushIntent;
use crate::shard::protocol::{Message, Origin};
use crate::shard::replication::cut::{self, CutOp};
use crate::time::Mono;

/// The longest wait before another attempt, in milliseconds. Two flushes must not keep meeting.
const BACKOFF_MS_MAX: u64 = 100;
/// The attempts that a flush makes even if it has waited long for other flushes.
const ATTEMPTS_MIN: u32 = 4;

#[derive(Debug)]
pub(super) struct AtomicFlushOp {
    id: OperationId,
    origin: Origin,
    flush: Flush,
    /// The client's options, at the level that they resolve to.
    strict: Request,
    began: Mono,
    failures: u32,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    FindingCut,
    /// With the number of keys at the cut.
    Committing(u64),
    WaitingUntil(Mono),
}

impl Operation for AtomicFlushOp {
    type Owner = UnfinishedFlushes;

    /// The other stages are answered by their own deadlines.
    fn wake(&self) -> Mono {
        if let Stage::WaitingUntil(due) = self.stage { due } else { Mono(u64::MAX) }
    }

    fn step(
        self: Box<Self>,
        cx: &mut Context<'_>,
        unfinished: &mut UnfinishedFlushes,
        event: Event,
    ) -> Next<Self> {
        let reply = match event {
            Event::Answer(_, Message::ForwardReply { reply, .. }) => *reply,
            Event::Timer => return self.find_cut(cx),
            Event::Answer(..) | Event::ViewChange | Event::RingChange => return Some(self),
        };
        match (reply, &self.stage) {
            (Reply::Count(deleted), &Stage::Committing(keys)) => {
                // Other requests delete the old keys that they meet.
                let deleted = if self.flush.scope.is_none() { keys } else { deleted };
                self.succeed(cx, unfinished, deleted)
            }
            (Reply::Count(cursor), _) => self.on_cut(cx, unfinished, Token(cursor)),
            (Reply::Fault(Fault::KeyInUse), _) => self.try_again(cx),
            (reply, _) => cx.finish(self.origin, reply),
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
        // The log of a primary uses no intents.
        let Some(layout) = view.layout().filter(|_| !view.has_primary()) else { return false };
        let at_level =
            |bucket| resolved(view, Request { op: Op::Count { bucket }, ..template.clone() });
        let allows = |&bucket: &_| {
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
            strict: Request { request_id: None, ..at_level(first) },
            began: cx.now.mono,
            failures: 0,
            stage: Stage::FindingCut,
        });
        cx.start(operation.id, operation, Self::find_cut);
        true
    }

    #[expect(clippy::unnecessary_wraps, reason = "it is a step")]
    fn find_cut(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let left_ms = if self.strict.is_timeout_chosen {
            self.strict.left_ms
        } else {
            cx.latency.request_timeout_ms(SCAN_TIMEOUT_MS)
        };
        self.stage = Stage::FindingCut;
        let (origin, timeout) =
            (cx.origin_of(self.id, 0), (left_ms, !self.strict.is_timeout_chosen));
        CutOp::begin_for_transaction(cx, origin, (&self.flush.buckets, cx.now.mono), timeout);
        Some(self)
    }

    fn on_cut(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        unfinished: &mut UnfinishedFlushes,
        cursor: Token,
    ) -> Next<Self> {
        let Some(cut) = cx.cuts.take(self.flush.buckets[0], cursor) else {
            return self.try_again(cx);
        };
        if cut.written.is_empty() {
            cut::announce(cx, cut.id, &CutNotice::Close);
            return self.succeed(cx, unfinished, 0);
        }
        let prefixes = self.flush.scope.as_ref().map_or(&[][..], AccessScope::prefixes);
        let intents = cut.written.iter().map(|(partition, buckets, events)| {
            let (buckets, prefixes, events) = (buckets.clone(), prefixes.to_vec(), events.clone());
            (*partition, FlushIntent { buckets, prefixes, events, is_committed: false })
        });
        let (origin, intents) = (cx.origin_of(self.id, 0), intents.collect());
        self.stage = Stage::Committing(cut.keys);
        FlushTransaction::begin(cx, origin, self.strict.clone(), cut, intents);
        Some(self)
    }

    fn succeed(
        self: Box<Self>,
        cx: &mut Context<'_>,
        unfinished: &mut UnfinishedFlushes,
        deleted: u64,
    ) -> Next<Self> {
        if self.flush.scope.is_none() {
            unfinished.buckets.retain(|bucket, _| !self.flush.buckets.contains(bucket));
        }
        cx.finish(self.origin, Reply::Count(deleted))
    }

    fn try_again(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let is_chosen = self.strict.is_timeout_chosen;
        let patience_ms = if is_chosen { self.strict.left_ms.into() } else { SPANNING_TIMEOUT_MS };
        let spent_ms = cx.now.mono.ms_since(self.began);
        self.failures += 1;
        if spent_ms >= patience_ms && (is_chosen || self.failures >= ATTEMPTS_MIN) {
            let problem = String::from("other clients kept writing while the flush began");
            return cx.abort(self.origin, cut::refusal(problem));
        }
        let backoff_ms = cx.random.random_range(0..=spent_ms.min(BACKOFF_MS_MAX));
        self.stage = Stage::WaitingUntil(cx.now.mono.plus_ms(backoff_ms));
        Some(self)
    }
}
