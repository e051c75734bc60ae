//! A replica's answer to a request for the chunks of a collection.

use serde::{Deserialize, Serialize};

use super::loader::{Load, Loaded, Loader, Miss, stored_numbers};
use crate::api::convergent::chunks::chunk_token;
use crate::causality::NodeId;
use crate::hash::{Key, PartitionId};
use crate::limits::{PAGE_BYTES_MAX, PAGE_KEYS_MAX};
use crate::shard::dispatch::parked::Waiting;
use crate::shard::message::{CallId, Message, Nack};
use crate::shard::{Context, Table, replica};

/// Asks for some chunks. The response is a `PageReply` whose last item is their head.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRequest {
    pub(in crate::shard) call: CallId,
    pub(in crate::shard) partition: PartitionId,
    pub(in crate::shard) left_ms: u32,
    pub(super) key: Key,
    pub(super) selection: Selection,
    /// What the replica has read before it had to park the request.
    #[serde(skip)]
    pub(super) loader: Loader,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Selection {
    /// In ascending order.
    Listed(Vec<u16>),
    Range {
        from: u16,
        limit: usize,
    },
}

pub(in crate::shard) fn on_request<T: Table>(
    cx: &mut Context<'_, T>,
    from: NodeId,
    mut request: Box<ChunkRequest>,
) {
    let loaded = match cx.partitions.owned(request.partition) {
        None => Err(Nack::NotOwner),
        Some(owned) if !owned.is_ready() => Err(Nack::Rebuilding),
        Some(_) => match request.load(cx) {
            Ok(loaded) => Ok(loaded),
            Err(Miss::Corrupt) => Err(Nack::Rebuilding),
            Err(Miss::Blocked(token)) => {
                return cx.park(token, Waiting::Peer { from, message: Message::Chunks(request) });
            }
        },
    };
    let Loaded { head, chunks, next } = match loaded {
        Ok(loaded) => loaded,
        Err(why) => return replica::refuse_message(cx, from, &Message::Chunks(request), why),
    };
    let ChunkRequest { call, partition, key, .. } = *request;
    let owned = cx.partitions.owned(partition).expect("it has just been read");
    let (next, known) = (next.map(|number| chunk_token(&key, number)), owned.clock().clone());
    let filled = |(key, object): (Key, _)| {
        let object = owned.filled(key.token, object);
        (key, object)
    };
    let items = chunks.into_iter().chain([(key, head)]).map(filled).collect();
    cx.send(owned.newest(), from, Message::PageReply { call, items, known, next, refusal: None });
}

impl ChunkRequest {
    fn load<T: Table>(&mut self, cx: &mut Context<'_, T>) -> Result<Loaded, Miss> {
        let owner = &self.key;
        let (numbers, rest) = match self.selection {
            Selection::Listed(ref numbers) => (numbers.clone(), None),
            Selection::Range { from, limit } => {
                stored_numbers(cx.table, owner, (from, limit.clamp(1, PAGE_KEYS_MAX)))
            }
        };
        let load =
            Load { owner, numbers: &numbers, bytes_max: PAGE_BYTES_MAX, is_for_write: false };
        self.loader.load(cx, load).map(|loaded| Loaded { next: loaded.next.or(rest), ..loaded })
    }
}
