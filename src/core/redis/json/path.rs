//! Parses a path in either syntax of Redis.
//!
//! A path that begins with `$.` or `$[`, or is `$`, is JSONPath. Any other is a *legacy* path,
//! which lacks the `$`, and for which commands return one result instead of a list. The library
//! parses RFC 9535. Redis also allows a dot before a bracket, and almost any name after a dot, so
//! these are rewritten first.

use jsonpath_rust::parser::model::{Segment, Selector};
use jsonpath_rust::parser::parse_json_path;

use super::select::Selection;
use super::{Node, quoted};
use crate::api::Fault;
use crate::limits::{DOCUMENT_PATH_BYTES_MAX, DOCUMENT_PATH_DEPTH_MAX};
use crate::redis::eval::Meter;
use crate::redis::{Refusal, error};

/// The steps for parsing one byte of a path.
const BYTE_STEPS: u64 = 32;
/// Most bytes of a path that an error shows.
const SHOWN_BYTES_MAX: usize = 128;
/// What ends a name after a dot, besides blanks.
const DELIMITERS: &str = ".[]()*,'\"<>=!&|";

#[derive(Debug)]
pub(crate) struct Path<'a> {
    text: &'a str,
    segments: Vec<Segment>,
}

impl<'a> Path<'a> {
    /// The path of a command that names none.
    pub(in crate::redis) const DEFAULT: Self = Self { text: ".", segments: Vec::new() };

    pub(crate) fn parse(text: &'a [u8], meter: &Meter) -> Result<Self, Refusal> {
        if text.len() > DOCUMENT_PATH_BYTES_MAX {
            return Err(error(&format!("a path may have at most {DOCUMENT_PATH_BYTES_MAX} bytes")));
        }
        let text = str::from_utf8(text).ok().ok_or_else(|| error("a path must be UTF-8"))?;
        let path = Self { text, segments: Vec::new() };
        if matches!(text, "$" | ".") {
            return Ok(path);
        }
        meter.spend(BYTE_STEPS * text.len() as u64)?;
        let rooted = match text {
            _ if !path.is_legacy() => String::from(text),
            _ if text.starts_with('.') => format!("${text}"),
            _ => format!("$.{text}"),
        };
        let invalid = |why: &str| error(&format!("JSON Path error in '{}': {why}", path.shown()));
        let standard = standard_form(&rooted).map_err(|why| invalid(&why))?;
        let query = parse_json_path(&standard).ok().ok_or_else(|| invalid("invalid syntax"))?;
        Ok(Self { text, segments: query.segments })
    }

    pub(in crate::redis) fn text(&self) -> &'a str {
        self.text
    }

    /// Its beginning, for an error line.
    pub(in crate::redis) fn shown(&self) -> String {
        let text = &self.text[..self.text.floor_char_boundary(SHOWN_BYTES_MAX)];
        text.replace(char::is_control, " ")
    }

    pub(in crate::redis) fn is_legacy(&self) -> bool {
        !matches!(self.text.as_bytes(), [b'$'] | [b'$', b'.' | b'[', ..])
    }

    pub(in crate::redis) fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether it has only names and indexes, and so selects at most one value.
    pub(crate) fn is_single(&self) -> bool {
        let is_single =
            |it: &Segment| matches!(it, Segment::Selector(Selector::Name(_) | Selector::Index(_)));
        self.segments.iter().all(is_single)
    }

    /// The values that it selects in a document. One may be there several times.
    pub(crate) fn select<'d>(
        &self,
        document: &'d [u8],
        meter: &Meter,
    ) -> Result<Vec<Node<'d>>, Fault> {
        Selection::in_document(document, &self.segments, meter)
    }

    /// For a path that selects nothing: the value that would hold it as a member, if there is one,
    /// and the text of the member's name. Fails unless the path has only single names and indexes.
    pub(in crate::redis) fn parent<'d>(
        &self,
        document: &'d [u8],
        meter: &Meter,
    ) -> Result<Option<(Node<'d>, Vec<u8>)>, Refusal> {
        if !self.is_single() {
            return Err(error(
                "wrong static path: only names and indexes can lead to a new member",
            ));
        }
        let [before @ .., Segment::Selector(Selector::Name(name))] = &self.segments[..] else {
            return Err(error("array index out of range"));
        };
        let parent = Selection::in_document(document, before, meter)?.pop();
        Ok(parent.map(|parent| (parent, quoted(name))))
    }
}

/// Rewrites a path to RFC 9535. It also refuses functions: Redis 8.0 has none, and the time to
/// parse nested ones grows exponentially.
fn standard_form(path: &str) -> Result<String, String> {
    let (mut out, mut rest, mut open) = (String::new(), path, 0_usize);
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '.' => {
                rest = put_dotted(&mut out, rest);
                continue;
            }
            '"' | '\'' => literal_length(rest, first),
            '0'..='9' => rest.find(|it| !matches!(it, '0'..='9' | '.')).unwrap_or(rest.len()),
            '=' if rest.starts_with("=~") => {
                return Err(String::from("the operator =~ is not supported"));
            }
            '(' if out.trim_end().ends_with(|it: char| it.is_ascii_alphabetic()) => {
                return Err(String::from("functions are not supported"));
            }
            '[' | '(' if open == DOCUMENT_PATH_DEPTH_MAX => {
                return Err(format!("brackets may be nested at most {open} levels deep"));
            }
            '[' | '(' => {
                open += 1;
                1
            }
            ']' | ')' => {
                open = open.saturating_sub(1);
                1
            }
            _ => first.len_utf8(),
        };
        out.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    Ok(out)
}

/// Rewrites one or two dots and the name after them, and returns the rest.
fn put_dotted<'a>(out: &mut String, text: &'a str) -> &'a str {
    let (dots, rest) = text.split_at(if text.starts_with("..") { 2 } else { 1 });
    let length = rest.find(|it: char| it.is_ascii_whitespace() || DELIMITERS.contains(it));
    let (name, after) = rest.split_at(length.unwrap_or(rest.len()));
    if dots == ".." || (name.is_empty() && !after.starts_with('[')) {
        out.push_str(dots);
    }
    if !name.is_empty() {
        out.extend(["[", &String::from_utf8_lossy(&quoted(name)), "]"]);
    }
    after
}

/// The length of the string at the start of a text, with both quotation marks.
fn literal_length(text: &str, quote: char) -> usize {
    let mut characters = text.char_indices().skip(1);
    while let Some((index, character)) = characters.next() {
        if character == quote {
            return index + 1;
        } else if character == '\\' {
            characters.next();
        }
    }
    text.len()
}
