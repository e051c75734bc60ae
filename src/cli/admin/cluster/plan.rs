//! The plan of a ring change, as an operator reads it before confirming.

use std::io::{self, Write};

use indicatif::HumanBytes;
use peerage_client::Answer;
use peerage_core::cluster::ring::SitePlan;
use serde::Deserialize;
use serde_json::Value;

use super::progress::{counted_copies, spread_over};
use crate::cli::admin::ledgers;
use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::output::text::counted;
use crate::cli::output::{Cell, Format, Printer};

/// The `plan` of a reply.
#[derive(Debug, Deserialize)]
pub(super) struct Plan {
    summary: String,
    pub(super) changes_nothing: bool,
    pub(super) moves: u64,
    /// `None` if the node that was asked owns no data to estimate from.
    bytes: Option<u64>,
    copies: u64,
    zones: u64,
    members: Vec<Member>,
    pub(super) sites: Vec<SitePlan>,
    warnings: Vec<String>,
    /// The warnings that come from the ledgers, and so are in no reply.
    #[serde(skip)]
    unfinished: Vec<String>,
    partitions_lost: u64,
    partitions_at_risk: u64,
}

#[derive(Debug, Deserialize)]
struct Member {
    name: String,
    site: String,
    zone: String,
    before: u64,
    after: u64,
    receives: u64,
}

impl Plan {
    pub(super) fn of(answer: &Answer) -> Result<Self, Failure> {
        let text = answer.raw("plan").map_or("null", |raw| raw.get());
        serde_json::from_str(text).map_err(|error| Failure::unreadable(error.to_string()))
    }

    /// Names the unfinished transactions across partitions, if the change loses data.
    pub(super) fn warn_of_transactions(&mut self, client: &mut Client) -> Result<(), Failure> {
        if self.partitions_lost + self.partitions_at_risk > 0 {
            let warning = |it| format!("{it} is unfinished, and may be left half applied");
            self.unfinished.extend(ledgers::open(client)?.into_iter().map(warning));
        }
        Ok(())
    }

    /// A reply as JSON, with the unfinished transactions among the warnings of its plan.
    pub(super) fn json_reply(&self, answer: &Answer) -> String {
        let text = answer.to_json();
        let Ok(mut reply) = serde_json::from_str::<Value>(&text) else { return text };
        if let Some(Value::Array(warnings)) = reply.pointer_mut("/plan/warnings") {
            warnings.extend(self.unfinished.iter().cloned().map(Value::String));
        }
        reply.to_string()
    }

    pub(super) fn show(&self, out: &mut impl Write) -> io::Result<()> {
        if self.changes_nothing {
            return writeln!(out, "Nothing to do: {}.", self.summary);
        }
        writeln!(out, "Plan: {}.\n", self.summary)?;
        let columns = &["site", "name", "zone", "partitions", "afterwards", "receives"];
        let first = usize::from(self.sites.is_empty());
        let columns = &columns[first..];
        let mut printer = Printer::new(Format::Table, columns, &mut *out);
        for member in &self.members {
            let row = [
                Cell::Text(member.site.clone()),
                Cell::Text(member.name.clone()),
                Cell::Text(member.zone.clone()),
                Cell::Number(member.before),
                Cell::Number(member.after),
                Cell::Number(member.receives),
            ];
            printer.row(&row[first..])?;
        }
        printer.end()?;
        let bytes = match self.bytes {
            Some(bytes) => format!("about {}", HumanBytes(bytes)),
            None => String::from("ask a node that owns data for the bytes"),
        };
        writeln!(out, "\nmoves: {} ({bytes})", counted(self.moves, "partition replica"))?;
        let (copies, zones) = (counted_copies(self.copies), spread_over(self.zones));
        writeln!(out, "afterwards: {copies} of each key{zones}")?;
        for SitePlan { name, before, after, .. } in &self.sites {
            if before == after {
                writeln!(out, "site {name}: replication factor {after}")?;
            } else {
                writeln!(out, "site {name}: replication factor {before}, afterwards {after}")?;
            }
        }
        self.warnings
            .iter()
            .chain(&self.unfinished)
            .try_for_each(|warning| writeln!(out, "warning: {warning}"))
    }
}
