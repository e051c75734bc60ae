//! A value within the canonical text of a document.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use super::Number;
use crate::api::collection::quoted_length;
use crate::limits::DOCUMENT_DEPTH_MAX;
use crate::redis::eval::Meter;

/// The bytes of text that are scanned in the time of one step.
const SCANNED_BYTES: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Node<'a> {
    pub(crate) text: &'a [u8],
    /// The text of its name with the quotation marks, if it is a member; otherwise empty.
    pub(super) name: &'a [u8],
    /// The position of `text` in the document.
    start: usize,
    /// The number of arrays and objects around it.
    pub(in crate::redis) levels: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// The elements of an array, or the members of an object. They end early once the meter is
/// exhausted, which aborts the transaction when its current command returns.
pub(crate) struct Children<'a, 'm> {
    parent: Node<'a>,
    /// The position of the next child in the parent's text.
    offset: usize,
    meter: &'m Meter,
}

impl Shape {
    pub(in crate::redis) fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Number => "number",
            Self::String => "string",
            Self::Array => "array",
            Self::Object => "object",
        }
    }
}

impl<'a> Node<'a> {
    pub(in crate::redis) fn root(text: &'a [u8]) -> Self {
        Self { text, name: &[], start: 0, levels: 0 }
    }

    pub(crate) fn shape(self) -> Shape {
        match self.text {
            [b'{', .., b'}'] => Shape::Object,
            [b'[', .., b']'] => Shape::Array,
            [b'"', .., b'"'] => Shape::String,
            [b'-' | b'0'..=b'9', ..] => Shape::Number,
            b"true" | b"false" => Shape::Boolean,
            _ => Shape::Null,
        }
    }

    /// The name that `JSON.TYPE` returns.
    pub(in crate::redis) fn type_name(self) -> &'static str {
        if let Some(Number::Integer(_)) = self.number() { "integer" } else { self.shape().name() }
    }

    pub(in crate::redis) fn range(self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }

    /// Its range together with that of its name.
    pub(super) fn range_with_name(self) -> Range<usize> {
        let before = if self.name.is_empty() { 0 } else { self.name.len() + 1 };
        self.start - before..self.range().end
    }

    /// The range between the brackets of an array or object, or the quotation marks of a string.
    pub(in crate::redis) fn inside(self) -> Range<usize> {
        self.start + 1..self.range().end - 1
    }

    pub(in crate::redis) fn is_container(self) -> bool {
        matches!(self.shape(), Shape::Array | Shape::Object)
    }

    pub(crate) fn is_true(self) -> bool {
        self.text == b"true"
    }

    pub(in crate::redis) fn number(self) -> Option<Number> {
        (self.shape() == Shape::Number).then(|| Number::parse(self.text))?
    }

    /// The bytes that a string stands for.
    pub(crate) fn string(self) -> Cow<'a, [u8]> {
        unquoted(self.text)
    }

    /// The bytes that the name of a member stands for.
    pub(in crate::redis) fn name(self) -> Cow<'a, [u8]> {
        unquoted(self.name)
    }

    pub(crate) fn children(self, meter: &Meter) -> Children<'a, '_> {
        let has_any = self.is_container() && self.levels < DOCUMENT_DEPTH_MAX;
        Children { parent: self, offset: if has_any { 1 } else { self.text.len() }, meter }
    }

    /// The member whose name has this canonical text.
    pub(super) fn member(self, name: &[u8], meter: &Meter) -> Option<Self> {
        (self.shape() == Shape::Object).then(|| self.children(meter).find(|it| it.name == name))?
    }

    /// The element at an index, which counts from the end if it is negative.
    pub(in crate::redis) fn element(self, index: i64, meter: &Meter) -> Option<Self> {
        (self.shape() == Shape::Array).then_some(())?;
        let distance = usize::try_from(index.unsigned_abs()).ok()?;
        let index =
            if index < 0 { self.children(meter).count().checked_sub(distance)? } else { distance };
        self.children(meter).nth(index)
    }

    /// Whether two values are the same, whatever the order of their members. 1 equals 1.0.
    pub(in crate::redis) fn equals(self, other: Node<'_>, meter: &Meter) -> bool {
        if self.shape() != other.shape() || !scan(meter, self.text.len().min(other.text.len())) {
            return false;
        }
        let has_as_many = || self.children(meter).count() == other.children(meter).count();
        match self.shape() {
            _ if self.text == other.text => true,
            Shape::Null | Shape::Boolean | Shape::String => false,
            Shape::Number => self.compare(other, meter) == Some(Ordering::Equal),
            Shape::Array => {
                let mut pairs = self.children(meter).zip(other.children(meter));
                has_as_many() && pairs.all(|(left, right)| left.equals(right, meter))
            }
            Shape::Object => {
                let is_shared = |own: Self| {
                    other.member(own.name, meter).is_some_and(|found| own.equals(found, meter))
                };
                has_as_many() && self.children(meter).all(is_shared)
            }
        }
    }

    /// The order of two numbers, or of two strings.
    pub(super) fn compare(self, other: Node<'_>, meter: &Meter) -> Option<Ordering> {
        if self.shape() == Shape::String && other.shape() == Shape::String {
            let can_pay = scan(meter, 2 * (self.text.len() + other.text.len()));
            return can_pay.then(|| self.string().cmp(&other.string()));
        }
        self.number()?.compare(other.number()?)
    }
}

impl<'a> Iterator for Children<'a, '_> {
    type Item = Node<'a>;

    fn next(&mut self) -> Option<Node<'a>> {
        let Node { text, start, levels, .. } = self.parent;
        let rest = text.get(self.offset..text.len().checked_sub(1)?).filter(|it| !it.is_empty())?;
        let (name, skipped) = if text[0] == b'{' {
            let name = rest.get(..quoted_length(rest))?;
            (name, name.len() + 1)
        } else {
            (&[][..], 0)
        };
        let value = rest.get(skipped..)?;
        let value = &value[..value_length(value)];
        let start = start + self.offset + skipped;
        self.offset += skipped + value.len() + 1;
        let child = Node { text: value, name, start, levels: levels + 1 };
        scan(self.meter, skipped + value.len()).then_some(child)
    }
}

/// Pays for a pass over so many bytes. Returns `false` if the meter is exhausted.
fn scan(meter: &Meter, bytes: usize) -> bool {
    meter.spend(1 + (bytes / SCANNED_BYTES) as u64).is_ok()
}

/// The length of the text before its first comma outside strings, arrays and objects.
fn value_length(text: &[u8]) -> usize {
    let (mut length, mut open) = (0, 0_usize);
    while let Some(&byte) = text.get(length) {
        match byte {
            b',' if open == 0 => return length,
            b'"' => length += quoted_length(&text[length..]) - 1,
            b'[' | b'{' => open += 1,
            b']' | b'}' => open = open.saturating_sub(1),
            _ => {}
        }
        length += 1;
    }
    text.len()
}

fn unquoted(text: &[u8]) -> Cow<'_, [u8]> {
    match text {
        [b'"', inside @ .., b'"'] if !inside.contains(&b'\\') => inside.into(),
        _ => serde_json::from_slice::<String>(text).unwrap_or_default().into_bytes().into(),
    }
}
