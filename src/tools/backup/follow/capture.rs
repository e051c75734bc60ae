//! Reads one restore point from the cluster.
//!
//! 1. The change feed of each bucket is read up to about the present. A new feed begins with all
//!    keys, so a full backup differs from an increment only in having no cursors.
//! 2. A snapshot is opened in each partition in which a large collection has changed.
//! 3. The feeds are read again, until few changes are left.
//! 4. While a cut is held (`cut.rs`), the snapshots move to it and the feeds are read up to it.
//! 5. The changed pages of large collections are read from the snapshots.
//!
//! After a failure the steps are repeated, and all that has been read is kept.

use std::collections::BTreeSet;
use std::time::Duration;

use peerage_core::api::FUNCTIONS_BUCKET;

use super::collections::Walk;
use super::feeds::Feeds;
use crate::tools::backup::bucket::{self, Bucket};
use crate::tools::backup::cut::{self, Cut};
use crate::tools::backup::directory::records::{Op, Value};
use crate::tools::backup::omission::Lacks;
use crate::tools::backup::output::json;
use crate::tools::backup::snapshots::{Placement, Stop};
use crate::tools::backup::status;
use crate::tools::client::Client;
use crate::tools::failure::Failure;
use crate::tools::pages;

/// The attempts in a row that may be overtaken before that counts as a failure.
const ATTEMPTS_MAX: u32 = 16;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Capture<'a> {
    pub(super) client: &'a mut Client,
    pub(super) feeds: Feeds<'a>,
    /// Whether the bucket of this name is copied.
    pub(super) includes: &'a dyn Fn(&str) -> bool,
    pub(super) needs_every_site: bool,
    /// The collections that the last attempt could not read, by bucket and key.
    pub(super) damaged: BTreeSet<(String, Vec<u8>)>,
    /// Whether a large collection has appeared too late for its partition to get a snapshot.
    needs_all_snapshots: bool,
}

impl<'a> Capture<'a> {
    pub(super) fn new(client: &'a mut Client, feeds: Feeds<'a>) -> Self {
        Self {
            client,
            feeds,
            includes: &|_| true,
            needs_every_site: false,
            damaged: BTreeSet::new(),
            needs_all_snapshots: false,
        }
    }

    /// Repeats a step while it is overtaken, each time on another node. Returns the cluster's time
    /// before and after the attempt that succeeded.
    pub(super) fn persist(
        &mut self,
        step: fn(&mut Self) -> Result<(), Stop>,
    ) -> Result<(u64, u64), Stop> {
        let attempt = |capture: &mut Self| -> Result<(u64, u64), Stop> {
            let cluster = capture.feeds.cluster;
            let started_ms = status::of_cluster(capture.client, cluster)?.time_ms();
            step(capture)?;
            // The clock is rounded down, and the point must have no write that is later.
            Ok((started_ms, status::confirm(capture.client, cluster)?.time_ms() + 1))
        };
        for attempts in 1..ATTEMPTS_MAX {
            match attempt(self) {
                Err(Stop::Overtaken(_)) => {
                    self.client.change_node();
                    self.client.pause(RETRY_PAUSE * attempts);
                }
                outcome => return outcome,
            }
        }
        attempt(self)
    }

    /// Step 1.
    pub(super) fn catch_up(&mut self) -> Result<(), Stop> {
        let (buckets, mut cut) = (self.current_buckets()?, self.new_cut()?);
        self.read_feeds(&buckets, &mut cut).map(drop)
    }

    /// All steps.
    pub(super) fn attempt(&mut self) -> Result<(), Stop> {
        let (mut buckets, mut cut) = (self.current_buckets()?, self.new_cut()?);
        let read = self.read_point(&buckets, &mut cut);
        cut.snapshots.close(self.client);
        read?;
        if self.buckets()? != buckets {
            return Err(Stop::overtaken("the buckets keep changing"));
        }
        buckets.retain(|it| it.settings.is_some());
        let (listed, recorder) = (json(&buckets), &mut self.feeds.recorder);
        if listed != recorder.chain.buckets {
            recorder.write(Op::Buckets, &[], &listed)?;
        }
        Ok(())
    }

    /// Ends the file, after an attempt has succeeded.
    pub(super) fn finish(self, link: &[u8]) -> Result<(), Failure> {
        self.feeds.recorder.finish(link)
    }

    fn read_point(&mut self, buckets: &[Bucket], cut: &mut Cut) -> Result<(), Stop> {
        self.feeds.recorder.write(Op::Cut, &[], &[])?;
        let mut keys = self.read_feeds(buckets, cut)?;
        // Convergent buckets have no pages, and their writers need not pause.
        let ordered = || buckets.iter().filter(|it| !it.is_convergent());
        // Sharded buckets come first, because their keys lead to the same partition in any other.
        let (single, sharded): (Vec<_>, Vec<_>) =
            ordered().partition(|it| it.is_single_partition());
        for bucket in sharded.into_iter().chain(single) {
            let (with_pages, needs_all) =
                (self.partitions_with_pages(bucket), self.needs_all_snapshots);
            let placement = Placement::of(bucket, self.feeds.partitions);
            cut.open(self.client, placement, |it| needs_all || with_pages.contains(&it))?;
        }
        // Each read leaves the writes that were made while it lasted.
        while keys > 0 {
            let before = std::mem::replace(&mut keys, self.read_feeds(buckets, cut)?);
            if 4 * keys > 3 * before {
                break;
            }
        }
        let feeds = &mut self.feeds;
        cut::hold(self.client, |client| {
            let barrier = cut.align(client)?;
            feeds.read(client, ordered(), barrier, cut).map(drop)
        })?;
        let has_snapshot = |partition| cut.snapshots.has(partition);
        if !ordered().flat_map(|bucket| self.partitions_with_pages(bucket)).all(has_snapshot) {
            self.needs_all_snapshots = true;
            return Err(Stop::overtaken("a collection has just become large"));
        }
        self.read_collections(buckets, cut)
    }

    /// Reads all feeds up to the present, and returns the number of changes.
    fn read_feeds(&mut self, buckets: &[Bucket], cut: &mut Cut) -> Result<u64, Stop> {
        let barrier = cut.barrier(self.client)?;
        self.feeds.read(self.client, buckets.iter(), barrier, cut)
    }

    /// The partitions of a bucket from which pages may have to be read.
    fn partitions_with_pages(&self, bucket: &Bucket) -> BTreeSet<u16> {
        let placement = Placement::of(bucket, self.feeds.partitions);
        let heads = self.feeds.recorder.chain.heads_to_copy(&bucket.name);
        heads.iter().map(|(key, _)| placement.partition_of(key)).collect()
    }

    fn read_collections(&mut self, buckets: &[Bucket], cut: &mut Cut) -> Result<(), Stop> {
        let (mut damaged, recorder) = (BTreeSet::new(), &mut self.feeds.recorder);
        for bucket in buckets {
            let walk = Walk {
                bucket: Placement::of(bucket, self.feeds.partitions),
                client: self.client,
                recorder,
                snapshots: &mut cut.snapshots,
                broken: BTreeSet::new(),
            };
            for key in walk.run()? {
                recorder.write(Op::Correction, &key, &Value::Damaged.encode())?;
                damaged.insert((bucket.name.clone(), key));
            }
        }
        // A snapshot also lacks a page that repair has replaced, so only a second failure counts.
        let earlier = std::mem::replace(&mut self.damaged, damaged);
        if !self.damaged.is_subset(&earlier) {
            return Err(Stop::overtaken("a page of a large collection is missing"));
        }
        for (bucket, key) in &self.damaged {
            recorder.omit(Lacks::Collection.of(bucket, key));
        }
        Ok(())
    }

    fn new_cut(&self) -> Result<Cut, Failure> {
        Cut::new(self.client, self.feeds.partitions, self.needs_every_site)
    }

    /// The buckets to copy. Drops the feeds of those that have gone or were converted.
    fn current_buckets(&mut self) -> Result<Vec<Bucket>, Failure> {
        let buckets = self.buckets()?;
        for name in self.feeds.positions.keys().cloned().collect::<Vec<_>>() {
            let bucket = buckets.iter().find(|bucket| bucket.name == name);
            if bucket.map(Bucket::is_single_partition)
                != Some(self.feeds.positions[&name].is_single_partition)
            {
                self.feeds.drop_feed(&name)?;
            }
        }
        Ok(buckets)
    }

    /// The listed buckets and the implicit ones.
    fn buckets(&mut self) -> Result<Vec<Bucket>, Failure> {
        let mut buckets = bucket::listed(self.client)?;
        for name in pages::databases().chain([String::from(FUNCTIONS_BUCKET)]) {
            if buckets.iter().all(|it| it.name != name) {
                buckets.push(Bucket { name, settings: None });
            }
        }
        buckets.retain(|it| (self.includes)(&it.name));
        Ok(buckets)
    }
}
