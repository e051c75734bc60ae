//! The snapshots from which a backup reads the pages of large collections.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use peerage_client::{Answer, Call};
use peerage_core::api::PlacedBucket;
use peerage_core::hash::BucketId;
use peerage_core::limits::SNAPSHOT_IDLE_MS;

use super::bucket::Bucket;
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::text;

/// The requests in one pipeline. Each may start an election.
const PIPELINE_MAX: usize = 128;

/// Why an attempt has ended.
pub(super) enum Stop {
    /// What has changed or was late, so that another attempt may succeed.
    Overtaken(String),
    /// Why further attempts are in vain, although a backup without an instant may succeed.
    SnapshotFailed(String),
    Failed(Failure),
}

/// A bucket, and where its keys lie.
#[derive(Clone, Copy)]
pub(super) struct Placement<'a> {
    pub(super) name: &'a str,
    pub(super) bucket: PlacedBucket,
    pub(super) partitions: u16,
}

pub(super) struct Snapshots {
    /// By partition.
    open: BTreeMap<u16, Snapshot>,
    checked: Duration,
}

/// The id of a snapshot, with a bucket and a key that lead to its partition.
struct Snapshot {
    bucket: String,
    key: String,
    id: String,
}

impl Stop {
    pub(super) fn overtaken(why: &str) -> Self {
        Self::Overtaken(why.into())
    }

    pub(super) fn snapshot_lost() -> Self {
        Self::overtaken("the snapshot of a large collection was lost")
    }

    /// What to tell the user when no further attempt follows.
    pub(super) fn reason(self) -> String {
        match self {
            Self::Overtaken(why) | Self::SnapshotFailed(why) => why,
            Self::Failed(why) => why.to_string(),
        }
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl<'a> Placement<'a> {
    pub(super) fn of(bucket: &'a Bucket, partitions: u16) -> Self {
        let placed = PlacedBucket::new(BucketId::named(&bucket.name), bucket.is_single_partition());
        Self { name: &bucket.name, bucket: placed, partitions }
    }

    pub(super) fn partition_of(self, key: &[u8]) -> u16 {
        self.bucket.key(key.to_vec().into()).token.partition(self.partitions).0
    }

    /// The partitions that can have its keys.
    pub(super) fn range(self) -> Range<u16> {
        let any = self.partition_of(b"");
        if self.bucket.is_single_partition() { any..any + 1 } else { 0..self.partitions }
    }

    /// A key of each of those.
    pub(super) fn sample_keys(self) -> BTreeMap<u16, String> {
        let (mut keys, count) = (BTreeMap::new(), self.range().len());
        let mut names = (0..u64::MAX).map(|number| number.to_string());
        while keys.len() < count
            && let Some(name) = names.next()
        {
            keys.insert(self.partition_of(name.as_bytes()), name);
        }
        keys
    }
}

impl Snapshots {
    pub(super) fn none(client: &Client) -> Self {
        Self { open: BTreeMap::new(), checked: client.host.clock.now() }
    }

    /// Opens the partitions of these keys, as parts of a cut.
    pub(super) fn add(
        &mut self,
        client: &mut Client,
        bucket: Placement<'_>,
        keys: &[String],
        cut: &str,
    ) -> Result<(), Stop> {
        let open =
            |key: &String| call("SNAPSHOT_JOIN", bucket.name, key.as_bytes()).text("snapshot", cut);
        let calls: Vec<_> = keys.iter().map(open).collect();
        for (key, answer) in keys.iter().zip(send(client, &calls)?) {
            let id = answer.text("snapshot").unwrap_or_default();
            let snapshot = Snapshot { bucket: bucket.name.into(), key: key.clone(), id };
            self.open.insert(bucket.partition_of(key.as_bytes()), snapshot);
        }
        Ok(())
    }

    pub(super) fn has(&self, partition: u16) -> bool {
        self.open.contains_key(&partition)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.open.values().map(|it| it.id.as_str())
    }

    /// Keeps them from expiring, and fails if one is lost.
    pub(super) fn renew(&mut self, client: &mut Client) -> Result<(), Stop> {
        if client.host.clock.since(self.checked) > Duration::from_millis(SNAPSHOT_IDLE_MS / 8) {
            send(client, &self.calls("SNAPSHOT_CHANGES"))?;
            self.checked = client.host.clock.now();
        }
        Ok(())
    }

    /// Reads stored pages, each by the key of its collection and its name. A missing one is empty.
    pub(super) fn pages(
        &self,
        client: &mut Client,
        bucket: Placement<'_>,
        names: &[(&[u8], Bytes)],
    ) -> Result<Vec<Bytes>, Stop> {
        let (mut calls, mut pages) = (Vec::new(), Vec::new());
        for (index, (key, name)) in names.iter().enumerate() {
            let open = self.open.get(&bucket.partition_of(key)).ok_or_else(Stop::snapshot_lost)?;
            // Requests with one key would wait for each other. The tag keeps the partition.
            let key = format!("{{{}}}{index}", open.key);
            let call =
                call("SNAPSHOT_PAGE", &open.bucket, key.as_bytes()).text("snapshot", &open.id);
            calls.push(call.text("cursor", &text::base64(name)));
        }
        for answer in send(client, &calls)? {
            let page = answer.bytes("value").map_err(Failure::unreadable)?;
            pages.push(Bytes::from(page.unwrap_or_default()));
        }
        Ok(pages)
    }

    /// Closes them, until a request fails. The rest then expire.
    pub(super) fn close(self, client: &mut Client) {
        for calls in self.calls("SNAPSHOT_CLOSE").chunks(PIPELINE_MAX) {
            if client.pipeline(calls).iter().any(Result::is_err) {
                break;
            }
        }
    }

    fn calls(&self, command: &str) -> Vec<Call> {
        let of =
            |it: &Snapshot| call(command, &it.bucket, it.key.as_bytes()).text("snapshot", &it.id);
        self.open.values().map(of).collect()
    }
}

fn call(command: &str, bucket: &str, key: &[u8]) -> Call {
    Call::read(command).bytes(&[("key", key)]).text("bucket", bucket)
}

/// A snapshot that has outgrown its memory counts as lost. The next attempt has less to read.
fn send(client: &mut Client, calls: &[Call]) -> Result<Vec<Answer>, Stop> {
    let mut answers = Vec::new();
    for calls in calls.chunks(PIPELINE_MAX) {
        let found = retry::all_unless(client, calls.to_vec(), &["bad_cursor", "aborted"])
            .map_err(|why| Stop::SnapshotFailed(why.to_string()))?;
        answers.extend(found.ok_or_else(Stop::snapshot_lost)?);
    }
    Ok(answers)
}
