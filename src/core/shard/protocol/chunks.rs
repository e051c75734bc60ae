//! The request for chunks of a large convergent collection.

use serde::{Deserialize, Serialize};

use super::message::CallId;
use crate::hash::{Key, PartitionId};

/// Asks for some chunks. The response is a `PageReply` whose last item is their head.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRequest {
    pub(crate) call: CallId,
    pub(crate) partition: PartitionId,
    pub(crate) left_ms: u32,
    pub(crate) key: Key,
    pub(crate) selection: Selection,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Selection {
    /// The chunks with these numbers, in ascending order.
    Listed(Vec<u16>),
    Range {
        from: u16,
        limit: usize,
    },
    /// The number of members instead of any chunk.
    Count,
}
