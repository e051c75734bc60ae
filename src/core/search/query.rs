//! The query language: words, `"phrases"`, `prefix*`, `AND`, `OR`, `NOT` or `-`, brackets, and
//! conditions like `size:>9`.
//!
//! NOT binds tightest and OR loosest. A mistake with an obvious reading, such as an unclosed
//! bracket, gives a warning; any other gives an error. Length and depth are bounded before the
//! parser recurses. The parser of tantivy is not used: it overflows the stack on deep brackets,
//! ignores `*` after a word, and reads `http://` as a field name.

use std::ops::Range;
use std::vec;

use super::analyzer::{Stemmed, Word, is_unspaced, stemmed, stems, words};
use super::fields::condition::Condition;
use super::fields::{Kinds, Part, Record, Schema};
use super::lexer::{Lexed, Token, lex};
use super::warning::Warning;
use crate::api::search::{Language, Syntax, TextQuery};
use crate::limits::{QUERY_BYTES_MAX, QUERY_DEPTH_MAX};

/// The query that matches every value.
pub(super) const EVERYTHING: &str = "*";

/// A parsed query. Its words are folded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    Leaf(Leaf),
    /// A condition on the field with this path. It adds nothing to the score.
    Field(String, Condition),
    /// Matches if all of `include` do and none of `exclude` does.
    All {
        include: Vec<Self>,
        exclude: Vec<Self>,
    },
    Any(Vec<Self>),
}

/// A condition on the words of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leaf {
    /// A word with this stem.
    Stem(String),
    /// Exactly these words, one after the other; at least one.
    Phrase(Vec<String>),
    /// A word that begins with this.
    Prefix(String),
}

/// A value, ready to be matched without an index.
#[derive(Debug, Default)]
pub(crate) struct Analyzed {
    pub(super) words: Vec<Word>,
    /// For each word.
    stems: Vec<Vec<String>>,
    /// For each word, the start of the string that it is in.
    pieces: Vec<usize>,
    parts: Vec<(Part, Self)>,
}

struct Parser {
    tokens: vec::IntoIter<Token>,
    /// Whether adjacent operands are joined by OR instead of AND.
    is_any: bool,
    warnings: Vec<Warning>,
}

/// Operands that are joined by AND.
#[derive(Default)]
struct Conjunction {
    include: Vec<Query>,
    exclude: Vec<Query>,
}

/// Parses a query that may have conditions on the fields of `schema`, and returns it with warnings
/// about mistakes that were tolerated.
pub fn parse_with(
    query: &TextQuery,
    language: Language,
    schema: &Schema,
) -> Result<(Query, Vec<String>), String> {
    let (query, warnings) = parse_typed(query, language, schema)?;
    Ok((query, warnings.iter().map(|warning| warning.text().to_owned()).collect()))
}

/// Like [`parse_with`], but the warnings keep their types.
pub(super) fn parse_typed(
    query: &TextQuery,
    language: Language,
    schema: &Schema,
) -> Result<(Query, Vec<Warning>), String> {
    let text = query.text.as_str();
    if text.len() > QUERY_BYTES_MAX {
        return Err(format!("the query has {} bytes, the limit is {QUERY_BYTES_MAX}", text.len()));
    }
    let (parsed, mut warnings) = match query.syntax {
        Syntax::Redis => return Err("only a document index takes this syntax".to_owned()),
        Syntax::Phrase => (phrase(folded(text)), Vec::new()),
        Syntax::Prefix => (prefix(text), Vec::new()),
        Syntax::All | Syntax::Any if text.trim() == EVERYTHING => {
            (Some(Query::all(Vec::new(), Vec::new())), Vec::new())
        }
        Syntax::All | Syntax::Any => {
            let lexed = lex(text, language, schema)?;
            let unknown = lexed.unknown.iter().map(|name| unknown_field(name));
            let unknown: Vec<Warning> = unknown.collect();
            let (is_any, absent) = (query.syntax == Syntax::Any, lexed.unknown.clone());
            match Parser::read(lexed, is_any) {
                Ok((parsed, warnings)) => (parsed, [warnings, unknown].concat()),
                // As words, `-deleted:*` has no meaning to keep. So it stays a condition when the
                // last value with that field has gone.
                Err(_) if !absent.is_empty() => {
                    let mut schema = schema.clone();
                    schema.extend(absent.iter().map(|name| (name.clone(), Kinds::default())));
                    Parser::read(lex(text, language, &schema)?, is_any)?
                }
                Err(error) => return Err(error),
            }
        }
    };
    warnings.sort_by(|a, b| a.text().cmp(b.text()));
    warnings.dedup();
    parsed.map(|query| (query, warnings)).ok_or_else(|| "the query has no words".to_owned())
}

/// The warning about a condition that was not read as one.
pub(super) fn unknown_field(name: &str) -> Warning {
    Warning::MissingField(format!(
        "no value has a field {name}, so `{name}:` was searched as words"
    ))
}

pub(super) fn ends_word(character: char) -> bool {
    character.is_whitespace() || "()\"".contains(character)
}

/// Splits a text at the quotation mark that closes it.
pub(super) fn quoted<'a>(text: &'a str, warnings: &mut Vec<Warning>) -> (&'a str, &'a str) {
    text.split_once('"').unwrap_or_else(|| {
        warnings.push(Warning::UnclosedQuote);
        (text, "")
    })
}

pub(super) fn folded(text: &str) -> Vec<String> {
    words(text).map(|word| word.text).collect()
}

pub(super) fn phrase(words: Vec<String>) -> Option<Query> {
    (!words.is_empty()).then_some(Query::Leaf(Leaf::Phrase(words)))
}

/// An unquoted operand. One that splits into several words, like `e-mail`, is a phrase.
pub(super) fn term(text: &str, language: Language) -> Option<Query> {
    let words: Vec<Word> = words(text).collect();
    let stems =
        if let [word] = words.as_slice() { stems(language, text, word) } else { Vec::new() };
    if stems.is_empty() {
        return phrase(words.into_iter().map(|word| word.text).collect());
    }
    Some(Query::any(stems.into_iter().map(|stem| Query::Leaf(Leaf::Stem(stem))).collect()))
}

/// The last word is a prefix, and any words before it are a phrase.
pub(super) fn prefix(text: &str) -> Option<Query> {
    let mut words = folded(text);
    let Some(last) = words.pop_if(|last| !last.starts_with(is_unspaced)) else {
        return phrase(words);
    };
    let include = phrase(words).into_iter().chain([Query::Leaf(Leaf::Prefix(last))]).collect();
    Some(Query::all(include, Vec::new()))
}

impl Parser {
    /// The query of some tokens, and all warnings.
    fn read(lexed: Lexed, is_any: bool) -> Result<(Option<Query>, Vec<Warning>), String> {
        let tokens: Vec<Token> = lexed.tokens.into_iter().map(|(token, _)| token).collect();
        let mut parser = Self { tokens: tokens.into_iter(), is_any, warnings: lexed.warnings };
        Ok((parser.group(0)?, parser.warnings))
    }

    /// Reads up to the bracket that closes this depth. `None` = there were no words.
    fn group(&mut self, depth: usize) -> Result<Option<Query>, String> {
        if depth > QUERY_DEPTH_MAX {
            return Err(format!("the query nests more than {QUERY_DEPTH_MAX} levels of brackets"));
        }
        let mut alternatives = vec![Conjunction::default()];
        // Where adjacent operands are alternatives, a bare NOT or condition applies to them all.
        let mut common = Conjunction::default();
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
            let is_joined = matches!(self.tokens.as_slice(), [Token::And | Token::Or, ..]);
            let is_condition = operand.is_filter();
            if self.is_any
                && operator.is_none()
                && if is_condition { !is_joined } else { is_excluded }
            {
                common.push(operand, is_excluded);
                continue;
            }
            if operator.map_or(self.is_any, |operator| operator == Token::Or) {
                alternatives.push(Conjunction::default());
            }
            let last = alternatives.last_mut().expect("there is always an alternative");
            last.push(operand, is_excluded);
        }
        if operator.is_some() || is_negated {
            self.warn(DANGLING);
        }
        join(alternatives, common)
    }

    fn warn(&mut self, warning: &str) {
        self.warnings.push(Warning::Other(warning.to_owned()));
    }
}

const DANGLING: &str = "an AND, OR or NOT lacks a word and was ignored";

fn join(alternatives: Vec<Conjunction>, mut common: Conjunction) -> Result<Option<Query>, String> {
    let mut any = Vec::new();
    for alternative in alternatives {
        any.extend(alternative.into_query()?);
    }
    if !any.is_empty() {
        common.include.insert(0, Query::any(any));
    }
    common.into_query()
}

impl Conjunction {
    fn push(&mut self, operand: Query, is_excluded: bool) {
        if is_excluded { &mut self.exclude } else { &mut self.include }.push(operand);
    }

    fn into_query(self) -> Result<Option<Query>, String> {
        if self.include.is_empty() && self.exclude.is_empty() {
            Ok(None)
        } else if self.include.is_empty() && !self.exclude.iter().any(Query::is_filter) {
            Err("NOT needs something to exclude from, as in `cat NOT dog`".to_owned())
        } else {
            Ok(Some(Query::all(self.include, self.exclude)))
        }
    }
}

impl Query {
    pub(super) fn all(mut include: Vec<Self>, exclude: Vec<Self>) -> Self {
        if include.len() == 1 && exclude.is_empty() {
            include.remove(0)
        } else {
            Self::All { include, exclude }
        }
    }

    pub(super) fn any(mut parts: Vec<Self>) -> Self {
        if parts.len() == 1 { parts.remove(0) } else { Self::Any(parts) }
    }

    /// Makes a query by words look only at one field.
    pub(super) fn in_field(self, field: &str) -> Self {
        let each = |parts: Vec<Self>| parts.into_iter().map(|it| it.in_field(field)).collect();
        match self {
            Self::Leaf(leaf) => Self::Field(field.to_owned(), Condition::Words(leaf)),
            Self::All { include, exclude } => {
                Self::All { include: each(include), exclude: each(exclude) }
            }
            Self::Any(parts) => Self::Any(each(parts)),
            Self::Field(..) => self,
        }
    }

    /// Whether it has nothing but conditions on fields.
    pub(crate) fn is_filter(&self) -> bool {
        match self {
            Self::Leaf(_) => false,
            Self::Field(..) => true,
            Self::All { include, exclude } => include.iter().chain(exclude).all(Self::is_filter),
            Self::Any(parts) => parts.iter().all(Self::is_filter),
        }
    }

    /// The leaves that count towards the score: all but those that are excluded.
    pub fn scored_leaves(&self) -> Vec<&Leaf> {
        match self {
            Self::Leaf(leaf) => vec![leaf],
            Self::Field(..) => Vec::new(),
            Self::All { include: parts, .. } | Self::Any(parts) => {
                parts.iter().flat_map(Self::scored_leaves).collect()
            }
        }
    }

    pub(crate) fn matches(&self, text: &Analyzed) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.occurrences(text).next().is_some(),
            Self::Field(path, condition) => {
                let mut parts = text.parts.iter().filter(|(part, _)| part.path == *path);
                parts.any(|(part, words)| match condition {
                    Condition::Words(leaf) => leaf.occurrences(words).next().is_some(),
                    Condition::Within(_) | Condition::EndsWith(_) | Condition::Contains(_) => {
                        condition.admits(&part.value)
                    }
                })
            }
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
            Self::Stem(stem) => text.stems[*at].contains(stem),
            Self::Phrase(phrase) => {
                window.iter().map(|word| &word.text).eq(phrase)
                    && text.pieces[*at] == text.pieces[at + length - 1]
            }
            Self::Prefix(prefix) => window[0].text.starts_with(prefix),
        });
        found.map(move |(_, window)| window[0].range.start..window[length - 1].range.end)
    }
}

impl Analyzed {
    /// The words of a record, without its fields.
    pub(super) fn words_of(record: &Record, language: Language) -> Self {
        let mut analyzed = Self::default();
        for piece in &record.pieces {
            analyzed.add_piece(piece.start, stemmed(&record.text[piece.clone()], language));
        }
        analyzed
    }

    /// The words and the fields of a record.
    pub(crate) fn of(record: &Record, language: Language) -> Self {
        let analyze = |part: &Part| (part.clone(), Self::of_part(part, language));
        Self {
            parts: record.parts.iter().map(analyze).collect(),
            ..Self::words_of(record, language)
        }
    }

    /// The words of a text that is all one piece.
    pub(super) fn of_text(text: &str, language: Language) -> Self {
        let mut analyzed = Self::default();
        analyzed.add_piece(0, stemmed(text, language));
        analyzed
    }

    /// The words of one value of a field.
    fn of_part(part: &Part, language: Language) -> Self {
        let mut analyzed = Self::default();
        analyzed.add_piece(0, part.words(language));
        analyzed
    }

    fn add_piece(&mut self, start: usize, words: impl Iterator<Item = Stemmed>) {
        for (mut word, stems) in words {
            word.range = start + word.range.start..start + word.range.end;
            self.stems.push(stems);
            self.pieces.push(start);
            self.words.push(word);
        }
    }
}
