//! What `import` reads from: a file in one of several formats, or another server.

use super::array::Array;
use super::input::Input;
use super::table::{Layout, Table};
use crate::cli::data::json_lines::{self, Line, Schema};

/// One record of a source, or why it is invalid.
pub(super) struct Entry {
    /// Its position, counted in the source's unit from 1.
    pub(super) number: u64,
    pub(super) line: Result<Line, String>,
}

/// A sequence of records.
pub(super) trait Source {
    /// The next record. An error means that the rest cannot be read, or could be misread.
    fn next(&mut self) -> Result<Option<Entry>, String>;

    /// What the numbers of its entries count.
    fn unit(&self) -> &'static str {
        "line"
    }

    /// What it has left out so far, for the user.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }
}

/// How a file is to be read, as far as the user has said.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options<'a> {
    pub(super) schema: Schema<'a>,
    pub(super) delimiter: Option<u8>,
    pub(super) has_header: bool,
}

/// The format of a file.
#[derive(Debug)]
pub(super) enum Format {
    /// One JSON object per line. The byte ends a line.
    Lines(u8),
    /// JSON objects in an array, or one after the other over several lines.
    Array,
    /// CSV or TSV.
    Table(Layout),
}

/// JSON Lines.
struct Lines<'a> {
    input: Input,
    schema: Schema<'a>,
    newline: u8,
    number: u64,
}

impl Format {
    /// Tells the format from the start of the text.
    pub(super) fn of(sample: &[u8], options: Options<'_>) -> Result<Self, String> {
        let is_old_mac = sample.contains(&b'\r') && !sample.contains(&b'\n');
        let newline = if is_old_mac { b'\r' } else { b'\n' };
        let lines = sample.split(|&byte| byte == newline).map(<[u8]>::trim_ascii);
        let mut lines = lines.filter(|line| !line.is_empty());
        let Some(first) = lines.next() else { return Ok(Self::Lines(newline)) };
        let is_object = |line: &[u8]| line.starts_with(b"{") && line.ends_with(b"}");
        let after_start = sample.trim_ascii_start()[1..].trim_ascii_start().first();
        let is_table = options.delimiter.is_some() || !options.has_header;
        match (first[0], after_start) {
            _ if is_table => Layout::find(sample, options).map(Self::Table),
            (b'{', _) if first.len() == 1 => Ok(Self::Array),
            (b'{', _) => Ok(Self::Lines(newline)),
            (b'[', _) if first.ends_with(b"]") && lines.clone().next().is_some_and(is_object) => {
                Ok(Self::Lines(newline))
            }
            (b'[', None | Some(b'{' | b'[' | b']' | b'"')) => Ok(Self::Array),
            _ => match Layout::find(sample, options) {
                // JSON Lines whose first lines are invalid.
                Err(_) if lines.any(is_object) => Ok(Self::Lines(newline)),
                found => found.map(Self::Table),
            },
        }
    }

    /// Whether a fault further down can change the meaning of what came before it.
    pub(super) fn needs_check(&self) -> bool {
        !matches!(self, Self::Lines(_))
    }

    pub(super) fn read<'a>(self, input: Input, schema: Schema<'a>) -> Box<dyn Source + 'a> {
        match self {
            Self::Lines(newline) => Box::new(Lines { input, schema, newline, number: 0 }),
            Self::Array => Box::new(Array::new(input, schema)),
            Self::Table(layout) => Box::new(Table::new(input, layout, schema.values)),
        }
    }
}

impl Source for Lines<'_> {
    fn next(&mut self) -> Result<Option<Entry>, String> {
        let text = json_lines::next_line(&mut self.input.text, self.newline, &mut self.number)?;
        Ok(text.map(|text| {
            let line = text.and_then(|text| Line::parse(&text, self.schema));
            self.input.meter.on_record(line.is_ok());
            Entry { number: self.number, line }
        }))
    }
}
