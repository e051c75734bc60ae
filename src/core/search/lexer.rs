//! Splits a query into operators and operands.
//!
//! `name:value` is a condition only if some searched value has that field. Otherwise it is read as
//! words, so that `http://example.org` and `12:30` need no escapes.

use std::collections::BTreeSet;
use std::ops::Range;

use super::fields::Schema;
use super::fields::condition::Reader;
use super::query::{Query, ends_word, folded, phrase, prefix, quoted, term};
use super::warning::Warning;
use crate::api::search::Language;
use crate::limits::{FIELD_PATH_BYTES_MAX, QUERY_CONDITIONS_MAX};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Token {
    Open,
    Close,
    And,
    Or,
    Not,
    /// `None` = it has no words, only punctuation.
    Operand(Option<Query>),
}

/// A query as tokens.
#[derive(Debug, Default)]
pub(super) struct Lexed {
    /// Each with its bytes in the query.
    pub(super) tokens: Vec<(Token, Range<usize>)>,
    pub(super) warnings: Vec<Warning>,
    /// All names that would matter if they were fields.
    pub(super) names: BTreeSet<String>,
    /// Those that are written as in a condition, and are no fields.
    pub(super) unknown: BTreeSet<String>,
}

struct Lexer<'a> {
    language: Language,
    schema: &'a Schema,
    /// For each open bracket, the field of `field:(...)` that it lies in.
    groups: Vec<Option<&'a str>>,
    conditions: usize,
    lexed: Lexed,
}

pub(super) fn lex(text: &str, language: Language, schema: &Schema) -> Result<Lexed, String> {
    let mut lexer =
        Lexer { language, schema, groups: Vec::new(), conditions: 0, lexed: Lexed::default() };
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (token, next) = lexer.token(rest)?;
        lexer.lexed.tokens.push((token, text.len() - rest.len()..text.len() - next.len()));
        rest = next.trim_start();
    }
    Ok(lexer.lexed)
}

impl<'a> Lexer<'a> {
    /// The first token of a text, and the rest.
    fn token(&mut self, text: &'a str) -> Result<(Token, &'a str), String> {
        let group = self.groups.last().copied().flatten();
        let (word, next) = text.split_at(text.find(ends_word).unwrap_or(text.len()));
        if let Some(after) = text.strip_prefix('(') {
            self.groups.push(group);
            return Ok((Token::Open, after));
        } else if let Some(after) = text.strip_prefix(')') {
            self.groups.pop();
            return Ok((Token::Close, after));
        } else if let Some(after) = text.strip_prefix('-') {
            let is_sign = group.is_some() && after.starts_with(|it: char| it.is_ascii_digit());
            let is_operand =
                after.starts_with(|it: char| it.is_alphanumeric() || "(\"".contains(it));
            let is_condition = after.starts_with(['_', '@', '$']) && word.contains(':');
            if is_operand && !is_sign || is_condition {
                return Ok((Token::Not, after));
            }
        }
        match (word, group) {
            ("AND", _) => return Ok((Token::And, next)),
            ("OR", _) => return Ok((Token::Or, next)),
            ("NOT", _) => return Ok((Token::Not, next)),
            (_, Some(field)) => return self.condition(field, text),
            (_, None) => {}
        }
        let (operand, next, (name, after_name)) = if let Some(inner) = text.strip_prefix('"') {
            let (name, next) = quoted(inner, &mut self.lexed.warnings);
            (phrase(folded(name)), next, (name, next))
        } else {
            let operand =
                if word.ends_with('*') { prefix(word) } else { term(word, self.language) };
            (
                operand,
                next,
                text.split_at(word.find([':', '<', '>', '=', '!']).unwrap_or(word.len())),
            )
        };
        Ok(self.on_name(name, after_name)?.unwrap_or((Token::Operand(operand), next)))
    }

    /// The condition that begins with a name, if there is one.
    fn on_name(
        &mut self,
        name: &'a str,
        rest: &'a str,
    ) -> Result<Option<(Token, &'a str)>, String> {
        let next = rest.trim_start();
        let has_operator = next.starts_with([':', '<', '>', '=']) || next.starts_with("!=");
        if !has_operator || name.is_empty() || name.len() > FIELD_PATH_BYTES_MAX {
            return Ok(None);
        }
        self.lexed.names.insert(name.to_owned());
        let is_value =
            |value: &&str| value.starts_with(|it: char| !it.is_whitespace() && it != ')');
        match (self.schema.contains_key(name), rest.strip_prefix(':').filter(is_value)) {
            (true, Some(value)) => {
                let Some(inner) = value.strip_prefix('(') else {
                    return self.condition(name, value).map(Some);
                };
                self.groups.push(Some(name));
                return Ok(Some((Token::Open, inner)));
            }
            (true, None) => self.lexed.warnings.push(Warning::Other(format!(
                "{name} was searched as a word; a condition on that field has a colon and no \
                 spaces, as in {name}:value or {name}:>5"
            ))),
            // Not a URL, a path in C++ or a time of day.
            (false, Some(value))
                if !value.starts_with("//")
                    && !value.starts_with(':')
                    && !name.starts_with(|it: char| it.is_ascii_digit()) =>
            {
                self.lexed.unknown.insert(name.to_owned());
            }
            (false, _) => {}
        }
        Ok(None)
    }

    fn condition(&mut self, field: &str, text: &'a str) -> Result<(Token, &'a str), String> {
        self.conditions += 1;
        if self.conditions > QUERY_CONDITIONS_MAX {
            return Err(format!("the query has more than {QUERY_CONDITIONS_MAX} conditions"));
        }
        let (kinds, warnings) = (self.schema[field], &mut self.lexed.warnings);
        let (query, rest) =
            Reader { field, kinds, language: self.language, warnings }.read(text)?;
        Ok((Token::Operand(Some(query)), rest))
    }
}
