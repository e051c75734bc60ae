//! The query language of `FT.SEARCH`.
//!
//! ```text
//! query     = union [ "=>" "[" "KNN" count "@" field vector { option value } "]" ]
//! union     = operands { "|" operands }
//! operands  = { { "-" | "~" } atom [ "=>" "{" options "}" ] }
//! atom      = "(" union ")" | "*" | word [ "*" ] | phrase | "ismissing(@" field ")"
//!           | "@" field ":" ( "{" tags "}" | "[" range "]" | atom ) | "@" field comparison number
//! ```
//!
//! Dialect 1, the default of Redis, differs in two ways. Adjacent words are one atom there. And it
//! has a precedence of its own for `|` beside other operands, so such a query is refused.

use std::ops::Bound;

use super::{Nearest, Parsed, Reach, number_span, tag_value, with_joined_words};
use crate::api::search::documents::QueryOptions;
use crate::api::search::schema::{Attribute, AttributeKind, IndexSchema};
use crate::api::search::vectors::{VectorField, narrow};
use crate::limits::{DOCUMENT_HITS_MAX, QUERY_DEPTH_MAX};
use crate::search::fields::condition::Condition;
use crate::search::fields::scalar::{self, Kind, Span};
use crate::search::query::{self, Query};

/// The words that a query leaves out, unless its index names others.
const STOP_WORDS: &str = "a an and are as at be but by for if in into is it no not of on or such \
                          that the their then there these they this to was will with";
/// The characters that have a meaning in a query. Any other punctuation only separates words.
const OPERATORS: &str = "()|-~@*\"$%{}[]:=\\_";
/// The options that tune how Redis searches for vectors, and have no effect here.
const TUNING: [&str; 4] = ["batch_size", "epsilon", "hybrid_policy", "shard_k_ratio"];

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    schema: &'a IndexSchema,
    options: &'a QueryOptions,
    nearest: Option<Nearest>,
    depth: usize,
}

/// The text fields that words are looked for in; empty = all.
type Fields<'a> = [&'a Attribute];
/// `None` = it has only stop words.
type Operand = Result<Option<Query>, String>;

pub(in crate::search) fn parse(
    text: &str,
    schema: &IndexSchema,
    options: &QueryOptions,
) -> Result<Parsed, String> {
    let mut parser = Parser { text, rest: text, schema, options, nearest: None, depth: 0 };
    let query = parser.union(&[])?.unwrap_or(Query::Any(Vec::new()));
    if parser.take("=>") {
        parser.knn()?;
    }
    if !parser.rest.trim_start().is_empty() {
        return Err(parser.error("this is not expected here"));
    }
    Ok(Parsed { query, nearest: parser.nearest })
}

impl<'a> Parser<'a> {
    fn union(&mut self, fields: &Fields<'a>) -> Operand {
        let (had_vector, mut alternatives) = (self.nearest.is_some(), vec![self.operands(fields)?]);
        while self.take("|") {
            alternatives.push(self.operands(fields)?);
        }
        if alternatives.len() > 1 {
            self.check_no_new_vector(had_vector)?;
            if self.options.dialect == 1 && alternatives.iter().any(|it| it.len() > 1) {
                return Err(self.error("put brackets around the operands of |, or use DIALECT 2"));
            }
        }
        let alternatives: Vec<Query> = alternatives.into_iter().filter_map(all).collect();
        Ok((!alternatives.is_empty()).then(|| Query::any(alternatives)))
    }

    fn operands(&mut self, fields: &Fields<'a>) -> Result<Vec<Query>, String> {
        let mut operands = Vec::new();
        loop {
            self.skip_separators();
            if self.rest.is_empty() || self.rest.starts_with([')', '|', '=']) {
                return Ok(operands);
            }
            operands.extend(self.operand(fields)?);
        }
    }

    fn operand(&mut self, fields: &Fields<'a>) -> Operand {
        if self.depth >= QUERY_DEPTH_MAX {
            return Err(format!("the query nests more than {QUERY_DEPTH_MAX} levels"));
        }
        self.depth += 1;
        self.skip_separators();
        let had_vector = self.nearest.is_some();
        let operand = if !self.is_at_word() && self.take("-") {
            let excluded = self.operand(fields)?;
            self.check_no_new_vector(had_vector)?;
            excluded.map(not)
        } else if self.take("~") {
            let optional = self.operand(fields)?;
            self.check_no_new_vector(had_vector)?;
            Some(Query::any(optional.into_iter().chain([everything()]).collect()))
        } else {
            self.atom(fields)?
        };
        self.depth -= 1;
        self.trailing_options().map(|()| operand)
    }

    fn atom(&mut self, fields: &Fields<'a>) -> Operand {
        if self.take("(") {
            let group = self.union(fields)?;
            self.expect(")").map(|()| group)
        } else if self.take("@") {
            self.condition()
        } else if self.take("ismissing(") {
            self.expect("@")?;
            let missing = not(within(self.attribute()?, anything()));
            self.expect(")").map(|()| Some(missing))
        } else if self.rest.starts_with("w'") {
            Err(self.error("wildcard patterns are not supported"))
        } else if let Some(phrase) = self.quoted()? {
            let words = query::phrase(query::folded(&with_joined_words(&phrase)));
            Ok(words.map(|words| self.in_fields(fields, &words, &words)))
        } else if self.is_at_word() {
            let mut words = Vec::from_iter(self.word(fields)?);
            while self.options.dialect == 1 && self.is_before_word() {
                words.extend(self.word(fields)?);
            }
            Ok(all(words))
        } else if self.take("*") {
            if self.rest.starts_with(is_in_word) {
                return Err(self.error("a search for the end or middle of a word is not supported"));
            }
            let has_any: Vec<Query> = fields.iter().map(|it| within(it, anything())).collect();
            Ok(Some(if fields.is_empty() { everything() } else { Query::any(has_any) }))
        } else {
            Err(self.error(match self.rest.chars().next() {
                Some('%') => "fuzzy matches are not supported",
                Some(_) | None => "a word, a field or a bracket is expected",
            }))
        }
    }

    fn word(&mut self, fields: &Fields<'a>) -> Operand {
        let written = if self.take("$") { self.parameter_text()? } else { self.plain(is_in_word) };
        let text = with_joined_words(&written);
        if let Some(rest) = self.rest.strip_prefix('*') {
            self.rest = rest;
            return Ok(query::prefix(&text).map(|it| self.in_fields(fields, &it, &it)));
        }
        let lower = written.to_lowercase();
        let is_stop_word = match &self.schema.stop_words {
            Some(own) => own.contains(&lower),
            None => STOP_WORDS.split(' ').any(|word| word == lower),
        };
        if is_stop_word && !self.options.keeps_stop_words {
            return Ok(None);
        }
        let exact = match query::phrase(query::folded(&text)) {
            Some(exact) => exact,
            None if text.is_ascii() => return Ok(None),
            None => return Err(self.error(&format!("symbols such as {text} are not indexed"))),
        };
        let stemmed =
            query::term(&text, self.schema.language).filter(|_| !self.options.is_verbatim);
        Ok(Some(self.in_fields(fields, stemmed.as_ref().unwrap_or(&exact), &exact)))
    }

    /// Looks for words in some fields. As in Redis, their score is that in the whole document.
    fn in_fields(&self, fields: &Fields<'a>, stemmed: &Query, exact: &Query) -> Query {
        let texts = self.schema.attributes.iter().filter(|it| is_text(it));
        if fields.is_empty() && !texts.clone().any(|it| it.has("NOSTEM")) {
            return stemmed.clone();
        }
        let fields: Vec<_> = if fields.is_empty() { texts.collect() } else { fields.to_vec() };
        let within = |it: &Attribute| {
            if it.has("NOSTEM") { exact } else { stemmed }.clone().in_field(&it.name)
        };
        let any_field = Query::any(fields.into_iter().map(within).collect());
        Query::all(vec![stemmed.clone(), any_field], Vec::new())
    }

    /// Reads what follows an `@`.
    fn condition(&mut self) -> Operand {
        let mut fields = vec![self.attribute()?];
        while self.take("|") {
            fields.push(self.attribute()?);
        }
        let field = fields[0];
        if fields.len() > 1 && !fields.iter().all(|it| is_text(it)) {
            return Err(self.error("only TEXT fields can be joined with |"));
        }
        if field.kind == AttributeKind::Numeric && !self.rest.trim_start().starts_with(':') {
            return self.comparison(field).map(Some);
        }
        self.expect(":")?;
        let is_bracketed = self.rest.trim_start().starts_with(['{', '[']);
        let example = match field.kind {
            AttributeKind::Text(_) if !is_bracketed => return self.operand(&fields),
            AttributeKind::Tag(_) if self.take("{") => return self.tags(field).map(Some),
            AttributeKind::Numeric if self.take("[") => return self.range(field).map(Some),
            AttributeKind::Vector(vectors) if self.take("[") && self.take("VECTOR_RANGE") => {
                let reach = Reach::Radius(narrow(self.number()?));
                self.vector(field, vectors, reach)?;
                return self.expect("]").map(|()| Some(everything()));
            }
            AttributeKind::Text(_) => "word",
            AttributeKind::Tag(_) => "{tag}",
            AttributeKind::Numeric => "[1 5]",
            AttributeKind::Vector(_) => "[VECTOR_RANGE 0.5 $vector]",
        };
        let (name, kind) = (&field.name, field.kind.name());
        Err(self.error(&format!("{name} is a {kind} field, so write @{name}:{example}")))
    }

    fn tags(&mut self, field: &Attribute) -> Result<Query, String> {
        let mut tags = vec![self.tag(field)?];
        while self.take("|") {
            tags.push(self.tag(field)?);
        }
        self.expect("}").map(|()| Query::any(tags))
    }

    fn tag(&mut self, field: &Attribute) -> Result<Query, String> {
        let is_open_at_start = self.take("*");
        if self.rest.starts_with("w'") {
            return Err(self.error("wildcard patterns are not supported"));
        }
        let (text, may_be_empty) = match self.quoted()? {
            Some(text) => (text, true),
            None if self.take("$") => (self.parameter_text()?, true),
            None => (self.plain(|it| !"|}*".contains(it)), false),
        };
        if text.is_empty() && !may_be_empty {
            return Err(self.error("a tag is expected"));
        }
        let mut value = tag_value(text.trim(), field.has("CASESENSITIVE"));
        let condition = match (is_open_at_start, self.take("*")) {
            (false, false) => Condition::Within(scalar::exactly(value)),
            (false, true) => Condition::Within(scalar::beginning_with(value)),
            (true, false) => Condition::EndsWith(value.split_off(1)),
            (true, true) => Condition::Contains(value.split_off(1)),
        };
        Ok(Query::Field(field.name.clone(), condition))
    }

    fn range(&mut self, field: &Attribute) -> Result<Query, String> {
        let low = self.bound()?;
        self.take(",");
        let high = if self.rest.trim_start().starts_with(']') { low } else { self.bound()? };
        if !self.take("]") {
            return Err(self.error("a range has two numbers"));
        }
        Ok(between(field, low, high))
    }

    fn bound(&mut self) -> Result<Bound<f64>, String> {
        let bound = if self.take("(") { Bound::Excluded } else { Bound::Included };
        self.number().map(bound)
    }

    fn comparison(&mut self, field: &Attribute) -> Result<Query, String> {
        let operator = ["==", "!=", ">=", "<=", ">", "<"].into_iter().find(|it| self.take(it));
        let operator = operator.ok_or_else(|| self.error("a colon is expected"))?;
        let number = self.number()?;
        let (on, beside) = (Bound::Included(number), Bound::Excluded(number));
        Ok(match operator {
            "==" => between(field, on, on),
            "!=" => not(between(field, on, on)),
            ">=" => between(field, on, Bound::Unbounded),
            "<=" => between(field, Bound::Unbounded, on),
            ">" => between(field, beside, Bound::Unbounded),
            _ => between(field, Bound::Unbounded, beside),
        })
    }

    fn knn(&mut self) -> Result<(), String> {
        self.expect("[")?;
        self.expect("KNN")?;
        let count = self.value()?.parse().ok().filter(|&count| count <= DOCUMENT_HITS_MAX);
        let count = count
            .ok_or_else(|| self.error(&format!("KNN needs a count up to {DOCUMENT_HITS_MAX}")))?;
        self.expect("@")?;
        let field = self.attribute()?;
        let AttributeKind::Vector(vectors) = field.kind else {
            return Err(self.error(&format!("{} is not a VECTOR field", field.name)));
        };
        self.vector(field, vectors, Reach::Count(count))?;
        self.set_option("as", format!("__{}_score", field.name))?;
        while !self.take("]") {
            let (name, value) = (self.value()?, self.value()?);
            self.set_option(&name, value)?;
        }
        self.trailing_options()
    }

    fn vector(&mut self, field: &Attribute, of: VectorField, reach: Reach) -> Result<(), String> {
        if self.nearest.is_some() {
            return Err(self.error("a query with two vectors is not supported"));
        }
        self.expect("$")?;
        let (blob, name) = (self.parameter()?, &field.name);
        let vector = of.of_blob(blob).ok_or_else(|| {
            let (dimensions, expected, given) = (of.dimensions, of.blob_bytes(), blob.len());
            format!(
                "a vector for {name} must be {dimensions} finite numbers in {expected} bytes; the \
                 query vector has {given} bytes"
            )
        })?;
        self.nearest = Some(Nearest { field: name.clone(), of, vector, reach, alias: None });
        Ok(())
    }

    fn check_no_new_vector(&self, had_vector: bool) -> Result<(), String> {
        if had_vector == self.nearest.is_some() {
            return Ok(());
        }
        Err(self.error("VECTOR_RANGE is not supported after - or ~, or beside |"))
    }

    /// Reads `=>{$name: value; ...}`, if that follows.
    fn trailing_options(&mut self) -> Result<(), String> {
        let before = self.rest;
        if !(self.take("=>") && self.take("{")) {
            self.rest = before;
            return Ok(());
        }
        while !self.take("}") {
            self.expect("$")?;
            let name = self.plain(is_in_word);
            self.expect(":")?;
            let value = self.value()?;
            self.set_option(&name, value)?;
            self.take(";");
        }
        Ok(())
    }

    fn set_option(&mut self, name: &str, value: String) -> Result<(), String> {
        match (name.to_ascii_lowercase().as_str(), &mut self.nearest) {
            ("as" | "yield_distance_as", Some(nearest)) => nearest.alias = Some(value),
            ("ef_runtime", Some(nearest)) if let Ok(effort) = value.parse::<u16>() => {
                nearest.of.effort = nearest.of.effort.map(|_| effort.into());
            }
            (name, Some(_)) if TUNING.contains(&name) => {}
            _ => return Err(self.error(&format!("the option {name} is not supported"))),
        }
        Ok(())
    }

    fn attribute(&mut self) -> Result<&'a Attribute, String> {
        let name = self.plain(|it| is_in_word(it) || "$.".contains(it));
        let offset = self.text.len() - self.rest.len();
        let unknown = || format!("Unknown field at offset {offset} near {name}");
        let attribute = self.schema.attribute(&name).ok_or_else(unknown)?;
        if attribute.has("NOINDEX") {
            return Err(self.error(&format!("{name} has NOINDEX, so it cannot be queried")));
        }
        Ok(attribute)
    }

    fn number(&mut self) -> Result<f64, String> {
        let is_negated = self.take("-$");
        let text = if is_negated { self.parameter_text()? } else { self.value()? };
        let number = text.parse::<f64>().ok().filter(|number| !number.is_nan());
        let number = number.ok_or_else(|| self.error(&format!("{text} is not a number")))?;
        Ok(if is_negated { -number } else { number })
    }

    /// A number, a name or a parameter.
    fn value(&mut self) -> Result<String, String> {
        if self.take("$") {
            return self.parameter_text();
        }
        let value = self.plain(|it| is_in_word(it) || "+-.".contains(it));
        if value.is_empty() { Err(self.error("a value is expected")) } else { Ok(value) }
    }

    /// Reads what follows a `$`.
    fn parameter(&mut self) -> Result<&'a [u8], String> {
        let name = self.plain(is_in_word);
        let value = self.options.parameters.get(&name).map(|value| &value[..]);
        value.ok_or_else(|| format!("No such parameter `{name}`"))
    }

    fn parameter_text(&mut self) -> Result<String, String> {
        let text = str::from_utf8(self.parameter()?).ok().map(str::to_owned);
        text.ok_or_else(|| self.error("the parameter is not UTF-8"))
    }

    /// The text between quotation marks, if the next character is one.
    fn quoted(&mut self) -> Result<Option<String>, String> {
        if !self.take("\"") {
            return Ok(None);
        }
        let text = self.plain(|it| it != '"');
        self.expect("\"").map(|()| Some(text))
    }

    /// Reads characters while they are accepted or escaped. The first may be the sign of a number.
    fn plain(&mut self, accepts: impl Fn(char) -> bool) -> String {
        let (mut text, has_sign) = (String::new(), self.is_at_word());
        loop {
            let mut characters = self.rest.chars();
            match characters.next() {
                Some('\\') => text.extend(characters.next()),
                Some(next) if accepts(next) || has_sign && text.is_empty() && next == '-' => {
                    text.push(next);
                }
                Some(_) | None => return text,
            }
            self.rest = characters.as_str();
        }
    }

    fn is_at_word(&self) -> bool {
        match self.rest.strip_prefix('-') {
            Some(rest) => rest.starts_with(|it: char| it.is_ascii_digit()),
            None => self.rest.starts_with(|it| is_in_word(it) || "\\$".contains(it)),
        }
    }

    fn is_before_word(&mut self) -> bool {
        self.skip_separators();
        self.is_at_word()
    }

    fn skip_separators(&mut self) {
        let is_separator =
            |it: char| it.is_whitespace() || it.is_ascii_punctuation() && !OPERATORS.contains(it);
        self.rest = self.rest.trim_start_matches(is_separator);
    }

    /// Passes any spaces, and then `token` if it follows, in any case.
    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let is_next = self.rest.get(..token.len()).is_some_and(|it| it.eq_ignore_ascii_case(token));
        if is_next {
            self.rest = &self.rest[token.len()..];
        }
        is_next
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.take(token) { Ok(()) } else { Err(self.error(&format!("{token} is expected"))) }
    }

    fn error(&self, problem: &str) -> String {
        format!("Syntax error at offset {}: {problem}", self.text.len() - self.rest.len())
    }
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric()
        || character == '_'
        || !character.is_ascii() && !character.is_whitespace()
}

fn is_text(attribute: &Attribute) -> bool {
    matches!(attribute.kind, AttributeKind::Text(_))
}

fn all(operands: Vec<Query>) -> Option<Query> {
    (!operands.is_empty()).then(|| Query::all(operands, Vec::new()))
}

fn everything() -> Query {
    Query::all(Vec::new(), Vec::new())
}

fn not(query: Query) -> Query {
    Query::all(Vec::new(), vec![query])
}

/// The span of every value that a field can have.
fn anything() -> Span {
    Kind::Object.span().start..Kind::Text.span().end
}

fn within(field: &Attribute, span: Span) -> Query {
    Query::Field(field.name.clone(), Condition::Within(span))
}

fn between(field: &Attribute, low: Bound<f64>, high: Bound<f64>) -> Query {
    let span = |number| number_span(number).unwrap_or_default();
    let start = match low {
        Bound::Included(number) => span(number).start,
        Bound::Excluded(number) => span(number).end,
        Bound::Unbounded => Kind::Number.span().start,
    };
    let end = match high {
        Bound::Included(number) => span(number).end,
        Bound::Excluded(number) => span(number).start,
        Bound::Unbounded => Kind::Number.span().end,
    };
    within(field, start..end)
}
