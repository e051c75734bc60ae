//! Value records. The ledger treats each as a part of the records that refer to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use peerage_core::hash::Key;
use peerage_core::store::FileName;
use peerage_core::store::inspect::{Inspected, InspectedKind, VALUE_BUCKET, referenced_value};

use super::Ledger;
use crate::scenario::Place;

/// The payload of every Value that a disk has held, by its name.
pub(super) type Payloads = BTreeMap<Key, Bytes>;

/// The Values and the references in one file, each with the bytes of its record.
#[derive(Debug, Default)]
pub(super) struct FileValues {
    values: Vec<(Range<u64>, Key)>,
    references: Vec<(Range<u64>, Key)>,
}

impl FileValues {
    /// Puts the payloads back into new records of the file, and turns their Values into fillers.
    pub(super) fn resolve(&mut self, records: &mut [Inspected], payloads: &mut Payloads) {
        for found in records.iter_mut() {
            if let InspectedKind::Key(record) = &found.contents
                && record.key.bucket == VALUE_BUCKET
            {
                payloads.insert(record.key.clone(), record.object.entries[0].payload.clone());
                self.values.push((found.offset..found.offset + found.length, record.key.clone()));
                found.contents = InspectedKind::Noop;
            }
        }
        for found in records {
            let InspectedKind::Key(record) = &mut found.contents else { continue };
            for entry in &mut record.object.entries {
                let Some((name, tag)) = referenced_value(entry) else { continue };
                if let Some(payload) = payloads.get(&name) {
                    (entry.tag, entry.payload) = (tag, payload.clone());
                }
                self.references.push((found.offset..found.offset + found.length, name));
            }
        }
    }

    /// Forgets the records that end after `offset`.
    pub(super) fn cut(&mut self, offset: u64) {
        self.values.retain(|(bytes, _)| bytes.end <= offset);
        self.references.retain(|(bytes, _)| bytes.end <= offset);
    }

    /// The Values that overlap these bytes.
    pub(super) fn names_in(&self, bytes: &Range<u64>) -> BTreeSet<&Key> {
        let hit = self.values.iter().filter(|(it, _)| it.start < bytes.end && it.end > bytes.start);
        hit.map(|(_, name)| name).collect()
    }

    /// The records that refer to one of these Values.
    pub(super) fn holders(&self, names: &BTreeSet<&Key>) -> impl Iterator<Item = Range<u64>> {
        self.references.iter().filter(|(_, name)| names.contains(name)).map(|it| it.0.clone())
    }
}

impl Ledger {
    /// Records that a fault has destroyed the Values in these bytes.
    pub(super) fn note_corrupt_values(&mut self, place: Place, file: FileName, bytes: &Range<u64>) {
        let Some(segment_file) = self.segment_files.get_mut(&(place, file)) else { return };
        let values = &mut segment_file.values.values;
        let hit = values.extract_if(.., |(it, _)| it.start < bytes.end && it.end > bytes.start);
        for (_, name) in hit {
            self.corrupted_values.entry(place).or_default().insert(name);
        }
    }

    /// Takes out the records that refer to a corrupted Value of which the disk has no intact copy.
    /// Their own checksums are valid, so every reading of a file finds them again.
    pub(super) fn discard_holders_of_lost_values(&mut self, place: Place) {
        let Some(corrupted) = self.corrupted_values.get(&place) else { return };
        let mut lost: BTreeSet<&Key> = corrupted.iter().collect();
        for (_, name) in self.segment_files_of(place).flat_map(|(_, it)| &it.values.values) {
            lost.remove(name);
        }
        let mut holders = Vec::new();
        for (file, segment_file) in self.segment_files_of(place) {
            holders.extend(segment_file.values.holders(&lost).map(|bytes| (file, bytes)));
        }
        for (file, bytes) in holders {
            self.discard(place, file, &bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use peerage_core::api::Consistency;

    use super::*;
    use crate::scenario::options::Options;
    use crate::scenario::{Context, Operation, Request, Scenario};
    use crate::world::World;

    /// Three nodes that store the payload of `key` as a Value.
    fn world_with_a_value(key: Key) -> World {
        let mut options = Options::calm(3).without_draws();
        options.page_bytes = 24;
        let mut scenario = Scenario::of("a large value", options);
        scenario.clients = vec![String::from("c1")];
        let mut world = World::new(scenario, false);
        assert!(world.wait(|world| world.hosts.is_one_cluster(&[0, 1, 2])));
        world.run_until(world.env.now_us + 3_000_000);
        let value = "v".repeat(1_000).into();
        let request = Request::Set { key, value, context: Context::Absent, ttl_us: 0 };
        let operation =
            Operation { client: 0, via: Some(0), request, level: Consistency::One, expect: None };
        world.with_clients(|clients, io| clients.submit(io, operation));
        world.run_until(world.env.now_us + 3_000_000);
        world
    }

    #[test]
    fn a_record_stays_lost_while_its_value_is_corrupt() {
        let key = Key::plain("large");
        let mut world = world_with_a_value(key.clone());
        let (ledger, host) = (&mut world.truth.ledger, &mut world.hosts[0]);
        let is_held = |ledger: &Ledger| ledger.current(0).any(|it| it.key == key);
        assert!(is_held(ledger));

        let intact = host.disk.clone();
        let (file, bytes) = ledger
            .segment_files_of(0)
            .find_map(|(file, it)| Some((file, it.values.values.last()?.0.clone())))
            .expect("the payload is stored as a Value");
        host.disk.blank(file, &bytes);
        ledger.note_corruption(0, file, &bytes);
        assert!(!is_held(ledger));

        ledger.rescan(0, host.node, &host.disk);
        assert!(!is_held(ledger), "after a power loss");
        ledger.replace(0, host.node, &host.disk);
        assert!(!is_held(ledger), "in a backup with the damage");
        ledger.replace(0, host.node, &intact);
        assert!(is_held(ledger), "in a backup from before the damage");
    }
}
