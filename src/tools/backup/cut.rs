//! The instant that a backup holds, which is the end of its reading.
//!
//! A backup first copies the keys and follows their changes, while writers go on. So the nodes keep
//! no former values, however long that takes. Then it *holds* a cut (`shard/replication/cut/`),
//! reads the last changes up to a barrier, and *releases* the cut. The release fails unless nothing
//! has changed meanwhile, so a pause that ends early costs only another attempt.
//!
//! The barrier comes from a majority of each partition, so it includes the cut. A feed may also
//! show a write that is on no majority yet. That write has not ended, so no other can depend on it.

use std::collections::BTreeSet;

use peerage_client::{Answer, Call};
use peerage_core::wire::FeedBarrier;

use super::snapshots::{Placement, Snapshots, Stop};
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::text;

/// The barriers and the snapshots of one attempt.
pub(super) struct Cut {
    name: String,
    partitions: u16,
    /// Whether a barrier must include a majority of each site.
    needs_every_site: bool,
    pub(super) snapshots: Snapshots,
}

/// Runs `read` while the writers pause. It succeeds only if all that it has read is of one instant.
pub(super) fn hold(
    client: &mut Client,
    read: impl FnOnce(&mut Client) -> Result<(), Stop>,
) -> Result<(), Stop> {
    // A retry would only prolong the pause, and another node would not know the cut.
    let once = |client: &mut Client, call: Call| {
        let outcome = client.pipeline(&[call]).pop().expect("a request has an outcome");
        outcome.map_err(|why| Stop::Overtaken(format!("found no instant without writes: {why}")))
    };
    let id = once(client, Call::read("SNAPSHOT_HOLD"))?.text("snapshot").unwrap_or_default();
    let read = read(client);
    let released = once(client, Call::read("SNAPSHOT_RELEASE").text("snapshot", &id));
    read.and(released.map(drop))
}

impl Cut {
    pub(super) fn new(
        client: &Client,
        partitions: u16,
        needs_every_site: bool,
    ) -> Result<Self, Failure> {
        let number =
            client.host.random.number().map_err(|error| Failure::Failed(error.to_string()))?;
        let snapshots = Snapshots::none(client);
        Ok(Self { name: number.to_string(), partitions, needs_every_site, snapshots })
    }

    /// Opens a snapshot of the pages of each partition of a bucket that is `wanted`.
    pub(super) fn open(
        &mut self,
        client: &mut Client,
        bucket: Placement<'_>,
        wanted: impl Fn(u16) -> bool,
    ) -> Result<(), Stop> {
        let is_missing = |partition: u16| wanted(partition) && !self.snapshots.has(partition);
        if !bucket.range().any(is_missing) {
            return Ok(());
        }
        let missing = bucket.sample_keys().into_iter().filter(|it| is_missing(it.0));
        let keys: Vec<String> = missing.map(|it| it.1).collect();
        self.snapshots.add(client, bucket, &keys, &self.name)
    }

    /// What a change feed must deliver to have all that a majority holds now.
    pub(super) fn barrier(&self, client: &mut Client) -> Result<FeedBarrier, Stop> {
        self.collect_barrier(client, "SNAPSHOT_BARRIER")
    }

    /// Moves the snapshots to the present, and returns a barrier that includes them.
    pub(super) fn align(&self, client: &mut Client) -> Result<FeedBarrier, Stop> {
        self.collect_barrier(client, "SNAPSHOT_ALIGN")
    }

    /// Makes the replicas send each other what they lack, and returns a new barrier.
    pub(super) fn repair(&self, client: &mut Client) -> Result<FeedBarrier, Stop> {
        self.collect_barrier(client, "SNAPSHOT_REPAIR")
    }

    fn collect_barrier(&self, client: &mut Client, command: &str) -> Result<FeedBarrier, Stop> {
        let call = Call::read(command).text("snapshot", &self.name);
        let (answer, mut barrier) = (retry::call(client, &call)?, FeedBarrier::default());
        for report in names(&answer, "reports")? {
            let added = text::from_base64(&report).ok().and_then(|it| barrier.add(&it));
            added.ok_or_else(|| Failure::unreadable(String::from("bad `reports`")))?;
        }
        let named = names(&answer, "snapshots")?;
        if !barrier.is_complete(self.partitions)
            || self.needs_every_site && !barrier.has_every_site()
        {
            Err(Stop::overtaken("a partition has no majority"))
        } else if self.snapshots.ids().all(|id| named.contains(id)) {
            Ok(barrier)
        } else {
            Err(Stop::snapshot_lost())
        }
    }
}

fn names(answer: &Answer, field: &str) -> Result<BTreeSet<String>, Failure> {
    let names = answer.raw(field).and_then(|it| serde_json::from_str(it.get()).ok());
    names.ok_or_else(|| Failure::unreadable(format!("missing `{field}`")))
}
