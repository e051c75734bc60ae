//! Output formats: table, JSON, JSON lines, and CSV for programs or for spreadsheets.
//!
//! Keys and values are bytes. If they are all UTF-8, a row shows them as text. Otherwise it shows
//! all of them in base64 and adds `"encoding":"base64"`, as the protocol does.
//!
//! # Output
//!
//! Results go to stdout; messages and progress go to stderr. `--output` takes `table`, `json` (one
//! array), `jsonl` (one object per line), `csv` or `excel`. The default is a table on a terminal
//! and `jsonl` elsewhere, with these exceptions:
//!
//! * `get` prints the value itself, byte for byte if stdout is not a terminal.
//! * `set`, `del` and `bulk` print a sentence, and `outcome` prints one word.
//! * `incr` and `append` print a number, and `--get` prints the old value.
//!
//! With `-o json`, `status`, `ring` and `explain` print the node's whole reply.
//!
//! Keys and values are bytes. A result that is valid UTF-8 is printed as text. Any other is printed
//! as base64 with `"encoding":"base64"` (in CSV, in the last column). `--base64` does the same for
//! input.
//!
//! A spreadsheet would run a cell that starts with `=`, `+`, `-` or `@` as a formula. If a row of
//! `csv` has such a cell that is not a number, each such cell gets an apostrophe, and the row's
//! `encoding` is `apostrophe`. A row with control characters other than tabs and line ends is in
//! base64. `import` restores the bytes of both. `excel` puts an apostrophe before signed numbers
//! too, and adds a byte order mark and CRLF. Tables show control characters as escapes.
//!
//! `get` and `scan --values` print a collection above 32 MiB in parts, one on each line or row; a
//! table has only the first. `mget` and `get --siblings` refuse it, and `conflicts` shows one above
//! 1 MiB as `null`. `set --type` takes a collection of any size, also as the lines that `get` has
//! printed, unless it is given a condition, a context or a request id. A large stream must have its
//! fields in the order in which `get` prints them.

pub(super) mod delivery;
pub(super) mod progress;

use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use comfy_table::{Cell as TableCell, ContentArrangement, Table, presets};
use csv::Terminator::{self, CRLF};
use csv::WriterBuilder;

use super::failure::Failure;
use crate::tools::spreadsheet;
pub(super) use crate::tools::text;

/// Values of `--output`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns; long values are truncated
    Table,
    /// One JSON array of objects
    Json,
    /// One JSON object per line
    Jsonl,
    /// Comma-separated values with a header line
    Csv,
    /// CSV with the byte order mark and the line ends that Excel expects
    Excel,
}

/// One field of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cell {
    /// A key or a value.
    Bytes(Vec<u8>),
    /// Any other text, which is never in base64.
    Text(String),
    /// A count or a position.
    Number(u64),
    /// Milliseconds since the Unix epoch; tables show it as a date.
    Time(u64),
    /// A boolean; tables show "yes" or "no".
    Bool(bool),
    /// JSON text, compact.
    Json(String),
    /// No value: `null` in JSON, empty elsewhere.
    Nothing,
}

/// Tables truncate values to this many characters.
const TABLE_VALUE_COLUMNS: usize = 72;
/// Spaces between table columns.
const COLUMN_GAP: u16 = 2;

impl Format {
    /// The default format: a table on a terminal, JSON lines elsewhere.
    pub(crate) fn default_for_stdout() -> Self {
        if io::stdout().is_terminal() { Self::Table } else { Self::Jsonl }
    }
}

/// Streams rows to the output. A table is buffered to the end, when its column widths are known.
pub(crate) struct Printer<W: Write> {
    format: Format,
    columns: &'static [&'static str],
    out: W,
    rows: usize,
    table: Table,
}

impl<W: Write> Printer<W> {
    /// A printer of rows with these columns.
    pub(crate) fn new(format: Format, columns: &'static [&'static str], out: W) -> Self {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        // Tables show `_ms` columns as dates, so drop the suffix.
        let title = |name: &&str| TableCell::new(name.trim_end_matches("_ms").to_uppercase());
        table.set_header(columns.iter().map(title));
        for column in table.column_iter_mut() {
            column.set_padding((0, COLUMN_GAP));
        }
        Self { format, columns, out, rows: 0, table }
    }

    /// One row, with one cell for each column.
    pub(crate) fn row(&mut self, cells: &[Cell]) -> io::Result<()> {
        self.row_with(cells, &[])
    }

    /// The same with further fields, which only the JSON formats show.
    pub(crate) fn row_with(&mut self, cells: &[Cell], more: &[(&str, Cell)]) -> io::Result<()> {
        assert_eq!(cells.len(), self.columns.len(), "a row has a cell for each column");
        let base64 = cells.iter().any(Cell::is_binary);
        match self.format {
            Format::Table => {
                self.table.add_row(cells.iter().map(Cell::for_display));
            }
            Format::Jsonl => writeln!(self.out, "{}", self.object(cells, more, base64))?,
            Format::Json => {
                let before = if self.rows == 0 { "[" } else { "," };
                write!(self.out, "{before}\n  {}", self.object(cells, more, base64))?;
            }
            Format::Csv | Format::Excel => {
                let has_controls = cells.iter().any(Cell::has_controls);
                self.csv_row(cells, base64 || has_controls || is_lost_in_csv(cells))?;
            }
        }
        self.rows += 1;
        Ok(())
    }

    /// Finishes the output and returns the number of rows.
    pub(crate) fn end(self) -> io::Result<usize> {
        let rows = self.rows;
        self.finish().map(|_out| rows)
    }

    /// Finishes the output and returns the writer.
    pub(crate) fn finish(mut self) -> io::Result<W> {
        match self.format {
            Format::Table if self.rows > 0 => writeln!(self.out, "{}", self.table.trim_fmt())?,
            Format::Json if self.rows == 0 => writeln!(self.out, "[]")?,
            Format::Json => writeln!(self.out, "\n]")?,
            Format::Csv | Format::Excel if self.rows == 0 => self.csv_header()?,
            Format::Table | Format::Jsonl | Format::Csv | Format::Excel => {}
        }
        self.out.flush()?;
        Ok(self.out)
    }

    fn csv_header(&mut self) -> io::Result<()> {
        let start = if self.format == Format::Excel { spreadsheet::BYTE_ORDER_MARK } else { "" };
        self.out.write_all(start.as_bytes())?;
        self.csv_line(&[self.columns, &["encoding"]].concat())
    }

    fn csv_row(&mut self, cells: &[Cell], base64: bool) -> io::Result<()> {
        if self.rows == 0 {
            self.csv_header()?;
        }
        let mut fields: Vec<String> = cells.iter().map(|cell| cell.for_csv(base64)).collect();
        let is_excel = self.format == Format::Excel;
        let has_formula = fields.iter().any(|field| spreadsheet::has_formula(field));
        if is_excel || has_formula {
            fields = fields.iter().map(|field| spreadsheet::as_text(field)).collect();
        }
        let encoding = if base64 {
            "base64"
        } else if has_formula && !is_excel {
            spreadsheet::ENCODING
        } else {
            ""
        };
        self.csv_line(&fields.iter().map(String::as_str).chain([encoding]).collect::<Vec<_>>())
    }

    /// The writer has a buffer of its own, because it would flush the output after every line.
    fn csv_line(&mut self, fields: &[&str]) -> io::Result<()> {
        let mut line = WriterBuilder::new()
            .terminator(if self.format == Format::Excel { CRLF } else { Terminator::Any(b'\n') })
            .buffer_capacity(fields.iter().map(|field| field.len() + 4).sum())
            .from_writer(Vec::new());
        line.write_record(fields)?;
        line.flush()?;
        self.out.write_all(line.get_ref())
    }

    fn object(&self, cells: &[Cell], more: &[(&str, Cell)], base64: bool) -> String {
        let more = more.iter().map(|(name, cell)| (name, cell));
        let mut fields: Vec<String> = (self.columns.iter().zip(cells).chain(more))
            .map(|(name, cell)| format!("{}:{}", text::json_string(name), cell.for_json(base64)))
            .collect();
        if base64 {
            fields.push(String::from(r#""encoding":"base64""#));
        }
        format!("{{{}}}", fields.join(","))
    }
}

impl Cell {
    fn is_binary(&self) -> bool {
        matches!(self, Self::Bytes(bytes) if std::str::from_utf8(bytes).is_err())
    }

    /// Whether a terminal would act on it, other than by moving to the next column or line.
    fn has_controls(&self) -> bool {
        let is_control = |it: char| it.is_control() && !matches!(it, '\t' | '\n' | '\r');
        matches!(self, Self::Bytes(bytes) if String::from_utf8_lossy(bytes).contains(is_control))
    }

    fn for_display(&self) -> String {
        match self {
            Self::Bytes(bytes) => text::printable_cut(bytes, TABLE_VALUE_COLUMNS),
            Self::Text(words) | Self::Json(words) => text::printable_text(words),
            Self::Number(number) => number.to_string(),
            Self::Time(unix_ms) => text::utc(*unix_ms),
            Self::Bool(claim) => String::from(if *claim { "yes" } else { "no" }),
            Self::Nothing => String::new(),
        }
    }

    fn for_json(&self, base64: bool) -> String {
        match self {
            Self::Bytes(bytes) => text::json_string(&encoded(bytes, base64)),
            Self::Text(words) => text::json_string(words),
            Self::Number(number) | Self::Time(number) => number.to_string(),
            Self::Bool(claim) => claim.to_string(),
            Self::Json(json) => json.clone(),
            Self::Nothing => String::from("null"),
        }
    }

    fn for_csv(&self, base64: bool) -> String {
        match self {
            Self::Bytes(bytes) => encoded(bytes, base64),
            Self::Text(words) | Self::Json(words) => text::printable_lines(words.as_bytes()),
            Self::Number(number) | Self::Time(number) => number.to_string(),
            Self::Bool(claim) => claim.to_string(),
            Self::Nothing => String::new(),
        }
    }
}

/// Whether a reader would skip a key and its value as an empty row, or drop a byte order mark.
fn is_lost_in_csv(cells: &[Cell]) -> bool {
    let [Cell::Bytes(key), Cell::Bytes(value), ..] = cells else { return false };
    key.trim_ascii().is_empty() && value.trim_ascii().is_empty()
        || key.starts_with(spreadsheet::BYTE_ORDER_MARK.as_bytes())
}

fn encoded(bytes: &[u8], base64: bool) -> String {
    if base64 { text::base64(bytes) } else { String::from_utf8_lossy(bytes).into_owned() }
}

/// Prints one row of counts, as the summary of a command.
pub(crate) fn print_counts(
    format: Format,
    columns: &'static [&'static str],
    counts: &[u64],
) -> Result<(), Failure> {
    let mut printer = Printer::new(format, columns, io::stdout().lock());
    let row: Vec<_> = counts.iter().copied().map(Cell::Number).collect();
    printer.row(&row).and_then(|()| printer.end()).map(drop).map_err(Failure::output)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(bytes: &[u8]) -> Cell {
        Cell::Bytes(bytes.to_vec())
    }

    fn check(format: Format, rows: &[[Cell; 3]], expected: &str) {
        let mut out = Vec::new();
        let mut printer = Printer::new(format, &["key", "value", "siblings"], &mut out);
        for row in rows {
            printer.row(row).unwrap();
        }
        printer.end().unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    fn rows() -> [[Cell; 3]; 3] {
        [
            [bytes(b"a"), bytes(b"one, \"two\"\n"), Cell::Number(1)],
            [bytes(b"b"), bytes(b"\xff\x00"), Cell::Nothing],
            [bytes(b""), bytes("\u{e9}".as_bytes()), Cell::Json(String::from("[1.0]"))],
        ]
    }

    #[test]
    fn json_lines_say_which_rows_are_base64() {
        check(
            Format::Jsonl,
            &rows(),
            concat!(
                "{\"key\":\"a\",\"value\":\"one, \\\"two\\\"\\n\",\"siblings\":1}\n",
                "{\"key\":\"Yg==\",\"value\":\"/wA=\",\"siblings\":null,\"encoding\":\"base64\"}\n",
                "{\"key\":\"\",\"value\":\"\u{e9}\",\"siblings\":[1.0]}\n",
            ),
        );
    }

    #[test]
    fn json_is_one_array_even_without_rows() {
        check(Format::Json, &[], "[]\n");
        check(
            Format::Json,
            &rows()[..1],
            "[\n  {\"key\":\"a\",\"value\":\"one, \\\"two\\\"\\n\",\"siblings\":1}\n]\n",
        );
    }

    #[test]
    fn csv_quotes_what_rfc_4180_asks_for() {
        check(
            Format::Csv,
            &rows(),
            concat!(
                "key,value,siblings,encoding\n",
                "a,\"one, \"\"two\"\"\n\",1,\n",
                "Yg==,/wA=,,base64\n",
                ",\u{e9},[1.0],\n",
            ),
        );
        check(Format::Csv, &[], "key,value,siblings,encoding\n");
    }

    #[test]
    fn no_cell_of_csv_is_a_formula_or_has_an_escape_sequence() {
        let rows = [
            [bytes(b"=A1"), bytes(b"@a,b"), Cell::Number(1)],
            [bytes(b"'=1"), bytes(b"-5"), Cell::Text(String::from("\x1b[2J"))],
            [bytes(b"\xf8"), bytes(b""), Cell::Nothing],
            [bytes(b"k"), bytes(b"\x1b[2J"), Cell::Text(String::from("=1"))],
        ];
        let expected = concat!(
            "key,value,siblings,encoding\n",
            "'=A1,\"'@a,b\",1,apostrophe\n",
            "'=1,-5,\\u{1b}[2J,\n",
            "'+A==,,,base64\n",
            "aw==,G1sySg==,'=1,base64\n",
        );
        check(Format::Csv, &rows, expected);
        let expected = "\u{feff}key,value,siblings,encoding\r\n'=A1,\"'@a,b\",1,\r\n";
        check(Format::Excel, &rows[..1], expected);
    }

    #[test]
    fn a_table_escapes_control_characters_in_every_kind_of_cell() {
        let rows = [[bytes(b"\x1b"), Cell::Text("\u{202e}".into()), Cell::Json("\u{9b}".into())]];
        check(Format::Table, &rows, "KEY     VALUE     SIBLINGS\n\\u{1b}  \\u{202e}  \\u{9b}\n");
    }

    #[test]
    fn a_table_aligns_its_columns_and_shows_bytes_as_escapes() {
        check(
            Format::Table,
            &rows(),
            concat!(
                "KEY  VALUE         SIBLINGS\n",
                "a    one, \"two\"\\n  1\n",
                "b    \\xff\\u{0}\n",
                "     \u{e9}             [1.0]\n",
            ),
        );
        check(Format::Table, &[], "");
    }
}
