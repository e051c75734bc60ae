//! Read before write: the coordinator of a write merges other replicas' versions of the key first.
//!
//! `EXPIRE` and a `DELETE` without a context act on the current value. They read at their
//! consistency level and are refused if that read fails. Otherwise a value that was replaced
//! elsewhere would return with a new expiry, and one that has not arrived here would outlive its
//! deletion. A deletion needs only the dots, so it reads no values. Other requests for the key wait
//! at this shard meanwhile.
//!
//! A plain write that has a TTL, keeps one, or returns the previous value reads from a majority,
//! whatever its level. A value that it missed would stay as a losing sibling and reappear when the
//! new value expires. This read is best effort: without a majority the write goes ahead, so it is
//! as available as any other. It makes no other request wait, so a hot key keeps its group commit.
//!
//! Any other plain write makes that read only if its timestamp might lose against an acknowledged
//! write: its leader is unsure of its clock (`clock.rs`), or it was forwarded and has come late.

use super::{Led, parts};
use crate::api::{Cause, Expiry, Fault, Level, Op, Request, RequestId, WriteContext};
use crate::causality::{Object, merge};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::PRE_READ_PATIENCE_MS;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::coordinator::{KeyPlacement, needed, rest_ms};
use crate::shard::dedup::late_writes::{LATE_MS, delayed_since};
use crate::shard::dispatch::parked::{Queue, Waiting};
use crate::shard::message::{Message, ReplicaItem};
use crate::shard::{Origin, Seq, Shard, StepContext, Table};
use crate::time::{Mono, Now};

/// The queries that a write's leader has already made to other replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::shard) enum Asked {
    /// None yet.
    Nothing,
    /// A pre-read, which no majority answered.
    InVain,
    /// Whether one of them has already applied the write.
    Whether,
    /// The same, plus their merged object for the key.
    What(Object),
}

/// A write that is waiting for its read from other replicas.
#[derive(Debug)]
pub(in crate::shard) struct Learning {
    request: Box<Request>,
    /// Milliseconds between the deadline of the read and that of the write.
    spare_ms: u32,
}

/// A write that has queried other replicas and is waiting for its local record.
#[derive(Clone, Debug)]
pub(in crate::shard) struct PreRead {
    pub(in crate::shard) origin: Origin,
    pub(in crate::shard) request: Box<Request>,
    place: KeyPlacement,
    asked: Asked,
}

impl PreRead {
    /// Resumes the write once its record is in memory.
    pub(in crate::shard) fn go_on<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) {
        let Self { origin, request, place, asked } = self;
        shard.lead_again(step, (origin, place), request, asked);
    }
}

/// Whether the pre-read of a write is best effort.
fn is_best_effort(request: &Request) -> bool {
    matches!(request.op, Op::Put { .. })
}

impl Shard {
    /// Whether a write depends on versions of its key that only other replicas may hold.
    pub(in crate::shard) fn must_learn(
        &self,
        now: Now,
        request: &Request,
        place: &KeyPlacement,
        keeps_losers: bool,
    ) -> Result<bool, Fault> {
        let replica_set = &place.replica_set;
        if let Op::Put { key, expiry, .. } = &request.op {
            let expires = *expiry != Expiry::Never && !planted(Bug::OverwrittenReturns);
            let majority = Level::Quorum.required(replica_set.len());
            let may_lose = (self.doubts_timestamp(key, now)
                || delayed_since(now.unix_ms, request).is_some() && self.orders_writes(key))
                && needed("w", request.w, request, replica_set)? >= majority;
            return Ok((expires || request.previous || may_lose)
                && !keeps_losers
                && majority > 1
                && self.check_reach(replica_set, majority).is_ok());
        }
        let is_deletion = matches!(request.op, Op::Delete { context: WriteContext::Known, .. });
        let asks_others = is_deletion && needed("r", request.r, request, replica_set)? > 1;
        let is_planted = planted(Bug::DeletedUnheard);
        Ok(matches!(request.op, Op::Expire { .. }) || asks_others && !is_planted)
    }

    /// Starts the read that precedes a write.
    pub(in crate::shard) fn begin_learning<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        place: KeyPlacement,
        request: &Request,
    ) -> Result<Led, Fault> {
        let mut learning = Learning { request: Box::new(request.clone()), spare_ms: 0 };
        if is_best_effort(request) {
            let left_ms = self.pre_read_ms(request, &place)?;
            learning.spare_ms = request.left_ms - left_ms;
            let get = Request::new(Op::Get { key: parts(&request.op).0.clone() });
            let get = Request { level: Level::Quorum, left_ms, ..get };
            return self.read(step, origin, place, &get, Some(learning)).map(|()| Led::Asking);
        }
        let token = learning.token();
        self.hold_behind(origin, token);
        let asked = self.read(step, origin, place, request, Some(learning));
        if asked.is_err() {
            self.go_on_behind(origin, token);
        }
        asked.map(|()| Led::Asking)
    }

    /// Reads a key for the batch at `origin`, and merges the result into this node's replica.
    pub(in crate::shard) fn catch_up_for_batch<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        origin: Origin,
        get: &Request,
    ) -> Result<(), Fault> {
        let place = self.place(get.op.key().expect("it is about a key"))?;
        let learning = Learning { request: Box::new(get.clone()), spare_ms: 0 };
        self.read(step, origin, place, get, Some(learning))
    }

    /// How long a best-effort pre-read waits for a majority. A write that cannot be acknowledged
    /// without one gains nothing by giving up early.
    fn pre_read_ms(&self, request: &Request, place: &KeyPlacement) -> Result<u32, Fault> {
        let replica_set = &place.replica_set;
        let majority = Level::Quorum.required(replica_set.len());
        let is_sloppy = request.level == Level::Sloppy && self.has_fallbacks(replica_set);
        if !is_sloppy && needed("w", request.w, request, replica_set)? >= majority {
            return Ok(request.left_ms);
        }
        Ok(request.left_ms.div_ceil(2).min(PRE_READ_PATIENCE_MS))
    }

    /// The request's token, if it must queue behind a pending write to the same key.
    pub(in crate::shard) fn comes_behind(&self, request: &Request) -> Option<Token> {
        let token = request.op.key()?.token;
        self.queues.behind.blocks(token).then_some(token)
    }

    /// Queues client requests for this key until the other replicas have answered.
    pub(in crate::shard) fn hold_behind(&mut self, origin: Origin, token: Token) {
        if matches!(origin, Origin::Client(_)) && !self.queues.behind.blocks(token) {
            self.queues.behind.hold(token);
        }
    }

    /// Releases the requests queued behind a write, whatever its outcome.
    pub(in crate::shard) fn go_on_behind(&mut self, origin: Origin, token: Token) {
        if matches!(origin, Origin::Client(_)) && self.queues.behind.release(token) {
            self.queues.freed.push_back((token, Queue::PreRead));
        }
    }

    /// Resumes a write after the other replicas have answered, or after a later wait for its
    /// record.
    pub(in crate::shard) fn lead_again<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        (origin, place): (Origin, KeyPlacement),
        mut request: Box<Request>,
        asked: Asked,
    ) {
        let token = request.op.key().expect("it is about a key").token;
        // The ring may have changed while the write waited.
        let replica_set = self.replica_set(place.partition).unwrap_or(place.replica_set);
        let place = KeyPlacement { replica_set, ..place };
        let holds_key = !is_best_effort(&request) || asked == Asked::Whether;
        let led = if request.left_ms == 0 {
            // The client has timed out and may have retried at another replica.
            Err(Fault::TimedOut)
        } else {
            self.lead(step, origin, place, &mut request, asked.clone())
        };
        if holds_key && !matches!(led, Ok(Led::Asking)) {
            self.go_on_behind(origin, token);
        }
        match led {
            Ok(Led::Done | Led::Asking) => {}
            Ok(Led::Blocked) => {
                // A longer wait would make the other replicas' answers stale.
                request.left_ms = request.left_ms.min(LATE_MS);
                let pre_read = PreRead { origin, request, place, asked };
                self.park(step, token, Waiting::PreRead(pre_read));
            }
            Err(fault) => self.fail_or_pass_on(step, (origin, place), request, fault),
        }
    }

    /// Merges the local object with the one found on other replicas. Returns the result and the put
    /// that it depends on.
    pub(in crate::shard) fn with_learned<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        partition: PartitionId,
        (key, is_deletion): (&Key, bool),
        (stored, held_since): (Object, Seq),
        found: Object,
    ) -> (Object, Seq) {
        if is_deletion {
            // Everything is about to be deleted, so store nothing; the disk may be full.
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
    /// The token of the write's key.
    pub(in crate::shard) fn token(&self) -> Token {
        self.request.op.key().expect("it is about a key").token
    }

    /// The write's request id, which other replicas may already know.
    pub(in crate::shard) fn id(&self) -> Option<RequestId> {
        self.request.request_id
    }

    /// Whether the write is a delete, which needs every replica's context even if their siblings
    /// agree.
    pub(in crate::shard) fn is_deletion(&self) -> bool {
        matches!(self.request.op, Op::Delete { .. })
    }

    /// Whether the write needs only dots, not values.
    pub(in crate::shard) fn needs_no_value(&self) -> bool {
        self.is_deletion() && !self.request.previous
    }

    /// Resumes the write with the object that a quorum returned.
    pub(in crate::shard) fn on_found<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        waiting: (Origin, KeyPlacement),
        deadline: Mono,
        found: Object,
    ) {
        if self.is_for_batch() {
            return self.tell_batch(shard, step, waiting, Some(found));
        }
        let request = self.resume(step.now.mono, deadline);
        shard.lead_again(step, waiting, request, Asked::What(found));
    }

    /// Too few replicas answered, for this reason.
    pub(in crate::shard) fn on_failed<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        (origin, place): (Origin, KeyPlacement),
        deadline: Mono,
        fault: Fault,
    ) {
        if self.is_for_batch() {
            return self.tell_batch(shard, step, (origin, place), None);
        }
        let token = self.token();
        let request = self.resume(step.now.mono, deadline);
        if !is_best_effort(&request) {
            shard.fail(step, origin, fault);
            shard.go_on_behind(origin, token);
        } else if request.left_ms == 0 {
            shard.fail(step, origin, fault);
        } else {
            sometimes!("a write went ahead after its pre-read found no majority");
            shard.lead_again(step, (origin, place), request, Asked::InVain);
        }
    }

    /// Handles a write that another replica has already applied. Applying it again would remove
    /// later writes.
    pub(in crate::shard) fn on_done<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        (origin, place): (Origin, KeyPlacement),
        deadline: Mono,
    ) {
        if self.is_for_batch() {
            return self.tell_batch(shard, step, (origin, place), None);
        }
        let token = self.token();
        let request = self.resume(step.now.mono, deadline);
        let holds_key = !is_best_effort(&request);
        shard.leave_to_others(step, (origin, place), request);
        if holds_key {
            shard.go_on_behind(origin, token);
        }
    }

    fn is_for_batch(&self) -> bool {
        matches!(self.request.op, Op::Get { .. })
    }

    /// Acknowledges the read to its batch, once this node's replica has merged what was `found`.
    fn tell_batch<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        (origin, place): (Origin, KeyPlacement),
        found: Option<Object>,
    ) {
        let (Origin::Peer { call, .. }, Op::Get { key }) = (origin, self.request.op) else {
            unreachable!("a batch reads on behalf of its own operation");
        };
        let message = match found {
            None => Message::ReplicateAck { call, refusal: None },
            Some(object) => Message::Replicate {
                call,
                partition: place.partition,
                left_ms: self.request.left_ms,
                items: vec![ReplicaItem { key, object, dots: Vec::new(), stamp: None }],
                repair: false,
                cause: Cause::ReadRepair,
            },
        };
        shard.send_home(step, Seq(0), message);
    }

    /// The write with the time that it has left, after a read with this `deadline`.
    fn resume(self, now: Mono, deadline: Mono) -> Box<Request> {
        let mut request = self.request;
        request.left_ms = rest_ms(now, deadline.plus_ms(u64::from(self.spare_ms)));
        request
    }
}
