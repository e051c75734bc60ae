//! One cut through the snapshots of many partitions, which divides no transaction.
//!
//! *Aligning* moves a snapshot to the present, if its partition has no intent. It is then *calm*
//! until its log prepares or commits a transaction across partitions. A reader aligns all its
//! snapshots, and then confirms that all are still calm. So all were calm at one instant, at which
//! no transaction was half applied, and each has exactly the transactions of that instant.
//!
//! Coordinators pause meanwhile, but only so that the reader succeeds soon. Safety needs no timer.

use super::{Former, Snapshot, Snapshots};
use crate::api::{CutQuestion, CutStep};
use crate::causality::Dot;
use crate::hash::PartitionId;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};

/// What a snapshot of a cut knows besides its keys.
#[derive(Debug, Default)]
pub(crate) struct Member {
    cut: u64,
    /// The last write of the newest round, unless that has left an intent open.
    settled: Option<Dot>,
    /// The newest attempt to align the snapshot. A delayed earlier attempt must not move it again.
    attempt: u64,
    is_calm: bool,
}

impl Member {
    pub(crate) fn of(cut: u64) -> Self {
        Self { cut, ..Self::default() }
    }
}

impl Snapshots {
    /// Notes what a round has done: its last write unless it has left an intent open, and whether
    /// it has changed the ledger, as every commit across partitions does.
    pub(crate) fn note_intents(
        &mut self,
        partition: PartitionId,
        settled: Option<Dot>,
        changes_ledger: bool,
    ) {
        let open = self.open.get_mut(&partition).into_iter().flatten();
        for member in open.filter_map(Snapshot::member) {
            member.settled = settled;
            member.is_calm &= settled.is_some() && !changes_ledger;
        }
    }

    /// Takes a step with the snapshots of a cut. Returns the ids of those for which it succeeded.
    pub(crate) fn answer(&mut self, question: CutQuestion) -> Vec<u64> {
        let mut ids = Vec::new();
        for snapshot in self.open.values_mut().flatten() {
            self.bytes -= snapshot.bytes();
            ids.extend(snapshot.take_step(question).then_some(snapshot.id));
            self.bytes += snapshot.bytes();
        }
        ids
    }

    /// The last write that each snapshot of a cut includes.
    pub(crate) fn last_writes(&self, cut: u64) -> Vec<(PartitionId, Dot)> {
        let mut writes = Vec::new();
        for (&partition, open) in &self.open {
            for snapshot in open {
                if matches!(&snapshot.extent, super::Extent::Cut(member) if member.cut == cut) {
                    writes.extend(snapshot.position.map(|(last, _)| (partition, last)));
                }
            }
        }
        writes
    }
}

impl Snapshot {
    fn member(&mut self) -> Option<&mut Member> {
        if let super::Extent::Cut(member) = &mut self.extent { Some(member) } else { None }
    }

    fn take_step(&mut self, CutQuestion { cut, step }: CutQuestion) -> bool {
        let Some(member) = self.member().filter(|member| member.cut == cut) else { return false };
        match step {
            CutStep::Align(_) | CutStep::Confirm(_) if planted(Bug::CutNotAligned) => true,
            CutStep::Align(attempt) if attempt > member.attempt => {
                (member.attempt, member.is_calm) = (attempt, member.settled.is_some());
                let Some(last) = member.settled else { return false };
                sometimes!("a snapshot was moved to a cut");
                self.position = self.position.map(|(_, entry)| (last, entry));
                self.former = Some(Former::default());
                true
            }
            CutStep::Align(attempt) | CutStep::Confirm(attempt) => {
                member.is_calm && attempt == member.attempt
            }
            CutStep::Barrier | CutStep::Repair => self.position.is_some(),
            CutStep::Unchanged(bucket) => self
                .former
                .as_ref()
                .is_some_and(|former| former.order.iter().all(|key| key.bucket != bucket)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Extent;
    use super::*;
    use crate::causality::Object;
    use crate::hash::{BucketId, Key};
    use crate::shard::protocol::consensus::{Ballot, EntryId};
    use crate::time::Mono;

    const PARTITION: PartitionId = PartitionId(0);

    fn write(snapshots: &mut Snapshots, leaves_intent: bool, commits: bool) {
        let position = (Dot::default(), EntryId { ballot: Ballot::default(), index: 1 });
        let replaced = [(Key::plain("k"), Object::default())].into();
        snapshots.end_round(PARTITION, position, &replaced, usize::MAX);
        snapshots.note_intents(PARTITION, (!leaves_intent).then_some(position.0), commits);
    }

    fn passes(snapshots: &mut Snapshots, step: CutStep) -> bool {
        snapshots.answer(CutQuestion { cut: 3, step }) == [7]
    }

    #[test]
    fn an_intent_or_a_commit_spoils_a_cut_and_a_delayed_attempt_does_not_move_it() {
        let snapshots = &mut Snapshots::default();
        snapshots.open(PARTITION, 7, Extent::Cut(Member::of(3)), Mono(0));
        write(snapshots, true, false);
        assert!(!passes(snapshots, CutStep::Align(1)));
        for (attempt, prepares, commits) in [(2, true, false), (3, false, true), (4, false, false)]
        {
            write(snapshots, false, false);
            assert!(passes(snapshots, CutStep::Align(attempt)));
            assert!(passes(snapshots, CutStep::Unchanged(BucketId::default())));
            assert_eq!(snapshots.bytes, 0);
            write(snapshots, prepares, commits);
            write(snapshots, false, false);
            assert_eq!(passes(snapshots, CutStep::Confirm(attempt)), attempt == 4);
        }
        assert!(!passes(snapshots, CutStep::Align(3)));
        assert!(!passes(snapshots, CutStep::Unchanged(BucketId::default())));
    }
}
