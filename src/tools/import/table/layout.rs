//! Finds the delimiter, the header and the columns of a table in the start of its text.
//!
//! The header is the first line that names the key and value columns under one of the delimiters.
//! Lines above it are a title. If no line names both, it is the first that names the key, and rows
//! are stored whole.

use std::collections::BTreeSet;

use super::strict::Strict;
use super::{Apostrophes, Quotes, reader};
use crate::tools::import::record::{self, Form, ID};
use crate::tools::import::source::Options;
use crate::tools::json_lines::{Column, EXPIRY_FIELD, PART_FIELD, TYPE_COLUMN};
use crate::tools::text::{counted, printable_cut};

const DELIMITERS: [u8; 3] = [b',', b';', b'\t'];
/// Most lines with text that may stand above the header.
const TITLE_LINES_MAX: usize = 20;

/// How the rows of a table are read. Columns count from 0.
#[derive(Clone, Debug, Default)]
pub(in crate::tools::import) struct Layout {
    pub(super) delimiter: u8,
    /// Whether the header has a space after every delimiter, so that the rows do too.
    pub(super) is_padded: bool,
    /// The lines and bytes up to the end of the header.
    pub(super) top_lines: u64,
    pub(super) top_bytes: u64,
    /// How quotes are read, if the user or the header says so.
    pub(super) quotes: Option<Quotes>,
    pub(super) apostrophes: Option<Apostrophes>,
    /// What was decided for the user.
    pub(super) notes: Vec<String>,
    /// The names in the header, as they were typed; none without a header.
    pub(super) names: Vec<String>,
    /// Set if rows are stored whole.
    pub(super) form: Option<Form>,
    /// The number of columns.
    pub(super) width: usize,
    pub(super) key: usize,
    pub(super) value: usize,
    pub(super) ttl: Option<usize>,
    pub(super) expiry: Option<usize>,
    pub(super) bucket: Option<usize>,
    pub(super) encoding: Option<usize>,
    pub(super) kind: Option<usize>,
    pub(super) part: Option<usize>,
}

impl Layout {
    /// The layout, or why there is none or more than one.
    pub(in crate::tools::import) fn find(
        sample: &[u8],
        options: Options<'_>,
    ) -> Result<Self, String> {
        let delimiters = options.delimiter.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref);
        let is_filler = |byte: &u8| byte.is_ascii_whitespace() || delimiters.contains(byte);
        let lines = (1..).zip(lines(sample)).filter(|(_, (line, _))| !line.iter().all(is_filler));
        let mut candidates = Vec::new();
        // The line is named only by its number, because a file of another kind may hold a secret.
        let mut widest = (0, 1);
        for (title_lines, (top_lines, (line, end))) in lines.take(TITLE_LINES_MAX + 1).enumerate() {
            if !options.has_header {
                return Self::without_header(line, delimiters, options);
            }
            let skipped = format!("skipped {} above the header", counted(title_lines, "line"));
            let top = Self {
                top_lines,
                top_bytes: end as u64,
                quotes: options.quotes.or(line.contains(&b'"').then_some(Quotes::Csv)),
                apostrophes: options.apostrophes,
                notes: (title_lines > 0).then_some(skipped).into_iter().collect(),
                ..Self::default()
            };
            for &delimiter in delimiters {
                let (names, is_padded) = split(line, delimiter, options.quotes);
                widest = if names.len() > widest.0 { (names.len(), top_lines) } else { widest };
                candidates.push(Self { delimiter, is_padded, names, ..top.clone() });
            }
        }
        let (key, value) = options.schema.names();
        let is_whole = options.schema.value.is_none();
        let wanted = [
            options.form.is_none().then_some((key, Some(value))),
            is_whole.then_some((key, None)),
            (is_whole && options.schema.key.is_none()).then_some((ID, None)),
        ];
        for (key, value) in wanted.into_iter().flatten() {
            let mut found = candidates.iter().filter(|it| it.is_header(key, value, options));
            let Some(first) = found.next() else { continue };
            if found.next().is_some_and(|second| second.top_lines == first.top_lines) {
                return Err(several_delimiters());
            }
            return first.clone().with_columns(key, value, options);
        }
        Err(format!(
            "it is not JSON, and no header names the columns {key:?} and {value:?} (line {} is \
             the widest). Name the key with --key-column, and add --value-column unless rows \
             are to be stored whole; if there is no header, add --no-header and give their numbers",
            widest.1
        ))
    }

    /// Whether the header is one that `export` or `scan --values` writes.
    pub(super) fn is_own(&self) -> bool {
        let names = self
            .names
            .iter()
            .filter(|&name| ![TYPE_COLUMN, PART_FIELD, EXPIRY_FIELD].contains(&name.as_str()));
        names.eq(["key", "value", "encoding"])
    }

    /// Whether these names are a header with these columns.
    fn is_header(&self, key: &str, value: Option<&str>, options: Options<'_>) -> bool {
        let has = |name: &str| self.names.iter().any(|it| name_of(it) == name_of(name));
        // A column `value` beside an `id` may or may not be all that is wanted.
        let is_whole = || self.width() > 1 && (options.form.is_some() || !has("value"));
        self.names.len() > 1 && has(key) && value.map_or_else(is_whole, has)
    }

    fn width(&self) -> usize {
        self.names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1)
    }

    fn column(&self, name: &str) -> Result<usize, String> {
        self.optional_column(name)?.ok_or_else(|| format!("the header has no column {name:?}"))
    }

    fn optional_column(&self, name: &str) -> Result<Option<usize>, String> {
        let mut columns =
            (0..self.names.len()).filter(|&it| name_of(&self.names[it]) == name_of(name));
        match (columns.next(), columns.next()) {
            (column, None) => Ok(column),
            (_, Some(_)) => Err(format!("the header has two columns named {name:?}")),
        }
    }

    /// Completes the layout of a header. Without a `value`, rows are stored whole.
    fn with_columns(
        mut self,
        key: &str,
        value: Option<&str>,
        options: Options<'_>,
    ) -> Result<Self, String> {
        (self.width, self.key) = (self.width(), self.column(key)?);
        let named = |column: Column<'_>| column.named().map(|name| self.column(name)).transpose();
        (self.ttl, self.bucket) = (named(options.schema.ttl)?, named(options.schema.bucket)?);
        let Some(value) = value else {
            if options.schema.ttl == Column::Usual {
                self.expiry = self.optional_column(EXPIRY_FIELD)?;
            }
            self.form = options.form.or(Some(Form::Json));
            self.notes.extend(options.form.is_none().then(|| record::note(&self.names[self.key])));
            return self.with_field_names();
        };
        self.value = self.column(value)?;
        let usual = |name, column| {
            let found = if column == Column::Usual { self.optional_column(name)? } else { None };
            Ok::<_, String>(found.filter(|it| ![self.key, self.value].contains(it)))
        };
        let (ttl, bucket) =
            (usual("ttl", options.schema.ttl)?, usual("bucket", options.schema.bucket)?);
        let expiry = usual(EXPIRY_FIELD, options.schema.ttl)?;
        (self.encoding, self.kind, self.part) = (
            usual("encoding", Column::Usual)?,
            usual(TYPE_COLUMN, Column::Usual)?,
            usual(PART_FIELD, Column::Usual)?,
        );
        (self.ttl, self.bucket) = (self.ttl.or(ttl), self.bucket.or(bucket));
        self.expiry = expiry;
        let used = [
            Some(self.key),
            Some(self.value),
            self.ttl,
            self.expiry,
            self.bucket,
            self.encoding,
            self.kind,
            self.part,
        ];
        let is_unused = |it: &usize| !used.contains(&Some(*it)) && !self.names[*it].is_empty();
        let unused: Vec<&str> =
            (0..self.width).filter(is_unused).map(|it| &*self.names[it]).collect();
        if !unused.is_empty() {
            let names = printable_cut(unused.join(", ").as_bytes(), 200);
            self.notes.push(format!("ignored the columns {names}; --records stores rows whole"));
        }
        Ok(self)
    }

    /// Checks that each column can become a field of its own.
    fn with_field_names(self) -> Result<Self, String> {
        let mut seen = BTreeSet::new();
        match self.names.iter().find(|name| !name.is_empty() && !seen.insert(*name)) {
            Some(name) => Err(format!("the header has two columns named {name:?}")),
            None => Ok(self),
        }
    }

    /// The layout of a table whose first row is `line`. Columns are given by number.
    fn without_header(
        line: &[u8],
        delimiters: &[u8],
        options: Options<'_>,
    ) -> Result<Self, String> {
        let column = |given: Option<&str>, default| {
            let number = given.map_or(Some(default), |it| it.parse::<usize>().ok());
            let column = number.and_then(|number| number.checked_sub(1));
            column.ok_or("with --no-header, columns are numbers from 1")
        };
        let (key, value) = (column(options.schema.key, 1)?, column(options.schema.value, 2)?);
        let extra = |it: Column<'_>| it.named().map(|number| column(Some(number), 0)).transpose();
        let (ttl, bucket) = (extra(options.schema.ttl)?, extra(options.schema.bucket)?);
        let quotes = options.quotes;
        let widths =
            delimiters.iter().map(|&delimiter| (delimiter, split(line, delimiter, quotes).0.len()));
        let mut fitting = widths.filter(|&(_, width)| width > key.max(value));
        match (fitting.next(), fitting.next()) {
            (Some((delimiter, width)), None) => Ok(Self {
                delimiter,
                quotes,
                apostrophes: options.apostrophes,
                width,
                key,
                value,
                ttl,
                bucket,
                ..Self::default()
            }),
            (Some(_), Some(_)) => Err(several_delimiters()),
            (None, _) => Err(format!("the first row has no column {}", key.max(value) + 1)),
        }
    }
}

/// The form in which column names are compared.
pub(super) fn name_of(cell: &str) -> String {
    trimmed(cell).to_lowercase()
}

fn trimmed(cell: &str) -> &str {
    cell.trim_matches(|it: char| it.is_whitespace() || it == '\u{feff}')
}

fn several_delimiters() -> String {
    String::from("more than one of comma, semicolon and tab may be the delimiter; use --delimiter")
}

/// The names in a line, and whether they are padded. A line that is no valid row has none.
fn split(line: &[u8], delimiter: u8, quotes: Option<Quotes>) -> (Vec<String>, bool) {
    let mut parts = line.split(|&byte| byte == delimiter).skip(1).peekable();
    let is_padded = parts.peek().is_some() && parts.all(|part| part.starts_with(b" "));
    let mut rows = reader(Strict::new(line, delimiter, is_padded, 0), delimiter, quotes);
    let row = rows.byte_records().next().and_then(Result::ok).unwrap_or_default();
    (row.iter().map(|cell| trimmed(&String::from_utf8_lossy(cell)).to_owned()).collect(), is_padded)
}

/// Each line without its ending, and the offset after that ending.
fn lines(text: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    let mut start = 0;
    std::iter::from_fn(move || {
        let rest = text.get(start..).filter(|rest| !rest.is_empty())?;
        let length = rest.iter().position(|byte| b"\r\n".contains(byte)).unwrap_or(rest.len());
        start += length + if rest[length..].starts_with(b"\r\n") { 2 } else { 1 };
        Some((&rest[..length], start.min(text.len())))
    })
}
