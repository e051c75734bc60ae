//! Finds the records of a file that replace an earlier one with the same key.

use std::collections::BTreeSet;

use super::fingerprint;
use crate::tools::text::{counted, printable_cut};

/// Most keys that are remembered. Each takes about 15 bytes.
pub(in crate::tools::import) const KEYS_MAX: usize = 10_000_000;
/// The repeats that are named.
const SHOWN_MAX: usize = 5;

#[derive(Debug, Default)]
pub(in crate::tools::import) struct Repeats {
    seen: BTreeSet<u64>,
    count: u64,
    /// The numbers and keys of the first ones.
    shown: Vec<String>,
}

impl Repeats {
    pub(in crate::tools::import) fn note(&mut self, number: u64, bucket: &str, key: &[u8]) {
        let (print, is_full) = (fingerprint((bucket, key)), self.seen.len() == KEYS_MAX);
        let is_repeat = if is_full { self.seen.contains(&print) } else { !self.seen.insert(print) };
        self.count += u64::from(is_repeat);
        if is_repeat && self.shown.len() < SHOWN_MAX {
            self.shown.push(format!("{number} ({})", printable_cut(key, 60)));
        }
    }

    /// What the user is told. `unit` is what the numbers of records count.
    pub(in crate::tools::import) fn notes(&self, unit: &str) -> Vec<String> {
        let mut notes = Vec::new();
        if self.count > 0 {
            notes.push(format!(
                "warning: {} replaced an earlier one with the same key, first in {unit} {}; \
                 --key-column chooses another key",
                counted(self.count, "record"),
                self.shown.join(", ")
            ));
        }
        if self.seen.len() == KEYS_MAX {
            notes.push(format!("only the first {KEYS_MAX} keys were checked for repeats"));
        }
        notes
    }
}
