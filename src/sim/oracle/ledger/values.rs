//! Value records. The ledger treats each as a part of the records that refer to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use peerage_core::hash::Key;
use peerage_core::store::inspect::{Inspected, InspectedKind, VALUE_BUCKET, referenced_value};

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
