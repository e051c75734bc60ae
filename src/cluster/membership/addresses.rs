//! The latest addresses of members that have moved since they joined.
//!
//! A layout holds the addresses that a member joined with, and gossip carries the current ones.
//! Gossip is lost at a restart, so from feature level 2 on the differences are also journalled.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::cluster::{Cluster, Output, Role};

/// The cluster address and the client address of each member that has moved.
pub(crate) type Moved = BTreeMap<NodeId, (String, String)>;

impl Cluster {
    /// The latest known cluster address and client address of a member.
    pub(crate) fn addresses_of<'a>(&'a self, node: NodeId, role: &'a Role) -> (&'a str, &'a str) {
        let stored = || self.moved.get(&node).map(|(peer, client)| (&**peer, &**client));
        let joined_with = (role.cluster_addr.as_str(), role.client_addr.as_str());
        self.facts.addresses(node).or_else(stored).unwrap_or(joined_with)
    }

    /// Journals the addresses if they have changed.
    pub(crate) fn remember_addresses(&mut self, out: &mut Output) {
        let Some(link) = self.chain.newest().filter(|_| self.is_at_level_2()) else { return };
        let mut moved = Moved::new();
        for (&node, role) in &link.layout.roles {
            let (peer, client) = self.addresses_of(node, role);
            if node != self.me && (peer != role.cluster_addr || client != role.client_addr) {
                moved.insert(node, (peer.to_owned(), client.to_owned()));
            }
        }
        if moved != self.moved {
            self.journal.remember_moved(&moved, out);
            self.moved = moved;
        }
    }
}
