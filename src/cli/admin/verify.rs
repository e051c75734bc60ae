//! `verify`: checks that replicas have converged, and reports which ones lag and by how much.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use clap::Args;
use peerage_client::{Answer, Call};
use peerage_core::hash::SLOTS;
use peerage_core::ordering::OrderBy;
use serde_json::json;

use super::{ledgers, verify_trees};
use crate::cli::client::{Client, ClientFlags};
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::{self, counted};
use crate::cli::output::{Cell, Format, Printer};
use crate::tools::pages;

/// Partitions per request.
const PAGE: u64 = 256;
/// Default request timeout, in milliseconds.
const TIMEOUT_MS: u32 = 30_000;
/// The state of a replica whose contents differ although its clock does not.
const DIVERGED: &str = "diverged";
/// Columns of the table of divergent partitions.
const COLUMNS: &[&str] = &["partition", "equal_ms", "replica", "state", "lacks"];

/// Most partitions in the table. While a node is away, hundreds differ in the same way.
const TABLE_PARTITIONS_MAX: usize = 6;

/// Arguments of `verify`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage verify
  peerage verify --clocks         only check that no replica lacks a write: reads no keys
  peerage verify --keys           count the keys that each replica lacks; for an idle cluster
  peerage verify -o json | jq .equal

Compares the clocks of the replicas of every partition. Writes in flight get two seconds to arrive,
and later writes are ignored. Where the clocks are equal, it reads every key on every replica and
compares the values. Lists the partitions that differ, when they were last equal, and what each
replica is missing: events (writes), or keys with --keys or if it has diverged. If all are equal, it
reads the pages of every collection, and lists the damaged ones. It also warns of transactions
across partitions that a forced removal may have left half applied.
Exit codes: 0 all is well, 1 some replicas differ or did not answer, or a collection is damaged.")]
pub(crate) struct Verify {
    /// Compare the stored keys instead of the partition clocks
    #[arg(long)]
    keys: bool,
    /// Compare only the partition clocks, and read no keys
    #[arg(long, conflicts_with = "keys")]
    clocks: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Results accumulated over all pages.
#[derive(Debug, Default)]
struct Findings {
    partitions: u64,
    /// The partitions whose replicas diverge.
    different: Vec<Different>,
    /// The bucket and key of each damaged collection.
    damaged: Vec<(String, Vec<u8>)>,
    half_applied: Vec<ledgers::Transaction>,
    /// The partitions in which a forced removal may have torn transactions without a trace.
    torn_partitions: Option<String>,
}

#[derive(Debug)]
struct Different {
    partition: u64,
    equal_ms: u64,
    /// Node name, state, and number of missing events or keys.
    replicas: Vec<(String, String, u64)>,
}

impl Different {
    /// Adds up the comparisons of contents in several parts of one partition.
    fn of_contents(parts: Vec<Self>) -> Option<Self> {
        let mut sum = parts.into_iter().reduce(|mut sum, part| {
            for (all, (_, state, keys)) in sum.replicas.iter_mut().zip(part.replicas) {
                all.2 += keys;
                if all.1 == "equal" {
                    all.1 = state;
                }
            }
            sum
        })?;
        for (_, state, _) in sum.replicas.iter_mut().filter(|(.., keys)| *keys > 0) {
            DIVERGED.clone_into(state);
        }
        // Equal clocks say nothing about when the contents were last equal.
        Some(Self { equal_ms: 0, ..sum })
    }
}

impl Verify {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let mut client = self.client.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
        let status = client.call(&Call::read("STATUS"))?;
        let length = status.number("partitions");
        let progress = Progress::of("verify", "partitions", length);
        let (mut findings, mut cursor) = (Findings::default(), 0);
        loop {
            let call = Call::read("VERIFY").text("cursor", &cursor.to_string());
            let call = call.number("limit", PAGE).json("keys", &self.keys.to_string());
            let answer = client.call(&call)?;
            let found = findings.add(&answer);
            cursor = answer.number("cursor").unwrap_or_default();
            progress.reach(found, findings.partitions);
            if cursor == 0 {
                break;
            }
        }
        progress.finish();
        if !self.keys && !self.clocks {
            findings.compare_contents(&mut client)?;
            findings.half_applied = ledgers::lost(&mut client)?;
            findings.torn_partitions = status.text("torn_partitions");
            if findings.verdict().is_ok() {
                findings.damaged = verify_trees::damaged(&mut client)?;
            }
        }
        let unit = if self.keys { "keys" } else { "events" };
        findings.show(self.client.format(), unit, &mut io::stdout().lock())?;
        findings.verdict()
    }
}

impl Findings {
    /// Compares the contents of the partitions whose clocks are equal.
    fn compare_contents(&mut self, client: &mut Client) -> Result<(), Failure> {
        let known: BTreeSet<u64> = self.different.iter().map(|it| it.partition).collect();
        let survey = Call::read("VERIFY").number("limit", 1).json("occupied", "true");
        let occupied = pages::occupied(&client.call(&survey)?);
        let has_records = |partition| occupied.as_ref().is_none_or(|it| it.contains(&partition));
        let slots = u64::from(SLOTS) / self.partitions.max(1);
        let progress = Progress::of("verify contents", "partitions", Some(self.partitions));
        for partition in (0..self.partitions).filter(|it| !known.contains(it) && has_records(*it)) {
            let (mut cursor, mut parts) = (partition * slots, Self::default());
            loop {
                let call = Call::read("VERIFY").text("cursor", &cursor.to_string());
                let answer = client.call(&call.json("contents", "true"))?;
                parts.add(&answer);
                let before = std::mem::replace(&mut cursor, answer.number("cursor").unwrap_or(0));
                if cursor <= before || cursor / slots != partition {
                    break;
                }
            }
            self.different.extend(Different::of_contents(parts.different));
            progress.reach(1, partition + 1);
        }
        progress.finish();
        self.different.order_by_key(|it| it.partition);
        Ok(())
    }

    /// For each node that has diverged, the number of keys.
    fn diverged(&self) -> BTreeMap<&str, u64> {
        let mut nodes = BTreeMap::new();
        let replicas = self.different.iter().flat_map(|different| &different.replicas);
        for (name, _, keys) in replicas.filter(|(_, state, _)| state == DIVERGED) {
            *nodes.entry(name.as_str()).or_default() += keys;
        }
        nodes
    }

    /// Adds one page of results and returns its number of partitions.
    fn add(&mut self, answer: &Answer) -> u64 {
        let partitions = answer.objects("partitions").unwrap_or_default();
        for partition in &partitions {
            if partition.claim("equal") {
                continue;
            }
            let replicas = partition.objects("replicas").unwrap_or_default();
            let replica = |it: &Answer| {
                let words = |name: &str| it.text(name).unwrap_or_default();
                (words("name"), words("state"), it.number("lacks").unwrap_or_default())
            };
            self.different.push(Different {
                partition: partition.number("partition").unwrap_or_default(),
                equal_ms: partition.number("equal_ms").unwrap_or_default(),
                replicas: replicas.iter().map(replica).collect(),
            });
        }
        let found = partitions.len() as u64;
        self.partitions += found;
        found
    }

    /// For each lagging or unresponsive node: affected partitions, and missing events or keys.
    fn nodes(&self) -> BTreeMap<&str, (u64, u64)> {
        let mut nodes = BTreeMap::new();
        let replicas = self.different.iter().flat_map(|different| &different.replicas);
        for (name, _, lacks) in
            replicas.filter(|(_, state, _)| state != "equal" && state != DIVERGED)
        {
            let node: &mut (u64, u64) = nodes.entry(name.as_str()).or_default();
            node.0 += 1;
            node.1 += lacks;
        }
        nodes
    }

    fn show(&self, format: Format, unit: &str, out: &mut impl Write) -> Result<(), Failure> {
        if format == Format::Json {
            return writeln!(out, "{}", self.to_json(unit)).map_err(Failure::output);
        }
        for (bucket, key) in &self.damaged {
            eprintln!(
                "verify: in the bucket {bucket}, the collection {} is damaged",
                text::printable_cut(key, usize::MAX)
            );
        }
        for transaction in &self.half_applied {
            eprintln!("verify: warning: {transaction} may be half applied");
        }
        if let Some(partitions) = &self.torn_partitions {
            eprintln!(
                "verify: warning: any transaction across partitions from before a forced removal \
                 may be half applied, if it wrote to one of the partitions {partitions}"
            );
        }
        if format == Format::Table {
            let equal = self.partitions - self.different.len() as u64;
            writeln!(out, "{equal} of {} partitions are equal on all replicas", self.partitions)
                .map_err(Failure::output)?;
            for (name, (partitions, lacks)) in self.nodes() {
                writeln!(
                    out,
                    "{name} is behind or did not answer in {}; missing {unit}: {lacks}",
                    counted(partitions, "partition")
                )
                .map_err(Failure::output)?;
            }
            for (name, keys) in self.diverged() {
                let keys = counted(keys, "key");
                writeln!(
                    out,
                    "{name} has diverged: it has seen the same writes, but differs in {keys}"
                )
                .map_err(Failure::output)?;
            }
            if self.different.is_empty() {
                return Ok(());
            }
            writeln!(out).map_err(Failure::output)?;
        }
        let mut printer = Printer::new(format, COLUMNS, &mut *out);
        let shown = if format == Format::Table { TABLE_PARTITIONS_MAX } else { usize::MAX };
        for different in self.different.iter().take(shown) {
            for (name, state, lacks) in &different.replicas {
                let equal = different.equal_ms;
                let row = [
                    Cell::Number(different.partition),
                    if equal == 0 { Cell::Nothing } else { Cell::Time(equal) },
                    Cell::Text(name.clone()),
                    Cell::Text(state.replace('_', " ")),
                    Cell::Number(*lacks),
                ];
                printer.row(&row).map_err(Failure::output)?;
            }
        }
        printer.end().map_err(Failure::output)?;
        if let rest @ 1.. = self.different.len().saturating_sub(shown) {
            writeln!(out, "and {}; -o csv lists all", counted(rest, "more partition"))
                .map_err(Failure::output)?;
        }
        Ok(())
    }

    fn to_json(&self, unit: &str) -> serde_json::Value {
        let nodes = self.nodes().into_iter().map(|(name, (partitions, lacks))| {
            json!({ "name": name, "partitions": partitions, "lacks": lacks })
        });
        let different = self.different.iter().map(|different| {
            let replicas = different.replicas.iter().map(
                |(name, state, lacks)| json!({ "name": name, "state": state, "lacks": lacks }),
            );
            json!({
                "partition": different.partition,
                "equal_ms": different.equal_ms,
                "replicas": replicas.collect::<Vec<_>>(),
            })
        });
        let damaged = self.damaged.iter().map(|(bucket, key)| match str::from_utf8(key) {
            Ok(key) => json!({ "bucket": bucket, "key": key }),
            Err(_) => json!({ "bucket": bucket, "key": text::base64(key), "encoding": "base64" }),
        });
        json!({
            "damaged": damaged.collect::<Vec<_>>(),
            "half_applied": self.half_applied,
            "torn_partitions": self.torn_partitions,
            "equal": self.different.is_empty(),
            "partitions": self.partitions,
            "unit": unit,
            "nodes": nodes.collect::<Vec<_>>(),
            "diverged": self.diverged(),
            "different": different.collect::<Vec<_>>(),
        })
    }

    fn verdict(&self) -> Result<(), Failure> {
        if self.partitions == 0 {
            let text = "there is no ring yet because the node has not joined a cluster; `peerage \
                        status` shows why";
            return Err(Failure::Failed(String::from(text)));
        }
        if !self.damaged.is_empty() {
            let found = counted(self.damaged.len() as u64, "damaged collection");
            return Err(Failure::Damaged(format!(
                "found {found}; `peerage salvage` copies what is left"
            )));
        }
        if self.different.is_empty() {
            return Ok(());
        }
        let advice = if self.diverged().is_empty() {
            "anti-entropy repairs them once the nodes can reach each other, and `peerage status` \
             shows unreachable nodes"
        } else {
            "a replica with corrupt records also looks diverged until it has repaired them, so run \
             this again, and check its disk if peerage_storage_corrupt_records_total has grown. If \
             it stays so, empty that node's data directory and start it with --replace. If \
             `peerage status` reports a late rollback, wait instead: that replica may be the right \
             one, and a repair follows"
        };
        let mut replicas = self.different.iter().flat_map(|different| &different.replicas);
        let is_unanswered = replicas.any(|(_, state, _)| state == "no_answer");
        let finding = if is_unanswered { "differ or did not answer" } else { "differ" };
        Err(Failure::Failed(format!(
            "replicas {finding} in {} of {} partitions; {advice}",
            self.different.len(),
            self.partitions
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings() -> Findings {
        let json = r#"{"ok":true,"partitions":[
            {"partition":0,"equal":true,"equal_ms":9,"replicas":[]},
            {"partition":1,"equal":false,"equal_ms":7,"replicas":[
              {"name":"n1","state":"equal","lacks":0},{"name":"n2","state":"behind","lacks":5},
              {"name":"n3","state":"no_answer","lacks":0}]}],"cursor":"0"}"#;
        let mut findings = Findings::default();
        assert_eq!(findings.add(&serde_json::from_str(json).unwrap()), 2);
        findings
    }

    #[test]
    fn the_summary_precedes_the_differences_per_replica() {
        let mut out = Vec::new();
        findings().show(Format::Table, "events", &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "1 of 2 partitions are equal on all replicas\n\
             n2 is behind or did not answer in 1 partition; missing events: 5\n\
             n3 is behind or did not answer in 1 partition; missing events: 0\n\n\
             PARTITION  EQUAL                     REPLICA  STATE      LACKS\n\
             1          1970-01-01 00:00:00.007Z  n1       equal      0\n\
             1          1970-01-01 00:00:00.007Z  n2       behind     5\n\
             1          1970-01-01 00:00:00.007Z  n3       no answer  0\n"
        );
        let json = findings().to_json("events");
        assert_eq!((&json["equal"], &json["nodes"][0]["lacks"]), (&json!(false), &json!(5)));
    }

    #[test]
    fn the_exit_code_tells_whether_all_is_equal() {
        assert_eq!(findings().verdict().unwrap_err().code(), 1);
        assert_eq!(Findings::default().verdict().unwrap_err().code(), 1);
        assert!(Findings { partitions: 3, ..Findings::default() }.verdict().is_ok());
    }
}
