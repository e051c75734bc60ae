//! A scan that returns the sizes of keys instead of their values.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use peerage_client::{Answer, Call};
use peerage_core::api::Consistency;
use tokio::time::Instant;

use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::tools::pages::databases;

#[derive(Debug)]
pub(super) struct Scan {
    /// The buckets that have keys left, with their cursors. They take turns, so that a scan which
    /// ends early has seen a part of each.
    left: VecDeque<(String, u64)>,
    /// The keys that it has seen.
    pub(super) keys: u64,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeySize {
    pub(super) bytes: u64,
    pub(super) bucket: String,
    pub(super) key: Vec<u8>,
    pub(super) kind: String,
    pub(super) length: Option<u64>,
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
    pub(super) fn new(buckets: Vec<String>) -> Self {
        Self { left: buckets.into_iter().map(|bucket| (bucket, 0)).collect(), keys: 0 }
    }

    /// Scans to the end, or until `time` has passed.
    pub(super) fn run(
        &mut self,
        client: &mut Client,
        time: Option<Duration>,
        mut visit: impl FnMut(KeySize),
    ) -> Result<(), Failure> {
        let started = Instant::now();
        while time.is_none_or(|time| started.elapsed() < time)
            && let Some((bucket, cursor)) = self.left.front().cloned()
        {
            let call = |name| Call::read(name).text("bucket", &bucket).level(Consistency::One);
            // The scan of an empty bucket would still read the keys of all others.
            if cursor != 0 || client.call(&call("COUNT"))?.number("count") != Some(0) {
                let page = client.call(&call("KEY_SIZES").text("cursor", &cursor.to_string()))?;
                for row in page.objects("keys").unwrap_or_default() {
                    self.keys += 1;
                    visit(KeySize::of(&bucket, &row)?);
                }
                self.left
                    .extend(page.number("cursor").filter(|&it| it != 0).map(|it| (bucket, it)));
            }
            self.left.pop_front();
        }
        Ok(())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.left.is_empty()
    }
}

impl KeySize {
    fn of(bucket: &str, row: &Answer) -> Result<Self, Failure> {
        Ok(Self {
            bytes: row.number("bytes").unwrap_or_default(),
            bucket: bucket.to_owned(),
            key: row.bytes("key").map_err(Failure::unreadable)?.unwrap_or_default(),
            kind: row.text("type").unwrap_or_default(),
            length: row.number("length"),
        })
    }
}
