//! Search in the data plane: the feed of this node's index, and the coordinator of a search.
//!
//! The index itself lives outside the shards (`crate::search`). Requests reach it through any
//! shard of its node, and its answers return the same way.

mod coordinator;
mod cover;
pub(super) mod feed;
mod freshness;
mod hits;
pub(super) mod texts;

use serde::{Deserialize, Serialize};

use super::dispatch::Operation;
use super::message::{CallId, Message, Route};
use super::{Context, Responder, Seq, ShardId, Table};
use crate::causality::NodeId;
use crate::hash::{Key, PartitionId};
use crate::search::Ask;
use crate::search::protocol::{Asker, IndexAnswer, IndexRequest, PageRequest};
use crate::time::Mono;
pub(super) use coordinator::SearchOp;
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
    /// From this node's index: it wants the text of a paged collection.
    Text(PartitionId, Key),
}

/// A search operation that waits for answers.
#[derive(Debug)]
pub(super) enum SearchOperation {
    Search(Box<SearchOp>),
    Page(PageOp),
}

impl SearchMessage {
    /// The call that it answers, if it is an answer to a coordinator.
    pub(super) fn answered_call(&self) -> Option<CallId> {
        if let Envelope::Answer { call, .. } = self.0 { Some(call) } else { None }
    }

    pub(super) fn route(&self) -> Route {
        match &self.0 {
            // Any shard will do, and a partition number names one on a node of any size.
            Envelope::Request { call, .. } => Route::Partition(PartitionId(call.shard().0)),
            Envelope::Answer { call, .. } => Route::Shard(call.shard()),
            Envelope::Relay { asker, .. } => Route::Shard(ShardId(asker.via)),
            Envelope::Page(request) => Route::Partition(request.partition),
            Envelope::Text(partition, _) => Route::Partition(*partition),
        }
    }
}

#[easy_ext::ext(SearchMessageExt)]
pub impl SearchMessage {
    /// The message by which an index answers a request.
    fn answer(asker: Asker, answer: IndexAnswer) -> Message {
        Envelope::Relay { asker, answer }.into()
    }

    /// The message by which an index asks for a page of keys.
    fn page(request: PageRequest) -> Message {
        Envelope::Page(request).into()
    }

    /// The message by which an index asks for the text of a paged collection.
    fn text(partition: PartitionId, key: Key) -> Message {
        Envelope::Text(partition, key).into()
    }
}

impl From<Envelope> for Message {
    fn from(envelope: Envelope) -> Self {
        Self::Search(Box::new(SearchMessage(envelope)))
    }
}

pub(super) fn on_message<T: Table>(
    cx: &mut Context<'_, T>,
    feed: &mut IndexFeed,
    from: NodeId,
    message: SearchMessage,
) {
    match message.0 {
        Envelope::Request { call, left_ms, request } => {
            let asker = Asker { node: from, call: call.0, via: cx.id.0 };
            let deadline = cx.now.mono.plus_ms(u64::from(left_ms));
            feed.ask(Ask { asker, deadline, request });
        }
        Envelope::Answer { .. } => unreachable!("answers are routed to their operations"),
        Envelope::Relay { .. } | Envelope::Page(_) | Envelope::Text(..) if !cx.view.is_me(from) => {
        }
        Envelope::Relay { asker, answer } => {
            let answer = Envelope::Answer { call: CallId(asker.call), answer };
            cx.send(Seq(0), asker.node, answer.into());
        }
        Envelope::Page(request) => feed::read_page(cx, request),
        Envelope::Text(partition, key) => texts::begin(cx, feed, partition, key),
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
        cx: &mut Context<'_, T>,
        feed: &mut IndexFeed,
        responder: Responder,
        message: Message,
    ) -> Option<Operation> {
        let is_local = cx.view.is_me(responder.from);
        match (self, message) {
            (Self::Search(operation), Message::Search(message)) => {
                let Envelope::Answer { answer, .. } = message.0 else {
                    unreachable!("only answers are routed to operations");
                };
                operation.on_index_answer(cx, responder, answer)
            }
            (Self::Search(operation), Message::ForwardReply { reply, .. }) if is_local => {
                operation.on_read(cx, responder.request_index, *reply)
            }
            (Self::Page(operation), Message::PageReply { items, next, refusal, .. })
                if is_local =>
            {
                operation.finish(feed, refusal.is_none().then_some((items, next)));
                None
            }
            (operation, _) => Some(Operation::Search(operation)),
        }
    }

    /// Its time has come, or other nodes can be reached than before.
    pub(super) fn resume<T: Table>(
        self,
        cx: &mut Context<'_, T>,
        feed: &mut IndexFeed,
    ) -> Option<Operation> {
        match self {
            Self::Search(operation) => operation.advance(cx),
            Self::Page(operation) if operation.wake() <= cx.now.mono => {
                operation.finish(feed, None);
                None
            }
            operation @ Self::Page(_) => Some(Operation::Search(operation)),
        }
    }
}
