//! The snapshots of a range of partitions, which a backup opens before it scans them.

use std::collections::BTreeMap;
use std::ops::Range;

use peerage_client::{Answer, Call};
use peerage_core::api::PlacedBucket;
use peerage_core::limits::SNAPSHOT_IDLE_MS;
use tokio::time::Instant;

use super::retry;
use crate::cli::client::Client;
use crate::cli::data::pages::FullPage;
use crate::cli::data::parts::{self, Attempt, Download};
use crate::cli::failure::Failure;
use crate::cli::output::text;

/// The requests in one pipeline. Each may start an election.
const PIPELINE_MAX: usize = 128;

/// Why a range of partitions was not copied.
pub(super) enum Stop {
    /// A leader has changed, so another attempt may succeed.
    SnapshotLost,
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
    /// For each partition, a key that leads to it and the id of its snapshot.
    open: BTreeMap<u16, (String, String)>,
    renewed: Instant,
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

    fn call(self, command: &str, key: &[u8]) -> Call {
        Call::read(command).bytes(&[("key", key)]).text("bucket", self.name)
    }
}

impl Snapshots {
    /// Opens the partitions of these keys.
    pub(super) fn open(
        client: &mut Client,
        bucket: Placement<'_>,
        keys: &[String],
    ) -> Result<Self, Stop> {
        let renewed = Instant::now();
        let calls: Vec<_> =
            keys.iter().map(|key| bucket.call("SNAPSHOT_PARTITION", key.as_bytes())).collect();
        let entry = |(key, answer): (&String, Answer)| {
            let id = answer.text("snapshot").unwrap_or_default();
            (bucket.partition_of(key.as_bytes()), (key.clone(), id))
        };
        Ok(Self { open: keys.iter().zip(send(client, &calls)?).map(entry).collect(), renewed })
    }

    pub(super) fn has(&self, partition: u16) -> bool {
        self.open.contains_key(&partition)
    }

    /// Keeps them from expiring, by asking now and then for changes beyond the last.
    pub(super) fn renew(&mut self, client: &mut Client, bucket: Placement<'_>) -> Result<(), Stop> {
        if self.renewed.elapsed().as_millis() > u128::from(SNAPSHOT_IDLE_MS / 8) {
            self.renewed = Instant::now();
            let calls = self.calls("SNAPSHOT_CHANGES", bucket).into_iter();
            send(
                client,
                &calls.map(|it| it.number("cursor", u32::MAX.into())).collect::<Vec<_>>(),
            )?;
        }
        Ok(())
    }

    /// Passes on the former values of the keys that have changed, and the keys that had none.
    pub(super) fn changes(
        &self,
        client: &mut Client,
        bucket: Placement<'_>,
        mut take: impl FnMut(FullPage, Vec<Vec<u8>>) -> Result<(), Failure>,
    ) -> Result<(), Stop> {
        for calls in self.calls("SNAPSHOT_CHANGES", bucket).chunks(PIPELINE_MAX) {
            for (call, mut answer) in calls.iter().zip(send(client, calls)?) {
                loop {
                    let page = FullPage::of(&answer)?;
                    let next = page.next;
                    take(page, absent_keys(&answer).map_err(Failure::unreadable)?)?;
                    let Some(cursor) = next else { break };
                    answer = send(client, &[call.clone().number("cursor", cursor)])?.remove(0);
                }
            }
        }
        Ok(())
    }

    /// Reads a large collection as it was; `None` if it has expired.
    pub(super) fn download(
        &self,
        client: &mut Client,
        bucket: Placement<'_>,
        key: &[u8],
    ) -> Result<Option<Download>, Stop> {
        let (_, id) = self.open.get(&bucket.partition_of(key)).ok_or(Stop::SnapshotLost)?;
        let first = bucket.call("SNAPSHOT_PART", key).text("snapshot", id);
        match parts::read_parts(client, key, &first) {
            Ok(Attempt::Complete(found)) => Ok(found),
            Ok(Attempt::Interrupted) => Err(Stop::SnapshotLost),
            Err(damage @ Failure::Damaged(_)) => Err(damage.into()),
            Err(why) => Err(with_advice(why).into()),
        }
    }

    /// Closes them, until a request fails. The rest then expire.
    pub(super) fn close(self, client: &mut Client, bucket: Placement<'_>) {
        for calls in self.calls("SNAPSHOT_CLOSE", bucket).chunks(PIPELINE_MAX) {
            if client.pipeline(calls).iter().any(Result::is_err) {
                break;
            }
        }
    }

    fn calls(&self, command: &str, bucket: Placement<'_>) -> Vec<Call> {
        let open = self.open.values();
        open.map(|(key, id)| bucket.call(command, key.as_bytes()).text("snapshot", id)).collect()
    }
}

fn send(client: &mut Client, calls: &[Call]) -> Result<Vec<Answer>, Stop> {
    let mut answers = Vec::new();
    for calls in calls.chunks(PIPELINE_MAX) {
        let found =
            retry::all_unless(client, calls.to_vec(), &["bad_cursor"]).map_err(with_advice)?;
        answers.extend(found.ok_or(Stop::SnapshotLost)?);
    }
    Ok(answers)
}

pub(super) fn with_advice(why: impl std::fmt::Display) -> Failure {
    Failure::Failed(format!(
        "{why}; try again, or accept keys of different moments with --no-snapshot"
    ))
}

fn absent_keys(answer: &Answer) -> Result<Vec<Vec<u8>>, String> {
    let keys = answer.raw("absent").ok_or("missing `absent`")?.get();
    let keys: Vec<String> = serde_json::from_str(keys).map_err(|error| error.to_string())?;
    let is_base64 = answer.text("encoding").as_deref() == Some("base64");
    keys.into_iter()
        .map(|it| if is_base64 { text::from_base64(&it) } else { Ok(it.into()) })
        .collect()
}
