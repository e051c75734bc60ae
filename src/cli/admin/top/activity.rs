//! Asks every member for its samples, and adds them up by key and by client.
//!
//! A node samples the commands that it receives, so each command counts once however many replicas
//! take part in it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use peerage_client::{Answer, Call};
use peerage_core::ordering::OrderBy;

use super::{Ranking, TIMEOUT_MS};
use crate::cli::client::{Client, ClientFlags};
use crate::cli::failure::Failure;
use crate::cli::output::Cell;
use crate::cli::output::text::{counted, printable};

#[derive(Debug, Default)]
pub(super) struct Activity {
    nodes: Vec<String>,
    /// By bucket and key.
    keys: BTreeMap<(String, Vec<u8>), Counts>,
    /// By host, name and user, because one program has many connections to many nodes.
    clients: BTreeMap<[String; 3], Counts>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    requests: u64,
    writes: u64,
    connections: u64,
    /// Requests per 1,000 seconds. The samples of different nodes cover different times.
    rate: u64,
}

impl Activity {
    /// Adds a line to `problems` for each member that is left out.
    pub(super) fn of_cluster(
        client: &mut Client,
        flags: &ClientFlags,
        problems: &mut Vec<String>,
    ) -> Result<Self, Failure> {
        let (mut activity, top) = (Self::default(), Call::read("TOP"));
        activity.add(&client.call(&top)?)?;
        for member in client.call(&Call::read("STATUS"))?.objects("members").unwrap_or_default() {
            let name = member.text("name").unwrap_or_default();
            if activity.nodes.contains(&name) {
                continue;
            }
            let asked = match member.text("client_addr").filter(|_| member.claim("reachable")) {
                None => Err(Failure::Failed(String::from("it cannot be reached"))),
                Some(addr) => ClientFlags { addr: vec![addr], ..flags.clone() }
                    .client_with_timeout(TIMEOUT_MS)
                    .and_then(|mut client| activity.add(&client.call(&top)?)),
            };
            let why = asked.err().map(|failure| failure.to_string());
            let why = why.as_deref().and_then(|text| text.lines().next());
            if !activity.nodes.contains(&name) {
                let why = why.unwrap_or("another node answers at its address");
                problems.push(format!("{} is left out: {why}", printable(name.as_bytes())));
            }
        }
        Ok(activity)
    }

    fn add(&mut self, answer: &Answer) -> Result<(), Failure> {
        let node = answer.text("node").unwrap_or_default();
        if self.nodes.contains(&node) {
            return Ok(());
        }
        let span_ms = answer.number("span_ms").unwrap_or_default().max(1);
        for row in answer.objects("keys").unwrap_or_default() {
            let key = row.bytes("key").map_err(Failure::unreadable)?.unwrap_or_default();
            let [reads, writes] = ["reads", "writes"].map(|it| row.number(it).unwrap_or_default());
            let bucket = row.text("bucket").unwrap_or_default();
            let counts = self.keys.entry((bucket, key)).or_default();
            counts.add(reads + writes, span_ms);
            counts.writes += writes;
        }
        for row in answer.objects("clients").unwrap_or_default() {
            let [addr, name, user] =
                ["addr", "name", "user"].map(|it| row.text(it).unwrap_or_default());
            let host = addr.rsplit_once(':').unwrap_or_default().0.to_owned();
            let counts = self.clients.entry([host, name, user]).or_default();
            counts.add(row.number("requests").unwrap_or_default(), span_ms);
            counts.connections += 1;
        }
        self.nodes.push(node);
        Ok(())
    }

    pub(super) fn hottest(&self, buckets: &[String], limit: usize) -> Ranking {
        let keys = self.keys.iter().filter(|((bucket, _), _)| buckets.contains(bucket));
        let rows = highest(keys, limit).map(|((bucket, key), counts)| {
            vec![
                counts.per_second(),
                Cell::Number(counts.requests - counts.writes),
                Cell::Number(counts.writes),
                Cell::Text(bucket.clone()),
                Cell::Bytes(key.clone()),
            ]
        });
        let columns = &["per_second", "reads", "writes", "bucket", "key"];
        Ranking { name: "hot", title: self.title("Hottest keys"), columns, rows: rows.collect() }
    }

    pub(super) fn busiest(&self, limit: usize) -> Ranking {
        let rows = highest(self.clients.iter(), limit).map(|(client, counts)| {
            let numbers = [counts.requests, counts.connections].map(Cell::Number);
            let texts = client.iter().map(|text| Cell::Bytes(text.clone().into_bytes()));
            [counts.per_second()].into_iter().chain(numbers).chain(texts).collect()
        });
        let columns = &["per_second", "requests", "connections", "host", "name", "user"];
        let title = self.title("Busiest clients");
        Ranking { name: "clients", title, columns, rows: rows.collect() }
    }

    fn title(&self, what: &str) -> String {
        format!("{what} of the last 10 to 20 s, on {}", counted(self.nodes.len(), "node"))
    }
}

impl Counts {
    fn add(&mut self, requests: u64, span_ms: u64) {
        self.requests += requests;
        self.rate += requests.saturating_mul(1_000_000) / span_ms;
    }

    fn per_second(self) -> Cell {
        Cell::Json(format!("{}.{}", self.rate / 1_000, self.rate / 100 % 10))
    }
}

fn highest<'a, T>(
    all: impl Iterator<Item = (T, &'a Counts)>,
    limit: usize,
) -> impl Iterator<Item = (T, &'a Counts)> {
    let mut all: Vec<_> = all.collect();
    all.order_by_key(|(_, counts)| Reverse(counts.rate));
    all.into_iter().take(limit)
}
