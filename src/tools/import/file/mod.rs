//! Opens a file or a pipe, and checks it before anything is stored.
//!
//! A file in which a late fault casts doubt on earlier records is read to its end first: one with a
//! checksum, a table, a JSON array or a JSON object. Of a long pipe without a checksum, only the
//! records that fit in memory are checked.
//!
//! What bad input leads to:
//!
//! * an invalid record: it is reported by its line; the others are stored, and the exit code is 1.
//! * an ambiguous table, such as one without the named columns or with a TTL of `3.600`; a
//!   malformed array or object; a truncated or corrupt gzip file: nothing is stored, and the
//!   message names the cause.
//! * a quoted cell that spans lines which look like rows: a warning in CSV; in TSV nothing is
//!   stored. `--quotes` decides.
//! * a JSON line or a row over about 96 MiB, or a row over 16,384 fields: refused, in bounded
//!   memory.
//! * 128 MiB without a valid record, before or after unpacking: reading stops.
//!
//! A pipe with gzip or RDB is kept for that, in `TMPDIR` if it exceeds 32 MiB. Of any other pipe
//! only the first 32 MiB of records are checked; a later error stops the import where it is.

pub(super) mod json;

use std::collections::VecDeque;
use std::io::{Cursor, Read};
use std::path::Path;
use std::rc::Rc;

use encoding_rs::Encoding;

use super::databases::Databases;
use super::input::{self, Input, Meter};
use super::rdb::{Rdb, is_rdb};
use super::source::{Entry, Format, Options, Source};
use super::spool::Spool;
use super::table::Quotes;
use crate::tools::failure::Failure;
use crate::tools::host::{FileKind, Host};
use crate::tools::json_lines::{Column, Schema, Values};

/// Memory for the records that are checked and kept before the first is stored, in bytes.
const HELD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// An input that is yet to be read.
pub(super) struct File<'a> {
    host: &'a Host,
    name: &'a str,
    encoding: Option<&'static Encoding>,
    /// Set unless it is a regular file.
    spool: Option<Spool>,
}

/// A source, with the records that were taken from it to check them.
pub(super) struct Opened<'a> {
    pub(super) source: Box<dyn Source + 'a>,
    held: VecDeque<Entry>,
    /// Counts the bytes of a file.
    pub(super) meter: Option<Rc<Meter>>,
    /// What was decided for the user.
    pub(super) notes: Vec<String>,
}

impl<'a> File<'a> {
    pub(super) fn new(
        host: &'a Host,
        name: &'a str,
        encoding: Option<&'static Encoding>,
    ) -> Result<Self, Failure> {
        let pipe = length(host, name).is_none().then(|| input::open(host, name)).transpose()?;
        let spool = pipe.map(|pipe| Spool::new(host, pipe));
        Ok(Self { host, name, encoding, spool })
    }

    /// Reads from the start.
    pub(super) fn start(&self) -> Result<Input, Failure> {
        let bytes: Box<dyn Read> = match self.spool.as_ref().map(Spool::again) {
            Some(Some(spool)) => Box::new(spool),
            Some(None) => return Err(self.refuse("the pipe is too long to be read again")),
            None => input::open(self.host, self.name)?,
        };
        Input::named(self.name, bytes, self.encoding)
    }

    /// Opens an input for which [`is_rdb`] holds.
    pub(super) fn open_rdb(
        &self,
        input: Input,
        databases: Databases,
    ) -> Result<Opened<'a>, Failure> {
        assert!(is_rdb(&input.sample), "the caller has recognised the format");
        Rdb::check(self.host, input.text).map_err(|why| self.refuse(&why))?;
        let input = self.start()?;
        Ok(Opened {
            meter: Some(input.meter),
            ..Opened::of(Box::new(Rdb::new(self.host, input.text, databases)))
        })
    }

    pub(super) fn open_text(
        &self,
        mut input: Input,
        options: Options<'a>,
    ) -> Result<Opened<'a>, Failure> {
        let format = Format::of(&mut input, options).map_err(|why| self.refuse(&why))?;
        let has_checksum = input.meter.is_packed();
        let needs_check = has_checksum || format.needs_check();
        let open = |input: Input| Opened {
            meter: Some(Rc::clone(&input.meter)),
            ..Opened::of(format.clone().read(input))
        };
        let mut opened = open(input);
        let checked = needs_check.then(|| opened.check(has_checksum || self.spool.is_none()));
        match checked {
            None | Some(Ok(true)) => Ok(opened),
            Some(Ok(false)) => Ok(open(self.start()?)),
            Some(Err(why)) if options.quotes.is_none() && opened.source.may_lack_quoting() => {
                let literal = Options { quotes: Some(Quotes::Literal), ..options };
                let input = self.start().map_err(|_gone| self.refuse(&why))?;
                let mut opened = self.open_text(input, literal)?;
                let line = why.split(':').next().unwrap_or_default();
                opened.notes.push(format!(
                    "the quotes in {line} enclose no cell, so all quotes are stored as typed; see \
                     --quotes"
                ));
                Ok(opened)
            }
            Some(Err(why)) => Err(self.refuse(&why)),
        }
    }

    pub(super) fn refuse(&self, why: &str) -> Failure {
        Failure::Failed(format!("{}: {why}. Nothing was stored.", self.name))
    }
}

impl<'a> Opened<'a> {
    pub(super) fn of(source: Box<dyn Source + 'a>) -> Self {
        Self { source, held: VecDeque::new(), meter: None, notes: Vec::new() }
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry>, String> {
        self.held.pop_front().map_or_else(|| self.source.next(), |entry| Ok(Some(entry)))
    }

    /// Reads ahead as far as memory allows, or else to the end. Returns whether every record that
    /// was read is still held.
    fn check(&mut self, to_the_end: bool) -> Result<bool, String> {
        let mut bytes = 0;
        while bytes < HELD_BYTES_MAX {
            let Some(entry) = self.source.next()? else { return Ok(true) };
            let size = entry.line.as_ref().map(|it| it.record.key.len() + it.record.value.len());
            bytes += size_of::<Entry>() + size.unwrap_or_else(String::len);
            self.held.push_back(entry);
        }
        if to_the_end {
            self.held = VecDeque::new();
            while self.source.next()?.is_some() {}
        }
        Ok(!to_the_end)
    }
}

/// The size of a regular file.
pub(super) fn length(host: &Host, name: &str) -> Option<u64> {
    let FileKind::Regular { bytes } = host.files.kind(Path::new(name))? else { return None };
    (name != "-").then_some(bytes)
}

/// What the first records have in a column or field named `bucket`.
pub(super) fn first_buckets(input: &Input, options: Options<'_>) -> Vec<String> {
    let (ttl, values) = (Column::Ignored, Values::Text);
    let schema = Schema { values, value: Some("bucket"), ttl, ..options.schema };
    let mut names = Vec::new();
    if let Ok(mut input) = Input::of(Box::new(Cursor::new(input.sample.clone())), None)
        && let Ok(format) = Format::of(&mut input, Options { schema, ..options })
    {
        let mut source = format.read(input);
        while let Ok(Some(entry)) = source.next() {
            let name = entry.line.ok().and_then(|line| String::from_utf8(line.record.value).ok());
            names.extend(name.map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()));
        }
    }
    names
}
