//! Reads the RDB files of Redis and Valkey, one key at a time.
//!
//! The checksum comes last, so a file must be read to its end before any key of it is trusted.
//!
//! Files of Redis 6.2, 7.0, 7.4 and 8.8 and of Valkey 9.1 are tested. The zipmaps of Redis 2.4 and
//! the hash templates of Redis 8.10 are read too, but tested only with constructed files. Expiry
//! times are kept to the millisecond, and keys that have expired are skipped. For a Redis Cluster,
//! import the file of each primary. Slots that a Valkey server was still receiving are left out of
//! its file, because their owner's file has them.

#[cfg(test)]
mod samples;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, Read};
use std::sync::Arc;

use peerage_core::hash::{self, SLOTS};
use peerage_core::limits::IMPORTED_COLLECTION_BYTES_MAX;
use peerage_core::redis::rdb::{FUNCTION, KEY_METADATA, Reader, Templates, corrupt, skip};

use super::databases::{Databases, Key};
use super::source::{Entry, Source};
use crate::tools::host::{Clock, Host};
use crate::tools::json_lines::Line;
use crate::tools::text::counted;

pub(super) use peerage_core::redis::rdb::{Text, Value, lost_of_stream};

/// The bytes that begin the records other than keys.
const TEMPLATE: u8 = 242;
/// Valkey's meaning of the byte for the metadata of a key.
const SLOT_IMPORT: u8 = 243;
const SLOT_INFO: u8 = 244;
const MODULE_DATA: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
const PROPERTY: u8 = 250;
const TABLE_SIZES: u8 = 251;
const EXPIRY_MS: u8 = 252;
const EXPIRY_SECONDS: u8 = 253;
const DATABASE: u8 = 254;
const END: u8 = 255;
/// The length of the mark that ends a diskless transfer, which `redis-cli --rdb -` passes on.
pub(super) const END_MARK_BYTES: usize = 40;
/// Most memory for libraries of functions, in bytes. A cluster stores less.
const LIBRARY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most databases that are reported one by one as left out.
const LEFT_OUT_MAX: usize = 1_024;

/// The keys of an RDB file.
pub(super) struct Rdb {
    clock: Arc<dyn Clock>,
    reader: Reader<Box<dyn BufRead>>,
    databases: Databases,
    /// The bound on a collection's text; 0 if the file is only checked.
    bytes_max: usize,
    /// The name of the server and the version of the format.
    header: [u8; 9],
    templates: Templates,
    /// For each slot, whether the server was still receiving it; empty if there is none.
    arriving: Vec<bool>,
    has_ended: bool,
    database: u64,
    /// The expiry of the next key.
    expires_at_ms: Option<i64>,
    /// Whether modules have attached data to the next key.
    has_metadata: bool,
    /// Keys read, whether they are copied or not.
    number: u64,
    ready: VecDeque<Result<Line, String>>,
    libraries: Vec<Vec<u8>>,
    /// The memory of those, and of any that did not fit.
    library_bytes: usize,
    expired: u64,
    /// The number of keys in each database that has no place to go.
    left_out: BTreeMap<u64, u64>,
}

/// Whether a file with these first bytes is an RDB file.
pub(super) fn is_rdb(start: &[u8]) -> bool {
    let version = start.strip_prefix(b"REDIS00").or_else(|| start.strip_prefix(b"VALKEY0"));
    version.and_then(|it| it.get(..2)).is_some_and(|it| it.iter().all(u8::is_ascii_digit))
}

/// Whether a file is named as an RDB file, and is too short to be recognised as one.
pub(super) fn is_cut_in_header(name: &str, start: &[u8]) -> bool {
    let extension = std::path::Path::new(name.trim_end_matches(".gz")).extension();
    start.len() < b"REDIS0011".len() && extension.is_some_and(|it| it == "rdb")
}

impl Rdb {
    pub(super) fn new(host: &Host, bytes: Box<dyn BufRead>, databases: Databases) -> Self {
        Self {
            clock: Arc::clone(&host.clock),
            reader: Reader::new(bytes),
            databases,
            bytes_max: IMPORTED_COLLECTION_BYTES_MAX,
            header: [0; 9],
            templates: Templates::default(),
            arriving: Vec::new(),
            has_ended: false,
            database: 0,
            expires_at_ms: None,
            has_metadata: false,
            number: 0,
            ready: VecDeque::new(),
            libraries: Vec::new(),
            library_bytes: 0,
            expired: 0,
            left_out: BTreeMap::new(),
        }
    }

    /// Reads a whole file without keeping its collections.
    pub(super) fn check(host: &Host, bytes: Box<dyn BufRead>) -> Result<(), String> {
        let mut file = Self { bytes_max: 0, ..Self::new(host, bytes, Databases::default()) };
        while file.next()?.is_some() {}
        Ok(())
    }

    fn read_record(&mut self) -> io::Result<()> {
        let reader = &mut self.reader;
        if reader.position == 0 {
            self.header = reader.array()?;
        }
        reader.has_skipped = false;
        let is_valkey = self.header.starts_with(b"VALKEY");
        match reader.byte()? {
            TEMPLATE if !is_valkey => self.templates.read(reader)?,
            SLOT_IMPORT if is_valkey => self.read_slot_import()?,
            KEY_METADATA => {
                skip::key_metadata(reader)?;
                self.has_metadata = true;
            }
            SLOT_INFO => reader.skip_numbers(3)?,
            FUNCTION => {
                let code = reader.string()?;
                self.library_bytes += size_of::<Vec<u8>>() + code.len();
                if reader.has_skipped || self.library_bytes > LIBRARY_BYTES_MAX {
                    self.ready.push_back(Err(String::from("functions that are too large")));
                } else {
                    self.libraries.push(code);
                }
            }
            MODULE_DATA => {
                let name = skip::module(reader)?;
                self.ready.push_back(Err(format!("the data of the module {name} outside keys")));
            }
            IDLE_TIME => reader.skip_numbers(1)?,
            FREQUENCY => reader.byte().map(drop)?,
            PROPERTY => check_property(reader)?,
            TABLE_SIZES => reader.skip_numbers(2)?,
            EXPIRY_MS => self.expires_at_ms = Some(reader.time_ms()?),
            EXPIRY_SECONDS => {
                self.expires_at_ms = Some(i64::from(i32::from_le_bytes(reader.array()?)) * 1_000);
            }
            DATABASE => self.database = reader.number()?,
            END => self.read_end()?,
            encoding => self.read_key(encoding)?,
        }
        Ok(())
    }

    /// The keys of a slot that is still arriving may be partial. The file of its owner has them.
    fn read_slot_import(&mut self) -> io::Result<()> {
        // The name of the migration.
        self.reader.string()?;
        self.arriving.resize(SLOTS.into(), false);
        for _ in 0..self.reader.number()? {
            let mut slot = || self.reader.number().map(|it| it.try_into().unwrap_or(usize::MAX));
            let slots = self.arriving.get_mut(slot()?..=slot()?);
            slots.ok_or_else(|| corrupt("a range of slots is invalid"))?.fill(true);
        }
        let what = "the slots that were moving to this server; their owner's file has them";
        self.ready.push_back(Err(String::from(what)));
        Ok(())
    }

    fn read_key(&mut self, encoding: u8) -> io::Result<()> {
        let key = Key { database: self.database, name: self.reader.string()? };
        let (known, text) =
            ((&self.templates, self.clock.unix_ms()), &mut Text::new(self.bytes_max));
        let mut value = Value::read(&mut self.reader, encoding, known, text)?;
        if std::mem::take(&mut self.has_metadata) {
            value = value.map(Value::without_metadata);
        }
        let expires_at_ms = self.expires_at_ms.take().map(|ms| u64::try_from(ms).unwrap_or(0));
        self.number += 1;
        if !self.arriving.is_empty() && self.arriving[usize::from(hash::slot(&key.name))] {
            return Ok(());
        }
        if expires_at_ms.is_some_and(|ms| ms <= self.clock.unix_ms())
            || value.as_ref().is_ok_and(Value::is_gone)
        {
            self.expired += u64::from(self.databases.includes(key.database));
        } else if self.databases.includes(key.database) {
            let lines = self.databases.lines(&key, value);
            self.ready.extend(lines.map(|line| line.map(|line| Line { expires_at_ms, ..line })));
        } else if self.databases.leaves_out(key.database) {
            *self.left_out.entry(key.database).or_default() += 1;
            if self.left_out.len() > LEFT_OUT_MAX {
                self.report_left_out();
            }
        }
        Ok(())
    }

    fn read_end(&mut self) -> io::Result<()> {
        if &self.header >= b"REDIS0005" {
            self.reader.check_sum()?;
        }
        // Reading to the end also checks a gzip stream around the file.
        let mut rest = Vec::new();
        self.reader.by_ref().take(END_MARK_BYTES as u64 + 1).read_to_end(&mut rest)?;
        let is_mark = rest.len() == END_MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        if !rest.is_empty() && !is_mark {
            return Err(corrupt(
                "more data follows its end; if it is an append-only file, load it into Redis and \
                 use --from",
            ));
        }
        self.has_ended = true;
        self.report_left_out();
        Ok(())
    }

    fn report_left_out(&mut self) {
        let left_out = std::mem::take(&mut self.left_out).into_iter();
        self.ready.extend(left_out.map(|(number, keys)| Err(Databases::left_out(number, keys))));
    }
}

impl Source for Rdb {
    fn next(&mut self) -> Result<Option<Entry>, String> {
        while self.ready.is_empty() && !self.has_ended {
            self.read_record().map_err(|error| {
                let position = self.reader.position;
                if error.kind() == io::ErrorKind::UnexpectedEof {
                    format!("the RDB file ends too early, at byte {position}; it is truncated")
                } else if error.kind() == io::ErrorKind::Unsupported {
                    error.to_string()
                } else {
                    format!("the RDB file cannot be read at byte {position}: {error}")
                }
            })?;
        }
        Ok(self.ready.pop_front().map(|line| Entry { number: self.number.max(1), line }))
    }

    fn unit(&self) -> &'static str {
        "key"
    }

    fn libraries(&self) -> &[Vec<u8>] {
        &self.libraries
    }

    fn notes(&self) -> Vec<String> {
        let note = format!("skipped {} whose TTL has run out", counted(self.expired, "key"));
        if self.expired > 0 { vec![note] } else { Vec::new() }
    }
}

/// Reads a property of the file, and fails if it says that the file has only a part of the data.
fn check_property(reader: &mut Reader<impl Read>) -> io::Result<()> {
    let (name, value) = (reader.string()?, reader.string()?);
    if name == b"aof-base" && value != b"0" {
        return Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "it is the base of an append-only file, and lacks the later writes; load the whole \
             directory into Redis and use --from",
        ));
    }
    Ok(())
}
