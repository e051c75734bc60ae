//! The keys and bytes of each bucket, and the part of them that the ring gives to each node.

use std::collections::BTreeMap;

use peerage_client::Call;
use peerage_core::hash::{SLOTS, slot};
use serde::Deserialize;

use super::Ranking;
use super::sizes::Scan;
use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::output::Cell;

/// A range of slots in a RING reply.
#[derive(Deserialize)]
struct Range {
    partitions: [u64; 2],
    slots: [u16; 2],
    owners: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    keys: u64,
    bytes: u64,
}

impl Sum {
    fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }
}

/// Scans these buckets. A row without a node counts each key of its bucket once.
pub(super) fn ranking(client: &mut Client, buckets: Vec<String>) -> Result<Ranking, Failure> {
    let ring = client.call(&Call::read("RING"))?;
    let ranges: Vec<Range> = serde_json::from_str(ring.raw("arcs").map_or("[]", |it| it.get()))
        .map_err(|error| Failure::Failed(format!("cannot read the ring: {error}")))?;
    let mut by_slot: BTreeMap<String, Vec<Sum>> = BTreeMap::new();
    Scan::new(buckets).run(client, None, |key| {
        let sums = by_slot.entry(key.bucket).or_insert_with(|| vec![Sum::default(); SLOTS.into()]);
        sums[usize::from(slot(&key.key))].add(Sum { keys: 1, bytes: key.bytes });
    })?;
    let mut rows = Vec::new();
    for (bucket, sums) in by_slot {
        let home = single_partition(client, &bucket)?;
        let mut by_node: BTreeMap<Option<&String>, Sum> = BTreeMap::new();
        for range in &ranges {
            let ([first, last], [lowest, highest]) = (range.slots, range.partitions);
            let held = match home {
                None => &sums[first.into()..=last.into()],
                Some(partition) if (lowest..=highest).contains(&partition) => &sums[..],
                Some(_) => &[],
            };
            for node in range.owners.iter().map(Some).chain([None]) {
                let total = by_node.entry(node).or_default();
                for &sum in held {
                    total.add(sum);
                }
            }
        }
        rows.extend(by_node.into_iter().map(|(node, Sum { keys, bytes })| {
            let node = node.cloned().map_or(Cell::Nothing, Cell::Text);
            vec![Cell::Text(bucket.clone()), node, Cell::Number(keys), Cell::Number(bytes)]
        }));
    }
    let title = String::from("Keys of each bucket, in total and on each node");
    Ok(Ranking { name: "buckets", title, columns: &["bucket", "node", "keys", "bytes"], rows })
}

/// The partition of a bucket that keeps all its keys in one.
fn single_partition(client: &mut Client, bucket: &str) -> Result<Option<u64>, Failure> {
    let named = client.call(&Call::read("BUCKETS"))?.objects("buckets").unwrap_or_default();
    let policy = named.iter().find(|it| it.text("name").as_deref() == Some(bucket));
    if !policy.is_some_and(|it| it.claim("single_partition")) {
        return Ok(None);
    }
    let explain = Call::read("EXPLAIN").text("bucket", bucket).text("key", "any");
    Ok(client.call(&explain)?.number("partition"))
}
