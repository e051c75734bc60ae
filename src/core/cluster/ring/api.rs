//! What operators ask of the ring, and what they are told about it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::causality::NodeId;
use crate::hash::PartitionId;

/// Another change is running or queued.
pub const CODE_CHANGE_RUNNING: &str = "change_running";
/// No member has that name.
pub const CODE_UNKNOWN_MEMBER: &str = "unknown_member";
/// No member is in a site of that name.
pub const CODE_UNKNOWN_SITE: &str = "unknown_site";
/// The change would remove the last copy of some data, or too many copies to rebuild it safely.
pub const CODE_LAST_COPY: &str = "last_copy";
/// The members that would receive data have no room for it.
pub const CODE_NO_ROOM: &str = "no_room";
/// The command is for dead members, and the member answers.
pub const CODE_MEMBER_ALIVE: &str = "member_alive";
/// The command needs the member, and it does not answer.
pub const CODE_MEMBER_DOWN: &str = "member_down";
/// Too few voters can be reached to decide anything.
pub const CODE_NO_MAJORITY: &str = "no_majority";
/// The replication factor is out of range, above the nodes of its site, or too small for the policy
/// of a bucket; or its site is not named.
pub const CODE_BAD_REPLICAS: &str = "bad_replicas";
/// There is no change to cancel, or it is too far along.
pub const CODE_CANNOT_CANCEL: &str = "cannot_cancel";
/// This node belongs to no cluster yet.
pub const CODE_NO_CLUSTER: &str = "no_cluster";
/// The voters did not decide in time. Unlike after the other codes, the command may still apply.
pub const CODE_UNDECIDED: &str = "undecided";

/// An operator's command. Members are given by name. A replacement is not a command: the new
/// node asks for it when it joins ([`Options::replace`](crate::cluster::Options)).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Gives a member that owns nothing its share of the data.
    Add(String),
    /// Moves the data of a member, living or dead, to the others and then removes it.
    Remove(String),
    /// Changes the replication factor of a cluster with one site.
    SetReplicas(u8),
    /// Abandons the running change while data is still being copied, and all queued ones.
    Cancel,
    /// Removes dead members at once, even without a majority of the voters or of the replicas.
    ForceRemove(Vec<String>),
    /// Changes the replication factor of a site. A site's first factor makes its members owners.
    SetSiteReplicas {
        /// The site's name.
        site: String,
        /// Copies of each key in that site.
        replicas: u8,
    },
    /// Removes a site with all its members.
    RemoveSite {
        /// The site's name.
        site: String,
        /// Whether the site is dead, and is removed at once as by [`Command::ForceRemove`].
        force: bool,
    },
}

/// What a command does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// One sentence for people.
    pub summary: String,
    /// Whether the cluster is already as the command asks, so that nothing changes.
    pub is_noop: bool,
    /// Partitions of the ring.
    pub partitions: u16,
    /// Partition replicas that are copied to a new owner.
    pub moves: u32,
    /// Every member, before and after.
    pub members: Vec<MemberPlan>,
    /// Copies of each key afterwards.
    pub copies: u8,
    /// The fewest zones that the copies of a key span afterwards.
    pub zones: u8,
    /// Partitions that lose every copy.
    pub partitions_lost: u16,
    /// Other partitions that lose so many copies that acknowledged quorum writes may be gone.
    pub partitions_at_risk: u16,
    /// What may be lost, and anything else to read before confirming.
    pub warnings: Vec<String>,
    /// Every site, before and after; none in a cluster without sites.
    #[serde(default)]
    pub sites: Vec<SitePlan>,
}

/// What a command does to one site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SitePlan {
    /// The site's name.
    pub name: String,
    /// The site's replication factor now.
    pub before: u8,
    /// The site's replication factor afterwards; 0 if it is removed.
    pub after: u8,
}

/// What a command does to one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberPlan {
    /// The member's name.
    pub name: String,
    /// The member's zone.
    pub zone: String,
    /// Partitions that the member owns now.
    pub before: u16,
    /// Partitions that the member owns afterwards.
    pub after: u16,
    /// Partitions that the member receives.
    pub receives: u16,
    /// The member's site.
    #[serde(default)]
    pub site: String,
}

/// The ring as one member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The replication factor that was asked for.
    pub replicas: u8,
    /// The fewest complete copies that any key has on members that can be reached.
    pub copies: u8,
    /// The fewest zones that those copies span.
    pub zones: u8,
    /// Members that own partitions.
    pub owners: u16,
    /// The running change.
    pub change: Option<ChangeStatus>,
    /// Changes that have not begun, such as "n4 joins".
    pub queued: Vec<String>,
    /// What holds up the changes or a restored member, with the way out; empty while they progress.
    pub waits_for: Vec<String>,
    /// The change that this member has long awaited a decision on, in words.
    #[serde(default)]
    pub undecided: Option<String>,
    /// The members that probably lack room for the rest of the running change, in words.
    #[serde(default)]
    pub shortages: Vec<String>,
    /// Every member.
    pub members: Vec<MemberStatus>,
    /// Whether no change is undecided, running or queued, and every member that can be reached has
    /// reported that it rebuilds nothing and has caught up.
    pub is_settled: bool,
    /// Every site; none in a cluster without sites.
    #[serde(default)]
    pub sites: Vec<SiteStatus>,
    /// The replicas that are down, starting or rebuilding.
    #[serde(skip)]
    pub(crate) not_serving: BTreeSet<(PartitionId, NodeId)>,
}

/// One site's part in the ring.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteStatus {
    /// The site's name.
    pub name: String,
    /// The site's replication factor; 0 until an operator sets one.
    pub replicas: u8,
    /// The number of members in the site.
    pub members: u16,
    /// How many members of the site can be reached.
    pub reachable: u16,
    /// How many members of the site vote on layouts.
    pub voters: u16,
    /// The fewest complete copies that any key has on its members that can be reached.
    pub copies: u8,
    /// What stops if the site is lost; `None` if it stores nothing, or is the only one.
    pub if_lost: Option<String>,
    /// What an operator must do before it stores data.
    pub advice: Option<String>,
}

/// The progress of a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeStatus {
    /// What the change does, such as "n4 joins, n2 leaves".
    pub what: String,
    /// "copying" while new owners receive data, then "handing over".
    pub phase: String,
    /// Partition replicas that are done in this phase.
    pub done: u32,
    /// Partition replicas that this phase covers.
    pub total: u32,
}

/// One member's part in the ring.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The member's name.
    pub name: String,
    /// The member's zone.
    pub zone: String,
    /// "owner", "standby" (waits for `cluster add`), "queued", "joining" or "leaving".
    pub state: String,
    /// Whether the member votes on layouts.
    pub is_voter: bool,
    /// Partitions for which the member serves reads.
    pub partitions: u16,
    /// Replicas that the member is rebuilding or receiving, by its last report.
    pub rebuilding: u16,
    /// Partitions that the member no longer owns and has not deleted yet, by its last report.
    pub leftover: u16,
    /// Whether the member still lacks writes or cannot vote yet. No other replica should stop
    /// meanwhile.
    #[serde(default)]
    pub is_catching_up: bool,
    /// The member's site.
    #[serde(default)]
    pub site: String,
    /// Whether it is receiving writes from an outage, even one that it served through.
    #[serde(default)]
    pub is_being_repaired: bool,
    /// The partitions that it served from a restored or copied disk before that was found out.
    #[serde(default)]
    pub at_risk: Vec<PartitionId>,
    /// If it was restored: the names of the unreachable replicas that its rebuild waits for.
    #[serde(default)]
    pub restore_waits_for: Vec<String>,
}
