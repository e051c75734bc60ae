//! What a restore will do to a cluster, worked out before anything is written.
//!
//! In these cases `restore` says what will happen and asks first. Without a terminal it needs
//! `--yes`.
//!
//! * A bucket already holds keys. It then keeps its own `single_partition` and `convergent`; if
//!   only the target is convergent, the restore is refused.
//! * A bucket's settings or merge rules change to those of the backup.
//! * A convergent bucket becomes an ordinary one, in primary-secondary mode.
//! * A key with siblings keeps only the value that a read showed, because one is a collection or
//!   because the target orders all writes (primary-secondary, single-partition or already
//!   linearizable).
//! * A bucket's `r` or `w` is lowered to the replicas of this cluster.

use std::collections::BTreeMap;

use peerage_client::Call;
use peerage_core::api::{FUNCTIONS_BUCKET, Mode};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::bucket::{self, Bucket, Settings};
use super::retry;
use super::verify::{Contents, Counts};
use crate::cli::client::{Client, Level, ReadLevel, WriteLevel};
use crate::cli::data::parts::Limits;
use crate::cli::failure::Failure;
use crate::cli::output::text::counted;

/// The default timeout of each request, in milliseconds. A page or a batch is a lot of work.
pub(super) const TIMEOUT_MS: u32 = 10_000;

/// The part of STATUS that backups need.
#[derive(Debug, Deserialize)]
pub(super) struct Status {
    pub(super) cluster: String,
    pub(super) clock: Clock,
    pub(super) partitions: u16,
    pub(super) mode: Mode,
    #[serde(default)]
    redis_mode: String,
    pub(super) feature_level: u32,
    replicas: u64,
    owners: u64,
    #[serde(default)]
    sites: Vec<IgnoredAny>,
}

/// The clock of the node that answered.
#[derive(Debug, Deserialize)]
pub(super) struct Clock {
    pub(super) now_ms: u64,
    suspect: bool,
}

/// A restore that the cluster can take.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) status: Status,
    /// The levels of the writes, and of the reads before them.
    pub(super) write_level: WriteLevel,
    pub(super) read_level: ReadLevel,
    /// The smallest `value_bytes_max` of the nodes that are written to.
    pub(super) value_bytes_max: usize,
    /// The buckets, in the order of the backup.
    pub(super) buckets: Vec<Target>,
    /// What the restore replaces or cannot keep. The user must confirm these.
    pub(super) warnings: Vec<String>,
}

/// One bucket of the restore.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub(super) struct Target {
    pub(super) name: String,
    /// Whether its keys can have siblings while they are written.
    pub(super) keeps_siblings: bool,
    pub(super) is_single_partition: bool,
    pub(super) is_convergent: bool,
    /// Whether only a write with a context replaces a value.
    pub(super) allows_mult: bool,
    /// The changes of the bucket before its keys are written, and after.
    pub(super) before: Vec<Call>,
    pub(super) after: Vec<Call>,
}

/// The state of the cluster, if the node that answers is fit for a backup or a restore.
pub(super) fn status(client: &mut Client) -> Result<Status, Failure> {
    let answer = client.call(&Call::read("STATUS"))?;
    let node = answer.text("node").unwrap_or_default();
    if answer.raw("clock").is_none() {
        return Err(too_old());
    } else if answer.raw("cluster").is_none() {
        return Err(Failure::Failed(format!("{node} has not joined a cluster yet")));
    }
    let status: Status = serde_json::from_str(&answer.to_json())
        .map_err(|error| Failure::unreadable(error.to_string()))?;
    if status.clock.suspect {
        let text = format!("the clock of {node} is wrong; correct it, or use another node");
        return Err(Failure::Failed(text));
    }
    Ok(status)
}

pub(super) fn too_old() -> Failure {
    Failure::Failed(String::from("a node of --addr is too old for backups; upgrade it first"))
}

impl Plan {
    /// Plans the restore of `contents` through the `nodes` addresses of `client`.
    pub(super) fn new(
        client: &mut Client,
        nodes: usize,
        contents: &Contents,
        level: &WriteLevel,
    ) -> Result<Self, Failure> {
        let mut value_bytes_max = u64::MAX;
        for place in 0..nodes {
            let mut node = client.fork(place)?;
            status(&mut node)?;
            let limit = node.call(&Call::read("INFO"))?.number("value_bytes_max");
            value_bytes_max = value_bytes_max.min(limit.unwrap_or(u64::MAX));
        }
        let status = status(client)?;
        // After a write at `quorum`, a read at `local` may still find the old value.
        let default = if status.sites.len() > 1 { Level::Each } else { Level::Quorum };
        let mut plan = Self {
            status,
            write_level: level.or(default),
            read_level: level.to_read_first(default),
            value_bytes_max: usize::try_from(value_bytes_max).unwrap_or(usize::MAX),
            buckets: Vec::new(),
            warnings: Vec::new(),
        };
        let existing = bucket::listed(client)?;
        for (bucket, counts) in &contents.buckets {
            plan.check(bucket, counts)?;
            let count = plan.read_level.apply(Call::read("COUNT")).text("bucket", &bucket.name);
            let keys = retry::read_bucket(client, &count)?.and_then(|it| it.number("count"));
            let keys = keys.filter(|&keys| keys > 0);
            if let Some(keys) = keys {
                let keys = counted(keys, "key");
                plan.warn(
                    bucket,
                    &format!("it holds {keys}; any that the backup has are replaced"),
                );
            }
            let now = existing.iter().find(|it| it.name == bucket.name);
            let now = now.and_then(|it| it.settings.as_ref());
            if keys.is_some() && now.is_some_and(|it| it.convergent) && !bucket.is_convergent() {
                return Err(Failure::Failed(format!(
                    "bucket {} is convergent and has keys, but in the backup it is not; delete its \
                     keys first (FLUSHDB)",
                    bucket.name
                )));
            }
            plan.add(bucket, counts, now, keys.is_none());
        }
        Ok(plan)
    }

    /// The limits while keys are written, when those of the buckets are lifted.
    pub(super) fn limits(&self) -> Limits {
        Limits {
            value_bytes_max: self.value_bytes_max,
            buckets: BTreeMap::new(),
            convergent: self
                .buckets
                .iter()
                .filter(|it| it.is_convergent)
                .map(|it| it.name.clone())
                .collect(),
            feature_level: self.status.feature_level,
        }
    }

    /// Fails if the cluster cannot hold the bucket.
    fn check(&self, bucket: &Bucket, counts: &Counts) -> Result<(), Failure> {
        let is_newer = bucket.settings.as_ref().is_none_or(|it| it.linearizable || it.has_index());
        let is_newest = bucket
            .settings
            .as_ref()
            .is_some_and(|it| it.single_partition || it.convergent || it.evict);
        let level = counts.feature_level.max(if is_newest { 3 } else { 1 + u32::from(is_newer) });
        let allows_mult = bucket.settings.as_ref().is_some_and(|it| it.allow_mult);
        let has_functions = bucket.name == FUNCTIONS_BUCKET && bucket.settings.is_none();
        let level = if allows_mult || has_functions { level.max(5) } else { level };
        let why = if counts.longest_bytes > self.value_bytes_max {
            format!(
                "has a value of {0} bytes; start the nodes with --value-bytes-max {0} or more",
                counts.longest_bytes
            )
        } else if level == u32::MAX {
            String::from("has a type that this version does not know; use a newer one")
        } else if self.status.feature_level < level {
            format!("needs feature level {level}; run `peerage cluster upgrade`")
        } else {
            return Ok(());
        };
        Err(Failure::Failed(format!("bucket {} of the backup {why}", bucket.name)))
    }

    /// Adds a bucket, which has the settings `now` if the cluster lists it.
    fn add(&mut self, bucket: &Bucket, counts: &Counts, now: Option<&Settings>, is_empty: bool) {
        let name = bucket.name.clone();
        let (mut before, mut after) = (Vec::new(), Vec::new());
        let mut is_linearizable = now.is_some_and(|it| it.linearizable);
        let mut is_single_partition = now.is_some_and(|it| it.single_partition);
        let mut is_convergent = now.is_some_and(|it| it.convergent);
        let mut allows_mult = now.is_some_and(|it| it.allow_mult);
        if let Some(mut wanted) = bucket.settings.as_ref().map(|it| self.fitted(bucket, it)) {
            // A restore must not undo the Redis mode.
            wanted.single_partition |=
                is_single_partition && !wanted.convergent && self.status.redis_mode == "standalone";
            if is_empty {
                is_single_partition = wanted.single_partition;
            } else if wanted.single_partition != is_single_partition {
                wanted.single_partition = is_single_partition;
                let text = format!("single_partition stays {is_single_partition}, as it has keys");
                self.warn(bucket, &text);
            }
            if wanted.convergent && self.status.mode != Mode::Masterless {
                self.warn(bucket, "it is not convergent here, because a primary orders all writes");
            } else if is_empty {
                is_convergent = wanted.convergent;
            } else if wanted.convergent != is_convergent {
                self.warn(bucket, &format!("convergent stays {is_convergent}, as it has keys"));
            }
            wanted.convergent = is_convergent;
            self.fit_allow_mult(bucket, &mut wanted);
            for change in now.map(|now| wanted.differences(now)).unwrap_or_default() {
                self.warn(bucket, &change);
            }
            // These two settings would refuse what the bucket held when they were made.
            is_linearizable &= wanted.linearizable;
            let mut open =
                Settings { value_bytes_max: None, linearizable: is_linearizable, ..wanted.clone() };
            allows_mult &= wanted.allow_mult;
            open.allow_mult = allows_mult;
            before
                .extend(now.is_none().then(|| Call::write("BUCKET_CREATE").text("bucket", &name)));
            before.extend(open.changes(&name, now));
            after = wanted.changes(&name, Some(&open));
        } else if std::mem::take(&mut is_convergent) {
            self.warn(bucket, "convergent changes from true to false");
            before
                .push(Call::write("BUCKET_SET").text("bucket", &name).json("convergent", "false"));
        }
        let keeps_siblings =
            self.status.mode == Mode::Masterless && !is_linearizable && !is_single_partition;
        let (reduced, why) = if keeps_siblings {
            (counts.with_typed_siblings, "a collection cannot be written as a sibling")
        } else {
            (counts.with_siblings, "its writes are ordered, which leaves no siblings")
        };
        if reduced > 0 {
            let keys = counted(reduced, "key");
            self.warn(
                bucket,
                &format!("{why}; only the value that a read shows is kept for {keys}"),
            );
        }
        self.buckets.push(Target {
            name,
            keeps_siblings,
            is_single_partition,
            is_convergent,
            allows_mult,
            before,
            after,
        });
    }

    /// Turns `allow_mult` off where the bucket cannot have it.
    fn fit_allow_mult(&mut self, bucket: &Bucket, wanted: &mut Settings) {
        let is_ordered = wanted.single_partition || self.status.mode != Mode::Masterless;
        if is_ordered && std::mem::take(&mut wanted.allow_mult) {
            self.warn(bucket, "allow_mult is off here, because its writes are ordered");
        }
    }

    /// The settings with `r` and `w` lowered to the replicas that this cluster has.
    fn fitted(&mut self, bucket: &Bucket, settings: &Settings) -> Settings {
        let replicas = self.status.replicas.min(self.status.owners);
        let [r, w] = [settings.r, settings.w].map(|it| it.map(|number| number.min(replicas)));
        if (r, w) != (settings.r, settings.w) {
            let replicas = counted(replicas, "replica");
            self.warn(bucket, &format!("r and w are lowered to the {replicas} of this cluster"));
        }
        Settings { r, w, ..settings.clone() }
    }

    fn warn(&mut self, bucket: &Bucket, text: &str) {
        self.warnings.push(format!("bucket {}: {text}", bucket.name));
    }
}
