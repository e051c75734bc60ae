//! Hands a client's request to the shard that owns its key, and brings the reply back.
//!
//! Any shard can coordinate any request, but one that does not own the key treats the owner like a
//! remote replica, with an operation, timers and duplicate detection. Moving the request itself
//! costs none of that. Requests and replies cross in batches, one per turn and pair of shards.
//!
//! Invariant: the requests of one connection for one key reach the owner in order.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use peerage_core::api::{Command, Op, Reply, Request};
use peerage_core::prefetch;
use peerage_core::shard::{Input, ShardId, Ticket};
use peerage_core::time::Mono;

use super::shard::{Mail, Shell};

/// How long finished replies wait for later ones of their connection that another shard is working
/// on, so that one system call writes them all, in milliseconds.
const GATHER_MS: u64 = 2;

/// The bits of a ticket that hold the number of a connection's slot; the shard's are above them.
pub(super) const SLOT_BITS: u32 = 26;

/// What a shard thread has yet to send to each of the others.
#[derive(Debug)]
pub(crate) struct Handoffs {
    requests: RefCell<Vec<Vec<Input>>>,
    replies: RefCell<Vec<Replies>>,
    /// The slots of connections whose replies are being gathered, each with its deadline.
    gathering: RefCell<VecDeque<(Mono, u32)>>,
    /// See [`Mail::EndWaits`].
    ended_waits: RefCell<Vec<Ticket>>,
}

pub(crate) type Replies = Vec<(Ticket, Box<Reply>)>;

/// Where a request came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    /// The shard thread that serves the connection.
    pub(crate) shard: ShardId,
    /// The connection's slot there.
    pub(crate) slot: u32,
    /// The request's number within that slot.
    pub(crate) number: u32,
}

impl Source {
    pub(crate) fn of(Ticket(bits): Ticket) -> Self {
        let field = |shift: u32, width: u32| {
            u32::try_from(bits >> shift & ((1 << width) - 1)).expect("a field has at most 32 bits")
        };
        let shard = u16::try_from(bits >> (u32::BITS + SLOT_BITS)).expect("six bits are left");
        let (slot, number) = (field(u32::BITS, SLOT_BITS), field(0, u32::BITS));
        Self { shard: ShardId(shard), slot, number }
    }

    pub(crate) fn ticket(self) -> Ticket {
        let Self { shard, slot, number } = self;
        assert!(slot >> SLOT_BITS == 0, "a thread has fewer than 67 million connections");
        Ticket((u64::from(shard.0) << SLOT_BITS | u64::from(slot)) << u32::BITS | u64::from(number))
    }
}

impl Handoffs {
    pub(crate) fn new(shards: usize) -> Self {
        Self {
            requests: RefCell::new((0..shards).map(|_| Vec::new()).collect()),
            replies: RefCell::new((0..shards).map(|_| Vec::new()).collect()),
            gathering: RefCell::default(),
            ended_waits: RefCell::default(),
        }
    }

    /// Queues a request for another shard. Returns whether it is the first for that shard.
    pub(crate) fn add_request(&self, shard: usize, input: Input) -> bool {
        let requests = &mut self.requests.borrow_mut()[shard];
        requests.push(input);
        requests.len() == 1
    }

    /// Queues a reply for the shard that serves its connection.
    pub(crate) fn add_reply(&self, shard: ShardId, ticket: Ticket, reply: Box<Reply>) {
        self.replies.borrow_mut()[usize::from(shard.0)].push((ticket, reply));
    }

    /// When the replies that have been gathered longest must be written.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.gathering.borrow().front().map(|&(deadline, _)| deadline)
    }
}

impl Shell {
    /// The other shard that should coordinate a request: the one that holds this node's replica of
    /// its key. A ring of one partition is left alone, or one shard would do all the work.
    pub(crate) fn other_owner(&self, request: &Request) -> Option<usize> {
        let shards = self.shared.shards.len();
        // The first shard has partitions if any has, and so can record that a flush is running.
        if matches!(&request.op, Op::Conditional(command) if matches!(**command, Command::Flush(_)))
        {
            return (self.id.0 != 0).then_some(0);
        }
        let key = request.op.key().filter(|_| shards > 1)?;
        let view = self.view.borrow();
        let layout = view.layout.as_deref().filter(|layout| layout.partitions > 1)?;
        let partition = key.token.partition(layout.partitions);
        let owner = usize::from(partition.0) % shards;
        (owner != usize::from(self.id.0) && layout.replica_set(partition).contains(&view.me))
            .then_some(owner)
    }

    /// Has the shard that holds a connection's blocked request, if there is one, answer it now.
    pub(crate) fn end_wait(&self, slot: u32, number: Option<u32>) {
        if let Some(number) = number {
            let ticket = Source { shard: self.id, slot, number }.ticket();
            self.handoffs.ended_waits.borrow_mut().push(ticket);
            self.shared.shards[usize::from(self.id.0)].ring();
        }
    }

    /// Sends the queued requests and replies. The end of a wait never overtakes its request.
    pub(crate) fn hand_off(&self) {
        let ended_waits = self.handoffs.ended_waits.take();
        let Handoffs { requests, replies, .. } = &self.handoffs;
        let (mut requests, mut replies) = (requests.borrow_mut(), replies.borrow_mut());
        for (shard, mailbox) in self.shared.shards.iter().enumerate() {
            if let Some(replies) = take_batch(&mut replies[shard]) {
                mailbox.post(Mail::Replies(replies), 0);
            }
            if let Some(requests) = take_batch(&mut requests[shard]) {
                let weight = requests.len();
                mailbox.post(Mail::Requests(Arc::clone(&self.view.borrow()), requests), weight);
            }
            if !ended_waits.is_empty() {
                mailbox.post(Mail::EndWaits(ended_waits.clone()), 0);
            }
        }
    }

    /// Records that another shard has answered these requests.
    pub(crate) fn on_handed_back(&self, replies: &Replies) {
        prefetch_replies(replies);
        for socket in replies.iter().filter_map(|(it, _)| self.socket(Source::of(*it).slot)) {
            // The reply may be for an earlier connection in this slot.
            socket.handed_off.set(socket.handed_off.get().saturating_sub(1));
        }
    }

    /// Takes out of `slots`, the connections with new replies, those that expect more from other
    /// shards, and adds those that have waited long enough.
    pub(crate) fn gather_replies(&self, now: Mono, slots: &mut Vec<u32>) {
        if self.shared.shards.len() == 1 {
            return;
        }
        let mut gathering = self.handoffs.gathering.borrow_mut();
        slots.retain(|&slot| {
            let Some(socket) = self.socket(slot) else { return false };
            if socket.handed_off.get() == 0 {
                socket.gathers_until.set(None);
                return true;
            }
            socket.listed.set(false);
            if socket.gathers_until.get().is_none() {
                socket.gathers_until.set(Some(now.plus_ms(GATHER_MS)));
                gathering.push_back((now.plus_ms(GATHER_MS), slot));
            }
            false
        });
        while let Some(&(deadline, slot)) = gathering.front() {
            let waiting = self.socket(slot).filter(|it| it.gathers_until.get() == Some(deadline));
            if let Some(socket) = waiting {
                if deadline > now {
                    break;
                }
                socket.gathers_until.set(None);
                slots.push(slot);
            }
            gathering.pop_front();
        }
    }
}

/// Fetches requests from the CPU cache of the core that made them, all at the same time.
pub(crate) fn prefetch_requests(inputs: &[Input]) {
    for input in inputs {
        if let Input::Client { request, .. } = input {
            prefetch::fetch(&**request);
        }
    }
}

/// The same for replies, and for the values that they refer to.
fn prefetch_replies(replies: &Replies) {
    for (_, reply) in replies {
        prefetch::fetch(&**reply);
    }
    let siblings = replies.iter().filter_map(|(_, reply)| {
        if let Reply::Read(read) = &**reply { Some(read.siblings.as_slice()) } else { None }
    });
    siblings.clone().for_each(prefetch::fetch);
    siblings.filter_map(<[_]>::first).for_each(|winner| prefetch::fetch(&*winner.payload));
}

/// Takes a batch unless it is empty, and leaves room for the next, which will be of similar size.
fn take_batch<T>(batch: &mut Vec<T>) -> Option<Vec<T>> {
    let length = batch.len();
    (length > 0).then(|| mem::replace(batch, Vec::with_capacity(length)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use peerage_core::limits::SHARDS_MAX;

    #[test]
    fn a_ticket_names_its_shard_slot_and_request() {
        for (shard, slot, number) in
            [(0, 0, 0), (1, 2, 3), (SHARDS_MAX - 1, (1 << SLOT_BITS) - 1, u32::MAX)]
        {
            let source = Source { shard: ShardId(shard), slot, number };
            assert_eq!(Source::of(source.ticket()), source);
        }
    }
}
