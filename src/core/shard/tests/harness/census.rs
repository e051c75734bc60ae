//! Asks one shard what a conversion would ask it.

use super::world::{World, node_id};
use crate::api::transaction::{Broadcast, Notice, Scope};
use crate::api::{Command, Op, Request};
use crate::hash::BucketId;
use crate::shard::features::admin::census::Census;
use crate::shard::protocol::{CallId, Input, Message, Output, ShardId};

impl World {
    /// The answer of a node's only shard. No time passes, and no other message is delivered.
    pub(crate) fn census(&mut self, node: usize, bucket: BucketId) -> Census {
        let notices = vec![Notice::Census { bucket, epoch: self.layout.epoch }];
        let command = Command::Broadcast(Broadcast { scope: Scope::Shard, notices });
        let request = Box::new(Request::new(Op::Conditional(Box::new(command))));
        // A shard ignores a repeated call.
        let call = CallId(self.now.mono.0 ^ u64::from(bucket.0));
        let message = Message::Broadcast { call, shard: ShardId(0), request };
        let input = Input::Peer { from: node_id((node + 1) % self.nodes.len()), message };
        let (unit, mut out) = (&mut self.nodes[node].units[0], Output::default());
        unit.shard.step(self.now, input, &mut unit.table, &mut out);
        let census = out.messages.into_iter().find_map(|(.., message)| {
            let Message::ForwardReply { reply, .. } = message else { return None };
            Some(Census::in_reply(&reply))
        });
        let census = census.unwrap();
        assert_eq!(census.confirmed, 1);
        census
    }
}
