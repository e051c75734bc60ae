//! Loads the records that a repair of many keys will replace, in one batch and past the cache.

use crate::api::Cause;
use crate::causality::NodeId;
use crate::hash::Token;
use crate::shard::calls::loader::fetch_batch;
use crate::shard::calls::{Context, Suspended, Waiting, refuse_message};
use crate::shard::protocol::{Message, Nack};
use crate::shard::replica::Partition;

/// A repair whose batch has been requested. It fetches any further record in the ordinary way, so
/// it makes progress even if a batch cannot hold all of them.
#[derive(Debug)]
struct LoadingRepair {
    from: NodeId,
    message: Message,
}

impl Suspended for LoadingRepair {
    fn left_ms(&self) -> u32 {
        self.message.left_ms().expect("a merge has a timeout")
    }

    fn resume(mut self: Box<Self>, cx: &mut Context<'_>, left_ms: u32) {
        if left_ms == 0 {
            return self.refuse(cx, Nack::Expired);
        }
        self.message.set_left_ms(left_ms);
        super::merge(cx, self.from, self.message);
    }

    fn refuse(self: Box<Self>, cx: &mut Context<'_>, why: Nack) {
        refuse_message(cx, self.from, &self.message, why);
    }
}

#[inline]
pub(super) fn is_bulk(message: &Message) -> bool {
    matches!(message, Message::Replicate { cause: Cause::Sync | Cause::Comparison, items, .. }
        if items.len() > 1)
}

/// Starts to load the records that a repair needs. Returns the token to wait for, if any is cold.
pub(super) fn load(cx: &mut Context<'_>, message: &Message) -> Option<Token> {
    let Message::Replicate { partition, items, .. } = message else { return None };
    // A rebuild copies only absent keys in bulk.
    if cx.partitions.owned(*partition).is_none_or(Partition::is_rebuilding) {
        return None;
    }
    let mut tokens = Vec::new();
    for item in items {
        if !cx.table.plain_event(&item.key).is_some_and(|dot| item.object.supersedes(dot)) {
            tokens.push(item.key.token);
        }
    }
    fetch_batch(cx.table, cx.queues, &tokens)
}

/// Parks a merge until a token is free.
pub(super) fn park(cx: &mut Context<'_>, token: Token, from: NodeId, message: Message) {
    let waiting = if is_bulk(&message) {
        Waiting::Suspended(Box::new(LoadingRepair { from, message }))
    } else {
        Waiting::Peer { from, message }
    };
    cx.park(token, waiting);
}
