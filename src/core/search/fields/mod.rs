//! The fields of JSON values and hashes: how they are read, encoded and matched.

pub mod condition;
mod json;
mod record;
pub mod scalar;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use record::Part;
pub use record::Record;
use scalar::Kind;

/// The fields that a query names and that some searched value has.
pub(crate) type Schema = BTreeMap<String, Kinds>;

/// The kinds of values that a field has in a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kinds(u8);

impl Kinds {
    pub(crate) fn has(self, kind: Kind) -> bool {
        self.0 & 1 << kind as u8 != 0
    }

    pub fn insert(&mut self, kind: Kind) {
        self.0 |= 1 << kind as u8;
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.0 |= other.0;
    }

    /// A warning if a field has both text and values of this kind. `effect` is what that causes.
    pub(crate) fn mixed_warning(self, field: &str, kind: Kind, effect: &str) -> Option<String> {
        let (name, good, bad) = match kind {
            Kind::Number => ("number", "1219.99", "1,219.99"),
            Kind::Date => ("date", "2024-03-31", "31/03/2024"),
            Kind::Object | Kind::Text => return None,
        };
        (self.has(kind) && self.has(Kind::Text)).then(|| {
            format!(
                "some values of {field} are text, so they {effect} as {name}s; a {name} is \
                 written {good}, not {bad}"
            )
        })
    }

    /// Whether the field has anything but nested fields.
    pub(crate) fn has_scalars(self) -> bool {
        self.0 >> 1 != 0
    }
}
