//! Which peers still run the first release, and when they are no longer admitted.
//!
//! At feature level 1 a node talks to peers of either protocol version. A level-2 layout needs
//! version 2: from the moment a node adopts one, it closes its links to older peers and refuses
//! their handshakes. So whatever is sent only at level 2 never reaches a node that cannot read it.

use super::message::CODE_UPGRADE_NEEDED;
use super::{Cluster, Hello, LEVEL_2, Output, Refusal};
use crate::causality::NodeId;

/// The oldest version of the peer protocol that can carry a level-2 layout.
const PROTOCOL_OF_LEVEL_2: u8 = 2;

/// The software of a node, as far as its link tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    /// It can run at feature level 2.
    Current,
    /// It runs the first release.
    Old,
    /// There is no link to it.
    Unknown,
}

impl Cluster {
    /// As [`Cluster::admit`], for a link that would use this version of the peer protocol.
    pub(crate) fn admit_version(&self, hello: &Hello, protocol: u8) -> Result<(), Refusal> {
        self.admit(hello)?;
        if protocol >= PROTOCOL_OF_LEVEL_2 || !self.is_at_level_2() {
            return Ok(());
        }
        let text = format!(
            "{} runs an older version of Peerage, and the cluster of {} is at feature level \
             {LEVEL_2}; start {0} with the current version",
            hello.name,
            self.name()
        );
        Err(Refusal::new(CODE_UPGRADE_NEEDED, text))
    }

    /// Records the protocol version of a link, just before its `LinkUp`. Without this call a peer
    /// counts as current.
    pub(crate) fn note_protocol(&mut self, node: NodeId, protocol: u8) {
        if protocol < PROTOCOL_OF_LEVEL_2 {
            self.old_peers.insert(node);
        } else {
            self.old_peers.remove(&node);
        }
    }

    pub(super) fn version_of(&self, node: NodeId) -> Version {
        if node != self.me && self.links.peer(node).is_none() {
            Version::Unknown
        } else if self.old_peers.contains(&node) {
            Version::Old
        } else {
            Version::Current
        }
    }

    /// Closes the links that the newest layout no longer allows.
    pub(super) fn close_old_links(&mut self, out: &mut Output) {
        self.old_peers.retain(|&node| self.links.peer(node).is_some());
        if self.is_at_level_2() {
            out.reset.extend(&self.old_peers);
        }
    }

    pub(super) fn is_at_level_2(&self) -> bool {
        self.chain.newest().is_some_and(|link| link.layout.feature_level >= LEVEL_2)
    }
}
