//! Scenario files in TOML.
//!
//! Parsing is a pure function of the text. It returns a scenario, or all errors with their line
//! numbers. Serialising is its inverse, so scenarios round-trip. docs/scenario-fields.md is
//! generated from the headers and tables of this folder.

mod bounds;
mod check;
mod cluster;
mod commands;
mod fields;
mod literals;
pub(crate) mod nodes;
mod prompt;
mod settings;
mod sites;
mod size;
mod spans;
mod steps;
#[cfg(test)]
mod tests;
pub(crate) mod typed;
mod write;

use std::fmt;

use toml::de::DeTable;

use super::Scenario;
use fields::Parser;

/// Of a longer file only the first syntax error is reported, because all might not fit into memory.
const RECOVERED_BYTES_MAX: usize = 256 * 1024;

/// An error in a scenario file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The message, with a suggested correction where possible.
    pub text: String,
}

/// Also returns the first line that needs a run with Redis commands.
fn parse(text: &str) -> Result<(Scenario, Option<usize>), Vec<ParseError>> {
    size::check(text).map_err(|error| vec![error])?;
    let (table, errors) = if text.len() <= RECOVERED_BYTES_MAX {
        DeTable::parse_recoverable(text)
    } else {
        match DeTable::parse(text) {
            Ok(table) => (table, Vec::new()),
            Err(error) => (toml::Spanned::new(0..0, DeTable::default()), vec![error]),
        }
    };
    let parser = Parser::new(text);
    for error in &errors {
        let at = error.span().map_or(0, |span| span.start);
        parser.error(at, error.message().replace('\n', ", "));
    }
    // Do not interpret text with syntax errors; the result would be guesswork.
    let parsed = errors.is_empty().then(|| steps::scenario(table.get_ref(), &parser));
    let found = parser.into_errors();
    parsed.filter(|_| found.is_empty()).ok_or(found)
}

impl Scenario {
    /// Parses a scenario, or returns all errors in line order.
    pub fn from_toml(text: &str) -> Result<Self, Vec<ParseError>> {
        let (mut scenario, first_need) = parse(text)?;
        if first_need.is_some() {
            scenario.use_redis()?;
        }
        Ok(scenario)
    }

    /// Serialises a scenario that is no rehearsal. Keys and values must be text, as all random ones
    /// are.
    pub fn to_toml(&self) -> String {
        write::scenario(self)
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.line, self.text)
    }
}
