//! The control plane: membership, partition ownership and failure detection.

pub use peerage_core::cluster::{
    AuthError, AuthMessage, CAPACITY_DEFAULT, Claim, Cluster, ClusterId, ControlRecord, Digests,
    Exchange, Extension, GOSSIP_MS_DEFAULT, Health, Hello, Input, Intent, LEVEL_1, LEVEL_2,
    LEVEL_MAX, Layout, LayoutHash, Member, Message, Next, Nonce, Options, Output, Owners, Phase,
    Proof, Refusal, Role, RollbackStatus, SECRET_BYTES, Secret, Settings, Severity, View, node_id,
    place,
};
#[doc(hidden)]
pub use peerage_core::cluster::{NotProven, Recall, Said};

/// The control-plane messages between nodes.
pub mod message {
    pub use peerage_core::cluster::message::{
        Ballot, BootstrapInfo, CODE_BAD_HELLO, CODE_CLUSTER_FULL, CODE_IDENTITY_CLONED,
        CODE_IDENTITY_IN_USE, CODE_MEMORY_LOST, CODE_MODE_DIFFERS, CODE_NAME_TAKEN,
        CODE_OTHER_CLUSTER, CODE_REMOVED, CODE_SEED_IS_SELF, CODE_STARTING, CODE_STOPPING,
        CODE_UPGRADE_NEEDED, Fact, GossipDelta, GossipVersion, Hello, Message, Neighbor,
        NodePosition, Refusal, Seed, WalPosition,
    };
    #[doc(hidden)]
    pub use peerage_core::cluster::message::{BirthSeeds, Extent, Known, News, Remembered};
}

/// Ring changes: members join, leave and are replaced, sites come and go, and the replication
/// factor changes.
pub mod ring {
    pub use peerage_core::cluster::ring::{
        CODE_BAD_REPLICAS, CODE_CANNOT_CANCEL, CODE_CHANGE_RUNNING, CODE_LAST_COPY,
        CODE_MEMBER_ALIVE, CODE_MEMBER_DOWN, CODE_NO_CLUSTER, CODE_NO_MAJORITY, CODE_NO_ROOM,
        CODE_NOT_UPGRADED, CODE_OLD_MEMBER, CODE_UNDECIDED, CODE_UNKNOWN_MEMBER, CODE_UNKNOWN_SITE,
        ChangeStatus, Command, JoinOptions, MemberPlan, MemberStatus, Plan, Report, SitePlan,
        SiteStatus, Status,
    };
}
