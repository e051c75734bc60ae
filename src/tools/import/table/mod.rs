//! Reads CSV and TSV. Whatever could be read in two ways is an error that names the line.

mod layout;
mod strict;

use std::borrow::Cow;
use std::io::{self, BufRead, Read};
use std::rc::Rc;

use csv::{ByteRecord, Reader, ReaderBuilder, Terminator};
use peerage_core::api::collection::Kind;

use super::input::{Input, Meter};
use super::record;
use super::source::{Entry, Source};
use crate::tools::json_lines::{Line, Record, TYPE_COLUMN, Values, missing_key};
use crate::tools::parts::Part;
use crate::tools::spreadsheet;
use crate::tools::text::{self, counted};
pub(super) use layout::Layout;
use strict::Strict;

const JOINED: &str = "a quote joins lines that look like separate rows; --quotes literal keeps \
    them apart, and --quotes csv takes them as one";

/// What quotes in a table mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quotes {
    /// Quotes around a cell are removed, and doubled ones inside it become single.
    Csv,
    /// Quotes are ordinary characters.
    Literal,
}

/// What to do with an apostrophe before a formula.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Apostrophes {
    /// Store cells as they are.
    Keep,
    /// Remove those that keep a spreadsheet from running a cell as a formula.
    Remove,
}

/// The rows of a table.
pub(super) struct Table {
    rows: Reader<Strict<Box<dyn BufRead>>>,
    row: ByteRecord,
    layout: Layout,
    values: Values,
    meter: Rc<Meter>,
    /// Bytes of the title and the header that are still to be skipped.
    to_skip: u64,
    /// Whether Peerage seems to have written the table.
    is_own: bool,
    removes_apostrophes: bool,
    /// The cells from which apostrophes were removed.
    restored: u64,
    /// The line of the first row that a stray quote may have joined, and the number of such rows.
    joined: Option<(u64, u64)>,
}

impl Table {
    pub(super) fn new(input: Input, layout: Layout, values: Values) -> Self {
        let strict = Strict::new(input.text, layout.delimiter, layout.is_padded, layout.top_lines);
        let (row, to_skip) = (ByteRecord::new(), layout.top_bytes);
        let is_own = layout.is_own();
        let removes_apostrophes =
            layout.apostrophes.map_or(is_own && input.has_mark, |it| it == Apostrophes::Remove);
        Self {
            rows: reader(strict, layout.delimiter, layout.quotes),
            row,
            layout,
            values,
            meter: input.meter,
            to_skip,
            is_own,
            removes_apostrophes,
            restored: 0,
            joined: None,
        }
    }

    /// Reads the next row that is not empty, and returns the line on which it starts.
    fn next_row(&mut self) -> Result<Option<u64>, String> {
        let mut top = self.rows.get_mut().inner().take(std::mem::take(&mut self.to_skip));
        io::copy(&mut top, &mut io::sink()).map_err(|error| error.to_string())?;
        while self.rows.read_byte_record(&mut self.row).map_err(|error| error.to_string())? {
            if !self.row.as_slice().trim_ascii().is_empty() {
                let inside = self.row.as_slice().split(|&byte| byte == b'\n').count() as u64;
                return Ok(Some(self.layout.top_lines + self.rows.position().line() - inside));
            }
        }
        Ok(None)
    }

    /// The cells of the row, unless it casts doubt on how the whole file is read.
    fn cells(&self) -> Result<Vec<&str>, String> {
        let Layout { names, width, delimiter, .. } = &self.layout;
        let cells: Result<Vec<&str>, _> = self.row.iter().map(str::from_utf8).collect();
        let cells = cells.map_err(
            |_not_text| "the text is not UTF-8; name its encoding, such as --encoding windows-1252",
        )?;
        if cells.iter().skip(*width).any(|cell| !cell.trim().is_empty()) {
            return Err(format!(
                "the row has {} fields, but the table has {width}; put quotes around a field that \
                 contains {:?}",
                cells.len(),
                char::from(*delimiter)
            ));
        }
        let is_name =
            |(name, cell): (&String, &&str)| layout::name_of(name) == layout::name_of(cell);
        if !names.is_empty() && cells.len() >= names.len() && names.iter().zip(&cells).all(is_name)
        {
            return Err(String::from("the row repeats the header; remove it"));
        }
        match self.layout.ttl.and_then(|column| cells.get(column)) {
            Some(ttl) if *delimiter != b',' && may_be_thousands(ttl.trim()) => Err(format!(
                "the dot in the ttl {ttl} may separate thousands or decimals; write whole seconds"
            )),
            Some(_) | None => Ok(cells),
        }
    }

    fn line(&self, cells: &[&str]) -> Result<Line, String> {
        let layout = &self.layout;
        let optional = |column: Option<usize>| {
            cells.get(column?).map(|cell| cell.trim()).filter(|cell| !cell.is_empty())
        };
        let key = cells
            .get(layout.key)
            .filter(|key| self.is_own || !key.is_empty())
            .ok_or_else(|| missing_key("key"))?;
        if let Some(form) = layout.form {
            let record = Record { key: key.as_bytes().into(), value: self.whole(cells)? };
            let line = Line::checked(record, optional(layout.ttl), optional(layout.bucket))?;
            return Line { kind: form.kind(), ..line }.with_expiry(optional(layout.expiry));
        }
        let value = cells.get(layout.value).ok_or("missing value")?;
        let record =
            if optional(layout.encoding).is_some_and(|it| it.eq_ignore_ascii_case("base64")) {
                Record { key: text::from_base64(key)?, value: text::from_base64(value)? }
            } else if self.values == Values::Json && optional(layout.kind).is_none() {
                Record { key: key.as_bytes().into(), value: text::json_string(value).into() }
            } else {
                Record { key: key.as_bytes().into(), value: value.as_bytes().into() }
            };
        let kind = optional(layout.kind).map(|name| {
            let kind = Kind::collections().map(Kind::name).find(|&kind| kind == name);
            kind.ok_or_else(|| format!("{TYPE_COLUMN} names no type of collection"))
        });
        let line =
            Line::typed(kind.transpose()?, record, optional(layout.ttl), optional(layout.bucket))?;
        let part = line.kind.and(optional(layout.part)).map(Part::parse);
        Line { part: part.transpose()?, ..line }.with_expiry(optional(layout.expiry))
    }

    /// The row as a JSON object. A column without a name is named by its number, if it has text.
    fn whole(&self, cells: &[&str]) -> Result<Vec<u8>, String> {
        let Layout { names, width, .. } = &self.layout;
        if cells.len() < *width {
            return Err(format!(
                "the row has {}, but the table has {width}",
                counted(cells.len(), "field")
            ));
        }
        let members =
            (1..).zip(names).zip(cells).filter_map(|((number, name), cell)| match &**name {
                "" => (!cell.trim().is_empty()).then(|| (Cow::Owned(format!("{number}")), cell)),
                name => Some((Cow::Borrowed(name), cell)),
            });
        Ok(record::object(members))
    }

    /// Notes or refuses a row of several lines, if its first and last would be rows without quotes.
    fn check_joined(&mut self, number: u64) -> Result<(), String> {
        let Layout { delimiter, width, quotes, .. } = self.layout;
        if self.is_own || quotes.is_some() || !self.row.as_slice().contains(&b'\n') {
            return Ok(());
        }
        let text = self.row.iter().collect::<Vec<_>>().join(&delimiter);
        let mut lines = text.split(|&byte| byte == b'\n');
        let is_row = |line: &[u8]| line.split(|&byte| byte == delimiter).count() >= width;
        if !lines.next().is_some_and(is_row) || !lines.next_back().is_some_and(is_row) {
            return Ok(());
        } else if self.has_uncertain_quotes() {
            return Err(format!("line {number}: {JOINED}"));
        }
        self.joined.get_or_insert((number, 0)).1 += 1;
        Ok(())
    }

    /// Whether the encoding of the row says so. Base64 has no apostrophes of its own.
    fn has_added_apostrophes(&self) -> bool {
        let encoding = self.layout.encoding.and_then(|column| self.row.get(column));
        let is = |name: &str| {
            encoding.is_some_and(|it| it.trim_ascii().eq_ignore_ascii_case(name.as_bytes()))
        };
        is("base64") || is(spreadsheet::ENCODING) && self.layout.apostrophes.is_none()
    }

    fn remove_apostrophes(&mut self) {
        let mut row = ByteRecord::new();
        for cell in &self.row {
            let restored = str::from_utf8(cell).map(spreadsheet::from_text);
            let restored = restored.as_ref().map_or(cell, String::as_bytes);
            self.restored += u64::from(restored != cell);
            row.push_field(restored);
        }
        self.row = row;
    }

    /// Whether the table is TSV, which has quoting or not, and nothing has said which.
    fn has_uncertain_quotes(&self) -> bool {
        self.layout.delimiter == b'\t' && self.layout.quotes.is_none()
    }
}

impl Source for Table {
    fn next(&mut self) -> Result<Option<Entry>, String> {
        let Some(number) = self.next_row()? else { return Ok(None) };
        self.check_joined(number)?;
        if self.removes_apostrophes || self.has_added_apostrophes() {
            self.remove_apostrophes();
        }
        let line = self.line(&self.cells().map_err(|why| format!("line {number}: {why}"))?);
        self.meter.on_record(line.is_ok());
        Ok(Some(Entry { number, line }))
    }

    fn may_lack_quoting(&self) -> bool {
        self.has_uncertain_quotes() && self.rows.get_ref().is_misquoted
    }

    fn notes(&self) -> Vec<String> {
        let count = self.rows.get_ref().quoted_fields;
        let unquoted = (count > 0 && self.has_uncertain_quotes()).then(|| {
            let cells = counted(count, "cell");
            format!("removed the quotes around {cells}; --quotes literal stores them as typed")
        });
        let restored = (self.restored > 0).then(|| {
            let cells = counted(self.restored, "cell");
            format!("removed the apostrophes before formulas from {cells}; see --apostrophes")
        });
        let joined = self.joined.map(|(line, count)| {
            format!("warning: in {}, first in line {line}, {JOINED}", counted(count, "record"))
        });
        self.layout.notes.iter().cloned().chain(unquoted).chain(restored).chain(joined).collect()
    }
}

/// A parser of rows that end with a line feed.
fn reader<R: Read>(
    mut text: Strict<R>,
    delimiter: u8,
    quotes: Option<Quotes>,
) -> Reader<Strict<R>> {
    text.is_literal = quotes == Some(Quotes::Literal);
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).terminator(Terminator::Any(b'\n'));
    builder.quoting(!text.is_literal).delimiter(delimiter).from_reader(text)
}

/// Whether a number such as 3.600 means 3600 where the decimal sign is a comma.
fn may_be_thousands(number: &str) -> bool {
    number.split_once('.').is_some_and(|(whole, rest)| {
        (1..=3).contains(&whole.len()) && !whole.starts_with('0') && rest.len() == 3
    })
}
