//! Reads one JSON object of keys and values, a member at a time.

use std::io::{self, BufRead};

use crate::tools::import::input::Input;
use crate::tools::import::source::{Entry, Source};
use crate::tools::json_lines::{Fields, LINE_BYTES_MAX, Line, Schema, Values};
use crate::tools::text::{json_string, printable_cut};

/// The members of the object.
pub(in crate::tools::import) struct Object {
    input: Input,
    values: Values,
    scanner: Scanner,
    number: u64,
}

/// Where the text stands. Only brackets and strings are followed.
#[derive(Debug, Default)]
struct Scanner {
    /// Open brackets, including that of the object.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    has_ended: bool,
}

impl Object {
    pub(in crate::tools::import) fn new(input: Input, values: Values) -> Self {
        Self { input, values, scanner: Scanner::default(), number: 0 }
    }

    /// The text of the next member, with a byte before and after it.
    fn next_member(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut member = if self.number > 1 { vec![b','] } else { Vec::new() };
        loop {
            let bytes = self.input.text.fill_buf()?;
            let is_blank = bytes.trim_ascii().is_empty();
            let why = match (self.scanner.has_ended, bytes.is_empty()) {
                (true, true) => return Ok(None),
                (true, false) => (!is_blank).then_some("text follows the end of the object"),
                (false, true) => Some("the JSON ends too early; the file is truncated"),
                (false, false) => (member.len() > LINE_BYTES_MAX).then_some("it is too long"),
            };
            why.map_or(Ok(()), |why| Err(io::Error::other(why)))?;
            let end = bytes.iter().position(|&byte| self.scanner.ends_member(byte));
            let used = end.map_or(bytes.len(), |end| end + 1);
            member.extend_from_slice(if self.scanner.has_ended && is_blank {
                &[]
            } else {
                &bytes[..used]
            });
            self.input.text.consume(used);
            if end.is_some() {
                return Ok(Some(member));
            }
        }
    }

    /// The write of a member; `None` if it is blank, as in an empty object.
    fn line(&self, member: &[u8]) -> Result<Option<Result<Line, String>>, String> {
        let [b'{' | b',', inside @ .., b'}' | b','] = member.trim_ascii() else {
            return Err(String::from("the file is not one JSON object"));
        };
        let inside = str::from_utf8(inside)
            .map_err(|_not_text| "the text is not UTF-8; name its encoding with --encoding")?;
        let text = format!("{{{inside}}}");
        let fields: Fields<'_> =
            serde_json::from_str(&text).map_err(|error| format!("it is not JSON ({error})"))?;
        Ok(fields.all().next().map(|(key, value)| {
            let text = format!(r#"{{"key":{},"value":{value}}}"#, json_string(key));
            let line = Line::parse(&text, Schema::of(self.values));
            line.map_err(|why| format!("{}: {why}", printable_cut(key.as_bytes(), 60)))
        }))
    }
}

impl Source for Object {
    fn next(&mut self) -> Result<Option<Entry>, String> {
        loop {
            self.number += 1;
            let number = self.number;
            let about = |why: String| format!("member {number}: {why}");
            let member = self.next_member().map_err(|error| about(error.to_string()))?;
            let Some(member) = member else { return Ok(None) };
            let line = self.line(&member).map_err(about)?;
            self.input.meter.on_record(matches!(line, Some(Ok(_))));
            if let Some(line) = line {
                return Ok(Some(Entry { number, line }));
            }
        }
    }

    fn unit(&self) -> &'static str {
        "member"
    }

    fn notes(&self) -> Vec<String> {
        vec![String::from("the file is one JSON object, so each of its members is a key")]
    }
}

impl Scanner {
    /// Takes one byte. Returns whether it is the comma or bracket after a member.
    fn ends_member(&mut self, byte: u8) -> bool {
        let is_syntax = !self.is_in_string;
        self.is_in_string ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = self.is_in_string && byte == b'\\' && !self.is_escaped;
        match byte {
            b'{' | b'[' if is_syntax => self.depth += 1,
            b'}' | b']' if is_syntax => {
                self.depth = self.depth.saturating_sub(1);
                self.has_ended = self.depth == 0;
                return self.has_ended;
            }
            b',' if is_syntax => return self.depth <= 1,
            _ => {}
        }
        false
    }
}
