//! The transaction of a flush. It has no keys: each intent names the writes that its partition had
//! at a cut (`protocol/ledger.rs`).
//!
//! Once all intents are stored, it confirms that the cut still holds. That is the instant of the
//! flush, because from then on a read of an old key waits for the outcome, and any write comes
//! later. It then commits as other transactions do, and has the old keys deleted.

use std::sync::Arc;

use bytes::Bytes;

use super::commit::must_be_applied;
use super::rounds::Rounds;
use crate::api::{Fault, Outcome, Reply, Request};
use crate::causality::Actor;
use crate::hash::{BucketId, PartitionId};
use crate::planted::{Bug, planted};
use crate::shard::calls::cuts::Cut;
use crate::shard::calls::{Context, Event, Next, Operation};
use crate::shard::consensus::FlushingOp;
use crate::shard::protocol::cut::CutNotice;
use crate::shard::protocol::ledger::FlushIntent;
use crate::shard::protocol::steps::{
    Action, Home, Part, Permit, Resolution, Step, StepReply, Wanted,
};
use crate::shard::protocol::{Message, Origin};
use crate::shard::replication::cut::{self, CutOp};
use crate::time::Mono;

/// The partitions whose old keys are deleted at a time.
const PARTITIONS_MAX: usize = 32;

/// Answers with the number of keys that it has deleted itself, or with `KeyInUse` if it needs
/// another cut.
#[derive(Debug)]
pub(crate) struct FlushTransaction {
    origin: Origin,
    rounds: Rounds,
    cut: Arc<Cut>,
    /// The intents whose old keys are not being deleted yet. The first is at the home.
    intents: Vec<(PartitionId, FlushIntent)>,
    home: Home,
    phase: Phase,
    fault: Option<Fault>,
    deleted: u64,
}

/// The round that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The home gives out a permit.
    Opening,
    Preparing,
    Confirming,
    Deciding,
    Resolving,
    Deleting,
}

impl FlushTransaction {
    /// There is at least one intent. The transaction ends the pause of the cut.
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        cut: Arc<Cut>,
        intents: Vec<(PartitionId, FlushIntent)>,
    ) {
        let time = cx.timestamp();
        let mut this = Box::new(Self {
            origin,
            rounds: Rounds::new(cx, time, request),
            cut,
            home: Home { partition: intents[0].0, log: Actor::default() },
            intents,
            phase: Phase::Opening,
            fault: None,
            deleted: 0,
        });
        this.rounds.allow_for(this.intents.len(), 0, 0);
        let open = Action::Read { wanted: Wanted::Nothing, is_read_only: false };
        this.ask(cx, this.home.partition, open);
        cx.wait(this.rounds.operation, Some(this));
    }

    fn ask(&mut self, cx: &mut Context<'_>, partition: PartitionId, action: Action) {
        self.rounds.ask(cx, partition, Step::new(self.rounds.attempt, action));
    }

    fn on_reply(&mut self, partition: PartitionId, reply: Reply) -> Result<(), Fault> {
        // That is how a cut is confirmed, too.
        if let Reply::Count(keys) = reply {
            self.deleted += if self.phase == Phase::Deleting { keys } else { 0 };
            return Ok(());
        }
        let reply = StepReply::from_reply(reply)?;
        if let StepReply::Fetched(fetched) = &reply {
            self.rounds.set_permit(partition, fetched.permit);
            self.home.log = fetched.log;
        } else if !matches!(reply, StepReply::Done(_)) {
            return Err(Fault::KeyInUse);
        }
        Ok(())
    }

    /// Begins the next round, once the last one has ended.
    fn advance(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        if self.phase == Phase::Deleting && self.fault.is_none() && self.delete_next(cx)
            || self.rounds.is_waiting()
        {
            return Some(self);
        }
        if let Some(fault) = self.fault.take() {
            return self.fail(cx, fault);
        }
        let home = self.home.partition;
        let others: Vec<_> = self.intents.iter().skip(1).map(|&(other, _)| other).collect();
        self.phase = match self.phase {
            Phase::Opening => self.prepare(cx),
            Phase::Preparing if !planted(Bug::FlushNotConfirmed) => {
                let origin = self.rounds.await_other(cx, home);
                CutOp::confirm(cx, origin, &self.cut, self.rounds.attempt.age, 0);
                Phase::Confirming
            }
            Phase::Preparing | Phase::Confirming => {
                let (permit, result) = (self.rounds.permit(home), Bytes::new());
                self.ask(cx, home, Action::Commit { permit, part: None, others, result });
                Phase::Deciding
            }
            Phase::Deciding => {
                self.rounds.restart_clock(cx);
                for other in others {
                    self.ask(cx, other, Action::Resolve(Resolution::Commit));
                }
                Phase::Resolving
            }
            Phase::Resolving => {
                self.rounds.tell(cx, home, Action::Forget);
                // Scans wait for a partition, and go through them in this order.
                self.intents.reverse();
                self.phase = Phase::Deleting;
                (1..PARTITIONS_MAX).for_each(|_| _ = self.delete_next(cx));
                Phase::Deleting
            }
            Phase::Deleting => return cx.finish(self.origin, Reply::Count(self.deleted)),
        };
        self.advance(cx)
    }

    fn prepare(&mut self, cx: &mut Context<'_>) -> Phase {
        let home = self.home;
        for (partition, intent) in self.intents.clone() {
            let is_home = partition == home.partition;
            let permit = if is_home { self.rounds.permit(partition) } else { Permit::UNREAD };
            let part = Part { flush: Some(Box::new(intent)), ..Part::default() };
            self.ask(cx, partition, Action::Prepare { permit, home, part });
        }
        Phase::Preparing
    }

    /// Returns whether a partition was left.
    fn delete_next(&mut self, cx: &mut Context<'_>) -> bool {
        let Some((partition, intent)) = self.intents.pop() else { return false };
        let origin = self.rounds.await_other(cx, partition);
        FlushingOp::begin(cx, origin, self.rounds.attempt, (partition, intent.buckets));
        true
    }

    /// After the decision, the replicas finish what is left.
    fn fail(mut self: Box<Self>, cx: &mut Context<'_>, fault: Fault) -> Next<Self> {
        let detail = match self.phase {
            // A conflict may be the answer to a second copy of a commit that is forgotten.
            Phase::Deciding if fault.outcome() != Outcome::Refused || fault == Fault::KeyInUse => {
                "the partition that decides the flush did not confirm it"
            }
            Phase::Resolving | Phase::Deleting => {
                let is_urgent = |&it: &BucketId| must_be_applied(cx, it, &self.rounds);
                if !self.cut.buckets.iter().any(is_urgent) {
                    return cx.finish(self.origin, Reply::Count(self.deleted));
                }
                "the flush is committed, but a partition has not deleted its keys in time"
            }
            Phase::Opening | Phase::Preparing | Phase::Confirming | Phase::Deciding => {
                self.rounds.release(cx, |_| true);
                cut::announce(cx, self.cut.id, &CutNotice::Close);
                return cx.abort(self.origin, super::driver::as_refusal(fault));
            }
        };
        let (request_id, detail) = (cx.new_request_id(), detail.to_owned());
        cx.abort(self.origin, Fault::OutcomeUnknown { request_id, detail })
    }
}

impl Operation for FlushTransaction {
    type Owner = ();

    /// Each round is answered by its deadline.
    fn wake(&self) -> Mono {
        Mono(u64::MAX)
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        if let Event::Answer(by, Message::ForwardReply { reply, .. }) = event
            && cx.view.is_me(by.from)
            && let Some(partition) = self.rounds.on_answer(by.request_index, cx.now.mono)
        {
            let fault = self.on_reply(partition, *reply).err();
            self.fault = self.fault.take().or(fault);
            if self.fault.is_none() && matches!(self.phase, Phase::Opening | Phase::Preparing) {
                cut::extend_pause(cx, &self.cut);
            }
            self.rounds.send_backlog(cx, self.fault.is_some());
            return self.advance(cx);
        }
        Some(self)
    }
}
