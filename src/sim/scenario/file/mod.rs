//! Scenario files in TOML.
//!
//! Parsing is a pure function of the text. It returns a scenario, or all errors with their line
//! numbers. Serialising is its inverse, so scenarios round-trip. docs/simulations.md describes the
//! format.

mod check;
mod fields;
mod literals;
mod settings;
mod sites;
mod steps;
#[cfg(test)]
mod tests;
mod write;

use std::fmt;

use toml::de::DeTable;

use super::Scenario;
use fields::Parser;

/// An error in a scenario file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The message, with a suggested correction where possible.
    pub text: String,
}

impl Scenario {
    /// Parses a scenario, or returns all errors in line order.
    pub fn from_toml(text: &str) -> Result<Self, Vec<ParseError>> {
        let (table, errors) = DeTable::parse_recoverable(text);
        let parser = Parser::new(text);
        for error in &errors {
            let at = error.span().map_or(0, |span| span.start);
            parser.error(at, error.message().replace('\n', ", "));
        }
        // Do not interpret text with syntax errors; the result would be guesswork.
        let scenario = errors.is_empty().then(|| steps::scenario(table.get_ref(), &parser));
        let found = parser.into_errors();
        match scenario {
            Some(scenario) if found.is_empty() => Ok(scenario),
            Some(_) | None => Err(found),
        }
    }

    /// Serialises the scenario. Keys and values must be text, as all random ones are.
    pub fn to_toml(&self) -> String {
        write::scenario(self)
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.line, self.text)
    }
}
