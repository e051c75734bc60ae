//! Rewrites habits of other query languages, such as `||` and `city:='New York'`, into this one.
//!
//! What has one likely meaning is rewritten, and what has two gets a warning. Only the coordinator
//! does this, so the indexes of all versions read the same query.
//!
//! | typed | is read as |
//! | --- | --- |
//! | `&&`, `\|\|` | `AND`, `OR` |
//! | `a:1 and b:2`, `a:1 or b:2`, `not a:1`, `!a:1` | the operator in upper case |
//! | `city:='New York'`; typographic quotation marks | straight double quotation marks |
//! | `city:-London`, `city:!London` | `NOT city:London`, with a warning; `size:-5` is a number |
//! | an en dash or a minus sign before a word | `-` |
//! | `city IN (a,b)`, `fox^2` | words, with a warning |
//! | `cat or dog`, `cat !dog` | words, with a warning in the mode `text` |
//! | `city:London,Paris`, `city:Lon%`, `city:null` | that text, with a warning |
//! | `city:=New York`, `size:>1 <5` | a condition and a word, with a warning |

use std::collections::BTreeSet;

use super::fields::Schema;
use super::query::ends_word;
use crate::limits::FIELD_PATH_BYTES_MAX;

/// Typographic quotation marks. Languages differ in which of them opens.
const DOUBLE_QUOTES: [char; 5] = ['\u{201c}', '\u{201d}', '\u{201e}', '\u{ab}', '\u{bb}'];
const SINGLE_QUOTES: [char; 5] = ['\'', '`', '\u{2018}', '\u{2019}', '\u{201a}'];
/// What word processors make of a hyphen: the en dash and the minus sign.
const DASHES: [char; 2] = ['\u{2013}', '\u{2212}'];

/// A query in the syntax of the parser.
#[derive(Debug, Default)]
pub(super) struct Rewritten {
    pub(super) text: String,
    pub(super) warnings: Vec<String>,
    /// The names that would make conditions if they were fields.
    pub(super) names: BTreeSet<String>,
    pub(super) has_conditions: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Bracket,
    /// AND or OR, in any spelling.
    Join,
    /// NOT, in any spelling.
    Negation,
    Words,
    Condition,
}

/// A token, with the white space before it.
struct Piece<'a> {
    space: &'a str,
    text: String,
    kind: Kind,
}

struct Scanner<'a> {
    schema: &'a Schema,
    /// For each open bracket, whether it lies in `field:(...)`.
    groups: Vec<bool>,
    out: Rewritten,
}

/// Rewrites a query. In prose, `and`, `or` and `not` are ordinary words unless a condition is near.
pub(super) fn rewrite(text: &str, schema: &Schema, is_prose: bool) -> Rewritten {
    let mut scanner = Scanner { schema, groups: Vec::new(), out: Rewritten::default() };
    let (mut pieces, mut rest) = (Vec::new(), text.trim_end());
    while !rest.is_empty() {
        let (space, token) = rest.split_at(rest.len() - rest.trim_start().len());
        let (kind, text, next) = scanner.token(token);
        pieces.push(Piece { space, text, kind });
        rest = next;
    }
    let mut out = scanner.out;
    for (at, piece) in pieces.iter().enumerate() {
        out.has_conditions |= piece.kind == Kind::Condition;
        out.text.push_str(piece.space);
        match operator(&pieces, at, is_prose) {
            Ok(Some(operator)) => out.text.extend([" ", operator, " "]),
            kept => {
                out.text.push_str(&piece.text);
                out.warnings.extend(kept.err());
            }
        }
    }
    out.warnings.extend(pieces.windows(2).filter_map(|pair| stray_word(&pair[0], &pair[1])));
    out.warnings.extend((0..pieces.len()).filter_map(|at| foreign_syntax(&pieces[at..])));
    out
}

/// A warning about the first of these pieces, if they look like an operator that does not exist.
fn foreign_syntax(pieces: &[Piece<'_>]) -> Option<String> {
    let is_name = |text: &str| text.starts_with(char::is_uppercase);
    let is_boost = |(word, by): (&str, &str)| word.len() > 1 && by.starts_with(char::is_numeric);
    let (piece, advice) = match pieces {
        [not, condition, word, ..]
            if [not.kind, condition.kind, word.kind]
                == [Kind::Negation, Kind::Condition, Kind::Words]
                && condition.text.split_once(':').is_some_and(|(_, value)| is_name(value))
                && is_name(&word.text) =>
        {
            (word, "put a value with spaces in quotation marks")
        }
        [word, ..] if word.kind != Kind::Words || word.text.starts_with('"') => return None,
        [word, bracket, ..] if word.text == "IN" && bracket.text == "(" => {
            (word, "alternatives are written field:(a OR b)")
        }
        [word, ..] if word.text.split_once('\u{ff1a}').is_some_and(|it| it.0.is_ascii()) => {
            (word, "a condition needs an ASCII colon")
        }
        [word, ..] if word.text.split_once('^').is_some_and(is_boost) => {
            (word, "words cannot be boosted")
        }
        _ => return None,
    };
    Some(format!("`{}` was read as text to find; {advice}", piece.text))
}

impl Scanner<'_> {
    /// The kind and the new spelling of the first token of a text, and the rest.
    fn token<'t>(&mut self, text: &'t str) -> (Kind, String, &'t str) {
        let kept = |kind, length: usize| (kind, text[..length].to_owned(), &text[length..]);
        let (word, is_in_group) = (first_word(text), self.groups.last() == Some(&true));
        let is_any = |all: &[&str]| all.iter().any(|it| it.eq_ignore_ascii_case(word));
        if text.starts_with('(') {
            self.groups.push(is_in_group);
            kept(Kind::Bracket, 1)
        } else if text.starts_with(')') {
            self.groups.pop();
            kept(Kind::Bracket, 1)
        } else if text.starts_with("&&") || text.starts_with("||") {
            kept(Kind::Join, 2)
        } else if is_any(&["and", "or", "&", "|"]) {
            kept(Kind::Join, word.len())
        } else if is_any(&["not"]) {
            kept(Kind::Negation, word.len())
        } else if text.starts_with(['-', '!']) && !text[1..].starts_with(['-', '=']) {
            kept(Kind::Negation, 1)
        } else if let Some(rest) = text.strip_prefix(DASHES) {
            (Kind::Negation, String::from("-"), rest)
        } else if is_in_group {
            self.value("", text)
        } else {
            self.operand(text)
        }
    }

    fn operand<'t>(&mut self, text: &'t str) -> (Kind, String, &'t str) {
        let (word, phrase) = (first_word(text), double_quoted(text));
        let (name, rest) = phrase.clone().unwrap_or_else(|| {
            let (name, rest) = text.split_at(word.find(':').unwrap_or(word.len()));
            (name.to_owned(), rest)
        });
        let field = name.trim_matches('"');
        if let Some(value) = rest.strip_prefix(':')
            && value.starts_with(|it: char| !it.is_whitespace() && it != ')')
            && (1..=FIELD_PATH_BYTES_MAX).contains(&field.len())
        {
            self.out.names.insert(field.to_owned());
            if self.schema.contains_key(field) {
                return self.condition(&format!("{name}:"), value);
            }
        }
        let (text, rest) = phrase.unwrap_or_else(|| (word.to_owned(), &text[word.len()..]));
        (Kind::Words, text, rest)
    }

    /// Reads what follows `field`, which ends in its colon.
    fn condition<'t>(&mut self, field: &str, text: &'t str) -> (Kind, String, &'t str) {
        let begins_text = |it: char| {
            it.is_alphabetic()
                || "\"([{".contains(it)
                || DOUBLE_QUOTES.contains(&it)
                || SINGLE_QUOTES.contains(&it)
        };
        let is_sign = |it| it == '-' || it == '!' || DASHES.contains(&it);
        let Some(value) = text.strip_prefix(is_sign).filter(|it| it.starts_with(begins_text))
        else {
            return self.value(field, text);
        };
        let sign = &text[..text.len() - value.len()];
        self.out.warnings.push(format!(
            "`{field}{sign}` was read as `NOT {field}`; put a value that begins with {sign} in \
             quotation marks"
        ));
        let (kind, condition, rest) = self.value(field, value);
        (kind, format!("NOT {condition}"), rest)
    }

    fn value<'t>(&mut self, field: &str, text: &'t str) -> (Kind, String, &'t str) {
        if let Some(rest) = text.strip_prefix('(') {
            self.groups.push(true);
            return (Kind::Bracket, format!("{field}("), rest);
        }
        let value = text.trim_start_matches(['<', '>', '=', '!']);
        let start = format!("{field}{}", &text[..text.len() - value.len()]);
        if let Some((quoted, rest)) = double_quoted(value).or_else(|| single_quoted(value)) {
            return (Kind::Condition, start + &quoted, rest);
        }
        let range_end = value.find([']', '}']).filter(|_| value.starts_with(['[', '{']));
        let (value, rest) = value.split_at(range_end.map_or(first_word(value).len(), |at| at + 1));
        if let Some(advice) = advice_on(value).filter(|_| range_end.is_none()) {
            self.out.warnings.push(format!("`{start}{value}` looks for that very text; {advice}"));
        }
        (Kind::Condition, start + value, rest)
    }
}

/// The operator that replaces a piece, if any, or a warning that it may have been meant as one.
fn operator(
    pieces: &[Piece<'_>],
    at: usize,
    is_prose: bool,
) -> Result<Option<&'static str>, String> {
    let (Piece { text, kind, .. }, later) = (&pieces[at], &pieces[at + 1..]);
    let is_attached = later.first().is_some_and(|next| next.space.is_empty());
    let name = match text.to_ascii_lowercase().as_str() {
        _ if !matches!(kind, Kind::Join | Kind::Negation) => return Ok(None),
        "&&" => return Ok(Some("AND")),
        "||" => return Ok(Some("OR")),
        "-" if is_attached => return Ok(None),
        "and" | "&" => "AND",
        "or" | "|" => "OR",
        _ => "NOT",
    };
    let before = pieces[..at].iter().map(|it| it.kind).rfind(|&it| it != Kind::Bracket);
    let after =
        later.iter().map(|it| it.kind).find(|it| !matches!(it, Kind::Bracket | Kind::Negation));
    let is_operand = |kind| matches!(kind, Some(Kind::Words | Kind::Condition));
    if text == name || !is_operand(after) || *kind == Kind::Join && !is_operand(before) {
        return Ok(None);
    }
    let [follows, precedes] = [before, after].map(|it| it == Some(Kind::Condition));
    let is_meant = match name {
        "NOT" => precedes && text != "-",
        "AND" if !is_prose => follows || precedes,
        _ => follows && precedes,
    };
    let is_punctuation = matches!(text.as_str(), "-" | "&" | "!") && !is_attached;
    if is_meant {
        Ok(Some(name))
    } else if follows || precedes || !is_prose && !is_punctuation {
        Err(format!("`{text}` was not read as an operator; write {name} for that"))
    } else {
        Ok(None)
    }
}

/// A warning about a word that seems to belong to the condition before it.
fn stray_word(first: &Piece<'_>, second: &Piece<'_>) -> Option<String> {
    let (condition, word) = (&first.text, &second.text);
    let exact = condition.split_once('=').map_or("", |(_, value)| value.trim_start_matches('='));
    let advice = if (first.kind, second.kind) != (Kind::Condition, Kind::Words) {
        return None;
    } else if word.starts_with(['<', '>', '=', '!']) || word.starts_with("..") || word == "TO" {
        "a range is written size:1..5"
    } else if exact.starts_with(char::is_uppercase) && word.starts_with(char::is_uppercase) {
        "put a value with spaces in quotation marks"
    } else {
        return None;
    };
    Some(format!("`{word}` is not part of `{condition}`; {advice}"))
}

/// What to write instead of an unquoted value that has the syntax of another language.
fn advice_on(value: &str) -> Option<&'static str> {
    if value.contains("://") || !value.contains(char::is_alphabetic) {
        None
    } else if value.eq_ignore_ascii_case("null") {
        Some("-field:* finds the values in which a field is null or absent")
    } else if value.eq_ignore_ascii_case("not") {
        Some("NOT goes before the name of the field")
    } else if value.starts_with(SINGLE_QUOTES) {
        Some("its quotation mark is not closed")
    } else if value.contains([',', ';', '|']) || value.contains('&') && value.contains(':') {
        Some("spaces separate conditions, and alternatives are written field:(a OR b)")
    } else if value.trim_end_matches('?').contains(['?', '%', '~', '^']) {
        Some("only a final * is a wildcard")
    } else {
        None
    }
}

fn first_word(text: &str) -> &str {
    let word = &text[..text.find(ends_word).unwrap_or(text.len())];
    &word[..["&&", "||"].iter().filter_map(|it| word.find(it)).min().unwrap_or(word.len())]
}

/// The quotation at the start of a text, with straight marks, and the rest.
fn double_quoted(text: &str) -> Option<(String, &str)> {
    let (inner, parts) = if let Some(inner) = text.strip_prefix('"') {
        (inner, inner.split_once('"').or_else(|| inner.split_once(DOUBLE_QUOTES)))
    } else {
        let inner = text.strip_prefix(DOUBLE_QUOTES)?;
        (inner, inner.split_once(|it| it == '"' || DOUBLE_QUOTES.contains(&it)))
    };
    Some(match parts {
        Some((quoted, rest)) => (format!("\"{quoted}\""), rest),
        None => (format!("\"{inner}"), ""),
    })
}

/// The same for single marks. One within a word is an apostrophe.
fn single_quoted(text: &str) -> Option<(String, &str)> {
    let inner = text.strip_prefix(SINGLE_QUOTES)?;
    let ends = inner.match_indices(SINGLE_QUOTES);
    let mut parts = ends.map(|(at, mark)| (&inner[..at], &inner[at + mark.len()..]));
    let (quoted, rest) = parts.find(|(_, rest)| !rest.starts_with(char::is_alphanumeric))?;
    (!quoted.contains('"')).then(|| (format!("\"{quoted}\""), rest))
}
