//! Read before write for the items of a batch that have a TTL.
//!
//! Like a single write with a TTL (`write/pre_read.rs`), such an item must supersede the values
//! that its leader has missed, or they would reappear when it expires. So before the leader locks
//! any key, it reads those keys from a majority and merges the results into its own replicas. The
//! reads are best effort, and each ends with one `ReplicateAck` to the batch. The peers of a run
//! make that check themselves (`run.rs`).
//!
//! At `strict`, it also reads the keys whose losing siblings are kept.
//!
//! A leader reads every key if the bucket is convergent, or if another leader may have made an
//! earlier attempt, which the read then reveals.
//!
//! A late batch with a client's id reads at least its first key. It is left to another leader if a
//! replica knows that id, or if no majority confirms that it is new.

use super::{BatchOp, Stage};
use crate::api::deadline::Deadline;
use crate::api::{Attempt, BatchKind, Consistency, Expiry, Fault, Item, Op, Request, RequestId};
use crate::causality::Actor;
use crate::hash::Key;
use crate::planted::{Bug, planted};
use crate::shard::calls::{BATCH_LEADER_MS, Context};
use crate::shard::protocol::{CallId, Nack, Origin};
use crate::shard::replication::dedup::old_ids;
use crate::shard::replication::write::pre_read;
use crate::shard::view::{Demand, Quorum, ReplicaSet, ShardView};
use crate::time::Hlc;

/// The most reads that one batch has in flight.
const WINDOW_MAX: usize = 128;
/// The reads that the batches of one shard share; far fewer than may wait for the disk at a shard.
const SHARED_READS: usize = 384;
/// The reads that a batch may have in flight even if others have taken all the shared ones.
const WINDOW_MIN: usize = 16;

/// The pre-reads of one batch.
#[derive(Debug)]
pub(super) struct PreReads {
    /// The keys whose read has not started, each with the name of its write if a node retries it.
    left: Vec<(Key, Option<Actor>)>,
    in_flight: usize,
    /// The most reads in flight.
    window: usize,
    /// When the batch goes ahead without the remaining reads.
    deadline: Deadline,
    /// The id of the batch, if it may be a retry.
    pub(super) request_id: Option<RequestId>,
    /// Whom each read asks.
    majority: Demand,
    /// The quorums that the batch needs.
    consistency: Demand,
    replica_sets: Vec<ReplicaSet>,
    /// Whether the batch must win over every write that a majority has acknowledged.
    must_win: bool,
    /// The client's id, if the batch is late and this shard knows no attempt of it.
    late_id: Option<RequestId>,
}

impl PreReads {
    /// The reads that a batch needs; `None` = it needs none.
    pub(super) fn of(cx: &Context<'_>, request: &Request) -> Option<Self> {
        let Op::Batch { items, kind } = &request.op else { return None };
        if planted(Bug::OverwrittenReturns) {
            return None;
        }
        let own_id = request.request_id.filter(|id| !id.is_given());
        let may_be_applied = |key| {
            own_id.is_some() && request.attempt == Attempt::Again && cx.view.orders_writes(key)
                || late_since(cx, own_id, key).is_some()
        };
        let is_run = *kind == BatchKind::Run;
        let must_supersede = |item: &Item| {
            item.expiry != Expiry::Never && !cx.view.keeps_losers(&item.key) && !is_run
                || pre_read::replaces_siblings(cx.view, request, &item.key)
                || request.level != Consistency::One && cx.view.is_convergent(item.key.bucket)
        };
        // A replayed batch supersedes nothing.
        let is_replay = matches!(kind, BatchKind::Replay(_));
        let read = items
            .iter()
            .filter(|item| may_be_applied(&item.key) || !is_replay && must_supersede(item));
        let name = |item: &Item| own_id.map(|id| Actor::of_attempts(id.mark(), &item.value));
        let mut left: Vec<_> = read.map(|item| (item.key.clone(), name(item))).collect();
        let first = &items.first()?.key;
        let late_id = request.request_id.filter(|&id| {
            id.unix_ms()
                .is_some_and(|created_ms| created_ms + BATCH_LEADER_MS <= cx.own_now.unix_ms)
                && !is_replay
                && request.level != Consistency::One
                && !cx.requests.is_done(first.token, id)
        });
        if left.is_empty() && late_id.is_some() {
            left.push((first.clone(), None));
        }
        let replica_set = cx.view.place(&left.first()?.0).ok()?.replica_set;

        let needs_majority = Quorum::of_write(cx.view, request, &replica_set).ok()?.is_majority();
        let deadline = Deadline::after(cx.now.mono, request.pre_read_ms(needs_majority));
        let (_, replica_sets) = super::common_replicas(cx.view, request).ok()?;
        let (request_id, consistency) = (request.request_id, Demand::of_write(request));
        let majority = pre_read::majority_for(request);
        let must_win =
            !is_replay && pre_read::needs_majority(cx.view, request, &replica_set).ok()?;
        let reads = Self {
            window: if left.len() > WINDOW_MIN { free_window(cx) } else { WINDOW_MIN },
            left,
            in_flight: 0,
            deadline,
            request_id,
            majority,
            consistency,
            replica_sets,
            must_win,
            late_id,
        };
        (Quorum::new(cx.view, majority, &replica_set).size() > 1).then_some(reads)
    }

    /// One read has ended. Fails if the batch's quorum has become unreachable. Otherwise the quorum
    /// could return and acknowledge the batch, although an unread value has a later timestamp.
    /// For the same reason it fails if a corrupt record kept the leader from merging what it read.
    pub(super) fn on_ack(&mut self, view: &ShardView, refusal: Option<Nack>) -> Result<(), Fault> {
        self.in_flight -= 1;
        let mut quorums =
            self.replica_sets.iter().map(|set| Quorum::new(view, self.consistency, set));
        quorums.try_for_each(|quorum| quorum.check_reachable(view))?;
        let retried_id = self.late_id.or(self.request_id.filter(|id| !id.is_given()));
        if let Some(id) = retried_id.filter(|_| refusal == Some(Nack::AlreadyApplied)) {
            return Err(old_ids::unknown(id));
        }
        let may_lose = refusal == Some(Nack::CorruptRecord);
        if self.must_win && (may_lose || self.late_id.is_some() && refusal.is_some()) {
            return Err(view.unavailable_here("cannot read the keys from a majority yet"));
        }
        Ok(())
    }

    /// Starts more reads, which report to `call`. Returns whether all are over.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>, call: CallId) -> bool {
        let node = cx.view.me().expect("a shard that leads a batch knows its node");
        let left_ms = self.deadline.left_ms(cx.now.mono);
        while left_ms > 0
            && self.in_flight < self.window
            && let Some((key, name)) = self.left.pop()
        {
            let get = Request::new(Op::Get { key });
            let get =
                self.majority.applied_to(Request { left_ms, request_id: self.request_id, ..get });
            // Without a reachable majority there is nothing to wait for.
            let started = pre_read::read_for_batch(cx, Origin::Peer { node, call }, &get, name);
            self.in_flight += usize::from(started.is_ok());
        }
        self.in_flight == 0
    }
}

/// The window of a new batch, beside the reads of the others.
fn free_window(cx: &Context<'_>) -> usize {
    let in_flight = |batch: &BatchOp| {
        if let Stage::Reading(reads) = &batch.stage { reads.in_flight } else { 0 }
    };
    let taken: usize = cx.operations.iter().map(in_flight).sum();
    SHARED_READS.saturating_sub(taken).clamp(WINDOW_MIN, WINDOW_MAX)
}

/// When a batch began, if its coordinator may have turned to another leader since. Its leader then
/// reads the key from a majority and uses this timestamp, so that it hides no later write.
pub(super) fn late_since(cx: &Context<'_>, id: Option<RequestId>, key: &Key) -> Option<Hlc> {
    let began_ms = id?.unix_ms_of_node()?;
    (cx.now.unix_ms >= began_ms + BATCH_LEADER_MS && cx.view.orders_writes(key))
        .then(|| Hlc::from_unix_ms(began_ms + 1))
}
