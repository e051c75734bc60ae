//! A *cut*: the keys of some buckets at one instant, for DBSIZE, KEYS, flushes and backups.
//!
//! A *collect* is a survey in which each replica reports a version of the buckets, its clock and
//! its number of keys. A partition is *calm* if a majority of its replicas
//!
//! 1. have the same keys: they have none, their clocks are equal, or one of these held earlier and
//!    their versions have not changed since;
//! 2. report the same versions as in the previous collect;
//! 3. have no open vote, lock, unfinished batch or expired value (`expired.rs`) in the buckets.
//!
//! If all partitions are calm, the reports describe the instant between the two collects. Whatever
//! a client could have seen by then was on a majority, as a value, a vote or a lock, so it is in
//! the reports. Whatever they have was on a majority by then, so no later read misses it. Source:
//! the double collect of Afek et al., "Atomic Snapshots of Shared Memory", 1993.
//!
//! The previous collect may belong to an earlier command, so a quiet database costs one survey.
//!
//! # Progress
//!
//! Safety needs no timer and no lock, and a cut stores nothing. The rest only helps it to succeed:
//!
//! * After two collects in vain, every node pauses new writes to the buckets, so that those under
//!   way reach their replicas. A pause covers all buckets if that is not enough, because a clock
//!   counts the writes of all. It ends with the search, or by itself (`calls/cuts.rs`).
//! * A replica with an open vote is sent a count, which makes it find out the vote's fate.
//! * Replicas that differ although nothing changes send each other what they lack.
//! * While a flush is under way, nothing pauses, and the search waits as long as that progresses.
//!
//! So a cut fails, with a refusal, while some partition has no majority that has caught up.
//!
//! # Uses
//!
//! * DBSIZE adds up the reports.
//! * For KEYS, each replica opens a snapshot as it reports (`replica/key_snapshots.rs`). Writes go
//!   on while a scan reads each partition from one replica of its calm majority.
//! * A flush stores the replicas' clocks as the intents of a transaction, which commits only if a
//!   further collect *confirms* that nothing has changed (`features/flush/atomic.rs`). A script
//!   that lists keys confirms its cut too. These two extend the pause until then (`notices.rs`).
//!   Full replicas cannot catch up, so while there are any, they do without the first rule.
//! * A backup has copied nearly everything before. It *holds* the pause while it reads the last
//!   changes, and confirms the cut as it *releases* the writers (`tools/backup/cut.rs`).
//!
//! The alternative is to stop the replicas while they mark their state. But a mark may then have a
//! write that is on no majority yet, which a read could miss after a later write has finished.

mod calm;
pub(crate) mod expired;
mod instant;
mod notices;
pub(crate) mod replica;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use rand::RngExt as _;

use super::holds::blame;
use super::read::count::is_first_reachable;
use super::read::scan::ScanOp;
use super::read::survey::{Question, Survey};
use crate::api::deadline::Deadline;
use crate::api::transaction::Arrival;
use crate::api::{Consistency, FUNCTIONS_BUCKET, Fault, Op, Reply, Request, Variation, databases};
use crate::causality::NodeId;
use crate::hash::{BucketId, PartitionId, Token};
use crate::limits::SCAN_TIMEOUT_MS;
use crate::planted::{Bug, planted};
use crate::shard::calls::cuts::{Collected, Cut, HeldCut, PAUSE_MS_MAX};
use crate::shard::calls::log_requests::{Continuation, submit};
use crate::shard::calls::{Context, Event, Next, Operation, OperationId, Stragglers};
use crate::shard::protocol::consensus::{Job, Task};
use crate::shard::protocol::cut::{Collect, CutNotice, bucket_bit};
use crate::shard::protocol::survey::Subject;
use crate::shard::protocol::{CallId, Message, Origin, Seq};
use crate::shard::view::{Demand, Quorum};
use crate::time::Mono;
use calm::{Obstacle, Rules, Sources};
use instant::ExpiryTime;
pub(crate) use notices::{announce, extend_pause};

/// The collects after which writes to the buckets pause, and after which all writes do.
const COLLECTS_BEFORE_PAUSE: u32 = 2;
const COLLECTS_BEFORE_FULL_PAUSE: u32 = 6;
/// The shortest pause within one site, in milliseconds. It grows while a search fails.
const PAUSE_MS_MIN: u64 = 200;
/// The longest time between two collects, in milliseconds.
const INTERVAL_MS_MAX: u64 = 50;
/// The same while a flush deletes its keys.
const FLUSH_INTERVAL_MS_MAX: u64 = 500;
/// When stuck replicas are first asked to catch up, and how often then, in milliseconds.
const FIRST_REPAIR_MS: u64 = 10;
const REPAIR_INTERVAL_MS: u64 = 100;
/// The time for a confirmation within one site, in milliseconds. Keys are locked meanwhile.
const CONFIRMATION_MS: u32 = 500;
/// The request index of the barrier and of the counts that settle votes. Surveys use the others.
const AUXILIARY_CALL: usize = 0;
const CALLS_MAX: usize = 60_000;

/// The milliseconds that a search has, and whether those are a default.
pub(crate) type Timeout = (u32, bool);

/// The search for a cut.
#[derive(Debug)]
pub(crate) struct CutOp {
    id: OperationId,
    origin: Origin,
    purpose: Purpose,
    buckets: Vec<BucketId>,
    began: Mono,
    /// `None` if expired keys count like any others.
    expiry: Option<ExpiryTime>,
    deadline: Deadline,
    stage: Stage,
    previous: Option<Arc<Collected>>,
    collects: u32,
    /// Answers to an earlier collect do not count, so slow replicas get this much more time.
    extra_wait_ms: u64,
    /// The first request index of the current or next survey.
    first_call: usize,
    /// The gravest reason why the last collect has failed.
    obstacle: Option<(Obstacle, PartitionId)>,
    stuck: Vec<PartitionId>,
    next_repair: Mono,
    /// The replicas that were sent a count and have not answered, with the number of those counts.
    settling: BTreeMap<NodeId, (usize, BTreeSet<PartitionId>)>,
    has_paused: bool,
    /// The timeout that begins again when a flush progresses; 0 if the client has chosen one.
    renewal_ms: u32,
    /// While it waits for a flush: the least work that the flush has had left.
    flush_backlog: Option<u64>,
}

#[derive(Debug)]
enum Purpose {
    Count {
        has_own_slots: bool,
    },
    /// With the request for the first page.
    List(Box<Request>),
    /// Answered with a count that is the cursor for `Cuts::take`. Writes stay paused.
    Transaction {
        since: Mono,
    },
    /// Answered with any count, or with `KeyInUse` if the cut does not hold any more. Ends the
    /// pause of the cut, which has this id.
    Confirm(Arrival, CallId),
    /// Answered with the number of a [`HeldCut`]. Writes stay paused.
    Hold,
    /// Confirms a held cut, which has this id, and ends its pause.
    Release(CallId),
}

impl Purpose {
    fn confirms(&self) -> bool {
        matches!(self, Self::Confirm(..) | Self::Release(_))
    }
}

#[derive(Debug)]
enum Stage {
    /// With a primary no vote stands in for a value, so a majority must apply the log first.
    Barrier,
    Collecting(Survey),
    WaitingUntil(Mono),
}

/// Whether a request asks for no more and no less than `strict`.
pub(crate) fn is_strict(request: &Request) -> bool {
    let is_plain = |demand: Demand| demand.is_simple_majority();
    request.level == Consistency::Strict
        && is_plain(Demand::of_read(request))
        && is_plain(Demand::of_write(request))
}

/// The bucket of a count or a page that needs a cut.
#[inline]
pub(crate) fn bucket_of(request: &Request) -> Option<BucketId> {
    let bucket = match (&request.op, request.variation) {
        (Op::Count { bucket }, None | Some(Variation::OwnSlots)) => *bucket,
        (Op::Scan(scan), Some(Variation::AtOneInstant)) => scan.bucket,
        _ => return None,
    };
    (!bucket.is_internal() && Demand::of_read(request).is_simple_majority())
        .then_some(bucket)
        .filter(|_| request.level == Consistency::Strict)
}

impl Operation for CutOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        match &self.stage {
            Stage::Barrier => self.deadline.at(),
            Stage::Collecting(survey) => survey.wake(),
            Stage::WaitingUntil(due) => self.deadline.wake(Some(*due)),
        }
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match (&mut self.stage, event) {
            (Stage::Barrier, Event::Answer(_, Message::ForwardReply { reply, .. })) => {
                if let Reply::Fault(fault) = *reply {
                    return self.fail(cx, fault);
                }
            }
            (stage, Event::Answer(by, Message::CountReply { .. })) => {
                let is_waiting = matches!(stage, Stage::WaitingUntil(_));
                let Some((open, _)) = self.settling.get_mut(&by.from) else { return Some(self) };
                *open = open.saturating_sub(1);
                self.settling.retain(|_, (open, _)| *open > 0);
                if !is_waiting || !self.settling.is_empty() {
                    return Some(self);
                }
            }
            (Stage::Collecting(survey), event) => {
                let mut silent = Stragglers::known(cx);
                if !survey.step(cx, event, &mut silent) {
                    return Some(self);
                }
                return self.on_collected(cx);
            }
            (Stage::Barrier | Stage::WaitingUntil(_), Event::Timer) => {}
            _ => return Some(self),
        }
        self.collect(cx)
    }
}

impl CutOp {
    /// Starts a request for which [`bucket_of`] has returned `bucket`.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        bucket: BucketId,
        request: Box<Request>,
    ) -> Result<(), Fault> {
        cx.view.require_layout()?;
        let timeout = (request.left_ms, !request.is_timeout_chosen);
        let purpose = if let Op::Scan(scan) = &request.op {
            if scan.cursor != Token(0) {
                let cut = cx.cuts.take(bucket, scan.cursor).ok_or_else(|| {
                    refusal(String::from("the listing has waited too long for its next page"))
                })?;
                return ScanOp::begin_at_cut(cx, origin, *request, cut);
            }
            Purpose::List(request)
        } else {
            let is_narrowed = request.variation == Some(Variation::OwnSlots);
            Purpose::Count { has_own_slots: is_narrowed && !cx.view.has_primary() }
        };
        let previous = cx.cuts.last_collect(&[bucket]);
        Self::start(cx, origin, purpose, vec![bucket], previous, timeout);
        Ok(())
    }

    /// Finds a cut for a command that has been trying `since` then.
    pub(crate) fn begin_for_transaction(
        cx: &mut Context<'_>,
        origin: Origin,
        (buckets, since): (&[BucketId], Mono),
        timeout: Timeout,
    ) {
        let (purpose, previous) = (Purpose::Transaction { since }, cx.cuts.last_collect(buckets));
        Self::start(cx, origin, purpose, buckets.to_vec(), previous, timeout);
    }

    /// Checks that the buckets are still as at a cut, and that only the transaction `own` has
    /// locks. Replicas may be busy with it for `work_ms`.
    pub(crate) fn confirm(
        cx: &mut Context<'_>,
        origin: Origin,
        cut: &Cut,
        own: Arrival,
        work_ms: u64,
    ) {
        let (buckets, previous) = (cut.buckets.clone(), cut.collected.clone());
        let left_ms = u32::try_from(work_ms).unwrap_or(u32::MAX);
        let timeout = (left_ms.clamp(CONFIRMATION_MS, SCAN_TIMEOUT_MS), false);
        Self::start(cx, origin, Purpose::Confirm(own, cut.id), buckets, previous, timeout);
    }

    /// Finds a cut for a backup. It covers all buckets but the convergent ones.
    pub(crate) fn hold(cx: &mut Context<'_>, origin: Origin, left_ms: u32) -> Result<(), Fault> {
        let layout = cx.view.require_layout()?;
        let listed = layout.buckets.by_name();
        let names = listed.keys().map(String::as_str).chain([FUNCTIONS_BUCKET]);
        let all: BTreeSet<_> = names.map(BucketId::named).chain(*databases()).collect();
        let buckets: Vec<_> = all.into_iter().filter(|&it| !layout.is_convergent(it)).collect();
        let previous = cx.cuts.last_collect(&buckets);
        let left_ms = left_ms.min(cx.latency.request_timeout_ms(SCAN_TIMEOUT_MS));
        Self::start(cx, origin, Purpose::Hold, buckets, previous, (left_ms, false));
        Ok(())
    }

    /// Checks that the buckets are still as at a held cut, and resumes the writers in any case.
    pub(crate) fn release(
        cx: &mut Context<'_>,
        origin: Origin,
        number: u64,
        left_ms: u32,
    ) -> Result<(), Fault> {
        let HeldCut { id, buckets, collected, .. } =
            cx.cuts.take_held(number).ok_or_else(|| Fault::BadCursor {
                text: String::from("this connection holds no such cut"),
            })?;
        if planted(Bug::BackupIgnoresWriters) {
            cx.answer(origin, Seq(0), Reply::Snapshot(0));
            return Ok(());
        }
        let left_ms = left_ms.min(cx.latency.request_timeout_ms(SCAN_TIMEOUT_MS));
        Self::start(cx, origin, Purpose::Release(id), buckets, Some(collected), (left_ms, false));
        Ok(())
    }

    pub(crate) fn buckets(&self) -> &[BucketId] {
        &self.buckets
    }

    fn start(
        cx: &mut Context<'_>,
        origin: Origin,
        purpose: Purpose,
        buckets: Vec<BucketId>,
        previous: Option<Arc<Collected>>,
        (left_ms, is_default): Timeout,
    ) {
        let (id, now) = (cx.operations.open(), cx.now.mono);
        let judges_expiry = matches!(purpose, Purpose::Count { .. } | Purpose::List(_));
        let operation = Box::new(Self {
            id,
            origin,
            purpose,
            buckets,
            began: now,
            expiry: judges_expiry.then(|| ExpiryTime::new(cx.now.unix_ms)),
            deadline: Deadline::after(now, left_ms),
            stage: Stage::Barrier,
            previous,
            collects: 0,
            extra_wait_ms: 0,
            first_call: AUXILIARY_CALL + 1,
            obstacle: None,
            stuck: Vec::new(),
            next_repair: now.plus_ms(FIRST_REPAIR_MS),
            settling: BTreeMap::new(),
            has_paused: false,
            renewal_ms: if is_default { left_ms } else { 0 },
            flush_backlog: None,
        });
        if cx.view.has_primary() {
            let then =
                Continuation::Answer { origin: cx.origin_of(id, AUXILIARY_CALL), seen: None };
            submit(cx, (PartitionId(0), left_ms), Job::internal(Task::Barrier, 1), then);
            cx.wait(id, Some(operation));
        } else {
            cx.start(id, operation, Self::collect);
        }
    }

    fn cut_id(&self, cx: &Context<'_>) -> CallId {
        cx.operations.call(self.id, AUXILIARY_CALL)
    }

    fn has_snapshots(&self) -> bool {
        matches!(self.purpose, Purpose::List(_))
    }

    fn hides_expired(&self) -> bool {
        self.expiry.as_ref().is_some_and(|expiry| expiry.hides)
    }

    fn partitions(&self, cx: &Context<'_>) -> Range<u32> {
        cx.view.partitions_of_all(&self.buckets)
    }

    fn collect(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.deadline.has_passed(cx.now.mono) || self.first_call > CALLS_MAX {
            let fault = blame::fault_of(cx, self.id).unwrap_or_else(|| self.timeout(cx));
            return self.fail(cx, fault);
        }
        let obstacle = self.obstacle.map(|(obstacle, _)| obstacle);
        let wants_pause = if matches!(self.purpose, Purpose::Hold) {
            // A backup keeps trying, so it must not hold up a cluster that is short of replicas.
            cx.now.mono.ms_since(self.began) < PAUSE_MS_MAX
        } else {
            self.collects >= COLLECTS_BEFORE_PAUSE
        };
        if wants_pause && obstacle != Some(Obstacle::NoMajority) && self.flush_backlog.is_none() {
            self.pause(cx);
        }
        if matches!(obstacle, Some(Obstacle::Changed | Obstacle::InDoubt)) {
            self.drain(cx);
        }
        if let Some(expiry) = &mut self.expiry {
            expiry.advance(cx.now.unix_ms);
        }
        // A further replica may agree, or be calm, where the nearest ones are not.
        let asks_all = (self.collects >= COLLECTS_BEFORE_PAUSE
            || obstacle >= Some(Obstacle::Different)
            || self.purpose.confirms())
            && !cx.latency.avoided(cx.now.mono).into_iter().any(|node| cx.view.reaches(node));
        let collect = Collect {
            cut: self.cut_id(cx),
            buckets: self.buckets.clone(),
            snapshot: self.has_snapshots().then(|| cx.operations.call(self.id, self.first_call)),
            unix_ms: self.expiry.as_ref().map_or(0, |expiry| expiry.unix_ms),
            hides_expired: self.hides_expired(),
            wants_clocks: matches!(self.purpose, Purpose::Transaction { .. }),
            own: if let Purpose::Confirm(own, _) = self.purpose { Some(own) } else { None },
            stuck: mem::take(&mut self.stuck),
        };
        let question = Question {
            subject: Subject::Cut(Box::new(collect)),
            partitions: self.partitions(cx),
            demand: Demand::at(if asks_all { Consistency::All } else { Consistency::Quorum }),
        };
        let survey = Survey::begin_from(cx, self.id, self.first_call, question, self.deadline);
        let Some(mut survey) = survey else { return self.fail(cx, cx.view.no_cluster()) };
        if obstacle == Some(Obstacle::NoMajority) {
            self.extra_wait_ms = cx.now.mono.ms_since(self.began);
        }
        survey.wait_longer(cx, self.extra_wait_ms);
        self.stage = Stage::Collecting(survey);
        Some(self)
    }

    fn pause(&mut self, cx: &mut Context<'_>) {
        let local_ms = match self.purpose {
            Purpose::Count { .. } | Purpose::List(_) => {
                cx.now.mono.ms_since(self.began).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)
            }
            Purpose::Hold if planted(Bug::BackupIgnoresWriters) => return,
            Purpose::Transaction { .. } | Purpose::Hold => PAUSE_MS_MAX,
            Purpose::Confirm(..) | Purpose::Release(_) => return,
        };
        let ms = notices::pause_ms(cx, local_ms);
        let buckets = (self.collects < COLLECTS_BEFORE_FULL_PAUSE).then(|| self.buckets.clone());
        announce(cx, self.cut_id(cx), &CutNotice::Pause { buckets, ms });
        self.has_paused = true;
    }

    fn drain(&mut self, cx: &mut Context<'_>) {
        if matches!(self.purpose, Purpose::Hold) && !planted(Bug::BackupIgnoresWriters) {
            announce(cx, self.cut_id(cx), &CutNotice::Drain);
            self.has_paused = true;
        }
    }

    fn on_collected(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let now = cx.now.mono;
        let Stage::Collecting(survey) = mem::replace(&mut self.stage, Stage::WaitingUntil(now))
        else {
            unreachable!("the caller matched it");
        };
        let is_confirming = self.purpose.confirms();
        // One shard answers at one instant.
        let is_atomic = !is_confirming
            && cx.partitions.shards() == 1
            && cx.view.layout().is_some_and(|layout| layout.roles.len() == 1);
        let joins_all = matches!(self.purpose, Purpose::Transaction { .. } | Purpose::Confirm(..))
            && !cx.view.full.is_empty();
        let previous = self.previous.as_deref();
        let rules = Rules { is_atomic, joins_all, hides_expired: self.hides_expired() };
        let found = calm::judge(cx.view, &survey, self.partitions(cx), previous, rules);
        let is_timely =
            self.expiry.as_mut().is_none_or(|it| it.accepts(&found, survey.earliest_ms));
        let snapshot = cx.operations.call(self.id, self.first_call);
        let collected = Arc::new(found.collected);
        self.first_call = survey.next_call();
        self.collects += 1;
        self.obstacle = found.obstacles.iter().copied().max();
        if is_confirming {
            if found.has_changed {
                return self.fail(cx, Fault::KeyInUse);
            }
        } else {
            if !joins_all {
                cx.cuts.remember(&self.buckets, Arc::clone(&collected));
            }
            self.previous = Some(Arc::clone(&collected));
        }
        if self.obstacle.is_none() && is_timely {
            return self.succeed(cx, snapshot, found.sources, collected);
        }
        for &(_, partition) in &found.obstacles {
            let majority = Quorum::majority(cx.view.replicas(partition));
            if let Err(fault) = majority.check_reachable(cx.view) {
                return self.fail(cx, fault);
            }
        }
        if !is_confirming {
            self.settle(cx, &found.in_doubt);
        }
        if now >= self.next_repair && !found.stuck.is_empty() {
            self.next_repair = now.plus_ms(REPAIR_INTERVAL_MS);
            self.stuck = found.stuck;
        }
        if let Some(backlog) = found.flush_backlog.filter(|_| !is_confirming) {
            self.await_flush(cx, backlog);
            return Some(self);
        } else if self.flush_backlog.take().is_some() {
            (self.began, self.collects) = (now, 1);
        }
        if self.collects <= COLLECTS_BEFORE_PAUSE && self.settling.is_empty() {
            return self.collect(cx);
        }
        let interval_ms = (now.ms_since(self.began) / 4).clamp(1, INTERVAL_MS_MAX);
        self.stage = Stage::WaitingUntil(now.plus_ms(interval_ms));
        Some(self)
    }

    /// Lets writers go on until a flush has ended, because no cut can be found before.
    fn await_flush(&mut self, cx: &mut Context<'_>, backlog: u64) {
        let now = cx.now.mono;
        if self.flush_backlog.is_none_or(|least| backlog < least) {
            self.flush_backlog = Some(backlog);
            self.deadline = self.deadline.max(Deadline::after(now, self.renewal_ms));
        }
        if mem::take(&mut self.has_paused) {
            announce(cx, self.cut_id(cx), &CutNotice::Resume);
        }
        let interval_ms = (now.ms_since(self.began) / 8).clamp(1, FLUSH_INTERVAL_MS_MAX);
        self.stage = Stage::WaitingUntil(now.plus_ms(interval_ms));
    }

    /// Sends each replica a count, which it answers when it knows the fate of its vote or lock.
    fn settle(&mut self, cx: &mut Context<'_>, in_doubt: &[(NodeId, PartitionId)]) {
        let (call, bucket) = (self.cut_id(cx), self.buckets[0]);
        for &(node, partition) in in_doubt {
            let (open, asked) = self.settling.entry(node).or_default();
            if asked.insert(partition) {
                *open += 1;
                cx.send(Seq(0), node, Message::Count { call, partition, bucket }.settled_if(true));
            }
        }
    }

    fn succeed(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        snapshot: CallId,
        mut sources: Vec<Sources>,
        collected: Arc<Collected>,
    ) -> Next<Self> {
        let id = self.cut_id(cx);
        let (is_for_transaction, since) = if let Purpose::Transaction { since } = self.purpose {
            (true, since)
        } else {
            (false, self.began)
        };
        if let Purpose::Release(held) = self.purpose {
            announce(cx, held, &CutNotice::Resume);
            return cx.finish(self.origin, Reply::Snapshot(0));
        } else if let Purpose::Confirm(_, confirmed) = self.purpose {
            announce(cx, confirmed, &CutNotice::Resume);
        } else if matches!(self.purpose, Purpose::Hold) {
            self.pause(cx);
            self.drain(cx);
            let number = cx.random.random();
            cx.cuts.hold(HeldCut { number, id, buckets: self.buckets, collected });
            return cx.finish(self.origin, Reply::Snapshot(number));
        }
        if matches!(self.purpose, Purpose::Count { has_own_slots: true }) {
            sources.retain(|source| is_first_reachable(cx.view, source.partition));
        }
        let keys = sources.iter().map(|source| source.keys).sum();
        if is_for_transaction && !sources.is_empty() {
            // From now on, writes to other buckets do no harm.
            self.collects = 0;
            self.pause(cx);
        } else if self.has_paused {
            announce(cx, id, &CutNotice::Resume);
        }
        if !self.has_snapshots() && !is_for_transaction {
            return cx.finish(self.origin, Reply::Count(keys));
        }
        let stored = sources.iter().filter(|source| is_for_transaction && source.stored != 0);
        let written = stored.map(|Sources { partition, stored, events, .. }| {
            let buckets = self.buckets.iter().enumerate();
            let buckets = buckets.filter(|&(index, _)| stored & bucket_bit(index) != 0);
            (*partition, buckets.map(|(_, &bucket)| bucket).collect(), events.clone())
        });
        let written = written.collect();
        let sources = sources.into_iter().map(|it| (it.partition.0.into(), it.nodes)).collect();
        let (buckets, collected) = (self.buckets, is_for_transaction.then_some(collected));
        let cut = Arc::new(Cut { id, since, snapshot, buckets, keys, written, sources, collected });
        let Purpose::List(mut request) = self.purpose else {
            let cursor = cx.cuts.keep(cut, Token(0), cx.now.mono);
            return cx.finish(self.origin, Reply::Count(cursor.0));
        };
        request.left_ms = self.deadline.left_ms(cx.now.mono);
        if let Err(fault) = ScanOp::begin_at_cut(cx, self.origin, *request, cut) {
            cx.fail(self.origin, fault);
        }
        None
    }

    fn fail(self: Box<Self>, cx: &mut Context<'_>, fault: Fault) -> Next<Self> {
        if self.has_paused || self.has_snapshots() {
            announce(cx, self.cut_id(cx), &CutNotice::Close);
        }
        let fault = match self.purpose {
            Purpose::Confirm(..) => Fault::KeyInUse,
            Purpose::Release(held) => {
                announce(cx, held, &CutNotice::Resume);
                let overtaken = || unavailable(String::from("a write has overtaken the backup"));
                if fault == Fault::KeyInUse { overtaken() } else { fault }
            }
            Purpose::Count { .. }
            | Purpose::List(_)
            | Purpose::Transaction { .. }
            | Purpose::Hold => fault,
        };
        cx.abort(self.origin, fault)
    }

    fn timeout(&self, cx: &Context<'_>) -> Fault {
        let Some((obstacle, partition)) = self.obstacle else { return Fault::TimedOut };
        let names = cx.view.replicas(partition).iter().map(|&node| cx.view.name(node));
        let replicas = names.collect::<Vec<_>>().join(", ");
        let problem = match obstacle {
            _ if self.flush_backlog.is_some() => "have yet to finish a flush",
            Obstacle::Changed => "kept changing",
            Obstacle::Expiring => "have yet to examine or delete their expired keys",
            Obstacle::InDoubt => "wait for an unfinished transaction",
            Obstacle::Different => "have not caught up with each other",
            Obstacle::NoMajority => "are silent, starting or rebuilding",
        };
        let problem = format!("replicas of partition {} ({replicas}) {problem}", partition.0);
        let is_backup = matches!(self.purpose, Purpose::Hold | Purpose::Release(_));
        if is_backup { unavailable(problem) } else { refusal(problem) }
    }
}

/// The fault of a command that has found no instant to act at.
pub(crate) fn refusal(problem: String) -> Fault {
    let detail = problem
        + "; nothing was applied; retry, or give up the single instant with `KV.CONSISTENCY LEVEL \
           quorum`";
    unavailable(detail)
}

fn unavailable(detail: String) -> Fault {
    Fault::Unavailable { needed: 1, answered: 0, detail }
}
