//! Parses a whole collection from the JSON text in which other protocols show it.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::api::Fault;
use crate::api::collection::sorted_set::{self, Member};
use crate::api::collection::{Kind, Score, encode_members, list, stream};

/// The inline form of a collection that is given as GET shows it.
pub(crate) fn parse(kind: Kind, text: &[u8], bytes_max: usize) -> Result<Bytes, Fault> {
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
        Kind::Hash => "object of strings",
        Kind::SortedSet => "object of scores, each written as a string",
        Kind::String | Kind::Set | Kind::List | Kind::Stream => "array of strings",
    }
}

/// The payload for a shown form. Strings are read as bytes, so they need not be UTF-8.
fn parse_elements(kind: Kind, text: &[u8]) -> Option<Bytes> {
    let array = || serde_json::from_slice::<Vec<Bytes>>(text).ok();
    let object = || serde_json::from_slice::<BTreeMap<Bytes, Bytes>>(text).ok();
    match kind {
        Kind::Hash => Some(encode_members(kind, &object()?)),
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
        Kind::String | Kind::Stream => None,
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
