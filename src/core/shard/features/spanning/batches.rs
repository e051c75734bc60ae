//! Finds out whether an earlier attempt of a MULTI or a batch took the plain path, as it may at a
//! weaker level. No log knows that request id, so the retry must be a plain batch too.

use crate::api::deadline::Deadline;
use crate::api::{Fault, InternalReply, Reply, RequestId};
use crate::hash::Key;
use crate::shard::calls::{CallState, Collector, Context, Event, Next, Operation};
use crate::shard::protocol::{Message, Origin, Recollection, Seq};
use crate::shard::view::{KeyPlacement, Quorum};
use crate::time::Mono;

/// Asks a majority of a key's replicas about a plain write, and replies whether any has applied it.
#[derive(Debug)]
pub(crate) struct EarlierBatchOp {
    origin: Origin,
    majority: usize,
    replicas: Collector<Recollection>,
}

impl Operation for EarlierBatchOp {
    type Owner = ();

    fn wake(&self) -> Mono {
        self.replicas.wake()
    }

    fn step(mut self: Box<Self>, cx: &mut Context<'_>, (): &mut (), event: Event) -> Next<Self> {
        match event {
            Event::Answer(by, Message::OutcomeReply { answer, .. }) => {
                self.replicas.update(by, CallState::Answered(answer));
            }
            Event::Timer => return cx.abort(self.origin, Fault::TimedOut),
            Event::Answer(..) | Event::ViewChange | Event::RingChange => {}
        }
        let is_applied = self.replicas.answers().any(|&answer| answer == Recollection::Applied);
        if !is_applied && self.replicas.answers().count() < self.majority {
            return Some(self);
        }
        cx.finish(self.origin, Reply::Internal(InternalReply::EarlierBatch { is_applied }))
    }
}

impl EarlierBatchOp {
    pub(crate) fn begin(
        cx: &mut Context<'_>,
        origin: Origin,
        id: RequestId,
        key: &Key,
        left_ms: u32,
    ) -> Result<(), Fault> {
        let KeyPlacement { partition, replica_set } = cx.view.place(key)?;
        let majority = Quorum::majority(&replica_set);
        majority.check_reachable(cx.view)?;
        let (operation, now, deny) = (cx.operations.open(), cx.now.mono, false);
        let mut replicas =
            Collector::of_all(replica_set.to_vec(), now, Deadline::after(now, left_ms));
        let ask = |call| Message::Outcome { call, partition, key: key.clone(), id, deny, left_ms };
        replicas.lose_unreachable(cx.view);
        replicas.send(cx, (operation, 0), Seq(0), ask);
        cx.wait(operation, Some(Box::new(Self { origin, majority: majority.size(), replicas })));
        Ok(())
    }
}
