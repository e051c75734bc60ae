//! Reads what follows the colon in `field:value`.
//!
//! A condition that cannot mean what it seems to gives an error. One that no value of the field can
//! match, such as a word in a field of numbers, gives a warning.
//!
//! * Names are case-sensitive. An array matches if one of its elements does. `null` and `[]` count
//!   as absent, and `true` and `false` as strings.
//! * A field may have numbers, dates and text in different values. A range matches only its own
//!   kind. A string that is a JSON number or an ISO 8601 date counts as one, so hashes have ranges
//!   too. Numbers are compared exactly, and a time without an offset is in UTC. `1,219.99`, `$5`
//!   and the empty string are text; comparing or sorting a field that mixes text with numbers or
//!   dates gets a warning.
//! * Conditions combine with words, OR, NOT and brackets, and add nothing to the score. In the mode
//!   `any`, a condition without AND or OR beside it is required.
//! * If no value has the field, `name:value` is searched as words, with a warning. URLs and times
//!   of day get none. In a query that only excludes, such as `-deleted:*`, it stays a condition.
//! * A malformed condition, such as `size:=>9`, `size:>1,000` or `date:>2024-13-45`, is a
//!   `bad_request`. `size: 900` and a condition that no value of the field can match get a warning.
//! * Fields beyond the limits cannot be queried, but their words are still found.
//!   `peerage index status` counts such values in `beyond_limits`, and searches by field warn of
//!   them.

use std::ops::Bound;

use super::Kinds;
use super::scalar::{self, Kind, Span};
use crate::api::search::Language;
use crate::limits::FIELD_TEXT_BYTES_MAX;
use crate::search::analyzer::truncated;
use crate::search::query::{self, Leaf, Query};
use crate::search::warning::Warning;

/// A test of the values of a field. One value that passes is enough.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    Words(Leaf),
    Within(Span),
    /// The encoded value has these bytes at its end, or anywhere after its kind.
    EndsWith(Vec<u8>),
    Contains(Vec<u8>),
}

impl Condition {
    /// Whether an encoded value passes. None passes a test of words.
    pub fn admits(&self, value: &[u8]) -> bool {
        let text = value.get(1..).unwrap_or_default();
        match self {
            Self::Words(_) => false,
            Self::Within(span) => span.start[..] <= *value && *value < span.end[..],
            Self::EndsWith(end) => text.ends_with(end),
            Self::Contains(part) => {
                part.is_empty() || text.windows(part.len()).any(|it| it == part)
            }
        }
    }
}

/// Reads the conditions on one field.
pub(in crate::search) struct Reader<'a> {
    pub(in crate::search) field: &'a str,
    pub(in crate::search) kinds: Kinds,
    pub(in crate::search) language: Language,
    pub(in crate::search) warnings: &'a mut Vec<Warning>,
}

#[derive(Clone, Copy, Debug)]
struct Operand<'a> {
    text: &'a str,
    is_quoted: bool,
}

impl Reader<'_> {
    /// Reads the condition at the start of `text`, and returns it with the rest of the text.
    pub(in crate::search) fn read<'t>(
        &mut self,
        text: &'t str,
    ) -> Result<(Query, &'t str), String> {
        let (query, rest) = self.condition(text).map_err(|problem| {
            let written = text.split_whitespace().next().unwrap_or_default();
            format!("in the condition `{}:{written}`, {problem}", self.field)
        })?;
        if self.kinds == Kinds::default() {
            self.warnings
                .push(Warning::MissingField(format!("no value has a field {}", self.field)));
        } else if !self.can_match(&query) {
            let (field, written) = (self.field, &text[..text.len() - rest.len()]);
            let names = ["nested fields", "numbers", "dates", "text"];
            let held = Kind::ALL.into_iter().zip(names).filter(|&(kind, _)| self.kinds.has(kind));
            let held = held.map(|(_, name)| name).collect::<Vec<_>>().join(" and ");
            self.warnings.push(Warning::Other(format!(
                "`{field}:{written}` matches nothing, as {field} has only {held}"
            )));
        } else if !is_short_integer(&text[..text.len() - rest.len()]) {
            self.warn_of_text(&query);
        }
        Ok((query, rest))
    }

    fn condition<'t>(&mut self, text: &'t str) -> Result<(Query, &'t str), String> {
        if text.starts_with(['[', '{']) {
            return self.bracketed(text);
        }
        let (operator, rest) = text.split_at(text.find(|it| !"<>=!".contains(it)).unwrap_or(0));
        let (operand, rest) = self.operand(rest);
        if !operand.is_quoted && operand.text.chars().all(|it| "<>=!".contains(it)) {
            return Err("the value is missing; write it without a space".to_owned());
        }
        let query = match operator {
            "" if operand.is_quoted => self.phrase(operand),
            "" => self.plain(operand)?,
            "=" | "==" => self.exact(operand)?,
            "!=" | "<>" => Query::All {
                include: vec![self.within(scalar::scalars())],
                exclude: vec![self.exact(operand)?],
            },
            ">" => self.range(Bound::Excluded(operand), Bound::Unbounded)?,
            ">=" => self.range(Bound::Included(operand), Bound::Unbounded)?,
            "<" => self.range(Bound::Unbounded, Bound::Excluded(operand))?,
            "<=" => self.range(Bound::Unbounded, Bound::Included(operand))?,
            _ => return Err(format!("{operator} is none of =, !=, <, <=, > and >=")),
        };
        Ok((query, rest))
    }

    fn operand<'t>(&mut self, text: &'t str) -> (Operand<'t>, &'t str) {
        let Some(inner) = text.strip_prefix('"') else {
            let (text, rest) = text.split_at(text.find(query::ends_word).unwrap_or(text.len()));
            return (Operand { text, is_quoted: false }, rest);
        };
        let (text, rest) = query::quoted(inner, self.warnings);
        (Operand { text, is_quoted: true }, rest)
    }

    /// `[1 TO 5]`, where a curly bracket leaves its bound out.
    fn bracketed<'t>(&self, text: &'t str) -> Result<(Query, &'t str), String> {
        let malformed = || "a range is written [1 TO 5] or 1..5".to_owned();
        let end = text.find([']', '}']).ok_or_else(malformed)?;
        let (low, high) = text[1..end].split_once(" TO ").ok_or_else(malformed)?;
        let (low, high) = (bound(low, text.starts_with('[')), bound(high, &text[end..=end] == "]"));
        Ok((self.range(low, high)?, &text[end + 1..]))
    }

    fn phrase(&self, operand: Operand<'_>) -> Query {
        let whole = self.within(scalar::exactly(scalar::of_string(operand.text)));
        if let Some(span) = scalar::date_span(operand.text) {
            return self.within(span);
        }
        // The words of -5 or 5.0 would match the number 5.
        let words = query::phrase(query::folded(operand.text));
        self.or_words(whole, words.filter(|_| scalar::number_span(operand.text).is_none()))
    }

    fn plain(&mut self, operand: Operand<'_>) -> Result<Query, String> {
        let text = operand.text;
        if text == "*" {
            return Ok(self.within(Kind::Object.span().start..Kind::Text.span().end));
        }
        if let Some((low, high)) = text.split_once("..")
            && (self.is_typed() || !text.contains(char::is_alphabetic))
        {
            return self.range(bound(low, true), bound(high, true));
        }
        if let Some(start) = text.strip_suffix('*') {
            let is_numeric = !start.contains(char::is_alphabetic);
            let spelled = || Query::Leaf(Leaf::Prefix(start.to_owned()));
            let words = if is_numeric { Some(spelled()) } else { query::prefix(start) };
            return Ok(self.or_words(self.beginning(start), words));
        }
        let is_typed = !self.typed_spans(text).is_empty();
        let is_integer = text.bytes().all(|byte| byte.is_ascii_digit());
        let words = if is_typed {
            query::phrase(query::folded(text)).filter(|_| is_integer)
        } else {
            query::term(text, self.language)
        };
        if text.contains('*') {
            self.warnings.push(Warning::Other(format!(
                "in `{}:{text}`, only a final * is a wildcard",
                self.field
            )));
        }
        // The words of 1,000 or ~5 must not match a number by its spelling.
        let words = words.filter(|_| self.kinds.has(Kind::Text));
        Ok(self.or_words(self.exact(operand)?, words))
    }

    fn exact(&self, Operand { text, is_quoted }: Operand<'_>) -> Result<Query, String> {
        if is_quoted {
            return Ok(self.within(scalar::exactly(scalar::of_string(text))));
        }
        if let Some(start) = text.strip_suffix('*') {
            let spelled = Query::Leaf(Leaf::Prefix(start.to_owned())).in_field(self.field);
            let is_numeric = self.is_typed() && !self.kinds.has(Kind::Text);
            return Ok(if is_numeric { spelled } else { self.beginning(start) });
        }
        let spans = self.typed_spans(text);
        if !spans.is_empty() {
            return Ok(Query::any(spans.into_iter().map(|span| self.within(span)).collect()));
        }
        if self.is_typed() && !self.kinds.has(Kind::Text) {
            return Err(not_typed(text));
        }
        Ok(self.within(scalar::exactly(scalar::of_text(text))))
    }

    fn range(&self, low: Bound<Operand<'_>>, high: Bound<Operand<'_>>) -> Result<Query, String> {
        let (low_spans, high_spans) = (self.bound_spans(low)?, self.bound_spans(high)?);
        let mut spans = Vec::new();
        for kind in [Kind::Number, Kind::Date, Kind::Text] {
            let of_kind =
                |spans: &[Span]| spans.iter().find(|it| Kind::of(&it.start) == kind).cloned();
            if let (Some(from), Some(to)) = (of_kind(&low_spans), of_kind(&high_spans)) {
                let start = if matches!(low, Bound::Excluded(_)) { from.end } else { from.start };
                let end = if matches!(high, Bound::Excluded(_)) { to.start } else { to.end };
                spans.push(start..end);
            }
        }
        if spans.is_empty() {
            return Err("both bounds must be numbers, dates or text".to_owned());
        }
        if spans.iter().all(|span| span.start > span.end) {
            return Err("the lower bound is above the upper one".to_owned());
        }
        Ok(Query::any(spans.into_iter().map(|span| self.within(span)).collect()))
    }

    /// The values that equal a bound, for each kind that it may have.
    fn bound_spans(&self, bound: Bound<Operand<'_>>) -> Result<Vec<Span>, String> {
        let (Bound::Included(Operand { text, is_quoted })
        | Bound::Excluded(Operand { text, is_quoted })) = bound
        else {
            return Ok(Kind::ALL.map(Kind::span).into());
        };
        let spans = self.typed_spans(text);
        if !spans.is_empty() {
            Ok(spans)
        } else if is_quoted || text.starts_with(char::is_alphabetic) && self.kinds.has(Kind::Text) {
            Ok(vec![scalar::exactly(scalar::of_text(text))])
        } else {
            Err(not_typed(text))
        }
    }

    /// The numbers and dates that equal a text. Four digits are also a year.
    fn typed_spans(&self, text: &str) -> Vec<Span> {
        let year = scalar::year_span(text).filter(|_| self.kinds.has(Kind::Date));
        [scalar::number_span(text), scalar::date_span(text), year].into_iter().flatten().collect()
    }

    fn is_typed(&self) -> bool {
        self.kinds.has(Kind::Number) || self.kinds.has(Kind::Date)
    }

    fn beginning(&self, start: &str) -> Query {
        self.within(scalar::beginning_with(scalar::of_text(truncated(start, FIELD_TEXT_BYTES_MAX))))
    }

    fn within(&self, span: Span) -> Query {
        Query::Field(self.field.to_owned(), Condition::Within(span))
    }

    fn or_words(&self, whole: Query, words: Option<Query>) -> Query {
        Query::any(
            words.map(|words| words.in_field(self.field)).into_iter().chain([whole]).collect(),
        )
    }

    /// Warns if a comparison with a number or date passes over values that are text.
    fn warn_of_text(&mut self, query: &Query) {
        if let Query::Any(parts) = query {
            for part in parts {
                self.warn_of_text(part);
            }
        } else if let Query::Field(field, Condition::Within(span)) = query {
            let kind = Kind::of(&span.start);
            self.warnings.extend(
                self.kinds.mixed_warning(field, kind, "are not compared").map(Warning::Other),
            );
        }
    }

    fn can_match(&self, query: &Query) -> bool {
        match query {
            Query::Field(_, Condition::Within(span)) => Kind::ALL.into_iter().any(|kind| {
                self.kinds.has(kind) && span.start < kind.span().end && kind.span().start < span.end
            }),
            Query::Field(_, Condition::Words(Leaf::Prefix(start))) => {
                self.kinds.has(Kind::Text)
                    || self.is_typed() && !start.contains(char::is_alphabetic)
            }
            Query::Field(..) | Query::Leaf(_) => self.kinds.has(Kind::Text),
            Query::All { include, .. } => include.iter().all(|part| self.can_match(part)),
            Query::Any(parts) => parts.iter().any(|part| self.can_match(part)),
        }
    }
}

fn bound(text: &str, is_included: bool) -> Bound<Operand<'_>> {
    let text = text.trim();
    let inner = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    let operand = Operand { text: inner.unwrap_or(text), is_quoted: inner.is_some() };
    match text {
        "" | "*" => Bound::Unbounded,
        _ if is_included => Bound::Included(operand),
        _ => Bound::Excluded(operand),
    }
}

/// Such a number has no separators, and is also found as a word of a text.
fn is_short_integer(text: &str) -> bool {
    text.len() <= 3 && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn not_typed(text: &str) -> String {
    format!(
        "{text} is neither a number like 1000.5 nor a date like 2024-03-31; put it in quotation \
         marks to compare it as text"
    )
}
