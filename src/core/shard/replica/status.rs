//! A replica's status, and the one table of what it allows.
//!
//! The status is the set of [`Condition`]s that hold, and a healthy replica has none. A feature
//! names the [`Duty`] that it is about to perform, and the table answers. A partition knows the
//! conditions of its own data (`Partition::may`), and the context knows those of the node
//! (`calls/health.rs`).
//!
//! Every replica merges the deletes of other replicas, whatever its status. One that is starting or
//! rebuilding also stores and acknowledges their writes, so it counts for a write quorum. Only a
//! tentative write is refused during a rebuild.
//! A full one still votes, is a source for new owners, and purges the partitions that it gives up.

use Condition::{
    DiskFull, MemoryFull, NoActor, Outdated, Rebuilding, Stalled, Starting, Stopping, SuspectClock,
};

/// One way in which a replica is not healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The node is still asking its peers whether its disk was rolled back.
    Starting,
    /// The actor of this start is not durable yet.
    NoActor,
    /// The replica lacks an unknown part of the partition, after data loss or as a new owner.
    Rebuilding,
    /// Other replicas have retired this replica's actor, so the node is running from an old copy of
    /// its disk.
    Outdated,
    DiskFull,
    MemoryFull,
    /// A put has waited too long for the disk.
    Stalled,
    /// A majority of the members contradicts the node's wall clock.
    SuspectClock,
    /// The node is about to shut down.
    Stopping,
}

/// Something that a replica may be asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    /// Answer a read, scan, count or search, and count for its quorum.
    ServeReads,
    /// Answer a poll of the change feed.
    ServeFeed,
    /// Offer its clock and keys to other replicas, for anti-entropy or a ring change.
    BeSource,
    /// Purge, evict or collect without asking others.
    Purge,
    /// Mint a dot to spread what a merge has removed.
    SpreadRemoval,
    /// Store a new value, and count for the quorum of that write.
    StoreValues,
    /// Take in the writes that a former owner of the partition has and this replica lacks. A ring
    /// change does not wait for a replica that cannot do so, because only the end of the change
    /// makes room.
    TakeHandover,
    /// Mint the dot of a plain write.
    LeadWrite,
    /// Set or judge an expiry for other replicas, as every leader of a consensus log does.
    JudgeExpiry,
    /// Promise, accept or support an election in a consensus log.
    Vote,
    LeadLog,
}

/// One row of the table. If several conditions of a list hold, the first is reported.
pub(crate) struct Rule {
    pub(crate) forbidden_by: &'static [Condition],
    /// In these conditions the replica leaves the duty to others, unless they are too few.
    pub(crate) avoided_when: &'static [Condition],
}

impl Duty {
    #[inline(always)]
    pub(crate) const fn rule(self) -> Rule {
        let (forbidden_by, avoided_when): (&[Condition], &[Condition]) = match self {
            Self::ServeReads | Self::BeSource | Self::Purge | Self::Vote => {
                (&[Rebuilding, Starting], &[])
            }
            Self::ServeFeed => (&[Rebuilding, Starting], &[Stalled]),
            Self::SpreadRemoval => (&[Rebuilding, Starting, NoActor, Outdated], &[]),
            Self::StoreValues | Self::TakeHandover => (&[DiskFull, MemoryFull], &[]),
            Self::LeadWrite => (&[Rebuilding, NoActor, Outdated], &[Stalled]),
            Self::JudgeExpiry => (&[SuspectClock], &[]),
            Self::LeadLog => {
                (&[Rebuilding, Starting, NoActor], &[Stalled, Stopping, DiskFull, MemoryFull])
            }
        };
        Rule { forbidden_by, avoided_when }
    }
}
