//! The table of `ring`: each node's share, in place of hundreds of ranges.

use std::collections::BTreeMap;
use std::io::{self, Write};

use peerage_client::Answer;
use serde::Deserialize;

use crate::cli::output::text::counted;
use crate::cli::output::{Cell, Format, Printer};

/// A RING reply.
#[derive(Deserialize)]
pub(super) struct Shares {
    epoch: u64,
    partitions: u64,
    owners: BTreeMap<String, Owner>,
}

#[derive(Deserialize)]
struct Owner {
    partitions: u64,
}

impl Shares {
    /// Returns `None` if the node has no ring yet.
    pub(super) fn of(answer: &Answer) -> Option<Self> {
        let shares: Self = serde_json::from_str(&answer.to_json()).ok()?;
        (shares.partitions > 0 && !shares.owners.is_empty()).then_some(shares)
    }

    pub(super) fn show(&self, out: &mut impl Write) -> io::Result<()> {
        let replicas: u64 = self.owners.values().map(|owner| owner.partitions).sum();
        let each = counted(replicas / self.partitions, "replica");
        let partitions = counted(self.partitions, "partition");
        writeln!(out, "layout {}: {partitions}, each with {each}\n", self.epoch)?;
        let mut printer = Printer::new(Format::Table, &["node", "partitions", "share"], &mut *out);
        for (name, owner) in &self.owners {
            let percent = (100 * owner.partitions + self.partitions / 2) / self.partitions;
            let share = Cell::Text(format!("{percent} %"));
            printer.row(&[Cell::Text(name.clone()), Cell::Number(owner.partitions), share])?;
        }
        printer.end()?;
        writeln!(out, "\n`ring --ranges` lists every range, and `explain KEY` a key's replicas.")
    }
}
