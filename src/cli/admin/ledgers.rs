//! Finds the unfinished transactions that a forced removal may leave half applied. Finished ones
//! can be torn too, and are described by their partitions (`cluster/ring/losses.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use peerage_client::Call;
use peerage_core::hash::PartitionId;
use serde::{Deserialize, Serialize};

use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::output::text::printable_text;

const PIPELINE_MAX: usize = 256;

/// What the ledgers of all partitions say about one transaction.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Transaction {
    #[serde(rename = "transaction")]
    id: String,
    partitions: BTreeSet<u16>,
    keys: BTreeSet<String>,
}

/// The unfinished transactions, as far as any replica is left to tell.
pub(super) fn open(client: &mut Client) -> Result<Vec<Transaction>, Failure> {
    listed(client, "open", "one")
}

/// The transactions whose decisions were lost.
pub(super) fn lost(client: &mut Client) -> Result<Vec<Transaction>, Failure> {
    listed(client, "lost", "quorum")
}

/// One list of the ledgers that can be read at a level. The callers report the other partitions.
fn listed(client: &mut Client, list: &str, level: &str) -> Result<Vec<Transaction>, Failure> {
    let status = client.call(&Call::read("STATUS"))?;
    // A node without a layout has no partitions.
    let count = status.number("partitions").and_then(|it| it.try_into().ok()).unwrap_or(0);
    let read = |command| Call::read(command).text("level", level);
    if count == 0
        || client.call(&read("LEDGER_COUNT")).is_ok_and(|it| it.number("count") == Some(0))
    {
        return Ok(Vec::new());
    }
    let cursors = (0..count).map(|it| PartitionId(it).tokens(count).0.cursor());
    let calls: Vec<_> = cursors.map(|it| read("LEDGER").text("cursor", &it.to_string())).collect();
    let answers = calls.chunks(PIPELINE_MAX).flat_map(|calls| client.pipeline(calls));
    let mut found = BTreeMap::<String, Transaction>::new();
    for (partition, answer) in (0..count).zip(answers) {
        let Ok(answer) = answer else { continue };
        let parts: Vec<Transaction> =
            serde_json::from_str(answer.raw(list).map_or("null", |it| it.get()))
                .map_err(|error| Failure::unreadable(error.to_string()))?;
        for part in parts {
            let whole = found.entry(part.id.clone()).or_default();
            whole.id = part.id;
            whole.partitions.extend(part.partitions.into_iter().chain([partition]));
            whole.keys.extend(part.keys);
        }
    }
    Ok(found.into_values().collect())
}

impl fmt::Display for Transaction {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NAMED_MAX: usize = 10;
        let named: Vec<_> = self.partitions.iter().take(NAMED_MAX).map(u16::to_string).collect();
        write!(out, "the transaction {} (partitions {}", self.id, named.join(", "))?;
        if self.partitions.len() > NAMED_MAX {
            write!(out, " and {} more", self.partitions.len() - NAMED_MAX)?;
        }
        if !self.keys.is_empty() {
            let keys: Vec<_> = self.keys.iter().map(|key| printable_text(key)).collect();
            write!(out, "; not written: {}", keys.join(", "))?;
        }
        out.write_str(")")
    }
}
