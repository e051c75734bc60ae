//! `SET` with a `type`, which stores a whole collection in the form in which `GET` shows it.

use super::{Parser, not_supported};
use crate::api::collection::Kind;
use crate::api::{Command, Condition, Fault};
use crate::redis::whole;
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
        let payload = whole::parse(kind, &text, self.value_bytes_max)?;
        let payload = check::value(payload, self.value_bytes_max)?;
        let expiry = self.fields.expiry_of_set()?;
        Ok(Command::SetCollection { key, kind, payload, expiry, condition })
    }
}

/// The type that a request names, unless that is a string.
pub(super) fn kind(fields: &Fields<'_>) -> Option<Kind> {
    [Field::Type, Field::Collection].into_iter().find_map(|field| {
        let name = fields.text(field).unwrap_or_default()?;
        Kind::from_name(&name).filter(|&kind| kind != Kind::String)
    })
}

/// Refuses a collection in a batch, which would otherwise be stored as a string.
pub(super) fn refuse_on_item(item: &Fields<'_>) -> Result<(), Fault> {
    let refusal = || not_supported("a collection in BULK_SET", "send a SET for each");
    kind(item).map_or(Ok(()), |_| Err(refusal()))
}
