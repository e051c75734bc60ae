//! Turns a chain into an ordinary backup.
//!
//! The records are sorted by bucket, slot and key in a temporary file. Memory holds one run of that
//! sort, and the index of the pages of one collection.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use peerage_core::api::PlacedBucket;
use peerage_core::api::collection::Kind;
use peerage_core::api::collection::paged::part_of_copy;
use peerage_core::encoding::put_varint;
use peerage_core::hash::{DEFAULT_BUCKET, SLOTS};
use peerage_core::limits::{PAGE_BYTES_MAX, PAGE_KEYS_MAX};

use super::listing::Point;
use super::pages::{PageFile, Pages};
use super::records::{Op, Record, Selected, Value, read_chain, slot_of};
use super::sort::{Item, Sorter};
use crate::tools::backup::bucket::Bucket;
use crate::tools::backup::file::Compression;
use crate::tools::backup::keys::{put_bytes, take_bytes, take_number};
use crate::tools::backup::omission::Lacks;
use crate::tools::backup::output::Output;
use crate::tools::backup::verify::{Contents, Header};
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::pages::{Stored, Version};
use crate::tools::parts::{Buffer, Part, cannot_keep};
use crate::tools::text;

const RUN_BYTES: usize = 32 * 1024 * 1024;

/// The records of a chain, on their way through the sort.
pub(crate) struct Merge<'a> {
    host: &'a Host,
    /// Where temporary files go.
    folder: &'a Path,
    outline: Outline,
    sorter: Sorter,
}

/// What a chain says besides its keys. A position counts its records.
#[derive(Default)]
struct Outline {
    header: Option<Header>,
    buckets: Vec<Bucket>,
    selected: Option<(PlacedBucket, String)>,
    position: u64,
    last_cut: u64,
    /// For each bucket, the position of the last reset of each slot.
    resets: BTreeMap<String, Vec<u64>>,
}

/// A record that has come back from the sort.
struct Entry<'a> {
    bucket: &'a str,
    slot: u16,
    position: u64,
    record: Record<'a>,
}

struct Merger<W> {
    host: Host,
    folder: PathBuf,
    output: Output<W>,
    bucket: Bucket,
    /// The keys of the next frame, and about their bytes.
    batch: Vec<Stored>,
    batch_bytes: usize,
    /// The pages of the current key.
    file: PageFile,
    pages: Pages,
}

pub(super) fn write(
    host: &Host,
    folder: &Path,
    chain: &[Point],
    out: impl Write,
) -> Result<Contents, Failure> {
    let scratch = host.files.temporary_folder();
    let mut merge = Merge::new(host, &scratch)?;
    read_chain(host, folder, chain, &mut |record| merge.add(record))?;
    merge.write(folder, chain.last().map_or(0, |it| it.time_ms), Compression::None, out)
}

impl<'a> Merge<'a> {
    pub(crate) fn new(host: &'a Host, folder: &'a Path) -> Result<Self, Failure> {
        let sorter = Sorter::new(host, folder, RUN_BYTES);
        let sorter = sorter.map_err(|error| cannot_keep(host, folder, &error))?;
        Ok(Self { host, folder, outline: Outline::default(), sorter })
    }

    /// Takes the next record of the chain.
    pub(crate) fn add(&mut self, record: Record<'_>) -> io::Result<()> {
        let Some(item) = self.outline.add(record)? else { return Ok(()) };
        let pushed = self.sorter.push(item);
        pushed.map_err(|error| io::Error::other(cannot_keep(self.host, self.folder, &error)))
    }

    /// Writes the backup, dated `started_ms`. An error calls the chain `source`.
    pub(crate) fn write(
        self,
        source: &Path,
        started_ms: u64,
        compression: Compression,
        out: impl Write,
    ) -> Result<Contents, Failure> {
        let Self { host, folder, mut outline, mut sorter } = self;
        let no_room = |error: io::Error| cannot_keep(host, folder, &error);
        let malformed = || Failure::Failed(format!("{} has a malformed record", source.display()));
        let header = Header { started_ms, ..outline.header.take().ok_or_else(malformed)? };
        let mut merger = Merger {
            host: host.clone(),
            folder: folder.into(),
            output: Output::new(out, header, compression)?,
            bucket: Bucket { name: String::new(), settings: None },
            batch: Vec::new(),
            batch_bytes: 0,
            file: PageFile::new(host, folder).map_err(no_room)?,
            pages: Pages::default(),
        };
        let (mut items, mut value) = (sorter.finish().map_err(no_room)?, Vec::new());
        while let Some(item) = items.pop().map_err(no_room)? {
            let entry = Entry::of(&item).ok_or_else(malformed)?;
            let Record { op, key, body } = entry.record;
            if entry.bucket != merger.bucket.name {
                merger.flush()?;
                merger.bucket = outline.take_bucket(entry.bucket);
            }
            if outline.counts(&entry) {
                if op == Op::NewPages {
                    merger.drop_pages();
                } else if op == Op::Page {
                    merger
                        .file
                        .apply(&mut merger.pages, body)
                        .map_err(no_room)?
                        .ok_or_else(malformed)?;
                } else {
                    // No change of a key follows a correction that counts.
                    body.clone_into(&mut value);
                }
            }
            if !items.has_more_of(&item[0]) {
                merger.batch_bytes += key.len() + value.len();
                let decoded = Value::decode(&value).ok_or_else(malformed)?;
                if Value::lacks_siblings(&value) {
                    merger.output.omit(Lacks::Siblings.of(entry.bucket, key))?;
                }
                merger.write_key(key, decoded)?;
                merger.drop_pages();
                value.clear();
            }
        }
        merger.flush()?;
        for empty in &outline.buckets {
            merger.output.write(empty, Part::ONLY, &[])?;
        }
        merger.output.finish()
    }
}

impl Outline {
    /// Returns an item to sort if the record is about a key.
    fn add(&mut self, record: Record<'_>) -> io::Result<Option<Item>> {
        let no_bucket = || io::Error::other("a record has no bucket");
        self.position += 1;
        match record.op {
            Op::Header => self.header = Some(serde_json::from_slice(record.body)?),
            Op::Buckets => self.buckets = serde_json::from_slice(record.body)?,
            Op::Bucket => {
                let selected = Selected::of(record);
                self.selected = Some((selected.placed(), selected.name));
            }
            Op::Reset => {
                let (_, name) = self.selected.as_ref().ok_or_else(no_bucket)?;
                let slots = self.resets.entry(name.clone()).or_default();
                slots.resize(usize::from(SLOTS), 0);
                for (first, last) in serde_json::from_slice::<Vec<(usize, usize)>>(record.body)? {
                    slots.get_mut(first..=last).unwrap_or_default().fill(self.position);
                }
            }
            Op::Cut => self.last_cut = self.position,
            Op::End => {}
            Op::Change | Op::Correction | Op::NewPages | Op::Page => {
                let (bucket, name) = self.selected.as_ref().ok_or_else(no_bucket)?;
                // The default bucket comes first.
                let mut order = vec![u8::from(name != DEFAULT_BUCKET)];
                let mut payload = vec![record.op as u8];
                put_bytes(&mut order, name.as_bytes());
                order.extend(slot_of(*bucket, record.key).to_be_bytes());
                order.extend_from_slice(record.key);
                put_varint(&mut payload, self.position);
                payload.extend_from_slice(record.body);
                return Ok(Some([order, payload]));
            }
        }
        Ok(None)
    }

    /// Whether no reset and no cut has voided a record.
    fn counts(&self, entry: &Entry<'_>) -> bool {
        let reset = self.resets.get(entry.bucket).map_or(0, |it| it[usize::from(entry.slot)]);
        entry.position > reset
            && (entry.record.op != Op::Correction || entry.position > self.last_cut)
    }

    fn take_bucket(&mut self, name: &str) -> Bucket {
        let listed = self.buckets.iter().position(|it| it.name == name);
        let settings = listed.and_then(|index| self.buckets.remove(index).settings);
        Bucket { name: name.into(), settings }
    }
}

impl<'a> Entry<'a> {
    fn of([order, payload]: &'a Item) -> Option<Self> {
        let (mut order, mut body) = (order.get(1..)?, &payload[..]);
        let bucket = str::from_utf8(take_bytes(&mut order)?).ok()?;
        let (slot, key) = order.split_first_chunk()?;
        let (op, position) = (Op::of(*body.split_off_first()?)?, take_number(&mut body)?);
        let record = Record { op, key, body };
        Some(Self { bucket, slot: u16::from_be_bytes(*slot), position, record })
    }
}

impl<W: Write> Merger<W> {
    fn write_key(&mut self, key: &[u8], value: Value) -> Result<(), Failure> {
        match value {
            Value::Gone => {}
            Value::Whole(stored) => self.batch.push(Stored { key: key.into(), ..stored }),
            Value::Paged(head) => self.write_paged(key, &head)?,
            Value::Parts(version) => {
                let count = version.value.first_chunk().ok_or_else(|| self.incomplete(key))?;
                let count = u64::from_le_bytes(*count);
                for number in 1..=count {
                    self.pages.version_of(number).ok_or_else(|| self.incomplete(key))?;
                    let value = self.file.read(&self.pages, number);
                    let value =
                        value.map_err(|error| cannot_keep(&self.host, &self.folder, &error))?;
                    let stored = Stored::of(key, Version { value, ..version.clone() });
                    self.output.write(&self.bucket, Part { number, count }, &[stored])?;
                }
            }
            Value::Damaged => self.output.omit(Lacks::Collection.of(&self.bucket.name, key))?,
        }
        let is_full = self.batch.len() >= PAGE_KEYS_MAX || self.batch_bytes >= PAGE_BYTES_MAX;
        if is_full { self.flush() } else { Ok(()) }
    }

    fn write_paged(&mut self, key: &[u8], head: &Version) -> Result<(), Failure> {
        let kind = head.kind.as_deref().and_then(Kind::from_name);
        let kind = kind.ok_or_else(|| self.incomplete(key))?;
        let (mut parts, mut next) =
            (Buffer::in_folder(&self.host, self.folder.clone()), Some(Bytes::new()));
        while let Some(cursor) = next {
            let pages =
                &mut |number: u64| self.file.read(&self.pages, number).ok().map(Bytes::from);
            let found = part_of_copy((kind, &head.value), &cursor, pages);
            let (part, after) = found.ok_or_else(|| self.incomplete(key))?;
            parts.push((), &part)?;
            next = after;
        }
        let mut part = Part { number: 0, count: parts.len() as u64 };
        parts.drain(|(), value| {
            part.number += 1;
            let stored = Stored::of(key, Version { value, ..head.clone() });
            self.output.write(&self.bucket, part, &[stored])
        })
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.batch_bytes = 0;
        self.output.write(&self.bucket, Part::ONLY, &std::mem::take(&mut self.batch))
    }

    fn drop_pages(&mut self) {
        self.pages = Pages::default();
        self.file.clear();
    }

    fn incomplete(&self, key: &[u8]) -> Failure {
        Failure::Failed(format!(
            "the backup lacks a part of the collection {} in the bucket {}",
            text::printable_cut(key, 60),
            self.bucket.name
        ))
    }
}
