//! A replica's answer to a request for the chunks of a collection.

use super::counting;
use super::loader::{ChunkReader, Load, Loaded, Miss, stored_numbers};
use crate::api::convergent::chunks::chunk_token;
use crate::causality::NodeId;
use crate::hash::Key;
use crate::limits::{PAGE_BYTES_MAX, PAGE_KEYS_MAX};
use crate::shard::calls::{Context, Suspended, Waiting, refuse_message};
use crate::shard::protocol::{ChunkRequest, Message, Nack, Selection};
use crate::shard::replica::Duty;

/// A request, and what the replica has read for it before it had to wait.
#[derive(Debug)]
struct Serving {
    from: NodeId,
    request: Box<ChunkRequest>,
    loader: ChunkReader,
}

impl Suspended for Serving {
    fn left_ms(&self) -> u32 {
        self.request.left_ms
    }

    fn resume(mut self: Box<Self>, cx: &mut Context<'_>, left_ms: u32) {
        self.request.left_ms = left_ms;
        if left_ms == 0 { self.refuse(cx, Nack::Expired) } else { serve(cx, *self) }
    }

    fn refuse(self: Box<Self>, cx: &mut Context<'_>, why: Nack) {
        refuse_message(cx, self.from, &Message::Chunks(self.request), why);
    }
}

pub(crate) fn on_request(cx: &mut Context<'_>, from: NodeId, request: Box<ChunkRequest>) {
    serve(cx, Serving { from, request, loader: ChunkReader::default() });
}

fn serve(cx: &mut Context<'_>, Serving { from, request, mut loader }: Serving) {
    let loaded = match cx.partitions.owned(request.partition) {
        None => Err(Nack::NotOwner),
        Some(owned) if !owned.may(Duty::ServeReads) => Err(Nack::Rebuilding),
        Some(_) => match load(&request, &mut loader, cx) {
            Ok(loaded) => Ok(loaded),
            Err(Miss::Corrupt) => Err(Nack::CorruptRecord),
            Err(Miss::Blocked(token)) => {
                let serving = Box::new(Serving { from, request, loader });
                return cx.park(token, Waiting::Suspended(serving));
            }
        },
    };
    let Loaded { head, chunks, next } = match loaded {
        Ok(loaded) => loaded,
        Err(why) => return refuse_message(cx, from, &Message::Chunks(request), why),
    };
    let ChunkRequest { call, partition, key, .. } = *request;
    let owned = cx.partitions.owned(partition).expect("it has just been read");
    let (next, known) = (next.map(|number| chunk_token(&key, number)), owned.clock().clone());
    let filled = |(key, object): (Key, _)| {
        let object = owned.fill_context(key.token, object);
        (key, object)
    };
    let items = chunks.into_iter().chain([(key, head)]).map(filled).collect();
    cx.send(owned.newest(), from, Message::PageReply { call, items, known, next, refusal: None });
}

fn load(
    request: &ChunkRequest,
    loader: &mut ChunkReader,
    cx: &mut Context<'_>,
) -> Result<Loaded, Miss> {
    let owner = &request.key;
    let (numbers, rest) = match request.selection {
        Selection::Count => return counting::serve(cx, request, loader),
        Selection::Listed(ref numbers) => (numbers.clone(), None),
        Selection::Range { from, limit } => {
            stored_numbers(cx.table, owner, from, limit.clamp(1, PAGE_KEYS_MAX))
        }
    };
    let load = Load { owner, numbers: &numbers, bytes_max: PAGE_BYTES_MAX, is_for_write: false };
    loader.load(cx, load).map(|loaded| Loaded { next: loaded.next.or(rest), ..loaded })
}
