//! Typed access to TOML tables that reports missing, unknown and invalid fields.

use std::cell::{OnceCell, RefCell};

use peerage_core::ordering::OrderBy;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{ParseError, literals};

/// An error quotes the file, so it is cut off here.
const ERROR_BYTES_MAX: usize = 2_000;
/// After so many errors no more unknown fields are named, because each hint is costly.
const ERRORS_MAX: usize = 1_000;

/// A value with its position in the text.
pub(super) type Value<'t> = Spanned<DeValue<'t>>;

/// Collects parse errors.
#[derive(Debug)]
pub(super) struct Parser<'t> {
    text: &'t str,
    line_ends: OnceCell<Vec<usize>>,
    errors: RefCell<Vec<(usize, String)>>,
}

/// A table that tracks which of its fields were read.
#[derive(Debug)]
pub(super) struct Fields<'t> {
    /// The table's name in error messages, such as `the step`.
    pub(super) what: String,
    /// Byte offset of the table.
    pub(super) at: usize,
    pub(super) table: &'t DeTable<'t>,
    known: Vec<&'static str>,
}

impl<'t> Parser<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self { text, line_ends: OnceCell::new(), errors: RefCell::default() }
    }

    /// Reports an error at this byte offset.
    pub(super) fn error(&self, at: usize, text: impl Into<String>) {
        let mut text: String = text.into();
        if text.len() > ERROR_BYTES_MAX {
            text.replace_range(text.floor_char_boundary(ERROR_BYTES_MAX).., "..");
        }
        self.errors.borrow_mut().push((at, text));
    }

    /// The number of the line with this byte offset.
    pub(super) fn line(&self, at: usize) -> usize {
        let ends =
            self.line_ends.get_or_init(|| self.text.match_indices('\n').map(|it| it.0).collect());
        1 + ends.partition_point(|&end| end < at)
    }

    /// All reported errors, in text order.
    pub(super) fn into_errors(self) -> Vec<ParseError> {
        let mut errors = self.errors.take();
        errors.order_by(Ord::cmp);
        errors.dedup();
        errors.into_iter().map(|(at, text)| ParseError { line: self.line(at), text }).collect()
    }

    /// Returns the value of `reading`, or reports its error at this offset.
    pub(super) fn read<T>(&self, at: usize, reading: Result<T, String>) -> Option<T> {
        reading.map_err(|text| self.error(at, text)).ok()
    }

    /// Reads a string.
    pub(super) fn text(&self, value: &'t Value<'t>) -> Option<&'t str> {
        let DeValue::String(text) = value.get_ref() else {
            return self.wrong(value, "a quoted string");
        };
        Some(text)
    }

    /// Reads a non-empty string.
    pub(super) fn name(&self, value: &'t Value<'t>) -> Option<&'t str> {
        let text = self.text(value)?;
        if text.is_empty() {
            self.error(value.span().start, "the string is empty");
        }
        (!text.is_empty()).then_some(text)
    }

    /// Reads an integer within bounds.
    pub(super) fn number(&self, value: &'t Value<'t>, min: u64, max: u64) -> Option<u64> {
        let DeValue::Integer(digits) = value.get_ref() else {
            return self.wrong(value, "a whole number");
        };
        let number = u64::from_str_radix(digits.as_str(), digits.radix()).ok();
        let number = number.filter(|number| (min..=max).contains(number));
        if number.is_none() {
            let bounds = if max == u64::MAX {
                format!("at least {min} and fit in 64 bits")
            } else {
                format!("{min} to {max}")
            };
            self.error(value.span().start, format!("{digits} must be {bounds}"));
        }
        number
    }

    /// Reads a probability from 0 to 1, in parts per million.
    pub(super) fn probability(&self, value: &'t Value<'t>) -> Option<u32> {
        let digits = match value.get_ref() {
            DeValue::Float(digits) => Some(digits.as_str()),
            DeValue::Integer(digits) => Some(digits.as_str()),
            DeValue::String(_)
            | DeValue::Boolean(_)
            | DeValue::Datetime(_)
            | DeValue::Array(_)
            | DeValue::Table(_) => self.wrong(value, "a number from 0 to 1"),
        };
        self.read(value.span().start, literals::probability(digits?))
    }

    /// Reads a boolean.
    pub(super) fn flag(&self, value: &'t Value<'t>) -> Option<bool> {
        let DeValue::Boolean(flag) = value.get_ref() else {
            return self.wrong(value, "true or false");
        };
        Some(*flag)
    }

    /// Reads a duration, in microseconds.
    pub(super) fn time(&self, value: &'t Value<'t>, max: u64) -> Option<u64> {
        let DeValue::String(text) = value.get_ref() else {
            return self.wrong(value, "a duration with a unit, such as \"5s\"");
        };
        self.read(value.span().start, literals::time_us(text, max))
    }

    /// Reads an array.
    pub(super) fn list(&self, value: &'t Value<'t>) -> Option<&'t [Value<'t>]> {
        let DeValue::Array(items) = value.get_ref() else {
            return self.wrong(value, "a list in []");
        };
        Some(&items[..])
    }

    /// Reads one of the `known` keywords.
    pub(super) fn word(
        &self,
        value: &'t Value<'t>,
        what: &str,
        known: &[&'static str],
    ) -> Option<&'static str> {
        let text = self.text(value)?;
        let word = known.iter().find(|word| **word == text).copied();
        if word.is_none() {
            let hint = literals::hint(text, known);
            self.error(value.span().start, format!("{text:?} is not a known {what}{hint}"));
        }
        word
    }

    fn wrong<T>(&self, value: &Value<'_>, wanted: &str) -> Option<T> {
        let found = match value.get_ref() {
            DeValue::String(text) => format!("the string {text:?}"),
            DeValue::Integer(digits) => format!("the number {digits}"),
            DeValue::Float(digits) => format!("the number {digits}"),
            DeValue::Boolean(flag) => flag.to_string(),
            DeValue::Datetime(_) => String::from("a date"),
            DeValue::Array(_) => String::from("a list"),
            DeValue::Table(_) => String::from("a table"),
        };
        self.error(value.span().start, format!("expected {wanted}, found {found}"));
        None
    }
}

impl<'t> Fields<'t> {
    pub(super) fn new(what: impl Into<String>, at: usize, table: &'t DeTable<'t>) -> Self {
        Self { what: what.into(), at, table, known: Vec::new() }
    }

    /// Reads a value as a table.
    pub(super) fn of(
        parser: &Parser<'t>,
        what: impl Into<String>,
        value: &'t Value<'t>,
    ) -> Option<Self> {
        let DeValue::Table(table) = value.get_ref() else {
            return parser.wrong(value, "a table");
        };
        Some(Self::new(what, value.span().start, table))
    }

    /// An optional field.
    pub(super) fn take(&mut self, name: &'static str) -> Option<&'t Value<'t>> {
        self.known.push(name);
        self.table.get(name)
    }

    /// A required field.
    pub(super) fn need(
        &mut self,
        parser: &Parser<'t>,
        name: &'static str,
    ) -> Option<&'t Value<'t>> {
        let value = self.take(name);
        if value.is_none() {
            parser.error(self.at, format!("{} is missing `{name}`", self.what));
        }
        value
    }

    /// Reports every field that was not read as unknown.
    pub(super) fn end(self, parser: &Parser<'t>) {
        for key in self.table.keys().take_while(|_| parser.errors.borrow().len() < ERRORS_MAX) {
            let name: &str = key.get_ref();
            if !self.known.contains(&name) {
                let hint = literals::hint(name, &self.known);
                parser.error(
                    key.span().start,
                    format!("{} does not accept `{name}`{hint}", self.what),
                );
            }
        }
    }
}
