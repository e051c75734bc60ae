//! The control-plane messages between nodes.
//!
//! They may change with the peer protocol, except for [`Hello`] and [`Refusal`], by which nodes of
//! different protocols name each other. The layouts, ballots and WAL positions in them are also
//! stored, and so keep their encodings.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::layout::LayoutHash;
use super::{Ballot, ClusterId, Layout, NodePosition};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::time::Mono;

/// The handshake: the first frame on every link, in both directions. It identifies the sender and
/// its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's id.
    pub node: NodeId,
    /// The sender's Ed25519 public key, whose digest is `node`.
    pub public_key: [u8; 32],
    /// The sender's name.
    pub name: String,
    /// The sender's failure domain.
    pub zone: String,
    /// The epoch of the sender's current start. A lower one comes from before a restart.
    pub generation: u32,
    /// The sender's address for other nodes, HOST:PORT.
    pub cluster_addr: String,
    /// The sender's address for clients, HOST:PORT.
    pub client_addr: String,
    /// The sender's cluster; `None` if it has not joined one.
    pub cluster: Option<ClusterId>,
    /// The epoch of the sender's newest layout; 0 if it has none.
    pub layout_epoch: u64,
    /// SHA-256 of that layout.
    pub layout_hash: LayoutHash,
    /// Number of partitions to bootstrap with; all founders must agree.
    pub partitions: u16,
    /// The replication factor to bootstrap with; all founders must agree.
    pub replicas: u8,
}

/// The reason why a node rejects a peer's link or join request. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{code}: {text}")]
pub struct Refusal {
    /// A stable code: one of the `CODE_` constants.
    pub code: String,
    /// A description of the problem and its remedy.
    pub text: String,
}

/// The hello is invalid.
pub const CODE_BAD_HELLO: &str = "bad_hello";
/// The node dialled itself.
pub const CODE_SEED_IS_SELF: &str = "seed_is_self";
/// Two processes run with one identity.
pub const CODE_IDENTITY_CLONED: &str = "identity_cloned";
/// Two processes run with one identity. The refused one started first, so the other must stop.
pub const CODE_IDENTITY_IN_USE: &str = "identity_in_use";
/// The two nodes belong to different clusters.
pub const CODE_OTHER_CLUSTER: &str = "other_cluster";
/// The two nodes belong to different clusters, and the refusing one has several members or data.
pub const CODE_OTHER_CLUSTER_IN_USE: &str = "other_cluster_in_use";
/// The two nodes belong to different clusters, and the refusing one misses a member with the name
/// or address of the refused node.
pub const CODE_OTHER_CLUSTER_MISSES_NODE: &str = "other_cluster_misses_node";
/// A member already has this name or tag.
pub const CODE_NAME_TAKEN: &str = "name_taken";
/// The node is still starting, and will dial out shortly.
pub const CODE_STARTING: &str = "starting";
/// The node is stopping and accepts no links.
pub const CODE_STOPPING: &str = "stopping";
/// The cluster has reached its maximum size.
pub const CODE_CLUSTER_FULL: &str = "cluster_full";
/// The node's data directory has lost state that the cluster knows it had.
pub const CODE_MEMORY_LOST: &str = "memory_lost";
/// The layout no longer lists the node.
pub const CODE_REMOVED: &str = "removed";
/// The two nodes speak different peer protocols.
pub const CODE_OTHER_PROTOCOL: &str = "no_common_version";
/// The node was started in another mode than its cluster has.
pub const CODE_MODE_DIFFERS: &str = "mode_differs";
/// The node was started in a site other than the one that the layout records for it, or for the
/// member that it replaces.
pub(crate) const CODE_SITE_DIFFERS: &str = "site_differs";
/// The cluster cannot have the node's site.
pub(crate) const CODE_BAD_SITE: &str = "bad_site";

impl Refusal {
    pub(crate) fn new(code: &str, text: impl Into<String>) -> Self {
        Self { code: code.to_owned(), text: text.into() }
    }

    /// Whether the reason is that the two nodes belong to different clusters.
    pub(super) fn is_other_cluster(&self) -> bool {
        [CODE_OTHER_CLUSTER, CODE_OTHER_CLUSTER_IN_USE, CODE_OTHER_CLUSTER_MISSES_NODE]
            .contains(&self.code.as_str())
    }
}

/// A gossip fact that a node publishes about itself. The newest fact of each topic wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {
    /// The node's addresses, each HOST:PORT.
    Addresses {
        /// The address for other nodes.
        cluster_addr: String,
        /// The address for clients.
        client_addr: String,
    },
    /// The newest layout that the node has adopted.
    Layout {
        /// The layout's epoch.
        epoch: u64,
        /// The layout's SHA-256.
        hash: LayoutHash,
    },
    /// The SWIM incarnation number: how often the node has refuted a suspicion since it started.
    Incarnation(u32),
    /// The node is stopping or has stopped.
    Left,
    /// The node suspects a member, which neither it nor its indirect probes can reach.
    Suspects {
        /// The suspected member.
        node: NodeId,
        /// The suspected member's generation.
        generation: u32,
        /// The suspected member's incarnation.
        incarnation: u32,
    },
    /// The digest of one partition clock, for other replicas to compare with their own.
    Digest {
        /// The partition of the clock.
        partition: PartitionId,
        /// The clock's digest.
        clock: u64,
    },
    /// The node's progress in ring changes and rebuilds.
    Ring(super::ring::Report),
}

/// The gossip version up to which one node's facts are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipVersion {
    /// The node that published the facts.
    pub node: NodeId,
    /// That node's generation.
    pub generation: u32,
    /// All facts up to this version are known.
    pub version: u64,
}

/// A gossip delta: one node's still-current facts between two versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipDelta {
    /// The node that published the facts.
    pub node: NodeId,
    /// That node's generation.
    pub generation: u32,
    /// The delta starts after this version, and is usable only by a node that has all earlier
    /// facts.
    pub after: u64,
    /// The delta is complete up to this version.
    pub upto: u64,
    /// The facts with their versions, oldest first.
    pub facts: Vec<(u64, Fact)>,
}

/// A seed address of an unjoined node, and the node that last answered there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// The address as the operator wrote it, HOST:PORT.
    pub addr: String,
    /// The node that answered; `None` if none has yet.
    pub node: Option<NodeId>,
}

/// An unjoined node to which the sender has a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Neighbor {
    /// The neighbor's id.
    pub node: NodeId,
    /// The neighbor's cluster address, HOST:PORT.
    pub cluster_addr: String,
}

/// The bootstrap information that an unjoined node sends to every node that it meets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapInfo {
    /// The sender's seeds.
    pub seeds: Vec<Seed>,
    /// The unjoined nodes to which the sender has links.
    pub neighbors: Vec<Neighbor>,
    /// The ballot and members of a bootstrap that the sender has accepted, and that may have been
    /// decided.
    pub claim: Option<(Ballot, BTreeSet<NodeId>)>,
}

/// The acceptors that a ballot needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quorum {
    /// A majority of the voters. If the ballot completes a bootstrap, all of its founders.
    Ordinary,
    /// All of these founders of a new bootstrap, each of which must consent to the others.
    Founders(BTreeSet<NodeId>),
    /// Every acceptor that is left. So even one that has lost its promises answers.
    Unanimous,
}

/// A control-plane message, sent after the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// A heartbeat.
    Ping {
        /// The heartbeat's sequence number.
        seq: u64,
    },
    /// The response to `Ping`.
    Ack {
        /// The sequence number of the ping.
        seq: u64,
    },
    /// An indirect probe: asks whether the receiver hears from a third node.
    PingReq {
        /// The probe's sequence number.
        seq: u64,
        /// The probed node.
        node: NodeId,
    },
    /// The response to `PingReq`.
    PingReqAck {
        /// The sequence number of the probe.
        seq: u64,
        /// Whether the probed node has recently answered the sender.
        is_heard: bool,
    },
    /// The sender is about to stop; it stays a member.
    Leaving,
    /// Opens a gossip exchange with a checksum. The receiver replies only if its own differs.
    GossipSyn {
        /// The epoch of the sender's newest layout.
        epoch: u64,
        /// That layout's hash.
        hash: LayoutHash,
        /// The checksum of the sender's gossip state.
        sum: u64,
    },
    /// The response to `GossipSyn`: the sender's gossip versions.
    GossipSynAck {
        /// One entry for each node.
        known: Vec<GossipVersion>,
    },
    /// Carries gossip deltas, and requests those that the sender lacks.
    GossipAck {
        /// The facts that the receiver lacks, as far as they fit in one message.
        news: Vec<GossipDelta>,
        /// The sender's versions for the nodes about which the receiver knows more.
        behind: Vec<GossipVersion>,
    },
    /// Requests the layouts from an epoch on.
    LayoutPull {
        /// The first epoch that the sender lacks.
        from_epoch: u64,
    },
    /// Decided layouts, in order.
    LayoutPush {
        /// The requested epoch, if this is a response. Layouts between it and the first one in
        /// `chain` are no longer retained.
        asked_from: Option<u64>,
        /// A run of the chain.
        chain: Vec<Arc<Layout>>,
    },
    /// Paxos phase 1a: asks an acceptor to promise to reject lower ballots.
    PaxPrepare {
        /// The epoch to be decided; 1 is the bootstrap.
        instance: u64,
        /// The proposer's ballot.
        ballot: Ballot,
        /// Whose answers the proposer needs.
        quorum: Quorum,
    },
    /// Paxos phase 1b: the acceptor's promise.
    PaxPromise {
        /// The epoch to be decided.
        instance: u64,
        /// The promised ballot.
        ballot: Ballot,
        /// The ballot and value that the sender last accepted.
        accepted: Option<(Ballot, Arc<Layout>)>,
    },
    /// Paxos phase 2a: asks an acceptor to accept a value.
    PaxAccept {
        /// The proposer's ballot.
        ballot: Ballot,
        /// The value; its epoch is the instance.
        layout: Arc<Layout>,
    },
    /// Paxos phase 2b: the acceptor has accepted the value.
    PaxAccepted {
        /// The epoch to be decided.
        instance: u64,
        /// The accepted ballot.
        ballot: Ballot,
    },
    /// The acceptor rejects a ballot.
    PaxReject {
        /// The epoch to be decided.
        instance: u64,
        /// The rejected ballot.
        ballot: Ballot,
        /// The ballot that the sender has promised.
        promised: Ballot,
    },
    /// An unjoined node's bootstrap information.
    BirthSeeds(BootstrapInfo),
    /// A member's reply to an unjoined node that is not in its layout.
    Belongs {
        /// The sender's cluster.
        cluster: ClusterId,
    },
    /// Asks to join the cluster with the role given in the sender's hello.
    JoinRequest(super::ring::JoinOptions),
    /// The join request is staged but not committed yet.
    JoinPending {
        /// What the join is waiting for.
        text: String,
    },
    /// The join request is rejected.
    JoinRefused {
        /// Why, and what to do.
        refusal: Refusal,
    },
    /// Reports the sender's generation and durable WAL position, for rollback detection.
    Holds(NodePosition),
    /// Reports the position that the sender remembered for the receiver at the handshake.
    Remembers(NodePosition),
    /// How the sender was started. It precedes `BirthSeeds` and `JoinRequest`.
    Intent(super::Intent),
    /// Asks for the receiver's wall-clock time.
    ClockQuestion {
        /// The sender's monotonic time, which identifies the question.
        asked: Mono,
        /// Whether the receiver has been much slower to answer than another member.
        is_slow: bool,
    },
    /// The response to `ClockQuestion`.
    ClockAnswer {
        /// The time in the question.
        asked: Mono,
        /// The sender's wall-clock time, in milliseconds since the Unix epoch.
        unix_ms: u64,
    },
}
