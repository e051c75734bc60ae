//! Turns JSON text into the form in which it is stored, and in which Redis returns it.
//!
//! Canonical text has no blanks, and escapes only what a string must. Its numbers are written by
//! [`Number`]. Members keep their order. A name that is repeated within an object keeps its first
//! position and its last value.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde::de::IgnoredAny;

use super::{Number, quoted};
use crate::api::collection::quoted_length;
use crate::limits::DOCUMENT_DEPTH_MAX;

/// Canonical text that may become a document, or a part of one.
#[derive(Debug, Default)]
pub(in crate::redis) struct Fragment {
    pub(in crate::redis) text: Bytes,
    /// The levels of arrays and objects in it.
    depth: usize,
}

/// Copies text whose syntax has been checked.
struct Copier<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
    deepest: usize,
}

/// The stored form of a document, or the reason why the text is none.
pub fn canonical(text: &[u8]) -> Result<Bytes, String> {
    Fragment::parse(text).map(|fragment| fragment.text)
}

impl Fragment {
    pub(in crate::redis) fn parse(text: &[u8]) -> Result<Self, String> {
        let checked = str::from_utf8(text).map_err(|error| format!("JSON text has an {error}"))?;
        // The visitors of `serde_json` are not used, because they may round a double wrongly.
        serde_json::from_str::<IgnoredAny>(checked).map_err(|error| error.to_string())?;
        let mut copier = Copier { rest: text, out: Vec::with_capacity(text.len()), deepest: 0 };
        copier.value(0)?;
        Ok(Self { text: copier.out.into_boxed_slice().into(), depth: copier.deepest })
    }

    pub(in crate::redis) fn or_deeper(self, other: Self) -> Self {
        if other.depth > self.depth { other } else { self }
    }

    /// Fails if it cannot lie within so many arrays and objects.
    pub(in crate::redis) fn check_within(&self, levels: usize) -> Result<(), String> {
        check_depth(levels + self.depth)
    }
}

fn check_depth(levels: usize) -> Result<(), String> {
    if levels > DOCUMENT_DEPTH_MAX {
        return Err(format!(
            "a JSON document may be nested at most {DOCUMENT_DEPTH_MAX} levels deep"
        ));
    }
    Ok(())
}

impl<'a> Copier<'a> {
    /// Copies the next value, which lies within `levels` arrays and objects.
    fn value(&mut self, levels: usize) -> Result<(), String> {
        match self.peek() {
            open @ (b'[' | b'{') => {
                check_depth(levels + 1)?;
                self.deepest = self.deepest.max(levels + 1);
                self.take(1);
                self.out.push(open);
                if open == b'[' {
                    self.elements(levels + 1)?;
                } else {
                    self.members(levels + 1)?;
                }
                let close = self.take(1);
                self.out.extend_from_slice(close);
            }
            b'"' => {
                let string = self.string()?;
                self.out.extend_from_slice(&string);
            }
            first => {
                let is_within = |it: &&u8| it.is_ascii_alphanumeric() || b"+-.".contains(it);
                let word = self.take(self.rest.iter().take_while(is_within).count());
                // Such digits need no change, and most numbers have nothing else.
                let is_short = word.len() < 19 && word.iter().all(u8::is_ascii_digit);
                if is_short || first.is_ascii_alphabetic() {
                    self.out.extend_from_slice(word);
                } else {
                    let number = Number::parse(word).ok_or("number out of range")?;
                    self.out.extend_from_slice(number.to_string().as_bytes());
                }
            }
        }
        Ok(())
    }

    fn elements(&mut self, levels: usize) -> Result<(), String> {
        while self.peek() != b']' {
            self.comma();
            self.value(levels)?;
        }
        Ok(())
    }

    fn members(&mut self, levels: usize) -> Result<(), String> {
        let first = self.out.len();
        let mut positions = BTreeMap::new();
        let mut members: Vec<Range<usize>> = Vec::new();
        let mut has_repeats = false;
        while self.peek() != b'}' {
            self.comma();
            let (start, name) = (self.out.len(), self.string()?);
            self.out.extend_from_slice(&name);
            self.peek();
            self.take(1);
            self.out.push(b':');
            self.value(levels)?;
            let position = *positions.entry(name).or_insert(members.len());
            if let Some(earlier) = members.get_mut(position) {
                *earlier = start..self.out.len();
                has_repeats = true;
            } else {
                members.push(start..self.out.len());
            }
        }
        if has_repeats {
            let kept: Vec<_> = members.into_iter().map(|range| &self.out[range]).collect();
            let kept = kept.join(&b',');
            self.out.truncate(first);
            self.out.extend(kept);
        }
        Ok(())
    }

    fn comma(&mut self) {
        if self.peek() == b',' {
            self.take(1);
            self.out.push(b',');
        }
    }

    /// Takes a string, and returns its canonical text.
    fn string(&mut self) -> Result<Cow<'a, [u8]>, String> {
        self.peek();
        let text = self.take(quoted_length(self.rest));
        if !text.contains(&b'\\') {
            return Ok(text.into());
        }
        let string: String = serde_json::from_slice(text)
            .map_err(|_lone| "a JSON string has the escape of a lone surrogate")?;
        Ok(quoted(&string).into())
    }

    /// Skips blanks, and returns the byte after them.
    fn peek(&mut self) -> u8 {
        self.rest = self.rest.trim_ascii_start();
        *self.rest.first().expect("valid JSON does not end within a value")
    }

    fn take(&mut self, length: usize) -> &'a [u8] {
        self.rest.split_off(..length).expect("the length was measured")
    }
}
