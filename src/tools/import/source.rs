//! What `import` reads from: a file in one of several formats, or another server.

use std::collections::BTreeSet;

use super::file::json::{self, Json};
use super::input::Input;
use super::record::{Form, Parser};
use super::shape;
use super::table::{Apostrophes, Layout, Quotes, Table};
use crate::tools::json_lines::{self, Line, Schema, Values};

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

    /// Whether its error may only mean that quotes are ordinary characters in this file.
    fn may_lack_quoting(&self) -> bool {
        false
    }

    /// The sources of the libraries of Redis functions that it has met so far.
    fn libraries(&self) -> &[Vec<u8>] {
        &[]
    }

    /// What it has skipped or decided so far, for the user.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }
}

/// How a file is to be read, as far as the user has said.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Options<'a> {
    pub(crate) schema: Schema<'a>,
    pub(crate) delimiter: Option<u8>,
    pub(crate) has_header: bool,
    pub(crate) quotes: Option<Quotes>,
    pub(crate) apostrophes: Option<Apostrophes>,
    /// Set if records are to be stored whole.
    pub(crate) form: Option<Form>,
    /// Whether the file is one object of keys and values.
    pub(crate) is_object: bool,
}

/// The format of a file.
#[derive(Clone, Debug)]
pub(super) enum Format<'a> {
    /// One JSON object per line. The byte ends a line.
    Lines(u8, Parser<'a>),
    /// A JSON array, objects over several lines each, or one object of keys and values.
    Json(json::Layout<'a>),
    /// CSV or TSV.
    Table(Layout, Values),
}

/// JSON Lines.
struct Lines<'a> {
    input: Input,
    parser: Parser<'a>,
    ignored: BTreeSet<String>,
    newline: u8,
    number: u64,
}

impl Options<'_> {
    pub(crate) const DEFAULT: Self = Self {
        schema: Schema::of(Values::Text),
        delimiter: None,
        has_header: true,
        quotes: None,
        apostrophes: None,
        form: None,
        is_object: false,
    };

    /// Whether the user has said that the file is a table.
    pub(super) fn is_table(self) -> bool {
        self.delimiter.is_some() || !self.has_header
    }
}

impl<'a> Format<'a> {
    /// Tells the format from the start of the text.
    pub(super) fn of(input: &mut Input, options: Options<'a>) -> Result<Self, String> {
        if options.is_object || shape::is_one_object(input, options)? {
            return Ok(Self::Json(json::Layout::Members(options.schema.values)));
        }
        let sample = &input.sample[..];
        let is_old_mac = sample.contains(&b'\r') && !sample.contains(&b'\n');
        let newline = if is_old_mac { b'\r' } else { b'\n' };
        let lines = sample.split(|&byte| byte == newline).map(<[u8]>::trim_ascii);
        let mut lines = lines.filter(|line| !line.is_empty());
        let objects = lines.clone();
        let json_lines = || Self::Lines(newline, shape::parser(objects.clone(), options));
        let elements = || shape::parser(json::elements(sample).iter(), options);
        let array = || Self::Json(json::Layout::Elements(elements()));
        let table =
            || Layout::find(sample, options).map(|it| Self::Table(it, options.schema.values));
        let Some(first) = lines.next() else { return Ok(json_lines()) };
        let is_object = |line: &[u8]| line.starts_with(b"{") && line.ends_with(b"}");
        let after_start = sample.trim_ascii_start()[1..].trim_ascii_start().first();
        match (first[0], after_start) {
            _ if options.is_table() => table(),
            (b'{', _) if first.len() == 1 => Ok(array()),
            (b'{', _) => Ok(json_lines()),
            (b'[', _) if first.ends_with(b"]") && lines.clone().next().is_some_and(is_object) => {
                Ok(json_lines())
            }
            (b'[', None | Some(b'{' | b'[' | b']' | b'"')) => Ok(array()),
            _ => match table() {
                // JSON Lines whose first lines are invalid.
                Err(_) if lines.any(is_object) => Ok(json_lines()),
                found => found,
            },
        }
    }

    /// Whether a fault further down can change the meaning of what came before it.
    pub(super) fn needs_check(&self) -> bool {
        !matches!(self, Self::Lines(..))
    }

    pub(super) fn read(self, input: Input) -> Box<dyn Source + 'a> {
        match self {
            Self::Lines(newline, parser) => {
                Box::new(Lines { input, parser, ignored: BTreeSet::new(), newline, number: 0 })
            }
            Self::Json(layout) => Box::new(Json::new(input, layout)),
            Self::Table(layout, values) => Box::new(Table::new(input, layout, values)),
        }
    }
}

impl Source for Lines<'_> {
    fn next(&mut self) -> Result<Option<Entry>, String> {
        let text = json_lines::next_line(&mut self.input.text, self.newline, &mut self.number)?;
        Ok(text.map(|text| {
            let line = text.and_then(|text| self.parser.parse(&text, &mut self.ignored));
            self.input.meter.on_record(line.is_ok());
            Entry { number: self.number, line }
        }))
    }

    fn notes(&self) -> Vec<String> {
        self.parser.notes(&self.ignored)
    }
}
