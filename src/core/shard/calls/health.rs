//! The conditions of this node, which all its replicas share (`replica/status.rs`).
//!
//! While the disk hangs, the shard declines to lead the writes that other replicas can complete. A
//! refusal depends on no put, so it leaves at once and the coordinator asks the next replica.
//!
//! Because a replica reports its own hung disk by refusing, coordinators need no knowledge of other
//! nodes' disks, which could be stale.
//!
//! While the disk or the memory is full, the shard still takes a few writes of a log that has no
//! majority without it. Otherwise it could not vote, not even for the deletes that make room.

use super::context::Context;
use crate::api::{Cause, Fault};
use crate::causality::NodeId;
use crate::cluster::RollbackStatus;
use crate::hash::PartitionId;
use crate::limits::{BATCHES_BYTES_MAX, LOG_DISK_STALL_MS, UNDURABLE_BYTES_MAX};
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::protocol::consensus::Resource;
use crate::shard::protocol::{ReplicaItem, Seq, bytes_of};
use crate::shard::replica::{Condition, Duty};
use crate::shard::view::Quorum;
use crate::time::Mono;

/// A disk is stalled if it finishes no read for this many milliseconds.
const READ_STALL_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(crate) struct NodeHealth {
    /// A recent put, and when it was first seen waiting for the disk.
    probe: (Seq, Mono),
    was_stalled: bool,
    /// Whether no more writes can wait for the disk (`dispatch/disk_queue.rs`).
    pub(crate) is_disk_queue_full: bool,
    pub(crate) is_stopping: bool,
    /// The bytes that catch-ups may store without room.
    pub(crate) reserve_bytes: usize,
    /// The bytes that catch-ups have stored since there was last room.
    pub(crate) reserve_used: usize,
}

impl Context<'_> {
    /// Whether a condition of the node holds.
    #[inline]
    pub(crate) fn is(&self, condition: Condition) -> bool {
        match condition {
            Condition::Starting => {
                self.view.get().is_none_or(|view| view.recall == RollbackStatus::Asking)
            }
            Condition::DiskFull => self.table.is_full(),
            Condition::MemoryFull => self.table.is_out_of_memory(),
            Condition::Stalled => self.stalled_since().is_some(),
            Condition::SuspectClock => self.clocks.check.is_suspect(self.own_now),
            Condition::Stopping => self.health.is_stopping,
            Condition::NoActor | Condition::Rebuilding | Condition::Outdated => {
                unreachable!("a partition knows the conditions of its data")
            }
        }
    }

    /// Whether the status allows a duty that depends on the node alone.
    #[inline]
    pub(crate) fn may(&self, duty: Duty) -> bool {
        self.obstacle(duty).is_none()
    }

    /// Whether a member, which may be this node, is known to have no room for new values.
    pub(crate) fn is_full(&self, node: NodeId) -> bool {
        self.view.full.contains_key(&node) || self.view.is_me(node) && !self.may(Duty::StoreValues)
    }

    /// What the peers lack, if those that report no room leave no quorum for a new value. Such a
    /// write would stay on this replica alone, with an unknown outcome.
    #[inline]
    pub(crate) fn lack_of_peers(&self, quorum: Quorum<'_>) -> Option<Condition> {
        let full = &self.view.full;
        if full.is_empty() || quorum.is_met(|node| !full.contains_key(&node)) {
            return None;
        }
        quorum.members().find_map(|node| match full.get(&node)? {
            Resource::Disk => Some(Condition::DiskFull),
            Resource::Memory => Some(Condition::MemoryFull),
        })
    }

    /// The condition of the node that forbids `duty`, if any.
    #[inline]
    pub(crate) fn obstacle(&self, duty: Duty) -> Option<Condition> {
        duty.rule().forbidden_by.iter().copied().find(|&condition| self.is(condition))
    }

    /// Refuses a request that needs `duty`, if a condition of the node forbids that duty.
    pub(crate) fn require(&self, duty: Duty) -> Result<(), Fault> {
        self.obstacle(duty).map_or(Ok(()), |condition| Err(self.refusal(condition)))
    }

    /// The condition for which this node should leave a duty to other replicas.
    #[inline]
    pub(crate) fn reason_to_avoid(&self, duty: Duty) -> Option<Condition> {
        duty.rule().avoided_when.iter().copied().find(|&condition| self.is(condition))
    }

    /// The fault for a request that a condition has stopped before anything was applied.
    pub(crate) fn refusal(&self, condition: Condition) -> Fault {
        let why = match condition {
            Condition::DiskFull => return Fault::DiskFull,
            Condition::MemoryFull => return Fault::OutOfMemory,
            Condition::Stalled => {
                return Fault::DiskStalled { node: self.view.own_name() };
            }
            Condition::Starting | Condition::NoActor => {
                "has just started and cannot accept writes yet"
            }
            Condition::Rebuilding => "is being rebuilt after data loss",
            Condition::Outdated => {
                "runs from an outdated copy of its data directory and must be restarted"
            }
            Condition::SuspectClock => "has a wrong clock, and leads no write with a TTL",
            Condition::Stopping => "is shutting down",
        };
        self.view.unavailable_here(why)
    }

    /// Starts to time the reads and the newest put, unless earlier ones are still being timed.
    pub(crate) fn time_disk(&mut self) {
        self.queues.parked.time_reads(self.now.mono);
        if self.health.probe.0 <= self.loopback.durable() {
            // A stall lasts until its backlog is written, or new writes would be refused because of
            // the backlog.
            let lasts =
                self.health.was_stalled && self.table.undurable_bytes() > UNDURABLE_BYTES_MAX / 2;
            let since = if lasts { self.health.probe.1 } else { self.now.mono };
            self.health.probe = (self.partitions.newest, since);
        }
        self.health.was_stalled = self.stalled_since().is_some();
    }

    /// How long the put that is being timed has waited for the disk, in milliseconds.
    pub(crate) fn disk_wait_ms(&self) -> u64 {
        let (put, since) = self.health.probe;
        if put > self.loopback.durable() { self.now.mono.ms_since(since) } else { 0 }
    }

    /// Since when a put has waited for the disk, if that is too long.
    pub(crate) fn stalled_since(&self) -> Option<Mono> {
        let (put, since) = self.health.probe;
        (put > self.loopback.durable() && self.now.mono.ms_since(since) >= LOG_DISK_STALL_MS)
            .then_some(since)
    }

    /// Since when the disk has finished none of the reads that wait for it, if that is too long.
    pub(crate) fn reads_stalled_since(&self) -> Option<Mono> {
        let since = self.queues.parked.reading_since()?;
        (self.now.mono.ms_since(since) >= READ_STALL_MS).then_some(since)
    }

    /// Whether to refuse a write because more than `limit` bytes are not durable. The write has
    /// already waited in the disk queue, so a working disk may go well beyond the limit.
    #[inline]
    pub(crate) fn is_disk_overrun(&self, limit: usize) -> bool {
        let bytes = self.table.undurable_bytes();
        bytes > limit && (self.is(Condition::Stalled) || bytes > limit + BATCHES_BYTES_MAX)
    }

    /// Whether more than `limit` bytes are not durable, or the disk hangs and the undurable bytes
    /// outgrow their share of memory.
    #[inline]
    pub(crate) fn has_backlog_above(&self, limit: usize) -> bool {
        let bytes = self.table.undurable_bytes();
        bytes > limit || bytes > self.memory.undurable_bytes() && self.hangs_with(1)
    }

    /// Whether the disk hangs, and undurable puts take more than `shares` times their share of
    /// memory. A full queue counts as a hang, because fast peers fill it before a stall is noticed.
    pub(crate) fn hangs_with(&self, shares: usize) -> bool {
        (self.health.is_disk_queue_full || self.is(Condition::Stalled))
            && self.table.undurable_bytes() / shares > self.memory.undurable_bytes()
    }

    /// Refuses to lead a write while the disk hangs, unless its quorum needs this replica.
    pub(crate) fn check_disk(&self, quorum: Quorum<'_>) -> Result<(), Fault> {
        let Some(condition) = self.reason_to_avoid(Duty::LeadWrite) else { return Ok(()) };
        if planted(Bug::StalledReplicaLeads) {
            return Ok(());
        }
        if self.is_needed_for(quorum) {
            return Ok(());
        }
        sometimes!("a replica with a stalled disk declined to lead a write");
        Err(self.refusal(condition))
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
        let used = self.health.reserve_used + items.iter().map(bytes_of).sum::<usize>();
        let has_log = self
            .partitions
            .able_to(Duty::ServeReads, id)
            .is_some_and(|owned| owned.clock().newest_log_actor().is_some());
        let mut draws = (cause == Cause::Comparison && has_log
            || cause == Cause::Sync && items.iter().all(is_of_log))
            && self.is_needed_by_log(id)
            && used <= self.health.reserve_bytes;
        if planted(Bug::FullReplicaStaysBehind) {
            draws = false;
        }
        if draws {
            sometimes!("a full replica caught up from its reserve");
            self.health.reserve_used = used;
        }
        draws
    }

    /// Whether a set of voters that includes this node has no majority of others that can catch up.
    fn is_needed_by_log(&self, id: PartitionId) -> bool {
        let view = &self.view;
        let is_able = |node| {
            !view.is_me(node)
                && view.reaches(node)
                && !view.full.contains_key(&node)
                && !view.sick.contains(&node)
        };
        [view.replicas(id)].into_iter().chain(view.joint_replicas(id)).any(|set| {
            set.iter().any(|&node| view.is_me(node)) && !Quorum::majority(set).is_met(is_able)
        })
    }

    /// Whether the other reachable replicas are too few for a quorum.
    pub(crate) fn is_needed_for(&self, quorum: Quorum<'_>) -> bool {
        !quorum.is_met(|node| !self.view.is_me(node) && self.view.reaches(node))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::shard::protocol::Output;
    use crate::shard::tests::harness::world::{Faults, World, node_id};

    #[test]
    fn the_reserve_is_for_any_set_of_voters_that_lacks_a_majority_with_room() {
        const FAULTS: Faults = Faults { lost: 0, doubled: 0, delay_us: 200, sync_us: 200, cold: 0 };
        for (target, full, draws) in [
            ([0, 1, 2], 3, false),
            ([0, 1, 2], 1, true),
            ([0, 1, 3], 3, true),
            ([0, 1, 3], 4, false),
        ] {
            let mut world = World::new(1, 5, 1, 3, 1, FAULTS);
            Arc::make_mut(&mut world.layout).begin_change_to(&target.map(node_id));
            let (view, mut out) = (Arc::new(world.view(0)), Output::default());
            let unit = &mut world.nodes[0].units[0];
            unit.shard.shared.view.replace(&view);
            unit.shard.set_full_members([(node_id(full), Resource::Disk)].into());
            let mut cx = unit.shard.shared.context(world.now, &mut unit.table, &mut out);
            assert_eq!(cx.draws_on_reserve(PartitionId(0), &[], Cause::Sync), draws, "{target:?}");
        }
    }
}
