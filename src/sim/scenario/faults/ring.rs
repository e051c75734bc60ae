//! An operator's ring changes, with their names in scenario files.

use super::Part;

/// A ring change that concerns the node of its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RingStep {
    /// The node starts with a seed and takes its share. A node that is being removed does so
    /// afterwards, as a new one.
    Join,
    /// Another member is asked to remove the node, living or dead.
    Remove,
    /// The node loses its disk and its identity, and an empty one of its name replaces it.
    Replace,
    /// The node is asked for this replication factor.
    SetReplicas(u64),
    /// The node is asked to cancel the running change.
    Cancel,
    /// Another member is asked to force the node out.
    ForceRemove,
    /// Every node of the node's site loses its disk and its identity, and stays down.
    LoseSite,
    /// A member of another site is asked to remove the node's site; by force, if that was lost.
    RemoveSite,
}

impl RingStep {
    pub(super) fn parts(self) -> (&'static str, Vec<Part>) {
        match self {
            Self::Join => ("join", Vec::new()),
            Self::Remove => ("remove", Vec::new()),
            Self::Replace => ("replace", Vec::new()),
            Self::SetReplicas(replicas) => ("set_replicas", vec![Part::Number(replicas)]),
            Self::Cancel => ("cancel", Vec::new()),
            Self::ForceRemove => ("force_remove", Vec::new()),
            Self::LoseSite => ("lose_site", Vec::new()),
            Self::RemoveSite => ("remove_site", Vec::new()),
        }
    }

    pub(super) fn of_parts(name: &str, parts: &[Part]) -> Option<Self> {
        Some(match (name, parts) {
            ("join", []) => Self::Join,
            ("remove", []) => Self::Remove,
            ("replace", []) => Self::Replace,
            ("set_replicas", [Part::Number(replicas)]) => Self::SetReplicas(*replicas),
            ("cancel", []) => Self::Cancel,
            ("force_remove", []) => Self::ForceRemove,
            ("lose_site", []) => Self::LoseSite,
            ("remove_site", []) => Self::RemoveSite,
            (_, _) => return None,
        })
    }

    pub(crate) fn describe(self) -> String {
        match self {
            Self::Join => String::from("joins the cluster"),
            Self::Remove => String::from("is to be removed"),
            Self::Replace => String::from("loses its disk and is replaced"),
            Self::SetReplicas(replicas) => format!("is asked for {replicas} replicas"),
            Self::Cancel => String::from("is asked to cancel the ring change"),
            Self::ForceRemove => String::from("is to be forced out"),
            Self::LoseSite => String::from("is destroyed with its whole site"),
            Self::RemoveSite => String::from("is to be removed with its whole site"),
        }
    }
}
