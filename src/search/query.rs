//! The query language: words, `"phrases"`, `prefix*`, `AND`, `OR`, `NOT` or `-`, and brackets.
//!
//! NOT binds tightest and OR loosest. A mistake with an obvious reading, such as an unclosed
//! bracket, gives a warning; any other gives an error. Length and depth are bounded before the
//! parser recurses. The parser of tantivy is not used: it overflows the stack on deep brackets,
//! ignores `*` after a word, and reads `http://` as a field name.

use std::ops::Range;
use std::vec;

use super::analyzer::{Word, is_unspaced, stem, words};
use crate::api::search::{Language, Syntax, TextQuery};
use crate::limits::{QUERY_BYTES_MAX, QUERY_DEPTH_MAX};

/// A parsed query. Its words are folded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Query {
    Leaf(Leaf),
    /// Matches if all of `include` do and none of `exclude` does. `include` is never empty.
    All {
        include: Vec<Self>,
        exclude: Vec<Self>,
    },
    Any(Vec<Self>),
}

/// A condition on the words of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Leaf {
    /// A word with this stem.
    Stem(String),
    /// Exactly these words, one after the other; at least one.
    Phrase(Vec<String>),
    /// A word that begins with this.
    Prefix(String),
}

/// A text, ready to be matched without an index.
#[derive(Debug)]
pub(crate) struct Analyzed {
    pub(crate) words: Vec<Word>,
    /// One for each word; empty without a language.
    stems: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Open,
    Close,
    And,
    Or,
    Not,
    /// `None` = it has no words, only punctuation.
    Operand(Option<Query>),
}

struct Parser {
    tokens: vec::IntoIter<Token>,
    /// Whether adjacent operands are joined by OR instead of AND.
    is_any: bool,
    warnings: Vec<String>,
}

/// Operands that are joined by AND.
#[derive(Default)]
struct Conjunction {
    include: Vec<Query>,
    exclude: Vec<Query>,
}

/// Parses a query, and returns it with warnings about mistakes that were tolerated.
pub(crate) fn parse(query: &TextQuery, language: Language) -> Result<(Query, Vec<String>), String> {
    let text = query.text.as_str();
    if text.len() > QUERY_BYTES_MAX {
        return Err(format!("the query has {} bytes, the limit is {QUERY_BYTES_MAX}", text.len()));
    }
    let mut warnings = Vec::new();
    let parsed = match query.syntax {
        Syntax::Phrase => phrase(folded(text)),
        Syntax::Prefix => prefix(text),
        Syntax::All | Syntax::Any => {
            let tokens = tokenize(text, language, &mut warnings).into_iter();
            let mut parser = Parser { tokens, is_any: query.syntax == Syntax::Any, warnings };
            let parsed = parser.group(0)?;
            warnings = parser.warnings;
            parsed
        }
    };
    warnings.sort();
    warnings.dedup();
    parsed.map(|query| (query, warnings)).ok_or_else(|| "the query has no words".to_owned())
}

fn tokenize(mut rest: &str, language: Language, warnings: &mut Vec<String>) -> Vec<Token> {
    let ends_word = |character: char| character.is_whitespace() || "()\"".contains(character);
    let mut tokens = Vec::new();
    loop {
        rest = rest.trim_start();
        let Some(first) = rest.chars().next() else { return tokens };
        let after = &rest[first.len_utf8()..];
        let (token, next) = match first {
            '(' => (Token::Open, after),
            ')' => (Token::Close, after),
            '-' if after
                .starts_with(|next: char| next.is_alphanumeric() || "(\"".contains(next)) =>
            {
                (Token::Not, after)
            }
            '"' => {
                let (quoted, next) = after.split_once('"').unwrap_or_else(|| {
                    warnings.push("a quotation mark is not closed".to_owned());
                    (after, "")
                });
                (Token::Operand(phrase(folded(quoted))), next)
            }
            _ => {
                let (word, next) = rest.split_at(rest.find(ends_word).unwrap_or(rest.len()));
                let token = match word {
                    "AND" => Token::And,
                    "OR" => Token::Or,
                    "NOT" => Token::Not,
                    _ if word.ends_with('*') => Token::Operand(prefix(word)),
                    _ => Token::Operand(term(word, language)),
                };
                (token, next)
            }
        };
        tokens.push(token);
        rest = next;
    }
}

fn folded(text: &str) -> Vec<String> {
    words(text).map(|word| word.text).collect()
}

fn phrase(words: Vec<String>) -> Option<Query> {
    (!words.is_empty()).then_some(Query::Leaf(Leaf::Phrase(words)))
}

/// An unquoted operand. One that splits into several words, like `e-mail`, is a phrase.
fn term(text: &str, language: Language) -> Option<Query> {
    let words = folded(text);
    let stem = if let [word] = words.as_slice() { stem(language, word) } else { None };
    stem.map(|stem| Query::Leaf(Leaf::Stem(stem))).or_else(|| phrase(words))
}

/// The last word is a prefix, and any words before it are a phrase.
fn prefix(text: &str) -> Option<Query> {
    let mut words = folded(text);
    let Some(last) = words.pop_if(|last| !last.starts_with(is_unspaced)) else {
        return phrase(words);
    };
    let include = phrase(words).into_iter().chain([Query::Leaf(Leaf::Prefix(last))]).collect();
    Some(Query::all(include, Vec::new()))
}

impl Parser {
    /// Reads up to the bracket that closes this depth. `None` = there were no words.
    fn group(&mut self, depth: usize) -> Result<Option<Query>, String> {
        if depth > QUERY_DEPTH_MAX {
            return Err(format!("the query nests more than {QUERY_DEPTH_MAX} levels of brackets"));
        }
        let mut alternatives = vec![Conjunction::default()];
        // What a bare NOT excludes from all alternatives, where adjacent operands are alternatives.
        let mut excluded = Vec::new();
        let (mut operator, mut is_negated, mut has_operand) = (None, false, false);
        loop {
            let operand = match self.tokens.next() {
                None if depth > 0 => break self.warn("a bracket is not closed"),
                None => break,
                Some(Token::Close) if depth > 0 => break,
                Some(Token::Close) => {
                    self.warn("a closing bracket has no opening one and was ignored");
                    continue;
                }
                Some(Token::Not) => {
                    is_negated = !is_negated;
                    continue;
                }
                Some(token @ (Token::And | Token::Or)) => {
                    if operator.replace(token).is_some() || !has_operand {
                        self.warn(DANGLING);
                    }
                    continue;
                }
                Some(Token::Open) => self.group(depth + 1)?,
                Some(Token::Operand(operand)) => operand,
            };
            let is_excluded = std::mem::take(&mut is_negated);
            let Some(operand) = operand else { continue };
            has_operand = true;
            let operator = operator.take();
            if self.is_any && operator.is_none() && is_excluded {
                excluded.push(operand);
                continue;
            }
            if operator.map_or(self.is_any, |operator| operator == Token::Or) {
                alternatives.push(Conjunction::default());
            }
            let last = alternatives.last_mut().expect("there is always an alternative");
            if is_excluded { &mut last.exclude } else { &mut last.include }.push(operand);
        }
        if operator.is_some() || is_negated {
            self.warn(DANGLING);
        }
        join(alternatives, excluded)
    }

    fn warn(&mut self, warning: &str) {
        self.warnings.push(warning.to_owned());
    }
}

const DANGLING: &str = "an AND, OR or NOT lacks a word and was ignored";

fn join(alternatives: Vec<Conjunction>, excluded: Vec<Query>) -> Result<Option<Query>, String> {
    let only_not = || "NOT needs something to exclude from, as in `cat NOT dog`".to_owned();
    let mut any = Vec::new();
    for Conjunction { include, exclude } in alternatives {
        match (include.is_empty(), exclude.is_empty()) {
            (true, true) => {}
            (true, false) => return Err(only_not()),
            (false, _) => any.push(Query::all(include, exclude)),
        }
    }
    let any = match any.len() {
        0 if excluded.is_empty() => return Ok(None),
        0 => return Err(only_not()),
        1 => any.remove(0),
        _ => Query::Any(any),
    };
    Ok(Some(Query::all(vec![any], excluded)))
}

impl Query {
    fn all(mut include: Vec<Self>, exclude: Vec<Self>) -> Self {
        if include.len() == 1 && exclude.is_empty() {
            include.remove(0)
        } else {
            Self::All { include, exclude }
        }
    }

    /// The leaves that count towards the score: all but those that are excluded.
    pub(crate) fn scored_leaves(&self) -> Vec<&Leaf> {
        match self {
            Self::Leaf(leaf) => vec![leaf],
            Self::All { include: parts, .. } | Self::Any(parts) => {
                parts.iter().flat_map(Self::scored_leaves).collect()
            }
        }
    }

    pub(crate) fn matches(&self, text: &Analyzed) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.occurrences(text).next().is_some(),
            Self::All { include, exclude } => {
                include.iter().all(|part| part.matches(text))
                    && !exclude.iter().any(|part| part.matches(text))
            }
            Self::Any(parts) => parts.iter().any(|part| part.matches(text)),
        }
    }
}

impl Leaf {
    /// The byte ranges of the text at which this leaf matches, in order.
    pub(crate) fn occurrences<'a>(
        &'a self,
        text: &'a Analyzed,
    ) -> impl Iterator<Item = Range<usize>> + 'a {
        let length = if let Self::Phrase(phrase) = self { phrase.len() } else { 1 };
        let windows = text.words.windows(length).enumerate();
        let found = windows.filter(move |(at, window)| match self {
            Self::Stem(stem) => text.stems.get(*at) == Some(stem),
            Self::Phrase(phrase) => window.iter().map(|word| &word.text).eq(phrase),
            Self::Prefix(prefix) => window[0].text.starts_with(prefix),
        });
        found.map(move |(_, window)| window[0].range.start..window[length - 1].range.end)
    }
}

impl Analyzed {
    pub(crate) fn new(text: &str, language: Language) -> Self {
        let words: Vec<Word> = words(text).collect();
        let stems = words.iter().filter_map(|word| stem(language, &word.text)).collect();
        Self { words, stems }
    }
}
