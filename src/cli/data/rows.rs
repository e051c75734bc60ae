//! Prints the results of `scan`, so that `import` reads them back with their types and TTLs.
//!
//! CSV has columns for types only if it needs them, so that a table of strings keeps the three
//! columns that programs rely on. Its rows wait in memory until that is known.
//!
//! In `csv` and `excel`, `scan` adds the columns `peerage_type`, `peerage_part` and
//! `peerage_expires_at_ms` if its result has a collection or a TTL, or exceeds 64 MiB. It writes a
//! row that would look empty in base64. `import` recognises `excel` by its header and byte order
//! mark, and removes the apostrophes before formulas. `--apostrophes` decides for any table.

use std::io::{self, StdoutLock};

use peerage_core::api::collection::Kind;

use super::filter::Content;
use crate::cli::output::{Cell, Format, Printer};
use crate::tools::json_lines::{EXPIRY_FIELD, PART_FIELD, Record, TYPE_COLUMN};
use crate::tools::parts::Part;

const COLUMNS: [&str; 5] = ["key", "value", TYPE_COLUMN, PART_FIELD, EXPIRY_FIELD];
/// Most memory for rows that wait, in bytes. A longer table gets the columns for types.
const HELD_BYTES_MAX: usize = 64 * 1024 * 1024;

pub(super) struct Rows {
    format: Format,
    printer: Printer<StdoutLock<'static>>,
    /// How many of the columns it prints.
    width: usize,
    /// The strings that wait, and their bytes.
    held: Option<(Vec<Record>, usize)>,
}

impl Rows {
    pub(super) fn new(format: Format, content: Content) -> Self {
        let has_values = content == Content::KeysAndValues;
        let width = if has_values { 2 } else { 1 };
        let held =
            (has_values && matches!(format, Format::Csv | Format::Excel)).then(Default::default);
        Self {
            format,
            printer: Printer::new(format, &COLUMNS[..width], io::stdout().lock()),
            width,
            held,
        }
    }

    /// Prints a string, or a part of a collection of this type.
    pub(super) fn add(
        &mut self,
        record: Record,
        kind: Option<&str>,
        part: Part,
        expires_ms: Option<u64>,
    ) -> io::Result<()> {
        if let Some((held, bytes)) = &mut self.held {
            *bytes += size_of::<Record>() + record.key.len() + record.value.len();
            if kind.is_none() && expires_ms.is_none() && *bytes <= HELD_BYTES_MAX {
                held.push(record);
                return Ok(());
            }
            self.printer = Printer::new(self.format, &COLUMNS, io::stdout().lock());
            self.width = COLUMNS.len();
            self.release()?;
        }
        let label = (part != Part::ONLY).then(|| part.label());
        let mut more = Vec::new();
        more.extend(kind.map(|kind| (Kind::field_for(kind), Cell::Text(kind.into()))));
        more.extend(label.clone().map(|label| (PART_FIELD, Cell::Text(label))));
        more.extend(expires_ms.map(|at_ms| (EXPIRY_FIELD, Cell::Time(at_ms))));
        let cell = |text: Option<&str>| text.map_or(Cell::Nothing, |it| Cell::Text(it.into()));
        let cells = [
            Cell::Bytes(record.key),
            Cell::Bytes(record.value),
            cell(kind),
            cell(label.as_deref()),
            expires_ms.map_or(Cell::Nothing, Cell::Time),
        ];
        self.printer.row_with(&cells[..self.width], &more)
    }

    pub(super) fn end(mut self) -> io::Result<()> {
        self.release()?;
        self.printer.end().map(drop)
    }

    fn release(&mut self) -> io::Result<()> {
        let (held, _) = self.held.take().unwrap_or_default();
        held.into_iter().try_for_each(|record| self.add(record, None, Part::ONLY, None))
    }
}
