//! `SET` with a `type`, which stores a whole collection in the form in which `GET` shows it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Parser, not_supported};
use crate::api::collection::{Collection, Kind, list, stream};
use crate::api::{Command, Condition, Fault};
use crate::wire::check;
use crate::wire::json::fields::{Field, Fields, bad};

impl Parser<'_> {
    pub(super) fn set_collection(
        &self,
        kind: Kind,
        condition: Condition,
    ) -> Result<Command, Fault> {
        let missing = || bad("Missing key or value".to_string());
        let key = self.key()?.ok_or_else(missing)?;
        let text = self.bytes_of(self.fields.raw(Field::Value).ok_or_else(missing)?)?;
        let payload = if kind == Kind::Stream {
            parse_stream(&text, self.value_bytes_max)?
        } else {
            parse(kind, &text).filter(|it| !it.is_empty()).ok_or_else(|| {
                let form = if kind == Kind::Hash { "object" } else { "array" };
                bad(format!("a {} must be a JSON {form} of strings, and not empty", kind.name()))
            })?
        };
        let payload = check::value(payload, self.value_bytes_max)?;
        Ok(Command::SetCollection { key, kind, payload, expiry: self.fields.expiry()?, condition })
    }
}

/// The `type` of a request, unless that is a string.
pub(super) fn kind(fields: &Fields<'_>) -> Option<Kind> {
    // Clients of the first release may send a field of this name for purposes of their own.
    let name = fields.text(Field::Type).unwrap_or_default();
    name.and_then(|name| Kind::from_name(&name)).filter(|&kind| kind != Kind::String)
}

/// Refuses a collection in a batch, which would otherwise be stored as a string.
pub(super) fn refuse_on_item(item: &Fields<'_>) -> Result<(), Fault> {
    let refusal = || not_supported("a collection in BULK_SET", "send a SET for each");
    kind(item).map_or(Ok(()), |_| Err(refusal()))
}

/// The payload for a shown form. Strings are read as bytes, so they need not be UTF-8.
fn parse(kind: Kind, text: &[u8]) -> Option<Bytes> {
    let array = || serde_json::from_slice::<Vec<Bytes>>(text).ok();
    let object = || serde_json::from_slice::<BTreeMap<Bytes, Bytes>>(text).ok();
    match kind {
        Kind::Hash => Some(encode(kind, object()?)),
        Kind::Set => Some(encode(kind, array()?.into_iter().map(|name| (name, Bytes::new())))),
        Kind::List => Some(list::encode(array()?)),
        Kind::String | Kind::SortedSet | Kind::Stream => None,
    }
}

fn parse_stream(text: &[u8], bytes_max: usize) -> Result<Bytes, Fault> {
    let invalid =
        |reason: &str| bad(format!("the value is not a stream as GET shows it: {reason}"));
    let document: stream::Document =
        serde_json::from_slice(text).map_err(|error| invalid(&error.to_string()))?;
    Ok(document.into_trees(bytes_max).map_err(invalid)?.encode())
}

fn encode(kind: Kind, members: impl IntoIterator<Item = (Bytes, Bytes)>) -> Bytes {
    let mut collection = Collection::new(kind);
    for (name, value) in members {
        collection.insert(name, value);
    }
    collection.encode()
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
        assert_eq!(parse(kind, &shown(&entry)), Some(entry.payload));
    }

    #[test]
    fn a_list_is_restored_from_its_shown_form() {
        assert_restored(Kind::List, list::encode([awkward_strings(), awkward_strings()].concat()));
    }
}
