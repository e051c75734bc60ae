//! The first pass over a backup: verifies all of it, and notes what the selected keys need.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Seek;

use peerage_core::api::collection::Kind;

use super::extra::KeySet;
use super::selection::Selection;
use super::siblings::{self, Conflict};
use crate::tools::backup::file::Damage;
use crate::tools::backup::keys;
use crate::tools::backup::verify::{Block, Contents, Reader};
use crate::tools::host::{File, Host};
use crate::tools::pages::Stored;
use crate::tools::parts::Part;
use crate::tools::text::{counted, printable_cut};

/// The keys that one line of a plan names.
const NAMES_MAX: usize = 10;

/// The selected keys of one bucket.
#[derive(Debug, Default)]
pub(super) struct Census {
    pub(super) keys: u64,
    /// Those of them that have expired. The other fields leave them out.
    pub(super) expired: u64,
    pub(super) has_unknown_type: bool,
    /// The longest string, also within a collection.
    pub(super) longest_string_bytes: usize,
    /// The longest JSON text of a collection, or of a part of one.
    pub(super) longest_collection_bytes: usize,
    /// Keys of a type that a convergent bucket cannot hold.
    pub(super) ordered_types: NamedKeys,
    /// Keys with siblings, and the bytes of the longest string that a read of them showed.
    pub(super) conflicts: BTreeMap<Conflict, (NamedKeys, usize)>,
    /// Filled only if the other keys are to be deleted.
    pub(super) names: KeySet,
}

/// A number of keys, with the names of the first few.
#[derive(Debug, Default)]
pub(super) struct NamedKeys {
    pub(super) count: u64,
    names: Vec<String>,
}

/// Reads a whole backup. Returns what it holds, and a census of each bucket with selected keys.
pub(super) fn take(
    host: &Host,
    mut file: &File,
    selection: &Selection,
    now_ms: u64,
) -> Result<(Contents, BTreeMap<String, Census>), Damage> {
    let progress = host.progress("verify", file.size().ok());
    let mut buckets = BTreeMap::<String, Census>::new();
    let mut read = || -> Result<Contents, Damage> {
        let mut reader = Reader::new(file)?;
        while let Some(Block { bucket, records, part }) = reader.next()? {
            let keys = if part.is_none_or(Part::is_first) { records.len() } else { 0 };
            progress.reach(keys as u64, file.stream_position()?);
            let name = &reader.contents.buckets[bucket].0.name;
            if !selection.has_bucket(name) {
                continue;
            }
            let census = buckets.entry(name.clone()).or_default();
            for record in records.iter().filter(|it| selection.matches(&it.key)) {
                if census.add(record, part, now_ms) && selection.deletes_extra {
                    census.names.insert(&record.key);
                }
            }
        }
        Ok(reader.contents)
    };
    let contents = read();
    progress.finish();
    Ok((contents?, buckets))
}

impl Census {
    /// Counts a record, and returns whether it begins a key that has not expired.
    fn add(&mut self, record: &Stored, part: Option<Part>, now_ms: u64) -> bool {
        let is_first = part.is_none_or(Part::is_first);
        self.keys += u64::from(is_first);
        let Some(shown) = siblings::shown(record, now_ms) else {
            self.expired += u64::from(is_first);
            return false;
        };
        // A merged value counts only where it is written, which depends on the target.
        let single = record.siblings.is_empty().then_some(shown);
        for version in record.siblings.iter().chain(single) {
            let mut bytes = version.value.len();
            if version.kind.as_deref().is_some_and(|name| name != Kind::Json.name()) {
                self.longest_collection_bytes = self.longest_collection_bytes.max(bytes);
                bytes = longest_element_bytes(&version.value);
            }
            self.longest_string_bytes = self.longest_string_bytes.max(bytes);
        }
        self.has_unknown_type |= keys::types(record).any(|kind| kind.is_none());
        let merges = |name: &str| [Kind::Set.name(), Kind::Hash.name()].contains(&name);
        if is_first && !shown.kind.as_deref().is_none_or(merges) {
            self.ordered_types.add(&record.key);
        }
        if let Some(conflict) = Conflict::of(record) {
            let (keys, longest) = self.conflicts.entry(conflict).or_default();
            keys.add(&record.key);
            if shown.kind.is_none() {
                *longest = shown.value.len().max(*longest);
            }
        }
        is_first
    }
}

/// The longest string in the text of a collection. That need not be UTF-8, as JSON parsers demand.
fn longest_element_bytes(text: &[u8]) -> usize {
    let (mut bytes, mut longest) = (text.iter(), 0);
    while bytes.any(|&it| it == b'"') {
        let mut length = 0;
        while let Some(&byte) = bytes.next().filter(|&&it| it != b'"') {
            if byte == b'\\' && bytes.next() == Some(&b'u') {
                bytes.nth(3);
            }
            length += 1;
        }
        longest = longest.max(length);
    }
    longest
}

impl NamedKeys {
    pub(super) fn add(&mut self, key: &[u8]) {
        self.count += 1;
        if self.names.len() < NAMES_MAX {
            self.names.push(format!("'{}'", printable_cut(key, 60)));
        }
    }
}

impl fmt::Display for NamedKeys {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.count > self.names.len() as u64 { ", ..." } else { "" };
        write!(out, "{} ({}{more})", counted(self.count, "key"), self.names.join(", "))
    }
}
