//! Finds the delimiter, the header and the columns of a table in the start of its text.
//!
//! The header is the first line that names the key and value columns under one of the delimiters.
//! Lines above it are a title.

use super::reader;
use super::strict::Strict;
use crate::cli::import::source::Options;
use crate::cli::output::text::printable_cut;

const DELIMITERS: [u8; 3] = [b',', b';', b'\t'];
/// Most lines with text that may stand above the header.
const TITLE_LINES_MAX: usize = 20;

/// How the rows of a table are read. Columns count from 0.
#[derive(Debug, Default)]
pub(in crate::cli::import) struct Layout {
    pub(super) delimiter: u8,
    /// Whether the header has a space after every delimiter, so that the rows do too.
    pub(super) is_padded: bool,
    /// The lines and bytes up to the end of the header.
    pub(super) top_lines: u64,
    pub(super) top_bytes: u64,
    /// The lines with text above the header.
    pub(super) title_lines: usize,
    /// The names in the header; none without a header.
    pub(super) names: Vec<String>,
    /// The number of columns.
    pub(super) width: usize,
    pub(super) key: usize,
    pub(super) value: usize,
    pub(super) ttl: Option<usize>,
    pub(super) bucket: Option<usize>,
    pub(super) encoding: Option<usize>,
}

impl Layout {
    /// The layout, or why there is none or more than one.
    pub(in crate::cli::import) fn find(
        sample: &[u8],
        options: Options<'_>,
    ) -> Result<Self, String> {
        let delimiters = options.delimiter.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref);
        let is_filler = |byte: &u8| byte.is_ascii_whitespace() || delimiters.contains(byte);
        let lines = (1..).zip(lines(sample)).filter(|(_, (line, _))| !line.iter().all(is_filler));
        let mut widest: (usize, &[u8]) = (0, b"");
        for (title_lines, (top_lines, (line, end))) in lines.take(TITLE_LINES_MAX + 1).enumerate() {
            if !options.has_header {
                return Self::without_header(line, delimiters, options);
            }
            let mut found = Vec::new();
            for &delimiter in delimiters {
                let (names, is_padded) = split(line, delimiter);
                widest = if names.len() > widest.0 { (names.len(), line) } else { widest };
                let top = Self { delimiter, is_padded, top_lines, title_lines, ..Self::default() };
                found.extend(Self { top_bytes: end as u64, ..top }.with_header(names, options)?);
            }
            if found.len() > 1 {
                return Err(several_delimiters());
            } else if let Some(layout) = found.pop() {
                return Ok(layout);
            }
        }
        let (key, value) = options.schema.names();
        Err(format!(
            "it is not JSON, and no header names the columns {key:?} and {value:?} (the widest \
             line is: {}). Name the columns with --key-column and --value-column; if there is no \
             header, add --no-header and give their numbers",
            printable_cut(widest.1, 200)
        ))
    }

    /// Completes the layout, if these are the names of a header.
    fn with_header(self, names: Vec<String>, options: Options<'_>) -> Result<Option<Self>, String> {
        let (key, value) = options.schema.names();
        let has = |name: &str| names.contains(&name_of(name));
        if names.len() < 2 || !has(key) || !has(value) {
            return Ok(None);
        }
        let column = |name: &str| {
            let mut columns = (0..names.len()).filter(|&column| names[column] == name_of(name));
            match (columns.next(), columns.next()) {
                (column, None) => Ok(column),
                (_, Some(_)) => Err(format!("the header has two columns named {name:?}")),
            }
        };
        let (Some(key), Some(value)) = (column(key)?, column(value)?) else { return Ok(None) };
        let extra = |name| column(name).map(|it| it.filter(|it| ![key, value].contains(it)));
        let (ttl, bucket, encoding) = (extra("ttl")?, extra("bucket")?, extra("encoding")?);
        let width = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        Ok(Some(Self { names, width, key, value, ttl, bucket, encoding, ..self }))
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
        let widths =
            delimiters.iter().map(|&delimiter| (delimiter, split(line, delimiter).0.len()));
        let mut fitting = widths.filter(|&(_, width)| width > key.max(value));
        match (fitting.next(), fitting.next()) {
            (Some((delimiter, width)), None) => {
                Ok(Self { delimiter, width, key, value, ..Self::default() })
            }
            (Some(_), Some(_)) => Err(several_delimiters()),
            (None, _) => Err(format!("the first row has no column {}", key.max(value) + 1)),
        }
    }
}

/// The form in which column names are compared.
pub(super) fn name_of(cell: &str) -> String {
    cell.trim_matches(|it: char| it.is_whitespace() || it == '\u{feff}').to_lowercase()
}

fn several_delimiters() -> String {
    String::from("more than one of comma, semicolon and tab may be the delimiter; use --delimiter")
}

/// The names in a line, and whether they are padded. A line that is no valid row has none.
fn split(line: &[u8], delimiter: u8) -> (Vec<String>, bool) {
    let mut parts = line.split(|&byte| byte == delimiter).skip(1).peekable();
    let is_padded = parts.peek().is_some() && parts.all(|part| part.starts_with(b" "));
    let mut rows = reader(Strict::new(line, delimiter, is_padded, 0), delimiter);
    let row = rows.byte_records().next().and_then(Result::ok).unwrap_or_default();
    (row.iter().map(|cell| name_of(&String::from_utf8_lossy(cell))).collect(), is_padded)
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
