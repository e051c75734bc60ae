//! Reads one restore point from the cluster.
//!
//! 1. The change feed of each bucket is read up to about the present. A new feed begins with all
//!    keys, so a full backup differs from an increment only in having no cursors.
//! 2. The snapshots of all partitions are brought to a cut, which divides no transaction.
//! 3. The feeds are read past the cut. They may now have reported later writes too.
//! 4. The snapshots tell what the keys held that a consensus log has written since the cut.
//! 5. The changed pages of large collections are read from the snapshots.
//!
//! After a failure the steps are repeated, and everything but the corrections of step 4 is kept.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use peerage_client::Call;
use peerage_core::api::{FUNCTIONS_BUCKET, PlacedBucket};
use peerage_core::hash::{BucketId, SLOTS};
use peerage_core::wire::FeedBarrier;

use super::collections::Walk;
use super::events;
use super::recorder::Recorder;
use crate::tools::backup::bucket::{self, Bucket};
use crate::tools::backup::cut::Cut;
use crate::tools::backup::directory::records::{Op, Value};
use crate::tools::backup::directory::state::Feed;
use crate::tools::backup::omission::Lacks;
use crate::tools::backup::output::json;
use crate::tools::backup::snapshots::{Placement, Stop};
use crate::tools::backup::status;
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::pages;

const BAD_CURSOR: &str = "bad_cursor";
const EVENTS_MAX: u64 = 10_000;
/// The pause before a replica that is behind is asked again, and how long it may stay behind.
const PAUSE: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Capture<'a> {
    pub(super) client: &'a mut Client,
    pub(super) recorder: Recorder<'a>,
    pub(super) feeds: &'a mut BTreeMap<String, Feed>,
    pub(super) partitions: u16,
    pub(super) cluster: &'a str,
    /// The collections that the last attempt could not read, by bucket and key.
    pub(super) damaged: BTreeSet<(String, Vec<u8>)>,
}

impl Capture<'_> {
    /// Step 1. Returns the listed buckets and the implicit ones.
    pub(super) fn catch_up(&mut self) -> Result<Vec<Bucket>, Stop> {
        let buckets = self.buckets()?;
        for name in self.feeds.keys().cloned().collect::<Vec<_>>() {
            let bucket = buckets.iter().find(|bucket| bucket.name == name);
            if bucket.map(Bucket::is_single_partition)
                != Some(self.feeds[&name].is_single_partition)
            {
                self.drop_feed(&name)?;
            }
        }
        let mut no_cut = Cut::open(self.client, &[])?;
        let mut barriers = vec![no_cut.barrier(self.client, self.partitions)?];
        for bucket in &buckets {
            if !self.is_unused(bucket, &barriers[0]) {
                self.read_feed(bucket, &mut barriers, &mut no_cut)?;
            }
        }
        Ok(buckets)
    }

    /// All steps.
    pub(super) fn attempt(&mut self) -> Result<(), Stop> {
        let mut buckets = self.catch_up()?;
        // No consensus log writes a convergent bucket.
        let ordered = buckets.iter().filter(|it| !it.is_convergent());
        let placements: Vec<_> = ordered.map(|it| self.placement(it)).collect();
        let mut cut = Cut::open(self.client, &placements)?;
        let read = self.read_cut(&buckets, &mut cut);
        cut.snapshots.close(self.client);
        read?;
        if self.buckets()? != buckets {
            return Err(Stop::SnapshotLost);
        }
        buckets.retain(|it| it.settings.is_some());
        let listed = json(&buckets);
        if listed != self.recorder.chain.buckets {
            self.recorder.write(Op::Buckets, &[], &listed)?;
        }
        Ok(())
    }

    /// Ends the file, after an attempt has succeeded.
    pub(super) fn finish(self, link: &[u8]) -> Result<(), Failure> {
        self.recorder.finish(link)
    }

    fn read_cut(&mut self, buckets: &[Bucket], cut: &mut Cut) -> Result<(), Stop> {
        cut.align(self.client)?;
        let mut barriers = vec![cut.barrier(self.client, self.partitions)?];
        self.recorder.write(Op::Cut, &[], &[])?;
        for bucket in buckets {
            if self.is_unused(bucket, &barriers[0])
                && cut.is_unchanged(self.client, &bucket.name)?
            {
                continue;
            }
            self.read_feed(bucket, &mut barriers, cut)?;
            if !bucket.is_convergent() {
                let (bucket, recorder) = (self.placement(bucket), &mut self.recorder);
                let unchanged = cut.unchanged(self.client, bucket.name)?;
                cut.snapshots.changes_with_heads(self.client, bucket, &unchanged, |answer| {
                    events::record(recorder, bucket, Op::Correction, answer).map(drop)
                })?;
            }
        }
        // A former leader would report no change.
        cut.snapshots.check(self.client)?;
        self.read_collections(buckets, cut)
    }

    fn read_collections(&mut self, buckets: &[Bucket], cut: &mut Cut) -> Result<(), Stop> {
        let mut damaged = BTreeSet::new();
        for bucket in buckets {
            let walk = Walk {
                bucket: self.placement(bucket),
                client: self.client,
                recorder: &mut self.recorder,
                snapshots: &mut cut.snapshots,
                broken: BTreeSet::new(),
            };
            for key in walk.run()? {
                self.recorder.write(Op::Correction, &key, &Value::Damaged.encode())?;
                damaged.insert((bucket.name.clone(), key));
            }
        }
        // A snapshot also lacks a page that repair has replaced, so only a second failure counts.
        let earlier = std::mem::replace(&mut self.damaged, damaged);
        if !self.damaged.is_subset(&earlier) {
            return Err(Stop::SnapshotLost);
        }
        for (bucket, key) in &self.damaged {
            self.recorder.omit(Lacks::Collection.of(bucket, key));
        }
        Ok(())
    }

    /// Records the changes of a bucket until its feed has passed one of the barriers.
    ///
    /// It adds barriers while it waits, because an earlier one may need a write whose only replica
    /// has failed or hung since. The earlier ones stay, because under load a later one needs more.
    fn read_feed(
        &mut self,
        bucket: &Bucket,
        barriers: &mut Vec<FeedBarrier>,
        cut: &mut Cut,
    ) -> Result<(), Stop> {
        let (name, placement, mut waits_since) = (&bucket.name, self.placement(bucket), None);
        let call = Call::read("CHANGES").text("bucket", name).text("summarize", "head");
        let call = call.number("limit", EVENTS_MAX);
        loop {
            let call = match self.feeds.get(name) {
                Some(feed) => call.clone().text("cursor", &feed.cursor),
                None => call.clone().json("snapshot", "true"),
            };
            let answer = match retry::call_or_code(self.client, &call, &["no_bucket", BAD_CURSOR])?
            {
                Ok(answer) => answer,
                Err(BAD_CURSOR) => {
                    // After a failover, a node of another cluster may have begun this feed.
                    status::confirm(self.client, self.cluster)?;
                    self.drop_feed(name)?;
                    return Err(Stop::SnapshotLost);
                }
                Err(_) => return Err(Stop::SnapshotLost),
            };
            let cursor = answer.text("cursor").unwrap_or_default();
            let position = URL_SAFE_NO_PAD.decode(&cursor).unwrap_or_default();
            let keys = events::record(&mut self.recorder, placement, Op::Change, &answer)?;
            let is_single_partition = bucket.is_single_partition();
            self.feeds.insert(name.clone(), Feed { is_single_partition, cursor });
            if barriers.iter().any(|it| it.is_passed_by(&position)) {
                return Ok(());
            }
            if answer.claim("caught_up") {
                let clock = &self.client.host.clock;
                let waited = clock.since(*waits_since.get_or_insert_with(|| clock.now()));
                if waited > PATIENCE {
                    return Err(Stop::SnapshotLost);
                }
                // Writes that are merely on their way arrive within the first pause.
                if waited >= PAUSE {
                    barriers.push(cut.repair(self.client, self.partitions)?);
                }
                // Each poll records the busy keys again, so a long wait needs fewer of them.
                self.client.pause((waited / 2).clamp(PAUSE, PATIENCE / 10));
            } else if keys == 0 {
                self.client.pause(PAUSE / 10);
            }
            cut.snapshots.renew(self.client)?;
        }
    }

    /// Voids all that the feed of a bucket has reported.
    fn drop_feed(&mut self, name: &str) -> Result<(), Failure> {
        let Some(feed) = self.feeds.remove(name) else { return Ok(()) };
        self.recorder.select(name, feed.is_single_partition)?;
        self.recorder.write(Op::Reset, &[], &json(&[(0, SLOTS - 1)]))
    }

    fn buckets(&mut self) -> Result<Vec<Bucket>, Failure> {
        let mut buckets = bucket::listed(self.client)?;
        for name in pages::databases().chain([String::from(FUNCTIONS_BUCKET)]) {
            if buckets.iter().all(|it| it.name != name) {
                buckets.push(Bucket { name, settings: None });
            }
        }
        Ok(buckets)
    }

    /// A feed examines the changes of all buckets, so an unused bucket gets none.
    fn is_unused(&self, bucket: &Bucket, barrier: &FeedBarrier) -> bool {
        !self.feeds.contains_key(&bucket.name) && barrier.finds_empty(BucketId::named(&bucket.name))
    }

    fn placement<'b>(&self, bucket: &'b Bucket) -> Placement<'b> {
        let placed = PlacedBucket::new(BucketId::named(&bucket.name), bucket.is_single_partition());
        Placement { name: &bucket.name, bucket: placed, partitions: self.partitions }
    }
}
