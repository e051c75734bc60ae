//! Which peers still run an earlier release, and when they are no longer admitted.
//!
//! A node talks to every peer whose protocol version can carry the cluster's feature level. From
//! the moment it adopts a layout of a higher level, it closes its links to older peers and refuses
//! their handshakes. So whatever is sent only at that level never reaches a node that cannot read
//! it.

use crate::causality::NodeId;
use crate::cluster::message::CODE_UPGRADE_NEEDED;
use crate::cluster::{Cluster, Hello, LEVEL_1, LEVEL_2, LEVEL_3, LEVEL_MAX, Output, Refusal};

/// The highest feature level of a node whose newest peer protocol has this version.
fn level_of_protocol(protocol: u8) -> u32 {
    match protocol {
        ..=1 => LEVEL_1,
        2 => LEVEL_2,
        3.. => LEVEL_3,
    }
}

impl Cluster {
    /// As [`Cluster::admit`], for a link that would use this version of the peer protocol.
    pub(crate) fn admit_version(&self, hello: &Hello, protocol: u8) -> Result<(), Refusal> {
        self.admit(hello)?;
        let level = self.feature_level();
        if level_of_protocol(protocol) >= level {
            return Ok(());
        }
        let text = format!(
            "{} runs an older version of Peerage, and the cluster of {} is at feature level \
             {level}; start {0} with the current version",
            hello.name,
            self.name()
        );
        Err(Refusal::new(CODE_UPGRADE_NEEDED, text))
    }

    /// Records the protocol version of a link, just before its `LinkUp`. Without this call a peer
    /// counts as current.
    pub(crate) fn note_protocol(&mut self, node: NodeId, protocol: u8) {
        let level = level_of_protocol(protocol);
        if level < LEVEL_MAX {
            self.old_peers.insert(node, level);
        } else {
            self.old_peers.remove(&node);
        }
    }

    /// The highest feature level that a node can run; `None` if there is no link to it.
    pub(crate) fn highest_level_of(&self, node: NodeId) -> Option<u32> {
        let is_known = node == self.me || self.links.peer(node).is_some();
        is_known.then(|| self.old_peers.get(&node).copied().unwrap_or(LEVEL_MAX))
    }

    /// Closes the links that the newest layout no longer allows.
    pub(crate) fn close_old_links(&mut self, out: &mut Output) {
        self.old_peers.retain(|&node, _| self.links.peer(node).is_some());
        let level = self.feature_level();
        let too_old = self.old_peers.iter().filter(|&(_, &highest)| highest < level);
        out.reset.extend(too_old.map(|(&node, _)| node));
    }

    pub(crate) fn is_at_level_2(&self) -> bool {
        self.feature_level() >= LEVEL_2
    }

    /// The feature level of the newest layout; the lowest for a node that has none.
    fn feature_level(&self) -> u32 {
        self.chain.newest().map_or(LEVEL_1, |link| link.layout.feature_level)
    }
}
