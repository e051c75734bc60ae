//! Per-key wait queues for inputs that are blocked on a disk read or on a batch's lock.
//!
//! Keys are distinguished only by token. Inputs wait in arrival order, and later inputs for the
//! same token queue behind them, so a GET sees the SET that was sent before it. A parked input has
//! had no effect yet: it either reruns from the start or times out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::api::{Reply, Request};
use crate::causality::NodeId;
use crate::hash::Token;
use crate::limits::{PARKED_INPUTS_MAX, READ_TIMEOUT_MS, TIMEOUT_MS_MAX};
use crate::shard::message::{Message, Nack};
use crate::shard::write::pre_read::PreRead;
use crate::shard::{Origin, Seq, Shard, StepContext, Table, Ticket};
use crate::time::Mono;

/// An input that can be run again.
#[derive(Clone, Debug)]
pub(in crate::shard) enum Waiting {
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
    /// A write whose leader has already read from the other replicas.
    PreRead(PreRead),
    /// This shard's part of a batch, which may already hold some locks.
    Part {
        /// The batch's id within this node.
        batch: u64,
    },
}

/// The inputs of a shard that wait for a key.
#[derive(Debug, Default)]
pub(in crate::shard) struct WaitQueues {
    /// Inputs that wait for a cold record or for a key that a batch has locked.
    pub(in crate::shard) parked: Parked,
    /// Client requests queued behind a write that must read from other replicas first. Peer
    /// messages never wait here, because replicas read from one another.
    pub(in crate::shard) behind: Parked,
    /// Tokens released in this step, each with the queue whose inputs are to run.
    pub(in crate::shard) freed: VecDeque<(Token, Queue)>,
}

/// Names one of the [`WaitQueues`].
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) enum Queue {
    /// [`WaitQueues::parked`].
    Record,
    /// [`WaitQueues::behind`].
    PreRead,
}

impl WaitQueues {
    fn of(&mut self, queue: Queue) -> &mut Parked {
        match queue {
            Queue::Record => &mut self.parked,
            Queue::PreRead => &mut self.behind,
        }
    }
}

/// Waiting inputs, by token.
#[derive(Debug, Default)]
pub(in crate::shard) struct Parked {
    queues: BTreeMap<Token, TokenQueue>,
    deadlines: BTreeSet<(Mono, Token, u64)>,
    next: u64,
}

/// The wait queue of one token.
#[derive(Debug, Default)]
struct TokenQueue {
    /// A disk read is in progress.
    cold: bool,
    /// A batch has locked this token.
    held: bool,
    inputs: VecDeque<(u64, Mono, Waiting)>,
}

impl Waiting {
    fn is_merge(&self) -> bool {
        matches!(self, Self::Peer { message: Message::Replicate { .. }, .. })
    }
}

impl Parked {
    /// Whether inputs for this token must queue.
    pub(in crate::shard) fn blocks(&self, token: Token) -> bool {
        !self.queues.is_empty() && self.queues.contains_key(&token)
    }

    /// Blocks a token until its record has been read from disk.
    pub(in crate::shard) fn await_record(&mut self, token: Token) {
        self.queues.entry(token).or_default().cold = true;
    }

    /// Locks a token until [`Parked::release`].
    pub(in crate::shard) fn hold(&mut self, token: Token) {
        let queue = self.queues.entry(token).or_default();
        assert!(!queue.held, "a key is held by one batch at a time");
        queue.held = true;
    }

    /// Parks an input under a blocked token, or returns it if too many are waiting.
    pub(in crate::shard) fn park(
        &mut self,
        token: Token,
        deadline: Mono,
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
    pub(in crate::shard) fn fetched(&mut self, token: Token) -> bool {
        self.queues.get_mut(&token).is_some_and(|queue| {
            queue.cold = false;
            !queue.held
        })
    }

    /// Unlocks a token. Returns whether its inputs can now run.
    pub(in crate::shard) fn release(&mut self, token: Token) -> bool {
        self.queues.get_mut(&token).is_some_and(|queue| {
            queue.held = false;
            !queue.cold
        })
    }

    /// Removes and returns all inputs waiting for a token, and unblocks it.
    pub(in crate::shard) fn take(&mut self, token: Token) -> VecDeque<(u64, Mono, Waiting)> {
        let inputs = self.queues.remove(&token).unwrap_or_default().inputs;
        for &(number, deadline, _) in &inputs {
            self.deadlines.remove(&(deadline, token, number));
        }
        inputs
    }

    /// Requeues inputs from [`Parked::take`] that did not run. They go behind the input that just
    /// blocked again, and ahead of all later arrivals.
    pub(in crate::shard) fn put_back(
        &mut self,
        token: Token,
        inputs: VecDeque<(u64, Mono, Waiting)>,
    ) {
        let queue = self.queues.get_mut(&token).expect("inputs wait only for blocked tokens");
        for &(number, deadline, _) in &inputs {
            self.deadlines.insert((deadline, token, number));
        }
        queue.inputs.extend(inputs);
    }

    /// Removes an input that has timed out.
    pub(in crate::shard) fn take_due(&mut self, now: Mono) -> Option<Waiting> {
        let &(deadline, token, number) = self.deadlines.first()?;
        if deadline > now {
            return None;
        }
        self.deadlines.pop_first();
        let queue = self.queues.get_mut(&token).expect("every deadline has its queue");
        let index = queue.inputs.iter().position(|&(other, ..)| other == number);
        let index = index.expect("every deadline has its input");
        queue.inputs.remove(index).map(|(_, _, input)| input)
    }

    /// When the next input times out.
    pub(in crate::shard) fn deadline(&self) -> Option<Mono> {
        self.deadlines.first().map(|&(deadline, ..)| deadline)
    }

    /// Number of inputs that wait.
    pub(in crate::shard) fn len(&self) -> usize {
        self.deadlines.len()
    }
}

impl Shard {
    /// Reruns a token's waiting inputs in order, until one blocks it again.
    pub(in crate::shard) fn run_again<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        token: Token,
        queue: Queue,
    ) {
        let mut inputs = self.queues.of(queue).take(token);
        // Run merges first, so that a leader learns if another replica has since applied its write.
        inputs.make_contiguous().sort_by_key(|(.., waiting)| !waiting.is_merge());
        while let Some((_, deadline, waiting)) = inputs.pop_front() {
            let left_ms = deadline.ms_since(step.now.mono);
            let left_ms = u32::try_from(left_ms).unwrap_or(u32::MAX);
            match waiting {
                Waiting::Client { ticket, mut request } => {
                    request.left_ms = left_ms;
                    self.on_client(step, ticket, request);
                }
                Waiting::Peer { from, mut message } => {
                    message.set_left_ms(left_ms);
                    self.on_message(step, from, message);
                }
                Waiting::PreRead(mut pre_read) => {
                    pre_read.request.left_ms = left_ms;
                    pre_read.go_on(self, step);
                }
                Waiting::Part { batch } => self.gather(step, batch),
            }
            if self.queues.of(queue).blocks(token) {
                self.queues.of(queue).put_back(token, inputs);
                return;
            }
        }
    }

    /// Parks an input under a blocked token.
    pub(in crate::shard) fn park<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        token: Token,
        waiting: Waiting,
    ) {
        self.park_in(step, token, waiting, Queue::Record);
    }

    pub(in crate::shard) fn park_in<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        token: Token,
        waiting: Waiting,
        queue: Queue,
    ) {
        let left_ms = match &waiting {
            Waiting::Client { request, .. } => request.left_ms,
            Waiting::PreRead(pre_read) => pre_read.request.left_ms,
            Waiting::Peer { message, .. } => message.left_ms().unwrap_or(READ_TIMEOUT_MS),
            // The batch times out sooner and releases the part.
            Waiting::Part { .. } => 2 * TIMEOUT_MS_MAX,
        };
        let deadline = step.now.mono.plus_ms(u64::from(left_ms));
        if let Err(waiting) = self.queues.of(queue).park(token, deadline, waiting) {
            self.refuse_waiting(step, *waiting, Nack::Overloaded);
        }
    }

    /// Tells the sender of a parked input that it was refused.
    pub(in crate::shard) fn refuse_waiting<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        waiting: Waiting,
        why: Nack,
    ) {
        match waiting {
            Waiting::Client { ticket, .. } => {
                let reply = Reply::Fault(self.fault_of(why));
                self.answer(step, Origin::Client(ticket), Seq(0), reply);
            }
            Waiting::PreRead(pre_read) => {
                let reply = Reply::Fault(self.fault_of(why));
                self.answer(step, pre_read.origin, Seq(0), reply);
            }
            Waiting::Peer { from, message } => self.refuse_message(step, from, &message, why),
            Waiting::Part { batch } => self.refuse_part(step, batch, why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_blocked_again_keeps_its_place_before_those_that_came_later() {
        let (mut parked, token) = (Parked::default(), Token(7));
        let input = |batch: u64| Waiting::Part { batch };
        parked.hold(token);
        parked.park(token, Mono(1), input(1)).unwrap();
        parked.park(token, Mono(1), input(2)).unwrap();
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
