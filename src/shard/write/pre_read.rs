//! What a leader asks others before it writes a key, where its own word is not enough.
//!
//! EXPIRE and its like, and a DELETE without a context, are about the value that is there. Their
//! leader first asks as many members as a read of the level would, and takes in what it had missed:
//! else a value that was replaced or deleted elsewhere would come back with its new end, and one
//! that has not come here yet would outlive its deletion. A deletion needs to hear of events only,
//! so no value is read for it.
//!
//! What clients ask of the same key here meanwhile waits, so it comes after.

use super::Led;
use crate::api::{Fault, Op, Request, RequestId, WriteContext};
use crate::causality::{Object, merge};
use crate::hash::{Key, PartitionId, Token};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::coordinator::{KeyPlacement, needed, rest_ms};
use crate::shard::dedup::late_writes::LATE_MS;
use crate::shard::dispatch::parked::{Queue, Waiting};
use crate::shard::message::ReplicaItem;
use crate::shard::{Origin, ReplicaSet, Seq, Shard, StepContext, Table};
use crate::time::Mono;

/// What the leader of a write has asked others of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::shard) enum Asked {
    /// Nothing yet.
    Nothing,
    /// Whether one of them has led it.
    Whether,
    /// That, and what they hold of its key.
    What(Object),
}

/// A write whose leader asks others first.
#[derive(Debug)]
pub(in crate::shard) struct Learning {
    request: Box<Request>,
}

/// A write whose leader has asked others, and waits for its own record.
#[derive(Clone, Debug)]
pub(in crate::shard) struct PreRead {
    pub(in crate::shard) origin: Origin,
    pub(in crate::shard) request: Box<Request>,
    place: KeyPlacement,
    asked: Asked,
}

impl PreRead {
    /// Its record is in memory.
    pub(in crate::shard) fn go_on<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) {
        let Self { origin, request, place, asked } = self;
        shard.lead_again(step, (origin, place), request, asked);
    }
}

/// Whether a write is about what its key holds, of which others may know more than its leader.
pub(in crate::shard) fn must_learn(
    request: &Request,
    replica_set: &ReplicaSet,
) -> Result<bool, Fault> {
    let is_deletion = matches!(request.op, Op::Delete { context: WriteContext::Known, .. });
    let asks_others = is_deletion && needed("r", request.r, request, replica_set)? > 1;
    let is_planted = planted(Bug::DeletedUnheard);
    Ok(matches!(request.op, Op::Expire { .. }) || asks_others && !is_planted)
}

impl Shard {
    /// Reads the key of a write before it is led.
    pub(in crate::shard) fn begin_learning<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        place: KeyPlacement,
        request: &Request,
    ) -> Result<Led, Fault> {
        let learning = Learning { request: Box::new(request.clone()) };
        let token = learning.token();
        self.hold_behind(origin, token);
        let asked = self.read(step, origin, place, request, Some(learning));
        if asked.is_err() {
            self.go_on_behind(origin, token);
        }
        asked.map(|()| Led::Asking)
    }

    /// The token of a request that has to wait for another one of its key.
    pub(in crate::shard) fn comes_behind(&self, request: &Request) -> Option<Token> {
        let token = request.op.key()?.token;
        self.queues.behind.blocks(token).then_some(token)
    }

    /// What clients ask of this key waits until others have answered.
    pub(in crate::shard) fn hold_behind(&mut self, origin: Origin, token: Token) {
        if matches!(origin, Origin::Client(_)) && !self.queues.behind.blocks(token) {
            self.queues.behind.hold(token);
        }
    }

    /// Those that wait for a write of a key may go on, whatever became of it.
    pub(in crate::shard) fn go_on_behind(&mut self, origin: Origin, token: Token) {
        if matches!(origin, Origin::Client(_)) && self.queues.behind.release(token) {
            self.queues.freed.push_back((token, Queue::PreRead));
        }
    }

    /// Others have answered: the leader goes on, also after a wait for a record of its own.
    pub(in crate::shard) fn lead_again<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        (origin, place): (Origin, KeyPlacement),
        mut request: Box<Request>,
        asked: Asked,
    ) {
        let token = request.op.key().expect("it is about a key").token;
        if request.left_ms == 0 {
            // Its client has given up, and may have sent it to another member.
            self.fail(step, origin, Fault::TimedOut);
            return self.go_on_behind(origin, token);
        }
        let led = self.lead(step, origin, place, &mut request, asked.clone());
        if !matches!(led, Ok(Led::Asking)) {
            self.go_on_behind(origin, token);
        }
        match led {
            Ok(Led::Done | Led::Asking) => {}
            Ok(Led::Blocked) => {
                // After a longer wait what others have said is old.
                request.left_ms = request.left_ms.min(LATE_MS);
                let pre_read = PreRead { origin, request, place, asked };
                self.park(step, token, Waiting::PreRead(pre_read));
            }
            Err(fault) => self.fail_or_pass_on(step, (origin, place), request, fault),
        }
    }

    /// What this replica holds of a key, with what others do; and the put that this rests on.
    pub(in crate::shard) fn with_learned<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
        (key, is_deletion): (&Key, bool),
        (stored, held_since): (Object, Seq),
        found: Object,
    ) -> (Object, Seq) {
        if is_deletion {
            // All of it is about to go, so nothing is stored: the disk may be full.
            let owned = self.partitions.owned(partition).expect("a leader owns the partition");
            return (merge(&owned.filled(key.token, stored), &found), held_since);
        }
        if found.dots().eq(stored.dots()) {
            return (stored, held_since);
        }
        let item = ReplicaItem { key: key.clone(), object: found, dots: Vec::new(), stamp: None };
        match self.absorb(step.now.mono, partition, Some(stored.clone()), item) {
            Some(record) => {
                sometimes!("a leader learned of a value before it gave it another end");
                let object = record.object.clone();
                (object, self.partitions.store(step.table, [Box::new(record)].into(), None))
            }
            None => (stored, held_since),
        }
    }
}

impl Learning {
    /// The token of its key.
    pub(in crate::shard) fn token(&self) -> Token {
        self.request.op.key().expect("it is about a key").token
    }

    /// Its id, by which others may know of it.
    pub(in crate::shard) fn id(&self) -> Option<RequestId> {
        self.request.request_id
    }

    /// Whether it needs to hear of all that is gone, also where those who answer hold the same.
    pub(in crate::shard) fn is_deletion(&self) -> bool {
        matches!(self.request.op, Op::Delete { .. })
    }

    /// Whether it is enough to know which values there are.
    pub(in crate::shard) fn needs_no_value(&self) -> bool {
        self.is_deletion() && !self.request.previous
    }

    /// Enough members have said what they hold.
    pub(in crate::shard) fn on_found<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        waiting: (Origin, KeyPlacement),
        deadline: Mono,
        found: Object,
    ) {
        let mut request = self.request;
        request.left_ms = rest_ms(step.now.mono, deadline);
        shard.lead_again(step, waiting, request, Asked::What(found));
    }

    /// Another member has led it: now it would take away what came after.
    pub(in crate::shard) fn on_done<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        (origin, place): (Origin, KeyPlacement),
        deadline: Mono,
    ) {
        let (token, mut request) = (self.token(), self.request);
        request.left_ms = rest_ms(step.now.mono, deadline);
        shard.leave_to_others(step, (origin, place), request);
        shard.go_on_behind(origin, token);
    }
}
