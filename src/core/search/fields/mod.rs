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

    /// Whether the field has anything but nested fields.
    pub(crate) fn has_scalars(self) -> bool {
        self.0 >> 1 != 0
    }
}
