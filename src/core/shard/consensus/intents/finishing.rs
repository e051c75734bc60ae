//! One try at finishing a transaction: it asks the home once, and then resolves the partitions.
//!
//! A shard has one try for all its intents of an attempt, and that try has a bounded number of
//! steps in flight. Otherwise the retries for a large transaction would swamp a slow cluster.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::FlushingOp;
use crate::causality::Actor;
use crate::hash::{BucketId, PartitionId};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::log_requests::submit_step;
use crate::shard::calls::{Context, Event, Next, Operation, OperationId};
use crate::shard::consensus::log::REQUEST_ROUND_TRIPS;
use crate::shard::protocol::ledger::Intent;
use crate::shard::protocol::steps::{Action, AttemptId, Resolution, Step, StepReply};
use crate::shard::protocol::{Copies, Message};
use crate::time::Mono;

/// The timeout of a step, in milliseconds within one site.
const STEP_MS: u64 = 3_000;
/// The most tries that a shard begins in one check of its ledgers.
const STARTS_MAX: usize = 128;
/// The most steps that one try has in flight.
const STEPS_MAX: usize = 64;

/// The tries that are under way at a shard.
#[derive(Debug, Default)]
pub(super) struct Tries {
    running: BTreeMap<(AttemptId, Leftover), OperationId>,
    starts: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Leftover {
    Intent,
    /// A placeholder checks and writes nothing, so its home need not be asked.
    Placeholder,
    /// The intent of a flush that has committed, and whose old keys are yet to be deleted.
    Flush,
    Decision,
}

/// Whether and when a partition became part of a try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Added {
    Now,
    Before,
    NoRoom,
}

#[derive(Debug)]
struct Finishing {
    operation: OperationId,
    id: AttemptId,
    home: PartitionId,
    leftover: Leftover,
    /// `None` until the home has answered.
    resolution: Option<Resolution>,
    /// The partitions that have yet to answer, and those of them that were not sent their step.
    unresolved: BTreeSet<PartitionId>,
    /// Each with the buckets of a committed flush.
    backlog: VecDeque<(PartitionId, Vec<BucketId>)>,
    has_failed: bool,
}

impl Tries {
    /// Begins a check of the ledgers.
    pub(super) fn forget_ended(&mut self, cx: &Context<'_>) {
        self.running.retain(|_, id| cx.operations.has_caller(cx.operations.call(*id, 0)));
        self.starts = 0;
    }

    /// Sets out to finish an intent in a partition, or else its decision.
    pub(super) fn add(
        &mut self,
        cx: &mut Context<'_>,
        id: AttemptId,
        partition: PartitionId,
        intent: Option<&Intent>,
    ) -> Added {
        let key = (id, Leftover::of(intent));
        let running = self.running.get(&key).and_then(|&id| cx.operations.take_as::<Finishing>(id));
        let mut finishing = match running {
            Some(finishing) => finishing,
            None if self.starts == STARTS_MAX => return Added::NoRoom,
            None => {
                self.starts += 1;
                Box::new(Finishing::begin(cx, id, partition, intent))
            }
        };
        let flush = intent.and_then(Intent::committed_flush);
        let buckets = flush.map(|flush| flush.buckets.clone()).unwrap_or_default();
        let is_new = intent.is_some() && finishing.enqueue(partition, buckets);
        self.running.insert(key, finishing.operation);
        cx.start(finishing.operation, finishing, Finishing::advance);
        if is_new { Added::Now } else { Added::Before }
    }
}

impl Leftover {
    fn of(intent: Option<&Intent>) -> Self {
        match intent {
            Some(intent) if intent.is_placeholder => Self::Placeholder,
            Some(intent) if intent.committed_flush().is_some() => Self::Flush,
            Some(_) => Self::Intent,
            None => Self::Decision,
        }
    }
}

pub(super) fn distance_ms(cx: &Context<'_>) -> u64 {
    REQUEST_ROUND_TRIPS * cx.latency.round_trips.longest_ms()
}

pub(super) fn step_timeout_ms(cx: &Context<'_>) -> u32 {
    u32::try_from(STEP_MS + distance_ms(cx)).expect("round trips are bounded")
}

impl Finishing {
    fn begin(
        cx: &mut Context<'_>,
        id: AttemptId,
        partition: PartitionId,
        intent: Option<&Intent>,
    ) -> Self {
        let leftover = Leftover::of(intent);
        let resolution = match leftover {
            Leftover::Flush => Some(Resolution::Commit),
            Leftover::Placeholder => Some(Resolution::Abort),
            Leftover::Intent if planted(Bug::IntentTimesOut) => Some(Resolution::Abort),
            Leftover::Intent | Leftover::Decision => None,
        };
        let this = Self {
            operation: cx.operations.open(),
            id,
            home: intent.map_or(partition, |intent| intent.home.partition),
            leftover,
            resolution,
            unresolved: BTreeSet::new(),
            backlog: VecDeque::new(),
            has_failed: false,
        };
        if resolution.is_none() {
            let log = intent.map_or(Actor::default(), |intent| intent.home.log);
            this.send(cx, this.home, Action::Decide { log });
        }
        this
    }

    fn enqueue(&mut self, partition: PartitionId, buckets: Vec<BucketId>) -> bool {
        let is_new = self.unresolved.insert(partition);
        self.backlog.extend(is_new.then_some((partition, buckets)));
        is_new
    }

    fn send(&self, cx: &mut Context<'_>, partition: PartitionId, action: Action) {
        let left_ms = step_timeout_ms(cx);
        let origin = cx.origin_of(self.operation, partition.0.into());
        submit_step(cx, origin, partition, left_ms, Step::new(self.id, action), Copies::Any(1));
    }

    /// Sends the steps for which there is room, and ends the try once all are answered.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        let Some(resolution) = self.resolution else { return Some(self) };
        while self.unresolved.len() < self.backlog.len() + STEPS_MAX
            && let Some((partition, buckets)) = self.backlog.pop_front()
        {
            // Another replica may have resolved the intent meanwhile.
            let owned = cx.partitions.owned(partition);
            let is_locked =
                owned.is_some_and(|owned| owned.locks.is_unread || owned.locks.stores(self.id));
            if is_locked && self.leftover == Leftover::Flush {
                let origin = cx.origin_of(self.operation, partition.0.into());
                FlushingOp::begin(cx, origin, self.id, (partition, buckets));
            } else if is_locked || self.leftover == Leftover::Decision {
                self.send(cx, partition, Action::Resolve(resolution));
            } else {
                self.unresolved.remove(&partition);
            }
        }
        if !self.unresolved.is_empty() {
            return Some(self);
        }
        if self.leftover == Leftover::Decision && !self.has_failed {
            self.send(cx, self.home, Action::Forget);
        }
        None
    }

    /// Takes the home's answer. Returns `None` if there is nothing to do.
    fn on_decided(&mut self, reply: StepReply) -> Option<Resolution> {
        let StepReply::Decided(resolution, others) = reply else { return None };
        let is_commit = resolution == Resolution::Commit;
        if self.leftover == Leftover::Decision {
            for partition in others {
                self.enqueue(partition, Vec::new());
            }
            return is_commit.then_some(resolution);
        }
        sometimes!("a replica applied an intent for its coordinator", is_commit);
        sometimes!("a replica aborted a transaction across partitions", !is_commit);
        Some(resolution)
    }
}

impl Operation for Finishing {
    type Owner = ();

    fn wake(&self) -> Mono {
        // The log's client answers every step by its deadline.
        Mono(u64::MAX)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        let Event::Answer(by, Message::ForwardReply { reply, .. }) = event else {
            return Some(self);
        };
        let reply = StepReply::from_reply(*reply).ok();
        if self.resolution.is_none() {
            self.resolution = Some(self.on_decided(reply?)?);
        } else {
            self.has_failed |= !matches!(reply, Some(StepReply::Done(_)));
            self.unresolved.remove(&PartitionId(u16::try_from(by.request_index).ok()?));
        }
        self.advance(cx)
    }
}
