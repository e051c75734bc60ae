//! The table of a shard's in-flight operations and their timers.
//!
//! An operation is a state machine that waits for responses and for its timer. Each feature defines
//! its own, and the table knows them only by the trait [`Operation`].
//!
//! A call id holds a 40-bit operation number and a 16-bit request index, so responses are routed
//! without a separate lookup table. Operation numbers start at a random value, so a response meant
//! for an earlier process matches nothing.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use super::context::Context;
use crate::causality::NodeId;
use crate::shard::protocol::{CallId, Message, ShardId, Ticket};
use crate::time::Mono;

/// A request or a background job that waits for other shards.
pub(crate) trait Operation: Any + Debug + Send {
    /// The state of the operation's feature, which the router passes with each event; `()` if none
    /// is needed.
    type Owner: Any;

    /// The time of the next [`Event::Timer`].
    fn wake(&self) -> Mono;

    /// The ticket of a client that may wait here for as long as it likes. There can be one for each
    /// connection, so [`Operations::iter`] leaves these operations out.
    fn patient_client(&self) -> Option<Ticket> {
        None
    }

    /// Handles an event. A response of the wrong type comes from a faulty peer, and is ignored.
    fn step(
        self: Box<Self>,
        cx: &mut Context<'_>,
        owner: &mut Self::Owner,
        event: Event,
    ) -> Next<Self>;
}

/// An operation that is to wait again. It is `None` once the operation has replied, or has entered
/// the table by itself, so each request is answered exactly once.
pub(crate) type Next<O> = Option<Box<O>>;

/// What happens to a waiting operation.
pub(crate) enum Event {
    Answer(Responder, Message),
    Timer,
    /// The set of reachable nodes may have changed.
    ViewChange,
    /// A new ring epoch has begun. No message of that epoch has been handled yet.
    RingChange,
}

/// An [`Operation`] of any type, as the router sees it.
pub(crate) trait AnyOperation: Any + Debug + Send {
    /// The type of the operation's [`Operation::Owner`].
    fn owner(&self) -> TypeId;

    /// Handles an event, and returns the operation to the table unless it has ended.
    fn resume(
        self: Box<Self>,
        cx: &mut Context<'_>,
        id: OperationId,
        owner: &mut dyn Any,
        event: Event,
    );
}

impl<O: Operation> AnyOperation for O {
    fn owner(&self) -> TypeId {
        TypeId::of::<O::Owner>()
    }

    fn resume(
        self: Box<Self>,
        cx: &mut Context<'_>,
        id: OperationId,
        owner: &mut dyn Any,
        event: Event,
    ) {
        let owner = owner.downcast_mut().expect("the router lends an operation its owner");
        let next = self.step(cx, owner, event);
        cx.wait(id, next);
    }
}

/// Identifies one in-flight operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OperationId(u64);

/// Which request of an operation a response answers, and who sent it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Responder {
    pub(crate) request_index: usize,
    pub(crate) from: NodeId,
}

const INDEX_BITS: u32 = 16;
const OPERATION_MASK: u64 = (1 << 40) - 1;

/// All in-flight operations of a shard.
#[derive(Debug)]
pub(crate) struct Operations {
    shard: ShardId,
    running: BTreeMap<OperationId, (Mono, Box<dyn AnyOperation>)>,
    /// Those that have a [patient client](Operation::patient_client), and the same by its ticket.
    patient: BTreeMap<OperationId, (Mono, Box<dyn AnyOperation>, Ticket)>,
    tickets: BTreeSet<(Ticket, OperationId)>,
    timers: BTreeSet<(Mono, OperationId)>,
    next: u64,
}

impl Responder {
    /// The responder within a range of request indexes that begins at `first`.
    pub(crate) fn counted_from(self, first: usize) -> Self {
        Self { request_index: self.request_index.wrapping_sub(first), ..self }
    }

    /// For request indexes in groups of `size`: the group, and the responder within it.
    pub(crate) fn in_group(self, size: usize) -> (usize, Self) {
        (self.request_index / size, Self { request_index: self.request_index % size, ..self })
    }
}

impl OperationId {
    /// The call id for this operation's request number `request_index`.
    pub(crate) fn call(self, shard: ShardId, request_index: u16) -> CallId {
        CallId::new(shard, self.0 << INDEX_BITS | u64::from(request_index))
    }

    /// Whether these are two different calls of one operation.
    pub(crate) fn are_sibling_calls(one: CallId, other: CallId) -> bool {
        one != other && one.0 >> INDEX_BITS == other.0 >> INDEX_BITS
    }

    /// Splits a call id into its operation and request index.
    pub(crate) fn of_call(call: CallId) -> (Self, u16) {
        let request_index = call.0 & u64::from(u16::MAX);
        let request_index = u16::try_from(request_index).expect("sixteen bits fit sixteen bits");
        (Self(call.0 >> INDEX_BITS & OPERATION_MASK), request_index)
    }
}

impl Operations {
    /// An empty table whose operation numbers begin after the random `start`.
    pub(crate) fn new(shard: ShardId, start: u64) -> Self {
        Self {
            shard,
            running: BTreeMap::new(),
            patient: BTreeMap::new(),
            tickets: BTreeSet::new(),
            timers: BTreeSet::new(),
            next: start,
        }
    }

    /// The id that was allocated last.
    pub(crate) fn last(&self) -> OperationId {
        OperationId(self.next)
    }

    /// Allocates an operation id.
    pub(crate) fn open(&mut self) -> OperationId {
        self.next = self.next.wrapping_add(1) & OPERATION_MASK;
        OperationId(self.next)
    }

    /// The call id for an operation's request number `request_index`.
    pub(crate) fn call(&self, id: OperationId, request_index: usize) -> CallId {
        let request_index =
            u16::try_from(request_index).expect("an operation asks less than 65,536 times");
        id.call(self.shard, request_index)
    }

    /// Stores an operation until a response arrives or its timer fires at `wake`.
    pub(crate) fn wait(&mut self, id: OperationId, wake: Mono, operation: Box<dyn AnyOperation>) {
        let replaced = self.running.insert(id, (wake, operation));
        assert!(replaced.is_none(), "an operation waits once");
        self.timers.insert((wake, id));
    }

    /// The same for an operation that has a patient client.
    pub(crate) fn wait_patiently(
        &mut self,
        id: OperationId,
        wake: Mono,
        operation: Box<dyn AnyOperation>,
        ticket: Ticket,
    ) {
        let replaced = self.patient.insert(id, (wake, operation, ticket));
        assert!(replaced.is_none(), "an operation waits once");
        self.tickets.insert((ticket, id));
        self.timers.insert((wake, id));
    }

    /// Removes an operation so that it can handle an event.
    pub(crate) fn take(&mut self, id: OperationId) -> Option<Box<dyn AnyOperation>> {
        let (wake, operation) = self.running.remove(&id).or_else(|| self.take_patient(id))?;
        self.timers.remove(&(wake, id));
        Some(operation)
    }

    #[inline(never)]
    fn take_patient(&mut self, id: OperationId) -> Option<(Mono, Box<dyn AnyOperation>)> {
        let (wake, operation, ticket) = self.patient.remove(&id)?;
        self.tickets.remove(&(ticket, id));
        Some((wake, operation))
    }

    /// Removes an operation whose timer is due.
    pub(crate) fn take_due(&mut self, now: Mono) -> Option<(OperationId, Box<dyn AnyOperation>)> {
        let &(wake, id) = self.timers.first()?;
        if wake > now {
            return None;
        }
        let operation = self.take(id).expect("every timer has its operation");
        Some((id, operation))
    }

    /// Whether the operation that made this call is still waiting.
    pub(crate) fn has_caller(&self, call: CallId) -> bool {
        let (id, _) = OperationId::of_call(call);
        call.shard() == self.shard
            && (self.running.contains_key(&id) || self.patient.contains_key(&id))
    }

    /// When the next timer is due.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.timers.first().map(|&(wake, _)| wake)
    }

    /// The ids of all operations, oldest first.
    pub(crate) fn ids(&self) -> Vec<OperationId> {
        let mut ids: Vec<_> = self.running.keys().chain(self.patient.keys()).copied().collect();
        ids.sort_unstable();
        ids
    }

    /// The waiting operations of one type, without those of patient clients.
    pub(crate) fn iter<O: Operation>(&self) -> impl Iterator<Item = &O> {
        self.running.values().filter_map(|(_, operation)| <dyn Any>::downcast_ref(&**operation))
    }

    /// The operations of one type that have a patient client.
    pub(crate) fn iter_patient<O: Operation>(&self) -> impl Iterator<Item = &O> {
        self.patient.values().filter_map(|(_, operation, _)| <dyn Any>::downcast_ref(&**operation))
    }

    /// Removes an operation, if it is waiting and of this type, and has no patient client.
    pub(crate) fn take_as<O: Operation>(&mut self, id: OperationId) -> Next<O> {
        <dyn Any>::downcast_ref::<O>(&*self.running.get(&id)?.1)?;
        <Box<dyn Any>>::downcast(self.take(id)?).ok()
    }

    /// Changes the operations of one type whose patient clients have these tickets, and sets their
    /// timers again.
    pub(crate) fn update<O: Operation>(
        &mut self,
        tickets: &BTreeSet<Ticket>,
        change: impl Fn(&mut O),
    ) {
        let all = |&ticket| (ticket, OperationId(0))..=(ticket, OperationId(OPERATION_MASK));
        for &(_, id) in tickets.iter().flat_map(|ticket| self.tickets.range(all(ticket))) {
            let (wake, operation, _) = self.patient.get_mut(&id).expect("it is listed");
            let Some(operation) = <dyn Any>::downcast_mut::<O>(&mut **operation) else { continue };
            change(operation);
            self.timers.remove(&(*wake, id));
            *wake = operation.wake();
            self.timers.insert((*wake, id));
        }
    }

    /// Number of operations in flight.
    pub(crate) fn len(&self) -> usize {
        self.running.len() + self.patient.len()
    }
}
