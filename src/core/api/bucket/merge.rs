//! Merge rules, which combine siblings into one value at read time.
//!
//! Reads, exports, conditional writes, transactions and scripts see the merged value. Outside a
//! transaction, `previous`, `GETEX`, `SET ... GET`, EXPIRE and PERSIST act on the winner.

use serde::{Deserialize, Serialize};

/// How a plain read merges concurrent values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Merge {
    /// Union of JSON arrays: every element once, those of the oldest array first.
    Union,
    /// Merge of JSON objects. For a field in several of them the newest value wins, unless all the
    /// values are objects, which merge recursively.
    Json,
    /// The largest number.
    Max,
    /// The smallest number.
    Min,
}

impl Merge {
    /// Every rule, in the order of the documentation.
    pub const ALL: [Self; 4] = [Self::Union, Self::Json, Self::Max, Self::Min];

    /// The name that clients use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Union => "union",
            Self::Json => "json-merge",
            Self::Max => "max",
            Self::Min => "min",
        }
    }

    /// Parses a rule name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|merge| merge.name().eq_ignore_ascii_case(name))
    }
}
