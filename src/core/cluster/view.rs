//! The cluster view that the control plane publishes. It is immutable; a change publishes a new
//! one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Layout;
use crate::causality::{Actor, NodeId};
use crate::time::Mono;

/// The cluster as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// This node.
    pub me: NodeId,
    /// This node's name.
    pub name: String,
    /// The actor of this start. `None` until its epoch is durable; no dots are minted until then.
    pub actor: Option<Actor>,
    /// This node's membership state.
    pub phase: Phase,
    /// The result of this node's rollback detection.
    pub recall: RollbackStatus,
    /// The newest adopted layout; `None` until the node joins a cluster, and during an upgrade.
    pub layout: Option<Arc<Layout>>,
    /// Every change that was proposed before this time is in `layout`, or can never apply.
    pub settled_at: Option<Mono>,
    /// Every other member of the layout or, before joining, every linked node.
    pub members: BTreeMap<NodeId, Member>,
}

/// A node's membership state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The node is bootstrapping or joining a cluster; the text says what it is waiting for.
    /// With a layout, the node has formed a cluster by mistake, and the text gives the remedy.
    Unborn(String),
    /// The node is a member, but serves nothing until the members have upgraded the layout that an
    /// earlier release stored. The text says what it is waiting for.
    Upgrading(String),
    /// The node is a member of the layout's cluster.
    Member,
    /// The node cannot continue and the process exits; the text says why and what to do.
    Refused(String),
}

/// The result of rollback detection: whether a node's disk still has all the data that it once had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackStatus {
    /// The rollback check is running: the node is comparing its WAL position with the other
    /// members. Its answers do not count yet, and it mints no dots.
    Asking,
    /// No data loss is known.
    Whole,
    /// The disk lost data, so the node's partitions must be rebuilt from other replicas.
    Lost {
        /// The epoch in which the node restarted after the loss.
        since: u32,
    },
}

/// A member's cluster-wide (SWIM) health. It is for display and for work that can wait; requests
/// are routed by [`Member::reachable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// The member is not suspected.
    Alive,
    /// Other members report that it is unreachable.
    Suspect,
    /// The member did not refute the suspicion in time. It is still probed periodically.
    Down,
    /// The member announced its shutdown and has not restarted since.
    Left,
}

/// Another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's name.
    pub name: String,
    /// The node's address for other nodes.
    pub cluster_addr: String,
    /// The node's address for clients.
    pub client_addr: String,
    /// Whether this node can reach it now: the only thing that routing asks for.
    pub reachable: bool,
    /// The node's cluster-wide health.
    pub health: Health,
    /// When `reachable` last changed, in milliseconds since the Unix epoch. For display.
    pub since_unix_ms: u64,
}

impl Health {
    /// The display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Down => "down",
            Self::Left => "left",
        }
    }
}

impl RollbackStatus {
    /// A status message for the operator, if there is anything to report.
    pub fn text(self) -> Option<&'static str> {
        match self {
            Self::Asking => Some("starting: checking its state against the other members"),
            Self::Whole => None,
            Self::Lost { .. } => Some(
                "rebuilding lost data from the other members; serves none of its data until that \
                 finishes",
            ),
        }
    }
}

impl View {
    /// What to do about this node, if it has formed a cluster although it belongs to another.
    pub fn stray_remedy(&self) -> Option<&str> {
        let Phase::Unborn(text) = &self.phase else { return None };
        self.layout.is_some().then_some(text)
    }

    /// Whether requests may be sent to `node` now. This node can always reach itself.
    pub fn reaches(&self, node: NodeId) -> bool {
        node == self.me || self.members.get(&node).is_some_and(|member| member.reachable)
    }

    /// A one-line status of this node for the operator. O(partitions).
    pub fn status_line(&self) -> String {
        let layout = match (&self.phase, &self.layout) {
            (Phase::Unborn(text) | Phase::Upgrading(text) | Phase::Refused(text), _) => {
                return text.clone();
            }
            (Phase::Member, None) => return String::from("member of a cluster"),
            (Phase::Member, Some(layout)) => layout,
        };
        if let Some(text) = self.recall.text() {
            return format!("member: {text}");
        }
        let owned = layout.owned_by(self.me);
        if owned == 0 {
            let why = layout.why_without_partitions(self.me);
            return format!("member without partitions: coordinates every key; {why}");
        }
        format!("member: owns {owned} of {} partitions", layout.partitions)
    }
}
