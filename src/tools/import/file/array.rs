//! Reads the elements of a JSON array one at a time, so that the array need not fit in memory.
//!
//! Only brackets and strings are followed here; each element is then parsed as a JSON line is.

use std::io::{self, BufRead};

use crate::tools::import::input::Input;
use crate::tools::import::record::Parser;
use crate::tools::import::source::{Entry, Source};
use crate::tools::json_lines::LINE_BYTES_MAX;

/// The elements of one or more arrays, and values that stand outside an array.
pub(in crate::tools::import) struct Array<'a> {
    input: Input,
    parser: Parser<'a>,
    scanner: Scanner,
    number: u64,
}

/// Where the text stands.
#[derive(Debug, Default)]
struct Scanner {
    is_in_array: bool,
    /// The brackets that the current element has opened.
    depth: usize,
    string: Option<InString>,
    element: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InString {
    Plain,
    AfterBackslash,
}

impl<'a> Array<'a> {
    pub(in crate::tools::import) fn new(input: Input, parser: Parser<'a>) -> Self {
        Self { input, parser, scanner: Scanner::default(), number: 0 }
    }

    fn next_element(&mut self) -> io::Result<Option<Vec<u8>>> {
        let scanner = &mut self.scanner;
        loop {
            let bytes = self.input.text.fill_buf()?;
            if bytes.is_empty() {
                if scanner.is_in_array || scanner.depth > 0 || scanner.string.is_some() {
                    return Err(io::Error::other(
                        "the JSON ends too early; the file is truncated, or a quote or bracket is \
                         missing",
                    ));
                }
                return Ok(Some(std::mem::take(&mut scanner.element)).filter(|it| !it.is_empty()));
            }
            let end = bytes.iter().position(|&byte| scanner.ends_element(byte));
            let used = end.map_or(bytes.len(), |end| end + 1);
            self.input.text.consume(used);
            if scanner.element.len() > LINE_BYTES_MAX {
                return Err(io::Error::other(format!("it is longer than {LINE_BYTES_MAX} bytes")));
            }
            if end.is_some() {
                return Ok(Some(std::mem::take(&mut scanner.element)));
            }
        }
    }
}

impl Source for Array<'_> {
    fn next(&mut self) -> Result<Option<Entry>, String> {
        self.number += 1;
        let number = self.number;
        let element = self.next_element().map_err(|error| format!("element {number}: {error}"))?;
        Ok(element.map(|bytes| {
            let text = String::from_utf8(bytes).map_err(|_not_text| json_not_text());
            let line = text.and_then(|text| self.parser.parse(&text));
            self.input.meter.on_record(line.is_ok());
            Entry { number, line }
        }))
    }

    fn unit(&self) -> &'static str {
        "element"
    }

    fn notes(&self) -> Vec<String> {
        self.parser.notes()
    }
}

/// The elements in the start of a text. The last one may be cut short.
pub(in crate::tools::import) fn elements(sample: &[u8]) -> Vec<Vec<u8>> {
    let (mut scanner, mut found) = (Scanner::default(), Vec::new());
    for &byte in sample {
        if scanner.ends_element(byte) {
            found.push(std::mem::take(&mut scanner.element));
        }
    }
    found.push(scanner.element);
    found
}

fn json_not_text() -> String {
    String::from("the element is not UTF-8; name the file's encoding with --encoding")
}

impl Scanner {
    /// Takes one byte. Returns whether an element is complete.
    fn ends_element(&mut self, byte: u8) -> bool {
        match (self.string, byte) {
            (Some(InString::Plain), b'"') => self.string = None,
            (Some(InString::Plain), b'\\') => self.string = Some(InString::AfterBackslash),
            (Some(_), _) | (None, b'"') => self.string = Some(InString::Plain),
            (None, b'[') if self.depth == 0 && !self.is_in_array => {
                self.is_in_array = true;
                return !self.element.is_empty();
            }
            (None, b']' | b',' | b' ' | b'\t' | b'\r' | b'\n') if self.depth == 0 => {
                self.is_in_array &= byte != b']';
                return !self.element.is_empty();
            }
            (None, b'[' | b'{') => self.depth += 1,
            (None, b']' | b'}') if self.depth > 0 => {
                self.depth -= 1;
                self.element.push(byte);
                return self.depth == 0;
            }
            (None, _) => {}
        }
        self.element.push(byte);
        false
    }
}
