//! Reads the elements of a JSON array, or the members of one object, one at a time, so that the
//! file need not fit in memory.
//!
//! `serde_json` parses each value. Only the outermost brackets and their commas are read here,
//! because its own streaming pushes values to a visitor, while a [`Source`] is asked for them.

use std::collections::BTreeSet;
use std::io::{self, BufRead};
use std::rc::Rc;

use serde::de::IgnoredAny;

use crate::tools::import::input::{Input, Meter};
use crate::tools::import::record::Parser;
use crate::tools::import::source::{Entry, Source};
use crate::tools::json_lines::{LINE_BYTES_MAX, Line, Schema, Values};
use crate::tools::text::{json_string, printable_cut};

const TRUNCATED: &str =
    "the JSON ends too early; the file is truncated, or a quote or bracket is missing";
const NOT_UTF_8: &str = "the text is not UTF-8; --encoding names another encoding";

/// The records of a JSON file.
pub(in crate::tools::import) struct Json<'a> {
    text: Window<Box<dyn BufRead>>,
    meter: Rc<Meter>,
    layout: Layout<'a>,
    ignored: BTreeSet<String>,
    /// Whether the outermost bracket is open.
    is_inside: bool,
    number: u64,
}

/// What the records of a JSON file are.
#[derive(Clone, Copy, Debug)]
pub(in crate::tools::import) enum Layout<'a> {
    /// The elements of one or more arrays, and values that stand outside an array.
    Elements(Parser<'a>),
    /// The members of one object of keys and values.
    Members(Values),
}

/// Text that is read ahead, because parsing a slice is several times faster than parsing a reader.
struct Window<R> {
    reader: R,
    bytes: Vec<u8>,
    /// How many of the bytes are parsed.
    start: usize,
}

impl<'a> Json<'a> {
    pub(in crate::tools::import) fn new(input: Input, layout: Layout<'a>) -> Self {
        let text = Window::new(input.text);
        Self {
            text,
            meter: input.meter,
            layout,
            ignored: BTreeSet::new(),
            is_inside: false,
            number: 0,
        }
    }

    fn element(&mut self, parser: Parser<'_>) -> io::Result<Option<Result<Line, String>>> {
        if !self.text.find_element(&mut self.is_inside)? {
            return Ok(None);
        }
        let is_stray = !self.is_inside && self.text.peek()? != Some(b'{');
        match self.text.value() {
            Err(error) if is_stray && error.kind() == io::ErrorKind::InvalidData => {
                Err(io::Error::other("text that is not JSON follows the closing bracket"))
            }
            element => Ok(Some(parser.parse(element?, &mut self.ignored))),
        }
    }

    fn member(&mut self, values: Values) -> io::Result<Option<Result<Line, String>>> {
        let text = &mut self.text;
        if self.number == 1 {
            text.require(b'{')?;
        } else if !self.is_inside {
            return Ok(None);
        } else if text.peek()? != Some(b'}') {
            text.require(b',')?;
        }
        self.is_inside = text.peek()? != Some(b'}');
        if !self.is_inside {
            text.start += 1;
            let follows = |_| Err(io::Error::other("text follows the end of the object"));
            return text.peek()?.map_or(Ok(None), follows);
        }
        let key: String = serde_json::from_str(text.value()?)?;
        text.require(b':')?;
        let record = format!(r#"{{"key":{},"value":{}}}"#, json_string(&key), text.value()?);
        let line = Line::parse(&record, Schema::of(values));
        Ok(Some(line.map_err(|why| format!("{}: {why}", printable_cut(key.as_bytes(), 60)))))
    }
}

impl Source for Json<'_> {
    fn next(&mut self) -> Result<Option<Entry>, String> {
        self.number += 1;
        let line = match self.layout {
            Layout::Elements(parser) => self.element(parser),
            Layout::Members(values) => self.member(values),
        };
        let line = line.map_err(|error| format!("{} {}: {error}", self.unit(), self.number))?;
        self.meter.on_record(matches!(line, Some(Ok(_))));
        Ok(line.map(|line| Entry { number: self.number, line }))
    }

    fn unit(&self) -> &'static str {
        if matches!(self.layout, Layout::Members(_)) { "member" } else { "element" }
    }

    fn notes(&self) -> Vec<String> {
        match self.layout {
            Layout::Elements(parser) => parser.notes(&self.ignored),
            Layout::Members(_) => {
                vec![String::from("the file is one JSON object, so each of its members is a key")]
            }
        }
    }
}

/// The elements in the start of a text. The last one may be cut short.
pub(in crate::tools::import) fn elements(sample: &[u8]) -> Vec<Vec<u8>> {
    let (mut text, mut found, mut is_inside) = (Window::new(sample), Vec::new(), false);
    while text.find_element(&mut is_inside).unwrap_or(false) {
        let Ok(element) = text.value() else { return [found, vec![text.rest().into()]].concat() };
        found.push(element.into());
    }
    found
}

impl<R: BufRead> Window<R> {
    fn new(reader: R) -> Self {
        Self { reader, bytes: Vec::new(), start: 0 }
    }

    fn rest(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// Doubles the rest, so that a long value takes linear time. Returns whether there was more.
    fn grow(&mut self) -> io::Result<bool> {
        self.bytes.drain(..std::mem::take(&mut self.start));
        let before = self.bytes.len();
        while self.bytes.len() <= (2 * before).min(LINE_BYTES_MAX) {
            let more = self.reader.fill_buf()?;
            let count = more.len();
            if count == 0 {
                break;
            }
            self.bytes.extend_from_slice(more);
            self.reader.consume(count);
        }
        Ok(self.bytes.len() > before)
    }

    /// Skips to the next element, and returns whether there is one.
    fn find_element(&mut self, is_inside: &mut bool) -> io::Result<bool> {
        loop {
            match (self.peek()?, *is_inside) {
                (Some(b','), _) => {}
                (Some(b'['), false) | (Some(b']'), true) => *is_inside = !*is_inside,
                (None, false) => return Ok(false),
                _ => return Ok(true),
            }
            self.start += 1;
        }
    }

    /// The text of the next value. A syntax error is of the kind `InvalidData`.
    fn value(&mut self) -> io::Result<&str> {
        self.peek()?.ok_or_else(|| io::Error::other(TRUNCATED))?;
        let length = loop {
            let rest = self.rest();
            let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
            let length = values.next().transpose().map(|_| values.byte_offset());
            // A number that is cut short looks complete, as in `1`, or invalid, as in `1.`.
            let may_go_on = match &length {
                Ok(length) => *length == rest.len(),
                Err(error) => error.is_eof() || rest.last().is_some_and(|it| b"+-.eE".contains(it)),
            };
            if !may_go_on || !self.grow()? {
                break length;
            }
        };
        match length {
            Ok(length) if length <= LINE_BYTES_MAX => {
                let value = str::from_utf8(&self.bytes[self.start..][..length]);
                let value = value.map_err(|_invalid| io::Error::other(NOT_UTF_8))?;
                self.start += length;
                Ok(value)
            }
            Err(error) if !error.is_eof() => {
                let why = format!("it is not JSON ({error}, counted from its start)");
                Err(io::Error::new(io::ErrorKind::InvalidData, why))
            }
            Err(_) if self.rest().len() <= LINE_BYTES_MAX => Err(io::Error::other(TRUNCATED)),
            _ => Err(io::Error::other(format!("it is longer than {LINE_BYTES_MAX} bytes"))),
        }
    }

    fn require(&mut self, wanted: u8) -> io::Result<()> {
        if self.peek()?.ok_or_else(|| io::Error::other(TRUNCATED))? != wanted {
            let wanted = char::from(wanted);
            return Err(io::Error::other(format!(
                "the file is not one JSON object: no {wanted:?}"
            )));
        }
        self.start += 1;
        Ok(())
    }

    /// Skips whitespace, and returns the byte after it.
    fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            self.start = self.bytes.len() - self.rest().trim_ascii_start().len();
            if !self.rest().is_empty() || !self.grow()? {
                return Ok(self.rest().first().copied());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_whole_wherever_a_read_ends() {
        let values =
            ["-12.5e+10", "true", "\"\u{e9}\\u00e9\\\"\"", r#"{"a":[-1.5E-3,null]}"#, "70"];
        for padding in 0..20 {
            let array = format!("{}[{}]", " ".repeat(padding), values.join(", "));
            for capacity in 1..array.len() {
                let mut text =
                    Window::new(io::BufReader::with_capacity(capacity, array.as_bytes()));
                let mut is_inside = false;
                for value in values {
                    assert!(text.find_element(&mut is_inside).unwrap());
                    assert_eq!(text.value().unwrap(), value);
                }
                assert!(!text.find_element(&mut is_inside).unwrap());
            }
        }
    }
}
