//! Separates the conditions of a search by meaning from the words that are embedded.

use std::ops::Range;

use super::fields::Schema;
use super::lexer::{Token, lex};
use super::query::unknown_field;
use super::warning::Warning;
use crate::api::search::Language;

/// The query of a search by meaning.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Question {
    pub(crate) words: String,
    /// Its conditions as a query; empty if it has none.
    pub(crate) filter: String,
    pub(super) warnings: Vec<Warning>,
}

/// An operand or a group outside all brackets, with its NOT.
#[derive(Debug, Default)]
struct Item {
    bytes: Range<usize>,
    /// The AND or OR before it, or nothing.
    operator: &'static str,
    has_condition: bool,
    has_words: bool,
}

impl Question {
    pub(crate) fn new(text: &str, language: Language, schema: &Schema) -> Result<Self, String> {
        let lexed = lex(text, language, schema)?;
        // Quotation marks mean nothing in a question.
        let mut warnings = lexed.warnings;
        warnings.retain(|warning| *warning != Warning::UnclosedQuote);
        warnings.extend(lexed.unknown.iter().map(|name| unknown_field(name)));
        let items = items(lexed.tokens);
        if !items.iter().any(|item| item.has_condition) {
            return Ok(Self { words: text.to_owned(), filter: String::new(), warnings });
        }
        if !items.iter().any(|item| item.has_words) {
            return Err("a search by meaning needs words besides its conditions".to_owned());
        }
        let is_alternative = |pair: &[Item]| {
            pair[1].operator == "OR " && (pair[0].has_condition || pair[1].has_condition)
        };
        if items.iter().any(|it| it.has_condition && it.has_words)
            || items.windows(2).any(is_alternative)
        {
            return Err("in a search by meaning, conditions only filter the hits, so OR and \
                        brackets cannot join them with words; write `(a:1 OR b:2) some words`"
                .to_owned());
        }
        let (conditions, words): (Vec<_>, Vec<_>) = items.iter().partition(|it| it.has_condition);
        let joined = |items: Vec<&Item>| {
            let written = items.iter().enumerate().map(|(at, item)| {
                format!("{}{}", if at == 0 { "" } else { item.operator }, &text[item.bytes.clone()])
            });
            written.collect::<Vec<_>>().join(" ")
        };
        Ok(Self { words: joined(words), filter: joined(conditions), warnings })
    }
}

fn items(tokens: Vec<(Token, Range<usize>)>) -> Vec<Item> {
    let (mut items, mut item, mut depth) = (Vec::new(), Item::default(), 0_usize);
    for (token, bytes) in tokens {
        if depth == 0 && matches!(token, Token::And | Token::Or) {
            item.operator = if token == Token::Or { "OR " } else { "AND " };
            continue;
        }
        item.bytes = if item.bytes.is_empty() { bytes } else { item.bytes.start..bytes.end };
        match &token {
            Token::Open => depth += 1,
            Token::Close => depth = depth.saturating_sub(1),
            Token::Operand(Some(query)) if query.is_filter() => item.has_condition = true,
            Token::Operand(Some(_)) => item.has_words = true,
            Token::Operand(None) | Token::And | Token::Or | Token::Not => {}
        }
        if depth == 0 && token != Token::Not {
            items.push(std::mem::take(&mut item));
        }
    }
    items.extend((!item.bytes.is_empty()).then_some(item));
    items
}
