//! The snapshots that keep the pages of large collections as they were at a backup's cut.
//!
//! Opening a snapshot takes a round of its log, and perhaps an election. So a backup opens them
//! beforehand, and *aligns* them with one broadcast while the writers pause. A leader may be ahead
//! of its replicas, so the backup's barrier includes the last write of each snapshot.

use super::{Extent, Former, Snapshot, Snapshots};
use crate::causality::Dot;
use crate::hash::PartitionId;
use crate::marks::sometimes;

/// What a snapshot of a cut knows besides its pages.
#[derive(Debug)]
pub(crate) struct Member {
    cut: u64,
    /// The last write of the newest round.
    pub(super) newest: Dot,
    /// A delayed duplicate of the broadcast must not move the snapshot again.
    is_aligned: bool,
}

impl Member {
    pub(crate) fn of(cut: u64) -> Self {
        Self { cut, newest: Dot::default(), is_aligned: false }
    }
}

impl Snapshots {
    /// Moves the snapshots of a cut to the present.
    pub(crate) fn align(&mut self, cut: u64) {
        for snapshot in self.open.values_mut().flatten() {
            if let Snapshot { extent: Extent::Cut(member), position: Some(position), .. } = snapshot
                && member.cut == cut
                && !member.is_aligned
            {
                sometimes!("a snapshot was moved to a cut");
                member.is_aligned = true;
                position.0 = member.newest;
                self.bytes -= snapshot.bytes();
                snapshot.former = Some(Former::default());
            }
        }
    }

    /// The id of each snapshot of a cut, with its partition and the last write that it includes.
    pub(crate) fn of_cut(&self, cut: u64) -> impl Iterator<Item = (u64, (PartitionId, Dot))> {
        self.open.iter().flat_map(move |(&partition, open)| {
            let is_member =
                move |it: &&Snapshot| matches!(&it.extent, Extent::Cut(own) if own.cut == cut);
            let members = open.iter().filter(is_member);
            members.filter_map(move |it| Some((it.id, (partition, it.position?.0))))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Object;
    use crate::hash::Key;
    use crate::shard::protocol::consensus::{Ballot, EntryId};
    use crate::time::Mono;

    const PARTITION: PartitionId = PartitionId(0);

    #[test]
    fn a_snapshot_of_a_cut_moves_once_and_keeps_no_keys() {
        let mut snapshots = Snapshots::default();
        snapshots.open(PARTITION, 7, Extent::Cut(Member::of(3)), Mono(0));
        let dot = |seq| Dot { seq, ..Dot::default() };
        for (seq, cut, included) in [(1, 9, 1), (2, 9, 1), (3, 3, 3), (4, 3, 3)] {
            let position = (dot(seq), EntryId { ballot: Ballot::default(), index: seq });
            let replaced = [(Key::plain("k"), Object::default())].into();
            snapshots.end_round(PARTITION, position, &replaced, usize::MAX);
            assert_eq!(snapshots.bytes, 0);
            snapshots.align(cut);
            assert!(snapshots.of_cut(3).eq([(7, (PARTITION, dot(included)))]));
        }
    }
}
