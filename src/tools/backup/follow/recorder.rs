//! Writes the records of a restore point, and remembers what its chain holds.
//!
//! A [`Chain`] changes only by records, so reading the files after a crash gives the same one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use super::copies::CollectionCopy;
use super::count::KeyCount;
use super::metrics::Metrics;
use crate::tools::backup::directory::pages::{Label, PageFile, Pages};
use crate::tools::backup::directory::records::{
    Op, Record, RecordWriter, Selected, Value, slot_of,
};
use crate::tools::backup::file::Compression;
use crate::tools::backup::omission::{self, Omission};
use crate::tools::backup::output::cannot_write;
use crate::tools::failure::Failure;
use crate::tools::host::{File, Host};
use crate::tools::pages::Version;

pub(super) struct Recorder<'a> {
    host: &'a Host,
    writer: RecordWriter<'a>,
    pub(super) chain: &'a mut Chain,
    pub(super) keys: KeyCount,
    /// Told of each record of a full backup, unless an attempt has failed.
    pub(super) metrics: Option<&'a Metrics<'a>>,
    /// Told the number of keys so far, after each reply of a feed.
    pub(super) on_reply: &'a dyn Fn(u64),
    /// Whether it warns of what it leaves out.
    pub(super) warns: bool,
    /// Whether a write has failed, so that the file may lack a record.
    pub(super) is_broken: bool,
    /// What this point has left out.
    pub(super) omitted: BTreeSet<Omission>,
}

/// What the next increment builds on.
pub(super) struct Chain {
    /// The body of the last `Buckets` record.
    pub(super) buckets: Vec<u8>,
    selected: Selected,
    /// The large collections of the selected bucket, and those of the others.
    current: Collections,
    others: BTreeMap<String, Collections>,
    file: PageFile,
}

#[derive(Default)]
struct Collections {
    /// The heads from the feed whose pages may be missing.
    pending: BTreeMap<Vec<u8>, Version>,
    /// The corrections that have a head, or that hide a pending one.
    corrected: BTreeMap<Vec<u8>, Option<Version>>,
    copies: BTreeMap<Vec<u8>, CollectionCopy>,
    /// The copies that this point has added pages to.
    touched: BTreeSet<Vec<u8>>,
    /// The copies that are needed only until this point ends.
    replaced: BTreeSet<Vec<u8>>,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(
        host: &'a Host,
        file: &'a File,
        compression: Compression,
        chain: &'a mut Chain,
    ) -> Result<Self, Failure> {
        Ok(Self {
            host,
            writer: RecordWriter::new(file, compression).map_err(cannot_write)?,
            chain,
            keys: KeyCount::default(),
            metrics: None,
            on_reply: &|_| {},
            warns: true,
            is_broken: false,
            omitted: BTreeSet::new(),
        })
    }

    pub(super) fn write(&mut self, op: Op, key: &[u8], body: &[u8]) -> Result<(), Failure> {
        let record = Record { op, key, body };
        self.keys.is_full |= op == Op::Header;
        if op == Op::Change {
            self.keys.add(&self.chain.selected.name, key, !body.is_empty());
        }
        if let Some(metrics) = self.metrics {
            metrics.advance(self.host);
        }
        let written = self.writer.write(record).and_then(|()| self.chain.apply(record));
        self.is_broken |= written.is_err();
        written.map_err(cannot_write)
    }

    /// Notes that the next record lacks something, and warns of it once.
    pub(super) fn omit(&mut self, omission: Omission) {
        if self.omitted.insert(omission.clone())
            && self.warns
            && let Err(why) = omission::require_none(&BTreeSet::from([omission]))
        {
            self.host.note(&format!("backup: warning: {why}"));
        }
    }

    /// Names the bucket of the next records.
    pub(super) fn select(&mut self, name: &str, is_single_partition: bool) -> Result<(), Failure> {
        let selected = &self.chain.selected;
        if selected.name == name && selected.is_single_partition == is_single_partition {
            return Ok(());
        }
        self.write(Op::Bucket, name.as_bytes(), &[u8::from(is_single_partition)])
    }

    /// Begins a copy of a key's pages, unless there is one with this anchor.
    pub(super) fn begin_pages(&mut self, key: &[u8], anchor: &[u8]) -> Result<(), Failure> {
        let is_begun = self.chain.current.copies.get(key).is_some_and(|copy| copy.anchor == anchor);
        if is_begun { Ok(()) } else { self.write(Op::NewPages, key, anchor) }
    }

    pub(super) fn write_page(
        &mut self,
        key: &[u8],
        label: Label,
        page: &[u8],
    ) -> Result<(), Failure> {
        let body = self.chain.file.encode(self.chain.pages_of(key), label, page);
        self.is_broken |= body.is_err();
        body.map_err(cannot_write)?.map_or(Ok(()), |body| self.write(Op::Page, key, &body))
    }

    pub(super) fn finish(mut self, link: &[u8]) -> Result<(), Failure> {
        self.write(Op::End, &[], link)?;
        self.writer.finish().map_err(cannot_write)
    }
}

impl Chain {
    /// An empty chain, whose temporary file lies in `folder`.
    pub(super) fn new(host: &Host, folder: &Path) -> Result<Self, Failure> {
        Ok(Self {
            buckets: Vec::new(),
            selected: Selected::default(),
            current: Collections::default(),
            others: BTreeMap::new(),
            file: PageFile::new(host, folder).map_err(cannot_write)?,
        })
    }

    pub(super) fn pages_of(&self, key: &[u8]) -> &Pages {
        &self.current.copies.get(key).expect("the copy has begun").pages
    }

    /// The heads at the cut whose pages may be missing, with their keys.
    pub(super) fn heads_to_copy(&self, bucket: &str) -> Vec<(Vec<u8>, Version)> {
        let is_selected = self.selected.name == bucket;
        let found = if is_selected { Some(&self.current) } else { self.others.get(bucket) };
        let Some(Collections { pending, corrected, .. }) = found else { return Vec::new() };
        let unchanged = pending.iter().filter(|it| !corrected.contains_key(it.0));
        let former = corrected.iter().filter_map(|(key, head)| Some((key, head.as_ref()?)));
        unchanged.chain(former).map(|(key, head)| (key.clone(), head.clone())).collect()
    }

    pub(super) fn apply(&mut self, record: Record<'_>) -> io::Result<()> {
        let Record { op, key, body } = record;
        let Collections { pending, corrected, copies, touched, replaced } = &mut self.current;
        match op {
            Op::Header => {}
            Op::Buckets => self.buckets = body.into(),
            Op::Bucket => {
                let former = std::mem::replace(&mut self.selected, Selected::of(record));
                self.others.insert(former.name, std::mem::take(&mut self.current));
                self.current = self.others.remove(&self.selected.name).unwrap_or_default();
            }
            Op::Reset => {
                let ranges: Vec<(u16, u16)> = serde_json::from_slice(body)?;
                let bucket = self.selected.placed();
                let stays = |slot: u16| ranges.iter().all(|it| slot < it.0 || it.1 < slot);
                pending.retain(|key, _| stays(slot_of(bucket, key)));
                for (_, mut copy) in copies.extract_if(.., |key, _| !stays(slot_of(bucket, key))) {
                    self.file.forget(&mut copy.pages, 0..=u64::MAX);
                }
            }
            Op::Change => {
                pending.remove(key);
                pending.extend(Value::head_in(body).map(|head| (key.to_vec(), head)));
                if let Some(copy) = copies.get_mut(key) {
                    replaced.remove(key);
                    if let Some(count) = Value::parts_in(body) {
                        self.file.forget(&mut copy.pages, count.saturating_add(1)..=u64::MAX);
                    } else if !pending.contains_key(key) {
                        replaced.insert(key.into());
                    }
                }
            }
            Op::Correction => {
                let head = Value::head_in(body);
                if head.is_some() || pending.contains_key(key) {
                    corrected.insert(key.into(), head);
                }
            }
            Op::NewPages => {
                if let Some(mut former) = copies.insert(key.into(), CollectionCopy::new(body)) {
                    self.file.forget(&mut former.pages, 0..=u64::MAX);
                }
                if !pending.contains_key(key) {
                    replaced.insert(key.into());
                }
            }
            Op::Page => {
                if let Some(copy) = copies.get_mut(key) {
                    copy.apply(&mut self.file, body)?;
                    touched.insert(key.into());
                }
            }
            Op::Cut | Op::End => {
                for bucket in self.others.values_mut().chain([&mut self.current]) {
                    let corrected = std::mem::take(&mut bucket.corrected);
                    bucket.pending.retain(|key, _| op == Op::Cut || corrected.contains_key(key));
                }
            }
        }
        if op == Op::End { self.free_space() } else { Ok(()) }
    }

    /// Drops the pages that no collection has any more.
    fn free_space(&mut self) -> io::Result<()> {
        for bucket in self.others.values_mut().chain([&mut self.current]) {
            for key in std::mem::take(&mut bucket.replaced) {
                let mut copy = bucket.copies.remove(&key).unwrap_or_default();
                self.file.forget(&mut copy.pages, 0..=u64::MAX);
            }
            for key in std::mem::take(&mut bucket.touched) {
                if let Some(copy) = bucket.copies.get_mut(&key) {
                    copy.sweep(&mut self.file);
                }
            }
        }
        let buckets = self.others.values_mut().chain([&mut self.current]);
        let copies = buckets.flat_map(|bucket| bucket.copies.values_mut());
        self.file.compact(&mut copies.map(|copy| &mut copy.pages))
    }
}
