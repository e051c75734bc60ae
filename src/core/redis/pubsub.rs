//! What passes between a subscriber's connection and its shard.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Glob;
use crate::api::access::scope::AccessScope;
use crate::causality::NodeId;
use crate::hash::BucketId;

/// Shard channels are a namespace of their own. Inside the cluster their names begin with this,
/// which no text does.
const SHARD_PREFIX: &[u8] = b"\xff\0shard\0\xff";
/// The memory of a subscription besides its name and its compiled pattern, in bytes.
const SUBSCRIPTION_BYTES: usize = 368;

/// The name that a channel has inside the cluster.
pub(crate) fn channel(name: Bytes, is_sharded: bool) -> Bytes {
    if is_sharded { [SHARD_PREFIX, &name].concat().into() } else { name }
}

pub(crate) fn is_sharded(channel: &[u8]) -> bool {
    channel.starts_with(SHARD_PREFIX)
}

/// The name by which clients know a channel.
pub(crate) fn shown(channel: &[u8]) -> &[u8] {
    channel.strip_prefix(SHARD_PREFIX).unwrap_or(channel)
}

/// What a connection can subscribe to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Channel(Bytes),
    /// All channels that match a glob pattern.
    Pattern(Bytes),
}

/// A change to the subscriptions of one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Subscribe(Topic),
    Unsubscribe(Topic),
    /// The connection was reset or closed.
    Leave,
}

/// Names a connection among those of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subscriber(pub u32);

/// A message for the subscribers of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub subscribers: Vec<Subscriber>,
    /// The pattern that matched, if they did not subscribe to the channel itself.
    pub(crate) pattern: Option<Bytes>,
    pub(crate) channel: Bytes,
    pub message: Bytes,
    /// The bucket and the key, if it is a keyspace notification.
    pub(crate) about: Option<(BucketId, Bytes)>,
}

/// What a shard has published to the cluster since it was last asked.
#[derive(Clone, Debug, Default)]
pub struct Publishing {
    /// Its broadcasts with messages, even if they were sent to no other node.
    pub count: u64,
    /// How many of them each node had no subscriber for. `None` = no node was left out.
    pub skipped: Option<BTreeMap<NodeId, u64>>,
    /// Whether it has dropped events or messages, which every node has therefore missed.
    pub has_dropped: bool,
}

impl Publishing {
    /// Counts a broadcast with messages, which the `skipped` nodes do not need.
    pub(crate) fn add(&mut self, skipped: &[NodeId]) {
        self.count += 1;
        for &node in skipped {
            *self.skipped.get_or_insert_default().entry(node).or_default() += 1;
        }
    }
}

impl Delivery {
    /// Whether a limited token may receive it. A keyspace notification goes by its key.
    pub(crate) fn is_in(&self, scope: &AccessScope) -> bool {
        match &self.about {
            Some((bucket, key)) => scope.has_name(*bucket, key),
            None => {
                super::sentinel::is_sentinel_channel(&self.channel)
                    || scope.has_channel(shown(&self.channel))
            }
        }
    }
}

impl Topic {
    pub(crate) fn name(&self) -> &Bytes {
        let (Self::Channel(name) | Self::Pattern(name)) = self;
        name
    }

    pub(crate) fn is_pattern(&self) -> bool {
        matches!(self, Self::Pattern(_))
    }

    pub(crate) fn is_sharded(&self) -> bool {
        matches!(self, Self::Channel(name) if is_sharded(name))
    }

    /// The memory of a subscription in its connection and its shard, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let table_bytes = if self.is_pattern() { Glob::memory_bytes(self.name()) } else { 0 };
        SUBSCRIPTION_BYTES + self.name().len() + table_bytes
    }

    /// What a subscription counts towards the limit of its connection.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Channel(name) => 128 + name.len(),
            Self::Pattern(name) => 8 * 1024 + 32 * name.len(),
        }
    }
}
