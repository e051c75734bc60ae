//! Brings the snapshots of all partitions to one cut, so that a backup has each transaction across
//! partitions whole or not at all. `shard/consensus/snapshots/cut.rs` says why that works.

use std::collections::BTreeSet;
use std::time::Duration;

use peerage_client::{Answer, Call};
use peerage_core::wire::FeedBarrier;

use super::snapshots::{Placement, Snapshots, Stop};
use crate::tools::client::{Client, ReadLevel, retry};
use crate::tools::failure::Failure;
use crate::tools::text;

/// The least time between two attempts to align the snapshots.
const PAUSE: Duration = Duration::from_millis(5);
/// How often the leaders are asked meanwhile whether they still have the snapshots.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_mins(1);

pub(super) struct Cut {
    name: String,
    pub(super) snapshots: Snapshots,
}

/// Whether the cluster has ever run a transaction across partitions.
pub(super) fn is_needed(client: &mut Client, level: &ReadLevel) -> Result<bool, Failure> {
    let answer = retry::call(client, &level.apply(Call::read("LEDGER_COUNT")))?;
    Ok(answer.number("count") != Some(0))
}

impl Cut {
    /// Opens a snapshot of each partition that can have keys of these buckets.
    pub(super) fn open(client: &mut Client, buckets: &[Placement<'_>]) -> Result<Self, Stop> {
        let number =
            client.host.random.number().map_err(|error| Failure::Failed(error.to_string()))?;
        let (name, mut snapshots) = (number.to_string(), Snapshots::none(client));
        // Sharded buckets come first, because their keys lead to the same partition in any other.
        let (single, sharded): (Vec<Placement<'_>>, Vec<_>) =
            buckets.iter().partition(|it| it.bucket.is_single_partition());
        for bucket in sharded.into_iter().chain(single) {
            if !bucket.range().all(|partition| snapshots.has(partition)) {
                let missing = bucket.sample_keys().into_iter().filter(|it| !snapshots.has(it.0));
                let keys: Vec<String> = missing.map(|it| it.1).collect();
                snapshots.add(client, bucket, &keys, Some(&name))?;
            }
        }
        Ok(Self { name, snapshots })
    }

    /// Moves the snapshots to a moment at which no transaction is half applied.
    pub(super) fn align(&mut self, client: &mut Client) -> Result<(), Stop> {
        let (began, mut attempt) = (client.host.clock.now(), 0);
        let mut changes_node_after = CHECK_INTERVAL;
        while client.host.clock.since(began) < PATIENCE {
            attempt += 1;
            let call = |command| Call::read(command).number("cursor", attempt);
            if self.has_all(client, call("SNAPSHOT_ALIGN"))?
                && self.has_all(client, call("SNAPSHOT_CONFIRM"))?
            {
                // A scan must find the entries before the cut, which this waits for.
                return self.snapshots.check(client);
            }
            if client.host.clock.since(began) > changes_node_after {
                // This node may not reach every leader.
                client.change_node();
                changes_node_after = client.host.clock.since(began) + CHECK_INTERVAL;
            }
            self.snapshots.check_every(client, CHECK_INTERVAL)?;
            client.pause((client.host.clock.since(began) / 16).clamp(PAUSE, 10 * PAUSE));
        }
        Err(Stop::SnapshotFailed("transactions across partitions did not finish".into()))
    }

    /// Whether no log has written a key of a bucket since the cut.
    pub(super) fn is_unchanged(&self, client: &mut Client, bucket: &str) -> Result<bool, Failure> {
        self.has_all(client, Call::read("SNAPSHOT_UNCHANGED").text("bucket", bucket))
    }

    /// The ids of the snapshots for which that holds.
    pub(super) fn unchanged(
        &self,
        client: &mut Client,
        bucket: &str,
    ) -> Result<BTreeSet<String>, Failure> {
        let call = Call::read("SNAPSHOT_UNCHANGED").text("bucket", bucket);
        names(&retry::call(client, &call.text("snapshot", &self.name))?, "snapshots")
    }

    /// What a change feed must deliver to have the cut, and all that a majority holds now.
    pub(super) fn barrier(
        &self,
        client: &mut Client,
        partitions: u16,
    ) -> Result<FeedBarrier, Stop> {
        self.collect_barrier(client, Call::read("SNAPSHOT_BARRIER"), partitions)
    }

    /// Makes the replicas send each other what they lack, and returns a new barrier.
    pub(super) fn repair(&self, client: &mut Client, partitions: u16) -> Result<FeedBarrier, Stop> {
        self.collect_barrier(client, Call::read("SNAPSHOT_REPAIR"), partitions)
    }

    fn collect_barrier(
        &self,
        client: &mut Client,
        call: Call,
        partitions: u16,
    ) -> Result<FeedBarrier, Stop> {
        let call = call.text("snapshot", &self.name);
        let (answer, mut barrier) = (retry::call(client, &call)?, FeedBarrier::default());
        for report in names(&answer, "reports")? {
            let added = text::from_base64(&report).ok().and_then(|it| barrier.add(&it));
            added.ok_or_else(|| Failure::unreadable(String::from("bad `reports`")))?;
        }
        let is_complete = barrier.is_complete(partitions) && self.is_named_in(&answer)?;
        if is_complete { Ok(barrier) } else { Err(Stop::SnapshotLost) }
    }

    /// Whether the answer to a call names every snapshot.
    fn has_all(&self, client: &mut Client, call: Call) -> Result<bool, Failure> {
        let answer = retry::call(client, &call.text("snapshot", &self.name))?;
        self.is_named_in(&answer)
    }

    fn is_named_in(&self, answer: &Answer) -> Result<bool, Failure> {
        let named = names(answer, "snapshots")?;
        Ok(self.snapshots.ids().all(|id| named.contains(id)))
    }
}

fn names(answer: &Answer, field: &str) -> Result<BTreeSet<String>, Failure> {
    let names = answer.raw(field).and_then(|it| serde_json::from_str(it.get()).ok());
    names.ok_or_else(|| Failure::unreadable(format!("missing `{field}`")))
}
