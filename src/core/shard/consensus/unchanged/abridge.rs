//! Finds the values that an entry keeps, and leaves them out of the leader's messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::causality::{Dot, Object};
use crate::hash::Key;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Abridged, Append, Basis, LogEntry, OmittedValue};

/// The large values that a round has read, with their dots.
#[derive(Debug, Default)]
pub(crate) struct LargeValues(BTreeMap<Key, Vec<(Dot, Bytes)>>);

/// An entry without the values that the other replicas should have.
#[derive(Debug)]
pub(crate) struct AbridgedEntry {
    entry: Arc<LogEntry>,
    omitted: Vec<OmittedValue>,
}

impl LargeValues {
    pub(crate) fn among<'a>(
        env: &Env<'_, '_>,
        objects: impl Iterator<Item = (&'a Key, &'a Object)>,
    ) -> Self {
        let mut values = Self::default();
        for (key, object) in objects.filter(|_| !env.quorums.is_single()) {
            for entry in object.entries.iter().filter(|entry| entry.payload.len() >= env.page_bytes)
            {
                values.0.entry(key.clone()).or_default().push((entry.dot, entry.payload.clone()));
            }
        }
        values
    }

    /// Returns `None` if the entry keeps none of these values.
    pub(crate) fn abridge(&self, entry: &LogEntry) -> Option<AbridgedEntry> {
        let mut omitted = Vec::new();
        for (item, written) in entry.items.iter().enumerate() {
            let Some(old) = self.0.get(&written.key) else { continue };
            for (sibling, new) in written.object.entries.iter().enumerate() {
                if let Some(&(source, _)) = old.iter().find(|(_, value)| *value == new.payload) {
                    let checksum = crc32c::crc32c(&new.payload);
                    omitted.push(OmittedValue { item, sibling, source, checksum });
                }
            }
        }
        let mut entry = (!omitted.is_empty()).then(|| entry.clone())?;
        for value in &omitted {
            entry.items[value.item].object.entries[value.sibling].payload = Bytes::new();
        }
        Some(AbridgedEntry { entry: Arc::new(entry), omitted })
    }
}

impl AbridgedEntry {
    /// Whether a broadcast carries the whole form of this entry.
    pub(crate) fn is_in(&self, append: &Append) -> bool {
        append.entry.is_some() && append.head == self.entry.head
    }

    /// The abridged message that replaces a broadcast of this entry. An offer has a `basis`.
    pub(crate) fn message(&self, mut append: Box<Append>, basis: Option<Arc<Basis>>) -> Abridged {
        append.entry = Some(Arc::clone(&self.entry));
        Abridged { append, basis, omitted: self.omitted.clone() }
    }
}
