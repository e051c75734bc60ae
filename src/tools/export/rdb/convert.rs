//! Turns a backup into an RDB file. A collection in parts waits in a temporary file for its last.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Read, Seek, SeekFrom, Write};

use peerage_core::api::FUNCTIONS_BUCKET;
use peerage_core::api::collection::Kind;
use peerage_core::redis::rdb::{FileWriter, ValueWriter};

use super::{RdbExport, database};
use crate::tools::backup::keys;
use crate::tools::backup::omission::Lacks;
use crate::tools::backup::verify::{Block, Contents, Reader};
use crate::tools::export::{Omissions, losing_siblings};
use crate::tools::failure::Failure;
use crate::tools::host::File;
use crate::tools::pages::Stored;
use crate::tools::parts::Part;
use crate::tools::text::{counted, printable_cut};

pub(super) struct Converter<'a, W> {
    export: &'a RdbExport<'a>,
    contents: &'a Contents,
    out: FileWriter<W>,
    /// Whether the file so far has a field with a TTL.
    has_field_ttls: bool,
    has_documents: bool,
    /// The collection whose next part is due, with its bytes so far.
    open: Option<(ValueWriter, File)>,
    counts: Counts,
}

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) keys: u64,
    /// Those of them that have lost siblings.
    pub(crate) with_siblings: u64,
    /// The same for each bucket.
    pub(super) siblings_by_bucket: BTreeMap<String, u64>,
    pub(crate) omissions: Omissions,
    /// The libraries of functions that Redis could not load in any form.
    pub(crate) libraries_left_out: usize,
}

impl<'a, W: Write> Converter<'a, W> {
    pub(super) fn new(
        export: &'a RdbExport<'a>,
        contents: &'a Contents,
        out: W,
    ) -> Result<Self, Failure> {
        let out = FileWriter::new(out).map_err(Failure::output)?;
        Ok(Self {
            export,
            contents,
            out,
            has_field_ttls: false,
            has_documents: false,
            open: None,
            counts: Counts::default(),
        })
    }

    pub(super) fn run(mut self, backup: &File) -> Result<Counts, Failure> {
        let mut reader = Reader::new(backup).map_err(corrupt)?;
        while let Some(Block { bucket, records, part }) = reader.next().map_err(corrupt)? {
            let bucket = reader.contents.buckets[bucket].0.name.as_str();
            let (database, part) = (database(bucket).unwrap_or(0), part.unwrap_or(Part::ONLY));
            for record in &records {
                if bucket == FUNCTIONS_BUCKET {
                    self.put_libraries(record)?;
                    continue;
                }
                if part.is_first() {
                    self.count_siblings(bucket, record);
                }
                self.put(database, part, record)?;
            }
        }
        self.out.finish().map_err(Failure::output)?;
        Ok(self.counts)
    }

    fn put_libraries(&mut self, record: &Stored) -> Result<(), Failure> {
        let changes = self.out.put_libraries(&record.key, &record.shown.value);
        let changes = changes.map_err(Failure::output)?;
        for name in &changes.converted {
            (self.export.warn)(&format!(
                "converted the library {name} for Redis, where its top level will run at each \
                 call; test its functions there"
            ));
        }
        for name in &changes.left_out {
            if self.export.is_in_node {
                // Only a failed transfer tells redis-cli that something is missing.
                return Err(Failure::Failed(format!(
                    "Redis could not load the library {name}; `peerage export --rdb` writes a file \
                     without it"
                )));
            }
            (self.export.warn)(&format!("left out the library {name}, which Redis could not load"));
        }
        self.counts.libraries_left_out += changes.left_out.len();
        Ok(())
    }

    fn put(&mut self, database: u64, part: Part, record: &Stored) -> Result<(), Failure> {
        let (Stored { key, shown, .. }, export) = (record, self.export);
        let no_room = |error: io::Error| export.no_room(&error);
        let unfit = |why: &str| Failure::Failed(format!("{}: {why}", printable_cut(key, 200)));
        let kind = shown.kind.as_deref().map_or(Some(Kind::String), Kind::from_name);
        let kind = kind.ok_or_else(|| unfit("its type is newer than this program"))?;
        let (value, file) = self.open.take().unzip();
        let mut value = value.unwrap_or_else(|| {
            let is_parted =
                part != Part::ONLY && self.contents.parted_with_field_ttls.contains(key);
            ValueWriter::new(kind)
                .with_new_streams(export.new_streams)
                .with_field_ttls(is_parted || keys::has_field_ttls(shown))
        });
        value.add_shown(&shown.value).map_err(|why| unfit(&why.to_string()))?;
        if part.next().is_some() {
            let file = file.map_or_else(|| export.host.files.temporary(&export.folder), Ok);
            let mut file = file.map_err(no_room)?;
            file.write_all(&value.take()).map_err(no_room)?;
            self.open = Some((value, file));
            return Ok(());
        }
        if value.is_empty() {
            return Ok(());
        }
        if value.depends_on_server() && !export.new_streams {
            (export.warn)(&format!(
                "the stream {} has an entry that Redis 8.8 and Valkey 9.1 misread; for those, use \
                 `peerage export --rdb --new-streams`",
                printable_cut(key, 200)
            ));
        }
        if value.has_field_ttls() && !std::mem::replace(&mut self.has_field_ttls, true) {
            (export.warn)(&format!(
                "the hash {} has fields with TTLs, so only Redis 7.4 or later can load the file",
                printable_cut(key, 200)
            ));
        }
        if kind == Kind::Json && !std::mem::replace(&mut self.has_documents, true) {
            (export.warn)(&format!(
                "{} is a JSON document, so only a Redis with the JSON module can load the file",
                printable_cut(key, 200)
            ));
        }
        self.counts.keys += 1;
        self.out.put_key(database, key, &value, shown.expires_ms).map_err(Failure::output)?;
        let (bytes, order) = value.finish();
        let Some(mut file) = file else {
            let put = order.into_iter().try_for_each(|range| self.out.write_all(&bytes[range]));
            return put.map_err(Failure::output);
        };
        file.write_all(&bytes).map_err(no_room)?;
        for range in order {
            file.seek(SeekFrom::Start(range.start as u64)).map_err(no_room)?;
            let mut piece = (&file).take(range.len() as u64);
            io::copy(&mut piece, &mut self.out).map_err(Failure::output)?;
        }
        Ok(())
    }

    fn count_siblings(&mut self, bucket: &str, record: &Stored) {
        let (large, key) = (&self.contents.omitted, &record.key);
        let lost = if !large.is_empty() && large.contains(&Lacks::Siblings.of(bucket, key)) {
            String::from("the siblings")
        } else if let count @ 1.. = losing_siblings(record) {
            counted(count, "sibling")
        } else {
            return;
        };
        self.counts.with_siblings += 1;
        *self.counts.siblings_by_bucket.entry(bucket.to_owned()).or_default() += 1;
        self.export.warn_of_siblings(self.counts.with_siblings, &lost, bucket, key);
    }
}

fn corrupt(why: impl Display) -> Failure {
    Failure::Failed(format!("a temporary file is corrupt: {why}"))
}
