//! Reads the change feeds of some buckets up to a barrier.
//!
//! Nodes remember only recent changes. So the feeds take turns, and one that has passed the barrier
//! is still polled now and then while the others go on.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peerage_client::Call;
use peerage_core::hash::{BucketId, SLOTS};
use peerage_core::wire::FeedBarrier;

use super::events::{self, Recorded};
use super::recorder::Recorder;
use crate::tools::backup::bucket::Bucket;
use crate::tools::backup::cut::Cut;
use crate::tools::backup::directory::records::Op;
use crate::tools::backup::directory::state::Feed;
use crate::tools::backup::output::json;
use crate::tools::backup::snapshots::{Placement, Stop};
use crate::tools::backup::status;
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;

const BAD_CURSOR: &str = "bad_cursor";
/// The bounds on the events that a poll asks for, and the bytes that it aims at. A node reads as
/// many keys as it is asked for, although a reply may not have room for their values.
const EVENTS_MIN: u64 = 16;
const EVENTS_MAX: u64 = 10_000;
const REPLY_BYTES: u64 = 2 * 1024 * 1024;
/// The pause before a replica that is behind is asked again, and how long it may stay behind.
const PAUSE: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(10);
/// How often a feed that has passed the barrier is polled.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// The resets of one feed from which it cannot keep up with the writers.
const RESETS_MAX: u32 = 16;

pub(super) struct Feeds<'a> {
    pub(super) recorder: Recorder<'a>,
    /// By bucket.
    pub(super) positions: &'a mut BTreeMap<String, Feed>,
    pub(super) partitions: u16,
    pub(super) cluster: &'a str,
}

/// One feed during a read.
struct Reading<'b> {
    bucket: &'b Bucket,
    limit: u64,
    has_passed: bool,
    is_caught_up: bool,
    polled: Duration,
    resets: u32,
}

impl Feeds<'_> {
    /// Records the changes of some buckets until each feed has passed a barrier, and returns their
    /// number.
    ///
    /// It adds barriers while it waits, because an earlier one may need a write whose only replica
    /// has failed or hung since. The earlier ones stay, because under load a later one needs more.
    pub(super) fn read<'b>(
        &mut self,
        client: &mut Client,
        buckets: impl Iterator<Item = &'b Bucket>,
        barrier: FeedBarrier,
        cut: &mut Cut,
    ) -> Result<u64, Stop> {
        let clock = &client.host.clock.clone();
        let used = buckets.filter(|bucket| !self.is_unused(bucket, &barrier));
        let mut readings: Vec<_> = used.map(Reading::new).collect();
        let (mut barriers, mut waits_since, mut total) = (vec![barrier], None, 0);
        loop {
            let before = total;
            for reading in &mut readings {
                if !reading.has_passed
                    || !reading.is_caught_up
                    || clock.since(reading.polled) > IDLE_INTERVAL
                {
                    total += self.poll(client, reading, &barriers)?;
                }
            }
            let mut behind = readings.iter().filter(|it| !it.has_passed).peekable();
            if behind.peek().is_none() {
                return Ok(total);
            } else if behind.all(|it| it.is_caught_up) {
                let waited = clock.since(*waits_since.get_or_insert_with(|| clock.now()));
                if waited > PATIENCE {
                    return Err(Stop::overtaken("the replicas of a partition keep differing"));
                }
                // Writes that are merely on their way arrive within the first pause.
                if waited >= PAUSE {
                    barriers.push(cut.repair(client)?);
                }
                // Each poll records the busy keys again, so a long wait needs fewer of them.
                client.pause((waited / 2).clamp(PAUSE / 10, PATIENCE / 10));
            } else if total == before {
                client.pause(PAUSE / 10);
            }
            cut.snapshots.renew(client)?;
        }
    }

    /// Voids all that the feed of a bucket has reported.
    pub(super) fn drop_feed(&mut self, name: &str) -> Result<(), Failure> {
        let Some(feed) = self.positions.remove(name) else { return Ok(()) };
        self.recorder.select(name, feed.is_single_partition)?;
        self.recorder.write(Op::Reset, &[], &json(&[(0, SLOTS - 1)]))
    }

    /// Records one reply, and returns the number of its keys.
    fn poll(
        &mut self,
        client: &mut Client,
        reading: &mut Reading<'_>,
        barriers: &[FeedBarrier],
    ) -> Result<u64, Stop> {
        let (bucket, name) = (reading.bucket, &reading.bucket.name);
        let call = Call::read("CHANGES").text("bucket", name).text("summarize", "head");
        // The barriers decide what a restore point needs.
        let call = call.level(peerage_client::Level::One);
        let call = match self.positions.get(name) {
            Some(feed) => call.text("cursor", &feed.cursor),
            None => call.json("snapshot", "true"),
        };
        let call = call.number("limit", reading.limit);
        let answer = match retry::call_or_code(client, &call, &["no_bucket", BAD_CURSOR])? {
            Ok(answer) => answer,
            Err(BAD_CURSOR) => {
                // After a failover, a node of another cluster may have begun this feed.
                status::confirm(client, self.cluster)?;
                self.drop_feed(name)?;
                return Err(Stop::overtaken("the change feed must begin again"));
            }
            Err(_) => return Err(Stop::overtaken("a bucket has been dropped")),
        };
        let cursor = answer.text("cursor").unwrap_or_default();
        let position = URL_SAFE_NO_PAD.decode(&cursor).unwrap_or_default();
        let placement = Placement::of(bucket, self.partitions);
        let Recorded { keys, bytes, has_reset } =
            events::record(&mut self.recorder, placement, &answer)?;
        let is_single_partition = bucket.is_single_partition();
        self.positions.insert(name.clone(), Feed { is_single_partition, cursor });
        reading.has_passed = barriers.iter().any(|it| it.is_passed_by(&position));
        reading.is_caught_up = answer.claim("caught_up");
        reading.polled = client.host.clock.now();
        if keys > 0 {
            reading.limit = (REPLY_BYTES * keys / bytes).clamp(EVENTS_MIN, EVENTS_MAX);
        }
        reading.resets += u32::from(has_reset);
        if reading.resets > RESETS_MAX {
            let text = format!("the bucket {name} is written faster than its changes can be read");
            return Err(Stop::SnapshotFailed(text));
        }
        Ok(keys)
    }

    /// A feed examines the changes of all buckets, so an unused bucket gets none.
    fn is_unused(&self, bucket: &Bucket, barrier: &FeedBarrier) -> bool {
        !self.positions.contains_key(&bucket.name)
            && barrier.finds_empty(BucketId::named(&bucket.name))
    }
}

impl<'b> Reading<'b> {
    fn new(bucket: &'b Bucket) -> Self {
        Self {
            bucket,
            limit: EVENTS_MAX,
            has_passed: false,
            is_caught_up: false,
            polled: Duration::ZERO,
            resets: 0,
        }
    }
}
