//! The snapshots of a range of partitions, which a backup opens before it scans them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use peerage_client::{Answer, Call};
use peerage_core::api::PlacedBucket;
use peerage_core::limits::SNAPSHOT_IDLE_MS;

use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::pages::FullPage;
use crate::tools::parts::{self, Attempt, Download};
use crate::tools::text;

/// The requests in one pipeline. Each may start an election.
const PIPELINE_MAX: usize = 128;
/// Ends the message about a snapshot that cannot be read.
const ADVICE: &str = "; try again, or accept keys of different moments with --no-snapshot";

/// Why a range of partitions was not copied.
pub(super) enum Stop {
    /// A leader has changed, so another attempt may succeed.
    SnapshotLost,
    /// Why a snapshot cannot be made or read. A backup without snapshots may succeed.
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

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Placement<'_> {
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

impl Snapshot {
    fn call(&self, command: &str, bucket: &str) -> Call {
        call(command, bucket, self.key.as_bytes()).text("snapshot", &self.id)
    }
}

impl Snapshots {
    /// Opens the partitions of these keys.
    pub(super) fn open(
        client: &mut Client,
        bucket: Placement<'_>,
        keys: &[String],
    ) -> Result<Self, Stop> {
        let mut snapshots = Self::none(client);
        snapshots.add(client, bucket, keys, None)?;
        Ok(snapshots)
    }

    pub(super) fn none(client: &Client) -> Self {
        Self { open: BTreeMap::new(), checked: client.host.clock.now() }
    }

    /// Opens further partitions, as parts of a cut if one is named.
    pub(super) fn add(
        &mut self,
        client: &mut Client,
        bucket: Placement<'_>,
        keys: &[String],
        cut: Option<&str>,
    ) -> Result<(), Stop> {
        let open = |key: &String| match cut {
            Some(cut) => call("SNAPSHOT_JOIN", bucket.name, key.as_bytes()).text("snapshot", cut),
            None => call("SNAPSHOT_PARTITION", bucket.name, key.as_bytes()),
        };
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

    /// Keeps them from expiring.
    pub(super) fn renew(&mut self, client: &mut Client) -> Result<(), Stop> {
        self.check_every(client, Duration::from_millis(SNAPSHOT_IDLE_MS / 8))
    }

    pub(super) fn check_every(&mut self, client: &mut Client, time: Duration) -> Result<(), Stop> {
        if client.host.clock.since(self.checked) > time { self.check(client) } else { Ok(()) }
    }

    /// Fails if one is lost. It asks each for the changes beyond the last.
    pub(super) fn check(&mut self, client: &mut Client) -> Result<(), Stop> {
        let calls = self.calls("SNAPSHOT_CHANGES").into_iter();
        send(client, &calls.map(|it| it.number("cursor", u32::MAX.into())).collect::<Vec<_>>())?;
        self.checked = client.host.clock.now();
        Ok(())
    }

    /// Passes on the former values of the keys that have changed, and the keys that had none.
    pub(super) fn changes(
        &self,
        client: &mut Client,
        bucket: Placement<'_>,
        mut take: impl FnMut(FullPage, Vec<Vec<u8>>) -> Result<(), Failure>,
    ) -> Result<(), Stop> {
        let own = self.open.range(bucket.range());
        let calls: Vec<_> = own.map(|(_, it)| it.call("SNAPSHOT_CHANGES", bucket.name)).collect();
        each_page(client, &calls, |answer| {
            take(FullPage::of(answer)?, absent_keys(answer).map_err(Failure::unreadable)?)
        })
    }

    /// Passes on the same as replies with heads, and skips the snapshots with these ids.
    pub(super) fn changes_with_heads(
        &self,
        client: &mut Client,
        bucket: Placement<'_>,
        skipped: &BTreeSet<String>,
        take: impl FnMut(&Answer) -> Result<(), Failure>,
    ) -> Result<(), Stop> {
        let own = self.open.range(bucket.range()).filter(|(_, it)| !skipped.contains(&it.id));
        let calls = own.map(|(_, it)| it.call("SNAPSHOT_CHANGES", bucket.name));
        each_page(client, &calls.map(|it| it.text("summarize", "head")).collect::<Vec<_>>(), take)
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
            let open = self.open.get(&bucket.partition_of(key)).ok_or(Stop::SnapshotLost)?;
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

    /// Reads a large collection as it was; `None` if it has expired.
    pub(super) fn download(
        &self,
        client: &mut Client,
        bucket: Placement<'_>,
        key: &[u8],
    ) -> Result<Option<Download>, Stop> {
        let id = &self.open.get(&bucket.partition_of(key)).ok_or(Stop::SnapshotLost)?.id;
        let first = call("SNAPSHOT_PART", bucket.name, key).text("snapshot", id);
        match parts::read_parts(client, key, &first) {
            Ok(Attempt::Complete(found)) => Ok(found),
            Ok(Attempt::Interrupted) => Err(Stop::SnapshotLost),
            Err(damage @ Failure::Damaged(_)) => Err(damage.into()),
            Err(why) => Err(Stop::SnapshotFailed(why.to_string())),
        }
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
        self.open.values().map(|it| it.call(command, &it.bucket)).collect()
    }
}

fn call(command: &str, bucket: &str, key: &[u8]) -> Call {
    Call::read(command).bytes(&[("key", key)]).text("bucket", bucket)
}

/// Sends requests, and follows the cursor of each.
fn each_page(
    client: &mut Client,
    calls: &[Call],
    mut take: impl FnMut(&Answer) -> Result<(), Failure>,
) -> Result<(), Stop> {
    for calls in calls.chunks(PIPELINE_MAX) {
        for (call, mut answer) in calls.iter().zip(send(client, calls)?) {
            take(&answer)?;
            while let Some(cursor) = answer.number("cursor").filter(|&it| it != 0) {
                answer = send(client, &[call.clone().number("cursor", cursor)])?.remove(0);
                take(&answer)?;
            }
        }
    }
    Ok(())
}

fn send(client: &mut Client, calls: &[Call]) -> Result<Vec<Answer>, Stop> {
    let mut answers = Vec::new();
    for calls in calls.chunks(PIPELINE_MAX) {
        let found = retry::all_unless(client, calls.to_vec(), &["bad_cursor"])
            .map_err(|why| Stop::SnapshotFailed(why.to_string()))?;
        answers.extend(found.ok_or(Stop::SnapshotLost)?);
    }
    Ok(answers)
}

pub(super) fn with_advice(why: impl std::fmt::Display) -> Failure {
    Failure::Failed(format!("{why}{ADVICE}"))
}

pub(super) fn absent_keys(answer: &Answer) -> Result<Vec<Vec<u8>>, String> {
    let keys = answer.raw("absent").ok_or("missing `absent`")?.get();
    let keys: Vec<String> = serde_json::from_str(keys).map_err(|error| error.to_string())?;
    let is_base64 = answer.text("encoding").as_deref() == Some("base64");
    keys.into_iter()
        .map(|it| if is_base64 { text::from_base64(&it) } else { Ok(it.into()) })
        .collect()
}
