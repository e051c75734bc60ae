//! Finds the largest keys by a scan that returns sizes instead of values. It keeps only as many
//! keys as it shows.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use peerage_client::{Answer, Call};
use peerage_core::api::Consistency;
use tokio::time::Instant;

use super::Ranking;
use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::output::Cell;
use crate::cli::output::text::counted;
use crate::tools::pages::databases;

#[derive(Debug)]
pub(super) struct Scan {
    /// The buckets that have keys left, with their cursors. They take turns, so that a scan which
    /// ends early has seen a part of each.
    left: VecDeque<(String, u64)>,
    largest: BTreeSet<Found>,
    limit: usize,
    /// The keys that it has seen.
    pub(super) keys: u64,
}

/// The largest comes first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Found {
    bytes: Reverse<u64>,
    bucket: String,
    key: Vec<u8>,
    kind: String,
    length: Option<u64>,
}

/// The names of all buckets and databases, or only the `wanted` one.
pub(super) fn buckets(client: &mut Client, wanted: Option<&str>) -> Result<Vec<String>, Failure> {
    let named = client.call(&Call::read("BUCKETS"))?.objects("buckets").unwrap_or_default();
    let all: BTreeSet<_> =
        named.iter().filter_map(|it| it.text("name")).chain(databases()).collect();
    match wanted {
        None => Ok(all.into_iter().collect()),
        Some(name) if all.contains(name) => Ok(vec![name.to_owned()]),
        Some(name) => Err(Failure::Failed(format!(
            "there is no bucket {name:?}; `peerage bucket list` shows the buckets"
        ))),
    }
}

impl Scan {
    pub(super) fn new(buckets: Vec<String>, limit: usize) -> Self {
        let left = buckets.into_iter().map(|bucket| (bucket, 0)).collect();
        Self { left, largest: BTreeSet::new(), limit, keys: 0 }
    }

    /// Scans to the end, or until `time` has passed.
    pub(super) fn run(
        &mut self,
        client: &mut Client,
        time: Option<Duration>,
    ) -> Result<(), Failure> {
        let started = Instant::now();
        while time.is_none_or(|time| started.elapsed() < time)
            && let Some((bucket, cursor)) = self.left.front().cloned()
        {
            let call = |name| Call::read(name).text("bucket", &bucket).level(Consistency::One);
            // The scan of an empty bucket would still read the keys of all others.
            if cursor != 0 || client.call(&call("COUNT"))?.number("count") != Some(0) {
                let page = client.call(&call("KEY_SIZES").text("cursor", &cursor.to_string()))?;
                self.add(&bucket, &page)?;
                self.left
                    .extend(page.number("cursor").filter(|&it| it != 0).map(|it| (bucket, it)));
            }
            self.left.pop_front();
        }
        Ok(())
    }

    fn add(&mut self, bucket: &str, page: &Answer) -> Result<(), Failure> {
        for row in page.objects("keys").unwrap_or_default() {
            self.keys += 1;
            self.largest.insert(Found {
                bytes: Reverse(row.number("bytes").unwrap_or_default()),
                bucket: bucket.to_owned(),
                key: row.bytes("key").map_err(Failure::unreadable)?.unwrap_or_default(),
                kind: row.text("type").unwrap_or_default(),
                length: row.number("length"),
            });
            if self.largest.len() > self.limit {
                self.largest.pop_last();
            }
        }
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.left.is_empty()
    }

    pub(super) fn into_ranking(self) -> Ranking {
        let which = if self.is_complete() { "" } else { "the first " };
        let title = format!("Largest of {which}{}", counted(self.keys, "key"));
        let rows = self.largest.into_iter().map(|found| {
            vec![
                Cell::Number(found.bytes.0),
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
