//! The document indexes of the `FT` commands, on the engine that every search uses.
//!
//! | where | what |
//! | --- | --- |
//! | `source` | turns a hash or JSON document into the record that is indexed |
//! | `parser` | turns a query in the language of Redis into a [`Query`] |
//! | `rows` | checks a match against its current value, and picks the fields to return |
//! | `aggregate` | the steps of `FT.AGGREGATE` |
//!
//! `api/search/documents.rs` has the definitions, and `wire/resp/documents/` the commands.

pub(crate) mod aggregate;
mod parser;
mod rows;
#[cfg(test)]
mod samples;
mod source;
#[cfg(test)]
mod tests;

use super::fields::Record;
use super::fields::scalar::{self, Kind, Span};
use super::query::Query;
use crate::api::search::vectors::VectorField;
pub(super) use parser::parse;
pub(crate) use rows::Show;
pub use rows::Shown;
pub(super) use source::record;

/// A query in the language of Redis.
#[derive(Debug)]
pub struct Parsed {
    /// What a match must satisfy, apart from its vector.
    pub query: Query,
    pub nearest: Option<Nearest>,
}

/// The part of a query that asks for the neighbours of a vector.
#[derive(Debug)]
pub struct Nearest {
    pub field: String,
    pub of: VectorField,
    pub vector: Vec<f32>,
    pub reach: Reach,
    /// The name under which the distance is returned, if it is.
    pub(crate) alias: Option<String>,
}

/// Which neighbours match.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reach {
    Count(usize),
    Radius(f32),
}

impl Nearest {
    /// The distance of a record, if it has the vector and is not out of reach.
    pub(super) fn distance(&self, record: &Record) -> Option<f32> {
        let (.., vector) = record.vectors.iter().find(|(field, ..)| *field == self.field)?;
        Some(self.of.metric.distance(vector, &self.vector)).filter(|&it| it <= self.radius())
    }

    pub fn radius(&self) -> f32 {
        if let Reach::Radius(radius) = self.reach { radius } else { f32::INFINITY }
    }
}

/// Redis takes an underscore for a letter, so it is replaced by a letter that looks like one.
fn with_joined_words(text: &str) -> String {
    text.replace('_', "\u{2cd}")
}

/// The encoded values that equal a number. Its first is the one that is indexed.
fn number_span(number: f64) -> Option<Span> {
    let infinite = if number < 0.0 { "-1e999" } else { "1e999" };
    let text = if number.is_infinite() { infinite.to_owned() } else { format!("{number:e}") };
    scalar::number_span(&text)
}

/// An encoded tag. Unlike other texts, it is kept whole, so that its end can be matched.
fn tag_value(tag: &str, is_case_sensitive: bool) -> Vec<u8> {
    let tag = if is_case_sensitive { tag.to_owned() } else { tag.to_lowercase() };
    [&[Kind::Text as u8], tag.as_bytes()].concat()
}
