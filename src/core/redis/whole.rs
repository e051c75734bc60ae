//! Parses a whole collection or document from the JSON text in which other protocols show it.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::de::{self, Deserialize, Deserializer, SeqAccess, Visitor};

use super::json;
use crate::api::Fault;
use crate::api::collection::hash::{self, FIELD_EXPIRY_MS_MAX, Fields};
use crate::api::collection::sorted_set::{self, Member};
use crate::api::collection::{Kind, Score, encode_members, list, stream};

/// The inline form of a collection that is given as GET shows it.
pub(crate) fn parse(kind: Kind, text: &[u8], bytes_max: usize) -> Result<Bytes, Fault> {
    if kind == Kind::Json {
        return json::canonical(text)
            .map_err(|why| bad(format!("the value is no document: {why}")));
    }
    if has_lone_surrogate(text) {
        return Err(bad(format!(
            "the {} has the escape of a lone surrogate, such as \\udc80, which stands for no \
             bytes; put the bytes themselves into its JSON text",
            kind.name()
        )));
    }
    if kind == Kind::Stream {
        return parse_stream(text, bytes_max);
    }
    parse_elements(kind, text).filter(|it| !it.is_empty()).ok_or_else(|| {
        bad(format!("a {} must be a JSON {}, and not empty", kind.name(), form(kind)))
    })
}

/// Whether JSON text escapes half of a surrogate pair. The parser would store three bytes for it,
/// where its writer, such as Python with `surrogateescape`, means one.
fn has_lone_surrogate(text: &[u8]) -> bool {
    let unit_at = |index: usize| {
        let digits = text.get(index..index + 6)?.strip_prefix(br"\u")?;
        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    };
    let mut index = 0;
    while let Some(&byte) = text.get(index) {
        index += match (byte == b'\\').then(|| unit_at(index)) {
            None => 1,
            Some(Some(0xd800..0xdc00)) if matches!(unit_at(index + 6), Some(0xdc00..0xe000)) => 12,
            Some(Some(0xd800..0xe000)) => return true,
            Some(_) => 2,
        };
    }
    false
}

fn bad(text: String) -> Fault {
    Fault::BadRequest { text }
}

fn form(kind: Kind) -> &'static str {
    match kind {
        Kind::Hash => "object of strings, or of pairs of a string and its expiry time",
        Kind::SortedSet => "object of scores, each written as a string",
        Kind::String | Kind::Set | Kind::List | Kind::Stream | Kind::Json => "array of strings",
    }
}

/// The payload for a shown form. Strings are read as bytes, so they need not be UTF-8.
fn parse_elements(kind: Kind, text: &[u8]) -> Option<Bytes> {
    let array = || serde_json::from_slice::<Vec<Bytes>>(text).ok();
    let object = || serde_json::from_slice::<BTreeMap<Bytes, Bytes>>(text).ok();
    match kind {
        Kind::Hash => Some(hash::encode(&parse_fields(text).ok()?, 0)),
        Kind::Set => {
            let members = array()?.into_iter().map(|name| (name, Bytes::new()));
            Some(encode_members(kind, &members.collect()))
        }
        Kind::List => Some(list::encode(array()?)),
        Kind::SortedSet => {
            let member =
                |(name, text): (_, Bytes)| Some(Member { name, score: Score::parse(&text)? });
            let members: Option<Vec<_>> = object()?.into_iter().map(member).collect();
            Some(sorted_set::encode(&members?))
        }
        Kind::String | Kind::Stream | Kind::Json => None,
    }
}

/// The fields in the JSON text of a hash, each with its value and its expiry time, or 0 for none.
pub fn parse_fields(text: &[u8]) -> serde_json::Result<Fields> {
    let fields = serde_json::from_slice::<BTreeMap<Bytes, Field>>(text)?;
    Ok(fields
        .into_iter()
        .map(|(name, Field(value, expiry_ms))| (name, (value, expiry_ms)))
        .collect())
}

/// Whether some field in the JSON text of a hash has a TTL.
pub fn has_field_ttls(text: &[u8]) -> bool {
    text.contains(&b'[')
        && parse_fields(text).is_ok_and(|fields| fields.values().any(|(_, at_ms)| *at_ms != 0))
}

/// The value of a field and its expiry time.
struct Field(Bytes, u64);

struct FieldVisitor;

impl<'de> Deserialize<'de> for Field {
    /// Only bytes can be either a string that is not UTF-8, or an array.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(FieldVisitor)
    }
}

impl<'de> Visitor<'de> for FieldVisitor {
    type Value = Field;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a string, or a string and its expiry time in Unix milliseconds")
    }

    fn visit_bytes<E: de::Error>(self, value: &[u8]) -> Result<Field, E> {
        Ok(Field(Bytes::copy_from_slice(value), 0))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut pair: A) -> Result<Field, A::Error> {
        match (pair.next_element()?, pair.next_element()?) {
            (Some(value), Some(expiry_ms @ 1..=FIELD_EXPIRY_MS_MAX)) => Ok(Field(value, expiry_ms)),
            _ => Err(de::Error::invalid_value(de::Unexpected::Seq, &self)),
        }
    }
}

fn parse_stream(text: &[u8], bytes_max: usize) -> Result<Bytes, Fault> {
    let invalid =
        |reason: &str| bad(format!("the value is not a stream as GET shows it: {reason}"));
    let document: stream::Document =
        serde_json::from_slice(text).map_err(|error| invalid(&error.to_string()))?;
    Ok(document.into_trees(bytes_max).map_err(invalid)?.encode())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::collection::shown;
    use crate::causality::{Dot, Entry};
    use crate::time::Hlc;

    /// Every byte, alone and in a row, and text that looks like an escape.
    fn awkward_strings() -> Vec<Bytes> {
        let others = [(0..=255).collect(), Bytes::new(), r"\ud800".into(), "\u{1f600}".into()];
        (0..=255).map(|byte| vec![byte].into()).chain(others).collect()
    }

    fn assert_restored(kind: Kind, payload: Bytes) {
        let entry = Entry { tag: kind.tag(), ..Entry::register(Dot::default(), Hlc(0), payload) };
        assert_eq!(parse_elements(kind, &shown(&entry)), Some(entry.payload));
    }

    #[test]
    fn a_list_is_restored_from_its_shown_form() {
        assert_restored(Kind::List, list::encode([awkward_strings(), awkward_strings()].concat()));
    }

    #[test]
    fn a_hash_is_restored_from_its_shown_form_with_its_ttls() {
        let values =
            awkward_strings().into_iter().zip([0, 1, FIELD_EXPIRY_MS_MAX].into_iter().cycle());
        assert_restored(
            Kind::Hash,
            hash::encode(&awkward_strings().into_iter().zip(values).collect(), 0),
        );
        for value in [r#"["v"]"#, r#"["v",0]"#, r#"["v",70368744177664]"#, r#"["v",1,2]"#, "[1,1]"]
        {
            assert_eq!(parse_elements(Kind::Hash, format!(r#"{{"a":{value}}}"#).as_bytes()), None);
        }
        assert!(has_field_ttls(br#"{"a":["v",1]}"#) && !has_field_ttls(br#"{":[":"v"}"#));
    }

    #[test]
    fn the_escape_of_a_lone_surrogate_is_refused() {
        let is_accepted = |text: &str| parse(Kind::List, text.as_bytes(), 100).is_ok();
        assert!([r#"["\ud83d\uDE00"]"#, r#"["\\udc80"]"#].into_iter().all(is_accepted));
        let lone = [r#"["\udc80"]"#, r#"["\\\udcff"]"#, r#"["\ud83d"]"#, r#"["\ud83d\u0041"]"#];
        assert!(!lone.into_iter().any(is_accepted));
    }

    #[test]
    fn a_sorted_set_is_restored_from_its_shown_form() {
        let numbers = [f64::INFINITY, f64::MAX, 5e-324, 0.1 + 0.2, 1e21, 7.0, 0.0];
        let scores = numbers.into_iter().flat_map(|it| [it, -it]).filter_map(Score::new).cycle();
        let members = awkward_strings().into_iter().zip(scores);
        let members: Vec<_> = members.map(|(name, score)| Member { name, score }).collect();
        assert_restored(Kind::SortedSet, sorted_set::encode(&members));
        for text in [r#"{"a":"nan"}"#, r#"{"a":""}"#, r#"{"a":1}"#, r#"["a"]"#] {
            assert_eq!(parse_elements(Kind::SortedSet, text.as_bytes()), None, "{text}");
        }
    }
}
