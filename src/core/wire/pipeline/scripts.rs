//! Which scripts may run beside other calls of their connection, unless they are ordered.
//!
//! A script may use any key, so it waits for all earlier calls and holds back all later ones. Its
//! reply says whether its source rules that out (`redis/script/confinement/`). If so, its further
//! calls lock only their partitions, including those that are already queued.

use super::Pipeline;
use super::locks::{Footprint, LockTable};
use crate::api::Transaction;
use crate::cluster::Layout;
use crate::redis::Arguments;
use crate::redis::script::{self, confinement};

/// The confined scripts that a connection remembers.
const CONFINED_MAX: usize = 64;

/// The length and the checksum of the sources and digests in one call.
pub(super) type Fingerprint = (u32, u32);

impl Pipeline {
    /// Widens the footprint of a transaction that may use keys which it does not name.
    pub(super) fn script_footprint(
        &mut self,
        declared: Footprint,
        transaction: &Transaction,
        layout: &Layout,
    ) -> Footprint {
        // The calls before the first script have locked no partition, so it waits for all.
        let is_first = self.partitions.replace(layout.partitions).is_none();
        let mut footprint = if is_first { Footprint::everything() } else { declared };
        if layout.partitions > 1 {
            let Some(scripts) = fingerprint(transaction) else { return Footprint::everything() };
            footprint.unproven = (!self.confined.contains(&scripts)).then_some(scripts);
        }
        footprint.with_partitions(layout.partitions)
    }

    /// The scripts of a call that is about to end are confined.
    pub(super) fn on_confined(&mut self, number: u64) {
        let footprint = self.peek(number).footprint.as_ref();
        let Some(scripts) = footprint.and_then(|it| it.unproven) else { return };
        self.confined.truncate(CONFINED_MAX - 1);
        self.confined.push_front(scripts);
        if self.unlocked.is_some() {
            return;
        }
        // Every other open call waits for this one, both before and afterwards.
        self.locks = LockTable::default();
        let queued = self.queue.front().copied().unwrap_or(u64::MAX);
        for (other, entry) in (self.first..queued).zip(&mut self.calls) {
            if let Some(footprint) = &mut entry.footprint {
                footprint.unproven.take_if(|it| *it == scripts && other != number);
                entry.awaited_locks = self.locks.acquire(other, footprint);
            }
        }
    }
}

/// `None` if no reply can show that it is confined. The code of a function may change at any time.
fn fingerprint(transaction: &Transaction) -> Option<Fingerprint> {
    let (mut length, mut checksum) = (0, 0);
    for statement in &transaction.statements {
        let arguments = Arguments::of(statement, transaction.bucket);
        if script::has_source(arguments) || script::has_digest(arguments) {
            length += arguments.at(1).len();
            checksum = crc32c::crc32c_append(checksum, arguments.at(1));
        } else if confinement::FINDING_KEYS.iter().any(|name| arguments.is(0, name)) {
            return None;
        }
    }
    Some((u32::try_from(length).ok()?, checksum))
}
