//! Search in the data plane: the feed of this node's index, and the coordinator of a search.
//!
//! The index itself lives outside the shards (`crate::search`). Requests reach it through any
//! shard of its node, and its answers return the same way.

mod coordinator;
mod cover;
mod documents;
pub(crate) mod feed;
mod hits;
mod shown;
pub(crate) mod texts;

use crate::causality::NodeId;
use crate::search::Ask;
use crate::search::protocol::Asker;
use crate::shard::calls::Context;
use crate::shard::protocol::search::{Envelope, SearchMessage};
use crate::shard::protocol::{CallId, Seq};
pub(crate) use coordinator::SearchOp;
pub(crate) use feed::IndexFeed;

pub(crate) fn on_message(
    cx: &mut Context<'_>,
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
        Envelope::Page(request) => feed::read_page(cx, feed, request),
        Envelope::Text(partition, key) => texts::begin(cx, feed, partition, &key),
    }
}
