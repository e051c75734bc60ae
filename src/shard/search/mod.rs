//! Search in the data plane: the feed of this node's index, and the coordinator of a search.
//!
//! The index itself lives outside the shards (`crate::search`). Requests reach it through any
//! shard of its node, and its answers return the same way.

mod coordinator;
mod cover;
mod feed;
mod freshness;
mod hits;

use serde::{Deserialize, Serialize};

use super::dispatch::Operation;
use super::message::{CallId, Message, Route};
use super::{Seq, Shard, ShardId, StepContext, Table};
use crate::api::search::Definition;
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::search::protocol::{Asker, IndexAnswer, IndexRequest, PageRequest};
use crate::search::{Ask, Job};
use crate::time::Mono;
use coordinator::SearchOp;
pub(super) use feed::IndexFeed;
use feed::PageOp;

/// A message to or from a search index. Sent only at feature level 2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchMessage(Envelope);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Envelope {
    /// From a coordinator, for the index of the receiving node.
    Request { call: CallId, left_ms: u32, request: IndexRequest },
    /// To a coordinator.
    Answer { call: CallId, answer: IndexAnswer },
    /// From this node's index: an answer to pass on.
    Relay { asker: Asker, answer: IndexAnswer },
    /// From this node's index: it wants a page of keys.
    Page(PageRequest),
}

/// A search operation that waits for answers.
#[derive(Debug)]
pub(super) enum SearchOperation {
    Search(Box<SearchOp>),
    Page(PageOp),
}

impl SearchMessage {
    /// The message by which an index answers a request.
    pub(crate) fn answer(asker: Asker, answer: IndexAnswer) -> Message {
        Envelope::Relay { asker, answer }.into()
    }

    /// The message by which an index asks for a page of keys.
    pub(crate) fn page(request: PageRequest) -> Message {
        Envelope::Page(request).into()
    }

    pub(super) fn route(&self) -> Route {
        match &self.0 {
            // Any shard will do, and a partition number names one on a node of any size.
            Envelope::Request { call, .. } => Route::Partition(PartitionId(call.shard().0)),
            Envelope::Answer { call, .. } => Route::Shard(call.shard()),
            Envelope::Relay { asker, .. } => Route::Shard(ShardId(asker.via)),
            Envelope::Page(request) => Route::Partition(request.partition),
        }
    }
}

impl From<Envelope> for Message {
    fn from(envelope: Envelope) -> Self {
        Self::Search(Box::new(SearchMessage(envelope)))
    }
}

impl Shard {
    pub(super) fn on_search_message<T: Table>(
        &mut self,
        step: &mut StepContext<'_, T>,
        from: NodeId,
        message: SearchMessage,
    ) {
        match message.0 {
            Envelope::Request { call, left_ms, request } => {
                let asker = Asker { node: from, call: call.0, via: self.id.0 };
                let deadline = step.now.mono.plus_ms(u64::from(left_ms));
                self.partitions.feed.ask(Ask { asker, deadline, request });
            }
            answer @ Envelope::Answer { call, .. } => {
                self.on_answer(step, from, call, answer.into());
            }
            Envelope::Relay { .. } | Envelope::Page(_) if Some(from) != self.me() => {}
            Envelope::Relay { asker, answer } => {
                let answer = Envelope::Answer { call: CallId(asker.call), answer };
                self.send(step, Seq(0), asker.node, answer.into());
            }
            Envelope::Page(request) => self.read_page_for_index(step, request),
        }
    }

    /// Takes the jobs for the index whose puts are durable. The shell must queue them before it
    /// delivers the messages and replies of the same turn: then every write that this node has
    /// acknowledged is ahead of any later search.
    pub(crate) fn take_index_jobs(&mut self, durable: Seq) -> Vec<Job> {
        self.partitions.feed.take(durable)
    }

    /// Takes the bucket changes with search settings, with their timeouts in milliseconds.
    pub(crate) fn take_index_changes(&mut self) -> Vec<(Definition, u32)> {
        std::mem::take(&mut self.partitions.feed.definitions)
    }
}

impl SearchOperation {
    pub(super) fn wake(&self) -> Mono {
        match self {
            Self::Search(operation) => operation.wake(),
            Self::Page(operation) => operation.wake(),
        }
    }

    pub(super) fn on_answer<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
        (request_index, from): (usize, NodeId),
        message: Message,
    ) -> Option<Operation> {
        let is_local = Some(from) == shard.me();
        match (self, message) {
            (Self::Search(operation), Message::Search(message)) => {
                let Envelope::Answer { answer, .. } = message.0 else {
                    unreachable!("only answers are routed to operations");
                };
                operation.on_index_answer(shard, step, (request_index, from), answer)
            }
            (Self::Search(operation), Message::ForwardReply { reply, .. }) if is_local => {
                operation.on_read(shard, step, request_index, *reply)
            }
            (Self::Page(operation), Message::PageReply { items, next, refusal, .. })
                if is_local =>
            {
                operation.finish(shard, refusal.is_none().then_some((items, next)));
                None
            }
            (operation, _) => Some(Operation::Search(operation)),
        }
    }

    /// Its time has come, or other nodes can be reached than before.
    pub(super) fn resume<T: Table>(
        self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Operation> {
        match self {
            Self::Search(operation) => operation.advance(shard, step),
            Self::Page(operation) if operation.wake() <= step.now.mono => {
                operation.finish(shard, None);
                None
            }
            operation @ Self::Page(_) => Some(Operation::Search(operation)),
        }
    }
}
