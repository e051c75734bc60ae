//! What a shard does about its own sick disk.
//!
//! While the disk hangs, the shard declines to lead the writes that other replicas can complete. A
//! refusal depends on no put, so it leaves at once and the coordinator asks the next replica.
//!
//! While the disk or the memory is full, the shard still takes a few writes of a log that has no
//! majority without it. Otherwise it could not vote, not even for the deletes that make room.

use super::context::Context;
use crate::api::{Cause, Fault};
use crate::causality::ActorExt;
use crate::hash::PartitionId;
use crate::limits::{LOG_DISK_STALL_MS, UNDURABLE_BYTES_MAX};
use crate::marks::sometimes;
use crate::planted::{ExtraBug, planted};
use crate::seq::Seq;
use crate::shard::protocol::{ReplicaItem, bytes_of};
use crate::shard::view::Quorum;
use crate::time::Mono;

/// The reason in the refusal of a stalled replica.
const STALLED: &str = "has a disk that does not respond";

#[derive(Debug, Default)]
pub(crate) struct DiskHealth {
    /// A recent put, and when it was first seen waiting for the disk.
    probe: (Seq, Mono),
    was_stalled: bool,
    /// The bytes that catch-ups may store without room.
    pub(crate) reserve_bytes: usize,
    /// The bytes that they have stored since there was last room.
    pub(crate) reserve_used: usize,
}

impl Context<'_> {
    /// Starts to time the newest put, unless an earlier one is still being timed.
    pub(crate) fn time_disk(&mut self) {
        if self.disk.probe.0 <= self.loopback.durable() {
            // A stall lasts until its backlog is written, or new writes would be refused for that.
            let lasts =
                self.disk.was_stalled && self.table.undurable_bytes() > UNDURABLE_BYTES_MAX / 2;
            let since = if lasts { self.disk.probe.1 } else { self.now.mono };
            self.disk.probe = (self.partitions.newest, since);
        }
        self.disk.was_stalled = self.stalled_since().is_some();
    }

    /// Since when a put has waited for the disk, if that is too long.
    pub(crate) fn stalled_since(&self) -> Option<Mono> {
        let (put, since) = self.disk.probe;
        (put > self.loopback.durable() && self.now.mono.ms_since(since) >= LOG_DISK_STALL_MS)
            .then_some(since)
    }

    /// Refuses to lead a write while the disk hangs, unless its quorum needs this replica.
    pub(crate) fn check_disk(&self, quorum: Quorum<'_>) -> Result<(), Fault> {
        if self.stalled_since().is_none()
            || self.is_needed_for(quorum)
            || planted(ExtraBug::StalledReplicaLeads)
        {
            return Ok(());
        }
        sometimes!("a replica with a stalled disk declined to lead a write");
        Err(self.view.unavailable_here(STALLED))
    }

    /// Whether a replica without room stores these items anyway. If so, charges its reserve.
    pub(crate) fn draws_on_reserve(
        &mut self,
        id: PartitionId,
        items: &[ReplicaItem],
        cause: Cause,
    ) -> bool {
        let is_of_log = |item: &ReplicaItem| {
            item.object.dots().chain(item.dots.iter().copied()).any(|dot| dot.actor.is_log())
        };
        let used = self.disk.reserve_used + items.iter().map(bytes_of).sum::<usize>();
        let has_log =
            self.partitions.ready(id).is_some_and(|it| it.clock().newest_log_actor().is_some());
        let draws = (cause == Cause::Comparison && has_log
            || cause == Cause::Sync && items.iter().all(is_of_log))
            && self.is_needed_for(Quorum::majority(self.view.replicas(id)))
            && used <= self.disk.reserve_bytes
            && !planted(ExtraBug::FullReplicaStaysBehind);
        if draws {
            sometimes!("a full replica caught up from its reserve");
            self.disk.reserve_used = used;
        }
        draws
    }

    /// Whether the other reachable replicas are too few for a quorum.
    pub(crate) fn is_needed_for(&self, quorum: Quorum<'_>) -> bool {
        !quorum.is_met(|node| !self.view.is_me(node) && self.view.reaches(node))
    }
}

/// Whether a replica has refused only because its disk is slow, so that it may soon accept.
pub(crate) fn is_stall(fault: &Fault) -> bool {
    matches!(fault, Fault::Unavailable { detail, .. } if detail.contains(STALLED))
}
