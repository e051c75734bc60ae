//! Reads the record of a key without the Values that it refers to (`values.rs`).
//!
//! The record has its own checksum, so nothing unverified is shown. Corruption in a Value is left
//! to the scrub and to the reads that need that Value.

use super::index::Entry;
use super::{Reading, Store};
use crate::hash::{BucketId, Key, Token};
use crate::shard::{Lookup, Seq};
use crate::store::format::value::Reference;

impl Store {
    /// The key and the outline of the chosen record at a token; of a cold one only the token is
    /// known. `None` if the record is absent or corrupt, or if no record has Values.
    pub(super) fn outline(
        &mut self,
        token: Token,
        is_chosen: impl Fn(&Entry) -> bool,
    ) -> Option<(Key, Lookup, Seq)> {
        if self.values.is_empty() {
            return None;
        }
        let entries = self.index.find(token);
        if entries.iter().any(|it| it.is_corrupt()) {
            return None;
        }
        let entry = entries.iter().copied().find(is_chosen)?;
        let key = |(bucket, bytes)| Key { token, bucket, bytes, mark: entry.fingerprint() };
        let Some(record) = self.in_memory(entry) else {
            self.request(Reading { token, place: entry.place, value: None, failed: 0 });
            return Some((key((BucketId(0), bytes::Bytes::new())), Lookup::Cold, Seq(0)));
        };
        let (mut lookup, depends_on) = record.lookup();
        if let Lookup::Found(object) = &mut lookup {
            for sibling in &mut object.entries {
                if let Some(reference) = Reference::of(sibling) {
                    sibling.tag = reference.tag;
                    sibling.shorten_unread(reference.crc);
                }
            }
        }
        Some((key(record.name()), lookup, depends_on))
    }
}
