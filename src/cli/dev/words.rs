//! Splits a line of the prompt into words.
//!
//! Quotes count only around a whole word or the value of `--flag=`, so that JSON and apostrophes
//! need no escaping.

use std::ops::Range;

#[derive(Debug)]
pub(super) struct Word {
    /// The word without its quotes.
    pub(super) text: String,
    /// Its place in the line, with the quotes.
    pub(super) span: Range<usize>,
    /// The word up to any `=`, if it begins with an unquoted dash.
    pub(super) flag: Option<String>,
}

pub(super) fn split(line: &str) -> Vec<Word> {
    let (mut words, mut rest) = (Vec::new(), line.trim_start());
    while let Some(bare) = rest.split_whitespace().next() {
        let flag = bare.split('=').next().filter(|name| name.starts_with('-'));
        let prefix = &bare[..flag.map_or(0, |name| bare.len().min(name.len() + 1))];
        let (text, length) = match quoted(&rest[prefix.len()..]) {
            Some(inner) => ([prefix, inner].concat(), prefix.len() + inner.len() + 2),
            None => (bare.to_owned(), bare.len()),
        };
        let start = line.len() - rest.len();
        words.push(Word { text, span: start..start + length, flag: flag.map(String::from) });
        rest = rest[length..].trim_start();
    }
    words
}

/// What stands between a leading quote and the next one, if that ends a word.
fn quoted(text: &str) -> Option<&str> {
    let quote = text.chars().next().filter(|first| matches!(first, '"' | '\''))?;
    let (inner, after) = text[1..].split_once(quote)?;
    after.chars().next().is_none_or(char::is_whitespace).then_some(inner)
}
