//! The largest keys of a scan. It keeps only as many keys as it shows.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Ranking;
use super::sizes::{KeySize, Scan};
use crate::cli::output::Cell;
use crate::cli::output::text::counted;

#[derive(Debug)]
pub(super) struct Largest {
    keys: BTreeSet<(Reverse<u64>, KeySize)>,
    limit: usize,
}

impl Largest {
    pub(super) fn new(limit: usize) -> Self {
        Self { keys: BTreeSet::new(), limit }
    }

    pub(super) fn add(&mut self, key: KeySize) {
        self.keys.insert((Reverse(key.bytes), key));
        if self.keys.len() > self.limit {
            self.keys.pop_last();
        }
    }

    pub(super) fn into_ranking(self, scan: &Scan) -> Ranking {
        let which = if scan.is_complete() { "" } else { "the first " };
        let title = format!("Largest of {which}{}", counted(scan.keys, "key"));
        let rows = self.keys.into_iter().map(|(_, found)| {
            vec![
                Cell::Number(found.bytes),
                Cell::Text(found.kind),
                found.length.map_or(Cell::Nothing, Cell::Number),
                Cell::Text(found.bucket),
                Cell::Bytes(found.key),
            ]
        });
        let columns = &["bytes", "type", "length", "bucket", "key"];
        Ranking { name: "largest", title, columns, rows: rows.collect() }
    }
}
