//! The fault budget: limits on disk corruption, so that the durability guarantees still apply.
//!
//! A record is guaranteed to survive only while one copy remains. So corruption is confined to a
//! minority of every replica set, never destroys the last intact copy of a record, and spares
//! control-plane state: a node that has lost a Paxos promise does not restart. Replica sets of one
//! or two have no minority and are never corrupted. A silently lost write cannot be budgeted in
//! advance, because its other copies are written later. Such an event is excused if nothing is left
//! of it and no other disk has stored its value, and its key is counted.
//!
//! With sites the budget holds for each site by itself, because a write at `local` is only on a
//! majority of one site.
//!
//! Source of the rule: the fault atlas of Alagappan et al., "Protocol-Aware Recovery", FAST 2018.
//!
//! Corruption also never erases a vote of a partition's log without trace; a lone replica's writes
//! through the log are its votes. It also spares the record just before a torn group, which
//! recovery could not tell from the tear.
//!
//! The last phase of a run (`workloads/data_loss/`) has no budget.

use std::collections::BTreeSet;
use std::ops::Range;

use peerage_core::store::FileName;
use peerage_core::store::inspect::{Inspected, InspectedKind, InspectedSegment};

use super::ledger::Ledger;
use crate::scenario::Place;
use crate::scenario::sites::Sites;

/// Tracks the corruption injected so far, to decide what else is allowed.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    pub(crate) sites: Sites,
    /// Nodes whose disks have lost data or silently dropped a write.
    pub(crate) damaged: BTreeSet<Place>,
    /// Nodes whose log has not been replayed since it was corrupted.
    unread: BTreeSet<Place>,
    /// The site that was destroyed, until it is removed. Meanwhile no other disk is damaged.
    pub(crate) lost_site: Option<usize>,
    /// Number of faults skipped because they would have voided the guarantees.
    pub(crate) spared: u64,
}

impl Budget {
    /// Whether a node's disk may be corrupted at all, given the replication factor of its site.
    pub(crate) fn may_damage(&self, place: Place, replicas: usize) -> bool {
        let minority = replicas.saturating_sub(1) / 2;
        self.lost_site.is_none()
            && (self.damaged.contains(&place) && minority > 0
                || self.damaged_beside(place) < minority)
    }

    /// The number of damaged disks in the site of a node.
    pub(crate) fn damaged_beside(&self, place: Place) -> usize {
        self.damaged.iter().filter(|&&other| self.sites.of(other) == self.sites.of(place)).count()
    }

    /// Records that a node has replayed its whole log, and so has detected any corruption.
    pub(crate) fn read(&mut self, place: Place) {
        self.unread.remove(&place);
    }

    /// Whether these bytes of a file may be corrupted; if so, charges them to the budget.
    pub(crate) fn takes(
        &mut self,
        ledger: &Ledger,
        place: Place,
        places: usize,
        replicas: usize,
        (file, bytes): (FileName, &Range<u64>),
    ) -> bool {
        if matches!(file, FileName::Sidecar(_)) {
            // An index file is derived data, so corrupting it loses nothing.
            return true;
        }
        let may = self.may_damage(place, replicas)
            && match file {
                // Either a record or the later one that proves it durable must survive: a log that
                // has lost both looks like it has a torn tail.
                FileName::Segment(_) if self.unread.contains(&place) => false,
                FileName::Segment(_) => spares(ledger, place, places, (file, bytes)),
                // The manifest stores its list twice, and segments have their own headers.
                FileName::Manifest | FileName::ManifestNew => true,
                FileName::Prepared(_) | FileName::Sidecar(_) => false,
            };
        if may {
            self.damaged.insert(place);
            self.unread.insert(place);
        } else {
            self.spared += 1;
        }
        may
    }
}

/// Whether corrupting these bytes loses nothing permanently.
fn spares(
    ledger: &Ledger,
    place: Place,
    places: usize,
    (file, bytes): (FileName, &Range<u64>),
) -> bool {
    // A corrupt header makes every record of the file unreadable if MANIFEST is corrupt too.
    if bytes.start < InspectedSegment::header_bytes() {
        return false;
    }
    let Some(mut touched) = ledger.touched(place, file, bytes.clone()) else { return false };
    for (file, bytes) in ledger.holders_of_values(place, file, bytes) {
        touched.extend(ledger.touched(place, file, bytes).unwrap_or_default());
    }
    touched.iter().all(|found: &&Inspected| match &found.contents {
        InspectedKind::Key(record) => {
            ledger.is_replaced(place, found.lsn, &record.key)
                || ledger.has_other_copy(place, places, record)
        }
        // A node that has lost a request id no longer reports any write as not applied.
        InspectedKind::Request(_)
        | InspectedKind::Clock(..)
        | InspectedKind::Commit
        | InspectedKind::Noop => true,
        InspectedKind::Control => false,
    })
}
