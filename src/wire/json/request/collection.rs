//! `SET` with a `type`, which stores a whole hash or set in the form in which `GET` shows it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Parser, not_supported};
use crate::api::collection::{Collection, Kind};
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
        let collection = parse(kind, &text).filter(|it| !it.is_empty()).ok_or_else(|| {
            let form = if kind == Kind::Hash { "object" } else { "array" };
            bad(format!("a {} must be a JSON {form} of strings, and not empty", kind.name()))
        })?;
        let payload = check::value(collection.encode(), self.value_bytes_max)?;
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
    let refusal = || not_supported("a hash or set in BULK_SET", "send a SET for each");
    kind(item).map_or(Ok(()), |_| Err(refusal()))
}

/// Strings are read as bytes, so they need not be UTF-8.
fn parse(kind: Kind, text: &[u8]) -> Option<Collection> {
    let members: BTreeMap<Bytes, Bytes> = if kind == Kind::Hash {
        serde_json::from_slice(text).ok()?
    } else {
        let names: Vec<Bytes> = serde_json::from_slice(text).ok()?;
        names.into_iter().map(|name| (name, Bytes::new())).collect()
    };
    let mut collection = Collection::new(kind);
    for (name, value) in members {
        collection.insert(name, value);
    }
    Some(collection)
}
