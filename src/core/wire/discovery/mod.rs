//! How Sentinel clients and cluster-aware clients find a node, and how they are moved to another.
//!
//! | where | what |
//! | --- | --- |
//! | here | what the nodes tell each other for that |
//! | `master` | chooses the master that Sentinel clients are sent to |
//! | `events` | turns changes of that choice into the events of a Sentinel |
//! | `connection` | what a shell asks of a connection |
//!
//! The commands are in `resp/admin/sentinel.rs`, `resp/admin/cluster.rs` and `resp/own_slots.rs`.

mod connection;
mod events;
pub(super) mod master;

use std::collections::BTreeMap;
use std::sync::{MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use super::{Fingerprints, Gauges};
use crate::api::Port;
use crate::causality::NodeId;
use crate::cluster::View;
use crate::limits::CLUSTER_SECRETS_MAX;
pub use events::{SentinelNews, SentinelWatch};

/// What a node knows beyond its view.
#[derive(Debug, Default)]
pub struct Discovery {
    pub own: Advertisement,
    /// The last one of each peer, which outlives the link.
    pub peers: BTreeMap<NodeId, Advertisement>,
}

/// What a node tells the other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advertisement {
    pub sentinel_port: Option<u16>,
    pub redis_cluster_port: Option<u16>,
    /// Whether a client has used it as a Sentinel since it started.
    pub(super) was_asked: bool,
    /// The node that it takes for the leader of database 0, if that is a single partition.
    pub leader: Option<NodeId>,
    pub fingerprints: Fingerprints,
    /// For each of its cluster secrets, a proof that is valid only for the receiver.
    pub secret_proofs: [Option<[u8; 32]>; CLUSTER_SECRETS_MAX],
}

impl Discovery {
    pub fn of(gauges: &Gauges) -> MutexGuard<'_, Self> {
        gauges.discovery.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Which port of this node has this number.
    pub fn port_with(&self, number: u16) -> Port {
        let mut optional = [Port::Sentinel, Port::RedisCluster].into_iter();
        optional.find(|&port| self.own.number_of(port) == Some(number)).unwrap_or(Port::Client)
    }

    /// The number of an optional port of a member, if it is known to have that port.
    pub(super) fn number_of(&self, view: &View, node: NodeId, port: Option<Port>) -> Option<u16> {
        self.advertisement(view, node)?.number_of(port?)
    }

    /// Whether the cluster has Sentinel clients. Their connections to the master look like others.
    pub(super) fn has_sentinel_clients(&self) -> bool {
        self.peers.values().chain([&self.own]).any(|it| it.was_asked || it.sentinel_port.is_some())
    }

    fn advertisement(&self, view: &View, node: NodeId) -> Option<&Advertisement> {
        if node == view.me { Some(&self.own) } else { self.peers.get(&node) }
    }
}

impl Advertisement {
    fn number_of(&self, port: Port) -> Option<u16> {
        match port {
            Port::Client => None,
            Port::Sentinel => self.sentinel_port,
            Port::RedisCluster => self.redis_cluster_port,
        }
    }
}
