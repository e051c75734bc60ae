//! The JSON lines format that `import` and `bulk` read and `export` writes.
//!
//! The store holds bytes, whereas JSON has types. There are two lossless mappings:
//!
//! * text (the default): a string is stored as its characters, any other value as its compact JSON
//!   text. Every value is exported as a string. Export followed by import restores the same bytes.
//! * JSON (`--json-values` on both sides): every value is stored as its compact JSON text, strings
//!   with their quotes, and exported verbatim. Import followed by export reproduces the lines if
//!   they are compact, have `key` before `value`, and escape characters as `export` does.
//!
//! Bytes that are not UTF-8 use base64 in both directions, in a line with `"encoding":"base64"`. A
//! collection has its `type`. An input line may also have a `ttl` and a `bucket`. An export
//! has the time of expiry instead, because a TTL would restart on import.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{BufRead, Read};
use std::time::Duration;

use peerage_client::Item;
use peerage_core::api::collection::Kind;
use peerage_core::api::{Expiry, TTL_WORDS, is_bucket_name};
use peerage_core::limits;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::parts::{ESCAPED_BYTES_MAX, Part};
use super::text;

pub(crate) use peerage_client::Record;

/// Maximum line length.
pub(crate) const LINE_BYTES_MAX: usize = ESCAPED_BYTES_MAX;

/// The column in which `export` names the type of a collection.
pub(crate) const TYPE_COLUMN: &str = "peerage_type";
/// The field or column with the expiry, in milliseconds since the Unix epoch.
pub(crate) const EXPIRY_FIELD: &str = "peerage_expires_at_ms";
/// Takes the place of `value` in a line that has one part of a collection.
pub(crate) const PART_VALUE: &str = "part_value";
/// The field or column in which `scan` says which part of a collection a `value` is.
pub(crate) const PART_FIELD: &str = "peerage_part";

/// The most names of ignored fields that are collected.
const IGNORED_NAMES_MAX: usize = 100;

/// The mapping between JSON values and stored bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Values {
    /// Strings are stored unquoted; all values are exported as strings.
    Text,
    /// Values are stored as compact JSON text and exported verbatim.
    Json,
}

/// How a record is read from an object or a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Schema<'a> {
    pub(crate) values: Values,
    /// The fields or columns of the key and the value, if they are not the usual ones.
    pub(crate) key: Option<&'a str>,
    pub(crate) value: Option<&'a str>,
    pub(crate) ttl: Column<'a>,
    pub(crate) bucket: Column<'a>,
}

/// Which field or column has a record's TTL, or its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Column<'a> {
    /// The one with the usual name, if there is one.
    Usual,
    Named(&'a str),
    Ignored,
}

/// An input line of `import` or `bulk`: a record and how to store it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) record: Record,
    /// `None` means no expiry.
    pub(crate) ttl: Option<Duration>,
    /// The time of the import from which the TTL runs; `None` means from the write.
    pub(crate) ttl_since: Option<Duration>,
    /// Instead of a TTL: the expiry in milliseconds since the Unix epoch.
    pub(crate) expires_at_ms: Option<u64>,
    /// Whether the key is deleted instead.
    pub(crate) is_deletion: bool,
    pub(crate) bucket: Option<String>,
    /// The type of the value; `None` means a string.
    pub(crate) kind: Option<&'static str>,
    /// Set if the value is a collection that is written in parts.
    pub(crate) part: Option<Part>,
}

/// The fields of an object, as they were written.
pub(crate) struct Fields<'a>(Vec<(Name<'a>, &'a RawValue)>);

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Schema<'a> {
    /// The usual fields.
    pub(crate) const fn of(values: Values) -> Self {
        Self { values, key: None, value: None, ttl: Column::Usual, bucket: Column::Usual }
    }

    /// The names of the key and of the value.
    pub(crate) fn names(self) -> (&'a str, &'a str) {
        (self.key.unwrap_or("key"), self.value.unwrap_or("value"))
    }
}

impl<'a> Column<'a> {
    /// The column that a flag names; `none` means no column.
    pub(crate) fn from_flag(name: Option<&'a str>) -> Self {
        match name {
            None => Self::Usual,
            Some("none") => Self::Ignored,
            Some(name) => Self::Named(name),
        }
    }

    /// Its name, if the user has given one.
    pub(crate) fn named(self) -> Option<&'a str> {
        if let Self::Named(name) = self { Some(name) } else { None }
    }

    pub(crate) fn name_or(self, usual: &'a str) -> Option<&'a str> {
        self.named().or((self == Self::Usual).then_some(usual))
    }
}

impl Values {
    /// The mapping that `--json-values` selects.
    pub(crate) fn from_flag(json_values: bool) -> Self {
        if json_values { Self::Json } else { Self::Text }
    }
}

impl Item for Line {
    fn key(&self) -> &[u8] {
        &self.record.key
    }

    fn value(&self) -> &[u8] {
        &self.record.value
    }

    fn ttl(&self) -> Option<Duration> {
        self.ttl
    }
}

impl Line {
    /// Parses a line; the error says why it is invalid.
    pub(crate) fn parse(line: &str, schema: Schema<'_>) -> Result<Self, String> {
        Self::parse_noting(line, schema, &mut BTreeSet::new())
    }

    /// Also adds the names of the fields that have no effect to `ignored`.
    pub(crate) fn parse_noting(
        line: &str,
        schema: Schema<'_>,
        ignored: &mut BTreeSet<String>,
    ) -> Result<Self, String> {
        let wrong = |why| format!("not a JSON object with key and value{why}");
        // Files that were joined keep their byte order marks.
        let line = line.trim_start_matches('\u{feff}');
        if !line.trim_start().starts_with('{') {
            return Err(wrong(String::new()));
        }
        let fields: Fields<'_> =
            serde_json::from_str(line).map_err(|error| wrong(format!(" ({error})")))?;
        let (key_name, value_name) = schema.names();
        let is_part =
            matches!((fields.get(value_name), fields.get(PART_VALUE)), (Ok(None), Ok(Some(_))));
        let value_name = if is_part { PART_VALUE } else { value_name };
        let extra = |name: &str| -> Result<Option<String>, String> {
            let is_taken = [key_name, value_name].iter().any(|it| it.eq_ignore_ascii_case(name));
            let raw = present(fields.get(name)?).filter(|_| !is_taken);
            let bytes = raw.map(|raw| field(raw, false)).transpose()?;
            Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
        };
        let base64 = match extra("encoding")?.as_deref() {
            None => false,
            Some("base64") => true,
            Some(other) => {
                return Err(format!("unknown encoding {other:?}; only base64 is supported"));
            }
        };
        let key = present(fields.get(key_name)?).ok_or_else(|| missing_key(key_name))?;
        let value = match schema.values {
            Values::Text => present(fields.get(value_name)?),
            Values::Json => fields.get(value_name)?,
        };
        let value = value.ok_or_else(|| format!("missing {value_name}"))?;
        let value = match schema.values {
            Values::Json if !base64 => text::compact(value.get()).into_bytes(),
            Values::Json | Values::Text => field(value, base64)?,
        };
        let record = Record { key: field(key, base64)?, value };
        // Any other `type` is a field of the user's own, and is ignored.
        let is_named =
            |name: &&str| extra(Kind::field_for(name)).ok().flatten().as_deref() == Some(name);
        let kind = Kind::collections().map(Kind::name).find(is_named);
        let ttl = schema.ttl.name_or("ttl").map_or(Ok(None), extra)?;
        let bucket = schema.bucket.name_or("bucket").map_or(Ok(None), extra)?;
        let number = |name| extra(name).ok()??.parse().ok();
        let part = is_part.then(|| {
            let part = kind.and(number("part")).zip(number("parts"));
            let part = part.and_then(|(number, count)| Part::new(number, count));
            part.ok_or("a part needs the type of its collection, and a `part` from 1 to `parts`")
        });
        let label = if kind.is_some() { extra(PART_FIELD)? } else { None };
        let part = part.or(label.as_deref().map(Part::parse)).transpose()?;
        let expiry = if schema.ttl == Column::Usual { extra(EXPIRY_FIELD)? } else { None };
        let line = Self::typed(kind, record, ttl.as_deref(), bucket.as_deref())?;
        let used = [
            Some(key_name),
            Some(value_name),
            Some("encoding"),
            schema.ttl.name_or("ttl"),
            schema.bucket.name_or("bucket"),
            expiry.as_ref().and(Some(EXPIRY_FIELD)),
            kind.map(Kind::field_for),
            kind.and(Some(PART_FIELD)),
            is_part.then_some("part"),
            is_part.then_some("parts"),
        ];
        fields.note_unused(&used, ignored);
        Self { part, ..line }.with_expiry(expiry.as_deref())
    }

    /// Adds the time in its [`EXPIRY_FIELD`].
    pub(crate) fn with_expiry(self, text: Option<&str>) -> Result<Self, String> {
        let Some(text) = text else { return Ok(self) };
        if self.ttl.is_some() {
            return Err(format!("it has both a ttl and {EXPIRY_FIELD}; remove one"));
        }
        let at_ms = text.parse().map_err(|_not_whole| {
            let text = text::printable_cut(text.as_bytes(), 60);
            format!("{EXPIRY_FIELD} is {text}; write all digits of the milliseconds since 1970")
        })?;
        Ok(Self { expires_at_ms: Some(at_ms), ..self })
    }

    /// The deletion of a key that the cluster has.
    pub(crate) fn deletion(bucket: Option<String>, key: Vec<u8>) -> Self {
        Self {
            record: Record { key, value: Vec::new() },
            ttl: None,
            ttl_since: None,
            expires_at_ms: None,
            is_deletion: true,
            bucket,
            kind: None,
            part: None,
        }
    }

    /// What is left of its TTL at this time of the import.
    pub(crate) fn ttl_left(&self, now: Duration) -> Option<Duration> {
        let waited = self.ttl_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        self.ttl.map(|ttl| ttl.saturating_sub(waited))
    }

    /// Like [`Line::checked`] for any type. A collection may be longer, as it can go in parts.
    pub(crate) fn typed(
        kind: Option<&'static str>,
        record: Record,
        ttl: Option<&str>,
        bucket: Option<&str>,
    ) -> Result<Self, String> {
        if kind.is_none() {
            return Self::checked(record, ttl, bucket);
        }
        let mut line = Self::checked(Record { key: record.key, value: Vec::new() }, ttl, bucket)?;
        (line.kind, line.record.value) = (kind, record.value);
        Ok(line)
    }

    /// The time of the import at which its TTL runs out, if that runs already.
    pub(crate) fn expiry(&self) -> Option<Duration> {
        Some(self.ttl_since? + self.ttl?)
    }

    /// A string with the TTL and the bucket that its line gives, if all of them are valid.
    pub(crate) fn checked(
        record: Record,
        ttl: Option<&str>,
        bucket: Option<&str>,
    ) -> Result<Self, String> {
        if record.key.len() > limits::KEY_BYTES_MAX {
            let max = limits::KEY_BYTES_MAX;
            return Err(format!("the key is {} bytes long; the limit is {max}", record.key.len()));
        }
        if record.value.len() > limits::VALUE_BYTES_CEILING {
            let (length, max) = (record.value.len(), limits::VALUE_BYTES_CEILING);
            return Err(format!("the value is {length} bytes long; no node takes more than {max}"));
        }
        // Redis reports -1 for a key without a TTL.
        let ttl = ttl.map(str::trim).filter(|ttl| !["", "-1", "-1.0"].contains(ttl));
        let ttl = ttl.map(|ttl| match Expiry::after_seconds(ttl) {
            Some(Expiry::After(ms)) => Ok(Duration::from_millis(ms)),
            _ => Err(format!("ttl must be {TTL_WORDS}, or -1 for none")),
        });
        let bucket = bucket.filter(|name| !name.is_empty()).map(str::to_owned);
        if let Some(name) = bucket.as_ref().filter(|name| !is_bucket_name(name)) {
            return Err(format!("{} is no bucket name", text::printable_cut(name.as_bytes(), 60)));
        }
        Ok(Self {
            record,
            ttl: ttl.transpose()?,
            ttl_since: None,
            expires_at_ms: None,
            is_deletion: false,
            bucket,
            kind: None,
            part: None,
        })
    }
}

impl<'a> Fields<'a> {
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &'a RawValue)> {
        self.0.iter().map(|(name, raw)| (&*name.0, *raw))
    }

    /// Adds the names of the other fields to `ignored`, unless they are null.
    fn note_unused(&self, used: &[Option<&str>], ignored: &mut BTreeSet<String>) {
        for (name, raw) in self.all() {
            let is_used = used.iter().flatten().any(|it| it.eq_ignore_ascii_case(name));
            if !is_used && present(Some(raw)).is_some() && ignored.len() < IGNORED_NAMES_MAX {
                ignored.insert(name.chars().take(60).collect());
            }
        }
    }

    /// The field of this name, or else the one that differs from it only in case.
    pub(crate) fn get(&self, name: &str) -> Result<Option<&'a RawValue>, String> {
        let is_exact = self.0.iter().any(|(found, _)| found.0 == name);
        let is_it =
            |found: &str| if is_exact { found == name } else { found.eq_ignore_ascii_case(name) };
        let mut found = self.0.iter().filter(|(found, _)| is_it(&found.0)).map(|(_, raw)| *raw);
        match (found.next(), found.next()) {
            (raw, None) => Ok(raw),
            (_, Some(_)) => Err(format!("the field {name} appears twice")),
        }
    }
}

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        source.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

impl Values {
    /// Formats a record as a line without a newline. Fails if JSON is required and the value is
    /// not JSON.
    pub(crate) fn line(self, record: &Record) -> Result<String, String> {
        let (key, value) = (std::str::from_utf8(&record.key), std::str::from_utf8(&record.value));
        let (Ok(key), Ok(value)) = (key, value) else {
            return Ok(format!(
                "{{\"key\":\"{}\",\"value\":\"{}\",\"encoding\":\"base64\"}}",
                text::base64(&record.key),
                text::base64(&record.value)
            ));
        };
        let value = match self {
            Self::Text => text::json_string(value),
            Self::Json => {
                let raw: Result<&RawValue, _> = serde_json::from_str(value);
                let raw = raw.map_err(|error| {
                    let key = text::printable_cut(record.key.as_slice(), 60);
                    format!("the value of {key} is not JSON ({error})")
                })?;
                text::compact(raw.get())
            }
        };
        Ok(format!("{{\"key\":{},\"value\":{value}}}", text::json_string(key)))
    }
}

fn present(raw: Option<&RawValue>) -> Option<&RawValue> {
    raw.filter(|raw| raw.get() != "null")
}

fn field(raw: &RawValue, base64: bool) -> Result<Vec<u8>, String> {
    let bytes = text::bytes_of(raw)?.unwrap_or_default();
    if !base64 {
        return Ok(bytes);
    }
    text::from_base64(&String::from_utf8_lossy(&bytes))
}

/// Reads the next non-blank line, or the reason why it is invalid; `None` at end of input. `number`
/// counts lines from 1, including blank ones. `newline` is the byte that ends a line.
pub(crate) fn next_line(
    source: &mut impl BufRead,
    newline: u8,
    number: &mut u64,
) -> Result<Option<Result<String, String>>, String> {
    let bound = u64::try_from(LINE_BYTES_MAX).expect("the bound fits 64 bits");
    loop {
        let mut line = Vec::new();
        *number += 1;
        let failed = |error| format!("cannot read line {number}: {error}");
        source.by_ref().take(bound).read_until(newline, &mut line).map_err(failed)?;
        if line.is_empty() {
            return Ok(None);
        }
        if line.len() == LINE_BYTES_MAX && line.last() != Some(&newline) {
            drop(line);
            source.skip_until(newline).map_err(failed)?;
            return Ok(Some(Err(format!("the line is longer than {LINE_BYTES_MAX} bytes"))));
        }
        if !line.trim_ascii().is_empty() {
            let text = String::from_utf8(line).map_err(|error| {
                format!("the line is not UTF-8 ({error}); name its encoding with --encoding")
            });
            return Ok(Some(text));
        }
    }
}

/// The problem of a record that lacks the field with its key.
pub(crate) fn missing_key(field: impl fmt::Display) -> String {
    format!("missing {field}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str, values: Values) -> Result<Record, String> {
        Line::parse(line, Schema::of(values)).map(|line| line.record)
    }

    fn record(key: &[u8], value: &[u8]) -> Record {
        Record { key: key.to_vec(), value: value.to_vec() }
    }

    #[test]
    fn a_line_of_json_values_round_trips_exactly() {
        for line in [
            r#"{"key":"bash","value":{"Package":"bash","Installed-Size":7164,"f":1.50e+07}}"#,
            r#"{"key":"s","value":"a string, with \"quotes\" and \n"}"#,
            r#"{"key":"n","value":12345678901234567890123.10}"#,
            r#"{"key":"null","value":null}"#,
            r#"{"key":"","value":[true,[],{}," two  blanks "]}"#,
            "{\"key\":\"\u{e9}\",\"value\":\"\u{1f980}\"}",
        ] {
            let record = parse(line, Values::Json).unwrap();
            assert_eq!(Values::Json.line(&record).unwrap(), line);
        }
    }

    #[test]
    fn any_bytes_round_trip_through_text() {
        for (key, value) in [
            (&b"k"[..], &b"text"[..]),
            (b"", b""),
            (b"\0", b"{\"not\": \"touched\" }"),
            (b"k", b"null"),
            (b"\xff\x00", b"text"),
            (b"k", b"\xc3\x28"),
        ] {
            let before = record(key, value);
            let line = Values::Text.line(&before).unwrap();
            assert!(!line.contains('\n'));
            assert_eq!(parse(&line, Values::Text).unwrap(), before, "{line}");
        }
    }

    #[test]
    fn text_takes_other_types_as_their_compact_text() {
        let parsed = parse(r#" { "value" : { "a" : 1.0 } , "key" : 5 } "#, Values::Text);
        assert_eq!(parsed, Ok(record(b"5", b"{\"a\":1.0}")));
    }

    #[test]
    fn a_value_that_is_not_json_cannot_be_exported_as_json() {
        let why = Values::Json.line(&record(b"k", b"plain words")).unwrap_err();
        assert!(why.starts_with("the value of k is not JSON"), "{why}");
        let binary = Values::Json.line(&record(b"k", b"\xff")).unwrap();
        assert_eq!(binary, r#"{"key":"aw==","value":"/w==","encoding":"base64"}"#);
        assert_eq!(parse(&binary, Values::Json), Ok(record(b"k", b"\xff")));
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_cause() {
        let check = |line: &str, expected: &str| {
            let why = parse(line, Values::Text).unwrap_err();
            assert!(why.starts_with(expected), "{line}: {why}");
        };
        check("[\"k\",\"v\"]", "not a JSON object");
        check("{\"key\":1", "not a JSON object");
        check("{\"value\":1}", "missing key");
        check("{\"key\":null,\"value\":1}", "missing key");
        check("{\"key\":\"k\"}", "missing value");
        check("{\"key\":\"k\",\"value\":null}", "missing value");
        check("{\"key\":\"k\",\"value\":\"v\",\"encoding\":\"hex\"}", "unknown encoding \"hex\"");
        check("{\"key\":\"k\",\"value\":\"?\",\"encoding\":\"base64\"}", "not base64");
        let long = format!("{{\"key\":\"{}\",\"value\":1}}", "k".repeat(limits::KEY_BYTES_MAX + 1));
        check(&long, "the key is 4097 bytes long");
    }

    #[test]
    fn a_line_may_have_a_ttl() {
        let ttl = |text: &str| {
            let line = format!("{{\"key\":\"k\",\"value\":\"v\",\"ttl\":{text}}}");
            Line::parse(&line, Schema::of(Values::Text)).map(|line| line.ttl)
        };
        assert_eq!(ttl("1.5"), Ok(Some(Duration::from_millis(1_500))));
        assert_eq!(ttl("\"5\""), Ok(Some(Duration::from_secs(5))));
        assert_eq!(["null", "-1", "\"-1\""].map(ttl), [Ok(None), Ok(None), Ok(None)]);
        for text in ["0", "-2", "\"soon\"", "1e3"] {
            assert!(ttl(text).is_err_and(|why| why.starts_with("ttl must be")), "{text}");
        }
    }

    #[test]
    fn line_numbers_count_blank_lines_and_a_bad_line_does_not_stop_the_rest() {
        let mut source = &b"a\n\n  \r\n\xff\nlast"[..];
        let mut number = 0;
        let mut next = || next_line(&mut source, b'\n', &mut number).unwrap();
        assert_eq!(next(), Some(Ok(String::from("a\n"))));
        assert!(next().unwrap().unwrap_err().starts_with("the line is not UTF-8"));
        assert_eq!(next(), Some(Ok(String::from("last"))));
        assert_eq!(next(), None);
        assert_eq!(number, 6);
    }
}
