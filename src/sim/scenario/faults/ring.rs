//! An operator's actions, such as ring changes, with their names in scenario files.

use super::{Aim, Part};

/// A ring change that concerns the node of its step, or a fault of that node that the exhaustive
/// `NodeFault` has no variant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    /// The node stops gracefully, and stays a member.
    Stop,
    /// The node's memory is full for this many microseconds.
    FullMemory(u64),
    /// Every node of the node's site loses its disk and its identity, and stays down.
    LoseSite,
    /// A member of another site is asked to remove the node's site; by force, if that was lost.
    RemoveSite,
    /// The node is asked to raise the cluster to the newest feature level.
    Upgrade,
    /// The node's disk has only its reserve left, until the joins of the run have completed.
    DiskStaysFull,
    /// The node's memory is full until then, or until it restarts during the workload.
    MemoryStaysFull,
    /// The running node gets this memory budget in MiB, and this repair rate in KiB a second.
    Reload(u64, u64),
    /// A fault waits for the node to reach a coverage point. Only scenario files can make one.
    #[doc(hidden)]
    Aim(Aim),
    /// The node's data directory is restored from its backup, and it starts with `--restored`.
    RestoreWithFlag,
}

impl RingStep {
    pub(super) fn parts(self) -> (&'static str, Vec<Part>) {
        match self {
            Self::Aim(aim) => ("aim", aim.parts()),
            Self::Join => ("join", Vec::new()),
            Self::Remove => ("remove", Vec::new()),
            Self::Replace => ("replace", Vec::new()),
            Self::SetReplicas(replicas) => ("set_replicas", vec![Part::Number(replicas)]),
            Self::Cancel => ("cancel", Vec::new()),
            Self::ForceRemove => ("force_remove", Vec::new()),
            Self::Stop => ("stop", Vec::new()),
            Self::FullMemory(span_us) => ("memory_full", vec![Part::Time(span_us)]),
            Self::Reload(memory, rate) => {
                ("reload", vec![Part::Number(memory), Part::Number(rate)])
            }
            Self::RestoreWithFlag => ("restore_with_flag", Vec::new()),
            Self::LoseSite => ("lose_site", Vec::new()),
            Self::RemoveSite => ("remove_site", Vec::new()),
            Self::Upgrade => ("upgrade", Vec::new()),
            Self::DiskStaysFull => ("disk_stays_full", Vec::new()),
            Self::MemoryStaysFull => ("memory_stays_full", Vec::new()),
        }
    }

    pub(super) fn of_parts(name: &str, parts: &[Part]) -> Option<Self> {
        Some(match (name, parts) {
            ("aim", parts) => Self::Aim(Aim::of_parts(parts)?),
            ("join", []) => Self::Join,
            ("remove", []) => Self::Remove,
            ("replace", []) => Self::Replace,
            ("set_replicas", [Part::Number(replicas)]) => Self::SetReplicas(*replicas),
            ("cancel", []) => Self::Cancel,
            ("force_remove", []) => Self::ForceRemove,
            ("stop", []) => Self::Stop,
            ("memory_full", [Part::Time(span_us)]) => Self::FullMemory(*span_us),
            ("reload", [Part::Number(memory), Part::Number(rate)]) => Self::Reload(*memory, *rate),
            ("restore_with_flag", []) => Self::RestoreWithFlag,
            ("lose_site", []) => Self::LoseSite,
            ("remove_site", []) => Self::RemoveSite,
            ("upgrade", []) => Self::Upgrade,
            ("disk_stays_full", []) => Self::DiskStaysFull,
            ("memory_stays_full", []) => Self::MemoryStaysFull,
            (_, _) => return None,
        })
    }

    pub(crate) fn describe(self) -> String {
        match self {
            Self::Aim(aim) => format!("is to fail once {}", aim.point),
            Self::Join => String::from("joins the cluster"),
            Self::Remove => String::from("is to be removed"),
            Self::Replace => String::from("loses its disk and is replaced"),
            Self::SetReplicas(replicas) => format!("is asked for {replicas} replicas"),
            Self::Cancel => String::from("is asked to cancel the ring change"),
            Self::ForceRemove => String::from("is to be forced out"),
            Self::Stop => String::from("stops gracefully"),
            Self::FullMemory(0) => String::from("has free memory again"),
            Self::FullMemory(_) | Self::MemoryStaysFull => String::from("runs out of memory"),
            Self::DiskStaysFull => String::from("runs out of disk space"),
            Self::Reload(memory, rate) => {
                format!("gets {memory} MiB of memory, and repairs at {rate} KiB/s")
            }
            Self::RestoreWithFlag => String::from("is restored, and starts with --restored"),
            Self::LoseSite => String::from("is destroyed with its whole site"),
            Self::RemoveSite => String::from("is to be removed with its whole site"),
            Self::Upgrade => String::from("is asked to upgrade the cluster"),
        }
    }
}
