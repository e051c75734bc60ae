//! Node identity: the node's settings, the id derived from its key, and the epoch of this start.

use sha2::{Digest, Sha256};

use crate::causality::NodeId;
use crate::cluster::Role;
use crate::cluster::layout::CAPACITY_DEFAULT;

/// Milliseconds of Unix time at which epochs begin to count: 2020-01-01T00:00:00Z.
const EPOCH_ZERO_UNIX_MS: u64 = 1_577_836_800_000;

/// The settings that the shell passes to the control plane at startup.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Ed25519 public key of the identity file; its digest is the node id.
    pub public_key: [u8; 32],
    /// The display name; unique in the cluster.
    pub name: String,
    /// Failure domain.
    pub zone: String,
    /// Where other nodes reach this one, HOST:PORT.
    pub cluster_addr: String,
    /// Where clients reach this node, HOST:PORT.
    pub client_addr: String,
    /// Cluster addresses of other nodes, as the operator wrote them. Empty for a single-node
    /// cluster.
    pub seeds: Vec<String>,
    /// Number of partitions for a cluster that this node bootstraps.
    pub partitions: u16,
    /// The replication factor for a cluster that this node bootstraps.
    pub replicas: u8,
    /// Number of shards on this node.
    pub shards: u16,
    /// Time between two rounds of gossip, in milliseconds.
    pub gossip_ms: u64,
    /// A random seed from the operating system, used for cluster ids and backoff jitter.
    pub seed: u64,
}

impl Settings {
    /// The id of this node.
    pub fn node(&self) -> NodeId {
        node_id(&self.public_key)
    }

    pub(crate) fn role(&self) -> Role {
        Role {
            name: self.name.clone(),
            public_key: self.public_key,
            zone: self.zone.clone(),
            capacity: CAPACITY_DEFAULT,
            cluster_addr: self.cluster_addr.clone(),
            client_addr: self.client_addr.clone(),
        }
    }
}

/// The id of the node that holds this key.
///
/// # Panics
/// Never: a SHA-256 digest has 32 bytes.
pub fn node_id(public_key: &[u8; 32]) -> NodeId {
    let digest = Sha256::digest(public_key);
    NodeId(digest[..16].try_into().expect("a SHA-256 digest has 32 bytes"))
}

/// The actor epoch for a new start. It exceeds the last epoch on disk and is at least the number of
/// seconds since 2020, so that a disk restored from a backup does not reuse an epoch.
pub(crate) fn next_epoch(last: Option<u32>, unix_ms: u64) -> u32 {
    let seconds = unix_ms.saturating_sub(EPOCH_ZERO_UNIX_MS) / 1_000;
    let by_clock = u32::try_from(seconds).unwrap_or(u32::MAX).max(1);
    last.map_or(by_clock, |last| {
        last.checked_add(1).expect("2^32 starts outlast any node").max(by_clock)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_never_repeats_even_when_the_clock_or_the_disk_goes_back() {
        let second = |seconds: u64| EPOCH_ZERO_UNIX_MS + seconds * 1_000;
        assert_eq!(next_epoch(None, second(500)), 500);
        assert_eq!(next_epoch(Some(500), second(500)), 501);
        assert_eq!(next_epoch(Some(500), second(7)), 501);
        assert_eq!(next_epoch(Some(7), second(500)), 500);
        assert_eq!(next_epoch(None, 0), 1);
    }
}
