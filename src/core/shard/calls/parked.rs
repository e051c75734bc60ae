//! Per-key wait queues for inputs that are blocked on a disk read or on a batch's lock.
//!
//! Keys are distinguished only by token. Inputs wait in arrival order, and later inputs for the
//! same token queue behind them, so a GET sees the SET that was sent before it. A parked input has
//! had no effect yet: it either reruns from the start or times out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;

use super::context::Context;
use crate::api::deadline::Deadline;
use crate::api::{Holding, Reply, Request};
use crate::causality::{NodeId, PartitionClock};
use crate::hash::Token;
use crate::limits::PARKED_INPUTS_MAX;
use crate::shard::protocol::{Message, Nack, Origin, Recollection, Seq, Ticket};
use crate::time::Mono;

/// An input that can be run again.
#[derive(Debug)]
pub(crate) enum Waiting {
    /// A client's request.
    Client {
        /// Identifies the request for its reply.
        ticket: Ticket,
        /// The request.
        request: Box<Request>,
    },
    /// A message from another shard, or from this one.
    Peer {
        /// The sending node.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A request with what it has read so far.
    Suspended(Box<dyn Suspended>),
    /// This shard's part of a batch, which may already hold some locks.
    Part {
        /// The batch's id within this node.
        batch: u64,
    },
}

/// A request that keeps what it has read while it waits for a key.
pub(crate) trait Suspended: Debug + Send {
    /// The time that the request had left when it was parked, in milliseconds.
    fn left_ms(&self) -> u32;

    fn resume(self: Box<Self>, cx: &mut Context<'_>, left_ms: u32);

    fn refuse(self: Box<Self>, cx: &mut Context<'_>, why: Nack);
}

/// The inputs of a shard that wait for a key.
#[derive(Debug, Default)]
pub(crate) struct WaitQueues {
    /// Inputs that wait for a cold record or for a key that a batch has locked.
    pub(crate) parked: Parked,
    /// Client requests queued behind a write that must read from other replicas first. Peer
    /// messages never wait here, because replicas read from one another.
    pub(crate) behind: Parked,
    /// Reads of keys that a tentative write hides. Merges never wait here, because the peers must
    /// be able to judge one another's writes.
    pub(crate) unaccepted: Parked,
    /// Whether such a key has been released since the logs last looked, which wait elsewhere.
    pub(crate) has_revealed: bool,
    /// Tokens released in this step, each with the queue whose inputs are to run.
    pub(crate) freed: VecDeque<(Token, Queue)>,
}

/// Names one of the [`WaitQueues`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Queue {
    /// [`WaitQueues::parked`].
    Record,
    /// [`WaitQueues::behind`].
    PreRead,
    /// [`WaitQueues::unaccepted`].
    Acceptance,
}

impl WaitQueues {
    pub(crate) fn of(&mut self, queue: Queue) -> &mut Parked {
        match queue {
            Queue::Record => &mut self.parked,
            Queue::PreRead => &mut self.behind,
            Queue::Acceptance => &mut self.unaccepted,
        }
    }

    /// Removes an input that has timed out.
    pub(crate) fn take_due(&mut self, now: Mono) -> Option<Waiting> {
        let queues = [&mut self.parked, &mut self.behind, &mut self.unaccepted];
        queues.into_iter().find_map(|queue| queue.take_due(now))
    }

    /// Notes that a reader waits for a hidden key, so that no further write hides it.
    pub(crate) fn await_acceptance(&mut self, token: Token) {
        if !self.unaccepted.is_held(token) {
            self.unaccepted.hold(token);
        }
    }

    /// Releases the readers of a key that is no longer hidden.
    #[inline]
    pub(crate) fn reveal(&mut self, token: Token) {
        if self.unaccepted.blocks(token) && self.unaccepted.release(token) {
            self.freed.push_back((token, Queue::Acceptance));
            self.has_revealed = true;
        }
    }

    pub(crate) fn unlock(&mut self, tokens: Vec<Token>) {
        for token in tokens {
            if self.parked.release(token) {
                self.freed.push_back((token, Queue::Record));
            }
        }
    }

    /// The request's token, if it must queue behind a pending write to the same key.
    pub(crate) fn blocking_write(&self, request: &Request) -> Option<Token> {
        let token = request.op.key()?.token;
        self.behind.blocks(token).then_some(token)
    }

    /// Queues client requests for this key until the other replicas have answered.
    pub(crate) fn block_clients(&mut self, origin: Origin, token: Token) {
        if matches!(origin, Origin::Client(_)) && !self.behind.blocks(token) {
            self.behind.hold(token);
        }
    }

    /// Releases the requests queued behind a write, whatever its outcome.
    pub(crate) fn unblock_clients(&mut self, origin: Origin, token: Token) {
        if matches!(origin, Origin::Client(_)) && self.behind.release(token) {
            self.freed.push_back((token, Queue::PreRead));
        }
    }
}

/// Waiting inputs, by token.
#[derive(Debug, Default)]
pub(crate) struct Parked {
    queues: BTreeMap<Token, TokenQueue>,
    deadlines: BTreeSet<(Deadline, Token, u64)>,
    next: u64,
    /// How many tokens have a disk read in progress.
    reads: usize,
    /// Since when reads have been in progress and none has finished.
    reading_since: Option<Mono>,
}

/// The wait queue of one token.
#[derive(Debug, Default)]
struct TokenQueue {
    /// A disk read is in progress.
    cold: bool,
    /// A batch has locked this token.
    held: bool,
    inputs: VecDeque<(u64, Deadline, Waiting)>,
}

impl Waiting {
    pub(crate) fn is_merge(&self) -> bool {
        matches!(self, Self::Peer { message: Message::Replicate { .. }, .. })
    }
}

impl Parked {
    /// Whether inputs for this token must queue.
    pub(crate) fn blocks(&self, token: Token) -> bool {
        !self.queues.is_empty() && self.queues.contains_key(&token)
    }

    /// Whether a disk read of this token is in progress for a request.
    pub(crate) fn is_cold(&self, token: Token) -> bool {
        self.queues.get(&token).is_some_and(|queue| queue.cold)
    }

    /// Whether a batch has locked this token.
    pub(crate) fn is_held(&self, token: Token) -> bool {
        self.queues.get(&token).is_some_and(|queue| queue.held)
    }

    /// The number of inputs that wait for this token.
    pub(crate) fn waiting_for(&self, token: Token) -> usize {
        self.queues.get(&token).map_or(0, |queue| queue.inputs.len())
    }

    /// Blocks a token until its record has been read from disk.
    pub(super) fn await_record(&mut self, token: Token) {
        let queue = self.queues.entry(token).or_default();
        self.reads += usize::from(!queue.cold);
        queue.cold = true;
    }

    /// Starts to time the reads in progress, unless they are being timed.
    pub(super) fn time_reads(&mut self, now: Mono) {
        self.reading_since = (self.reads > 0).then(|| self.reading_since.unwrap_or(now));
    }

    pub(super) fn reading_since(&self) -> Option<Mono> {
        self.reading_since
    }

    /// Locks a token until [`Parked::release`].
    pub(crate) fn hold(&mut self, token: Token) {
        let queue = self.queues.entry(token).or_default();
        assert!(!queue.held, "a key is held by one batch at a time");
        queue.held = true;
    }

    /// Parks an input under a blocked token, or returns it if too many are waiting.
    pub(crate) fn park(
        &mut self,
        token: Token,
        deadline: Deadline,
        input: Waiting,
    ) -> Result<(), Box<Waiting>> {
        if self.deadlines.len() >= PARKED_INPUTS_MAX {
            return Err(Box::new(input));
        }
        self.next += 1;
        let queue = self.queues.get_mut(&token).expect("inputs wait only for blocked tokens");
        queue.inputs.push_back((self.next, deadline, input));
        self.deadlines.insert((deadline, token, self.next));
        Ok(())
    }

    /// Records that the disk read finished. Returns whether the token's inputs can now run.
    pub(crate) fn fetched(&mut self, token: Token) -> bool {
        self.reading_since = None;
        self.queues.get_mut(&token).is_some_and(|queue| {
            self.reads -= usize::from(queue.cold);
            queue.cold = false;
            !queue.held
        })
    }

    /// Unlocks a token. Returns whether its inputs can now run.
    pub(crate) fn release(&mut self, token: Token) -> bool {
        self.queues.get_mut(&token).is_some_and(|queue| {
            queue.held = false;
            !queue.cold
        })
    }

    /// Removes and returns all inputs waiting for a token, and unblocks it.
    pub(crate) fn take(&mut self, token: Token) -> VecDeque<(u64, Deadline, Waiting)> {
        let TokenQueue { inputs, cold, .. } = self.queues.remove(&token).unwrap_or_default();
        self.reads -= usize::from(cold);
        for &(number, deadline, _) in &inputs {
            self.deadlines.remove(&(deadline, token, number));
        }
        inputs
    }

    /// Requeues inputs from [`Parked::take`] that did not run. They go behind the input that just
    /// blocked again, and ahead of all later arrivals.
    pub(crate) fn put_back(&mut self, token: Token, inputs: VecDeque<(u64, Deadline, Waiting)>) {
        let queue = self.queues.get_mut(&token).expect("inputs wait only for blocked tokens");
        for &(number, deadline, _) in &inputs {
            self.deadlines.insert((deadline, token, number));
        }
        queue.inputs.extend(inputs);
    }

    /// Removes an input that has timed out.
    pub(crate) fn take_due(&mut self, now: Mono) -> Option<Waiting> {
        let &(deadline, token, number) = self.deadlines.first()?;
        if !deadline.has_passed(now) {
            return None;
        }
        self.deadlines.pop_first();
        let queue = self.queues.get_mut(&token).expect("every deadline has its queue");
        let index = queue.inputs.iter().position(|&(other, ..)| other == number);
        let index = index.expect("every deadline has its input");
        queue.inputs.remove(index).map(|(_, _, input)| input)
    }

    /// When the next input times out.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.deadlines.first().map(|&(deadline, ..)| deadline.at())
    }

    /// Number of inputs that wait.
    pub(crate) fn len(&self) -> usize {
        self.deadlines.len()
    }
}

/// Tells the sender of a parked input that it was refused.
pub(crate) fn refuse_waiting(cx: &mut Context<'_>, waiting: Waiting, why: Nack) {
    match waiting {
        Waiting::Client { ticket, .. } => {
            let reply = Reply::Fault(cx.view.fault_of(why));
            cx.answer(Origin::Client(ticket), Seq(0), reply);
        }
        Waiting::Suspended(request) => request.refuse(cx, why),
        Waiting::Peer { from, message } => refuse_message(cx, from, &message, why),
        Waiting::Part { .. } => unreachable!("the batch locks refuse their own parts"),
    }
}

/// Tells the sender of a request that it was refused. Responses are dropped.
#[expect(clippy::wildcard_enum_match_arm, reason = "only requests are refused")]
pub(crate) fn refuse_message(cx: &mut Context<'_>, from: NodeId, message: &Message, why: Nack) {
    let no_page = |call| {
        let (items, known) = (Vec::new(), PartitionClock::new());
        Message::PageReply { call, items, known, next: None, refusal: Some(why) }
    };
    let answer = match *message.unfenced().1 {
        Message::Forward { call, .. } | Message::Broadcast { call, .. } => {
            let reply = Box::new(Reply::Fault(cx.view.fault_of(why)));
            Message::ForwardReply { call, reply }
        }
        Message::Replicate { call, .. }
        | Message::ReplicateBatch { call, .. }
        | Message::Hint { call, .. } => Message::ReplicateAck { call, refusal: Some(why) },
        Message::Read { call, .. } => Message::refused_read(call, why),
        Message::Page { call, .. } => no_page(call),
        Message::Listing(ref ask) if ask.answered_call().is_none() => no_page(ask.call),
        Message::Chunks(ref request) => no_page(request.call),
        Message::Count { call, .. } => Message::CountReply { call, count: None, events: 0 },
        Message::Outcome { call, .. } => {
            Message::OutcomeReply { call, answer: Recollection::Unsure }
        }
        Message::Explain { call, .. } => Message::ExplainReply { call, holding: Holding::Unknown },
        Message::Verify { call, .. } => Message::VerifyReply { call, clock: None, equal_ms: 0 },
        Message::Hold { call, partition, .. } => {
            Message::Held { call, partition, refusal: Some(cx.view.fault_of(why)) }
        }
        _ => return,
    };
    cx.send(Seq(0), from, answer);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_that_blocks_again_keeps_its_place_in_the_queue() {
        let (mut parked, token) = (Parked::default(), Token(7));
        let input = |batch: u64| Waiting::Part { batch };
        parked.hold(token);
        parked.park(token, Deadline::NEVER, input(1)).unwrap();
        parked.park(token, Deadline::NEVER, input(2)).unwrap();
        assert!(parked.release(token));
        for _ in 0..3 {
            let mut inputs = parked.take(token);
            let (_, deadline, first) = inputs.pop_front().unwrap();
            assert!(matches!(first, Waiting::Part { batch: 1 }), "{first:?}");
            parked.await_record(token);
            parked.park(token, deadline, first).unwrap();
            parked.put_back(token, inputs);
            assert!(parked.fetched(token));
        }
        assert_eq!(parked.take(token).len(), 2);
        assert_eq!(parked.len(), 0);
    }
}
