//! The messages between coordinators and search indexes.

use serde::{Deserialize, Serialize};

use super::{CallId, Message, Route, ShardId};
use crate::hash::{Key, PartitionId};
use crate::search::protocol::{Asker, IndexAnswer, IndexRequest, PageRequest};

/// A message to or from a search index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchMessage(pub(crate) Envelope);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Envelope {
    /// From a coordinator, for the index of the receiving node.
    Request { call: CallId, left_ms: u32, request: IndexRequest },
    /// To a coordinator.
    Answer { call: CallId, answer: IndexAnswer },
    /// From this node's index: an answer to pass on.
    Relay { asker: Asker, answer: IndexAnswer },
    /// From this node's index: a request for a page of keys.
    Page(PageRequest),
    /// From this node's index: a request for the text of a paged collection.
    Text(PartitionId, Key),
}

impl SearchMessage {
    /// The call that this message answers, if the message is for a coordinator.
    pub(crate) fn answered_call(&self) -> Option<CallId> {
        if let Envelope::Answer { call, .. } = self.0 { Some(call) } else { None }
    }

    pub(crate) fn route(&self) -> Route {
        match &self.0 {
            // Any shard will do, and this choice spreads the requests.
            Envelope::Request { call, .. } | Envelope::Answer { call, .. } => {
                Route::Shard(call.shard())
            }
            Envelope::Relay { asker, .. } => Route::Shard(ShardId(asker.via)),
            Envelope::Page(request) => Route::Partition(request.partition),
            Envelope::Text(partition, _) => Route::Partition(*partition),
        }
    }

    /// The message by which an index answers a request.
    pub fn answer(asker: Asker, answer: IndexAnswer) -> Message {
        Envelope::Relay { asker, answer }.into()
    }

    /// The message by which an index asks for a page of keys.
    pub fn page(request: PageRequest) -> Message {
        Envelope::Page(request).into()
    }

    /// The message by which an index asks for the text of a paged collection.
    pub fn text(partition: PartitionId, key: Key) -> Message {
        Envelope::Text(partition, key).into()
    }
}

impl From<Envelope> for Message {
    fn from(envelope: Envelope) -> Self {
        Self::Search(Box::new(SearchMessage(envelope)))
    }
}
