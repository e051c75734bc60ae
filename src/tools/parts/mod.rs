//! Moves collections that are larger than one request may be, in bounded memory.
//!
//! A part is the JSON text of a collection of the same type, with some of the elements.

mod buffer;
mod download;
mod regroup;
mod split;
mod upload;

pub(crate) use buffer::{Buffer, cannot_keep};
pub(crate) use download::{Attempt, download, download_live, read_part, read_parts, show};
pub(crate) use split::ESCAPED_BYTES_MAX;
pub(crate) use upload::{Limits, STORED_GROWTH, Upload};

/// The place of a part in a backup or an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    /// From 1 to `count`.
    pub(crate) number: u64,
    pub(crate) count: u64,
}

impl Part {
    /// A whole collection.
    pub(crate) const ONLY: Self = Self { number: 1, count: 1 };

    pub(crate) fn new(number: u64, count: u64) -> Option<Self> {
        (1..=count).contains(&number).then_some(Self { number, count })
    }

    /// The form that `scan` prints. A spreadsheet would take `1/3` for a date.
    pub(crate) fn label(self) -> String {
        format!("{} of {}", self.number, self.count)
    }

    pub(crate) fn parse(label: &str) -> Result<Self, &'static str> {
        let numbers = label.split_once(" of ");
        let part = numbers
            .and_then(|(number, count)| Self::new(number.parse().ok()?, count.parse().ok()?));
        part.ok_or("a part must be given like `1 of 3`")
    }

    pub(crate) fn is_first(self) -> bool {
        self.number == 1
    }

    pub(crate) fn next(self) -> Option<Self> {
        Self::new(self.number.checked_add(1)?, self.count)
    }
}
