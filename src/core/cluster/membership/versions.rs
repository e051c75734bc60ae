//! Which peers still run an earlier release, and when they are no longer admitted.
//!
//! A node talks to every peer whose protocol version can carry the cluster's feature level. From
//! the moment it adopts a layout of a higher level, it closes its links to older peers and refuses
//! their handshakes. So whatever is sent only at that level never reaches a node that cannot read
//! it.

use std::collections::BTreeMap;

use super::links::Links;
use crate::causality::NodeId;
use crate::cluster::message::CODE_UPGRADE_NEEDED;
use crate::cluster::{
    Context, Hello, LEVEL_1, LEVEL_2, LEVEL_3, LEVEL_4, LEVEL_5, LEVEL_6, LEVEL_MAX, Refusal,
};

/// The highest feature level of a node whose newest peer protocol has this version.
fn level_of_protocol(protocol: u8) -> u32 {
    match protocol {
        ..=1 => LEVEL_1,
        2 => LEVEL_2,
        3 => LEVEL_3,
        4 => LEVEL_4,
        5 => LEVEL_5,
        6.. => LEVEL_6,
    }
}

/// The linked nodes that run an earlier release, with the highest feature level of each.
#[derive(Debug, Default)]
pub(crate) struct OldPeers(BTreeMap<NodeId, u32>);

impl OldPeers {
    pub(crate) fn on_protocol(&mut self, node: NodeId, protocol: u8) {
        let level = level_of_protocol(protocol);
        if level < LEVEL_MAX {
            self.0.insert(node, level);
        } else {
            self.0.remove(&node);
        }
    }

    /// The highest feature level of a linked node.
    pub(crate) fn level_of(&self, node: NodeId) -> u32 {
        self.0.get(&node).copied().unwrap_or(LEVEL_MAX)
    }

    /// The nodes whose links must be closed at this feature level.
    pub(crate) fn below(&mut self, level: u32, links: &Links) -> impl Iterator<Item = NodeId> {
        self.0.retain(|&node, _| links.peer(node).is_some());
        self.0.iter().filter(move |&(_, &highest)| highest < level).map(|(&node, _)| node)
    }
}

/// Refuses a peer whose protocol version cannot carry the cluster's feature level.
pub(crate) fn check_protocol(cx: &Context, hello: &Hello, protocol: u8) -> Result<(), Refusal> {
    let level = cx.feature_level();
    if level_of_protocol(protocol) >= level {
        return Ok(());
    }
    let text = format!(
        "{} runs an older version of Peerage, and the cluster of {} is at feature level {level}; \
         start {0} with the current version",
        hello.name,
        cx.name()
    );
    Err(Refusal::new(CODE_UPGRADE_NEEDED, text))
}
