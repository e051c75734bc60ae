//! Copies the buckets of a cluster into one backup, as of one instant unless the user gives that
//! up.

use std::io::{BufWriter, Write};
use std::path::PathBuf;

use peerage_client::Call;
use peerage_core::api::{Consistency, FUNCTIONS_BUCKET};

use super::bucket::{self, Bucket};
use super::copy::Copier;
use super::file::Compression;
use super::follow::single::SinglePoint;
use super::output::Output;
use super::status;
use super::verify::{Contents, Header};
use crate::tools::client::{Client, ReadLevel, retry};
use crate::tools::failure::Failure;
use crate::tools::host::{Host, Progress};
use crate::tools::pages;

pub(crate) struct Job<'a> {
    /// The word that begins its messages.
    pub(crate) command: &'static str,
    pub(crate) level: ReadLevel,
    pub(crate) no_snapshot: bool,
    pub(crate) compression: Compression,
    /// Where temporary files go.
    pub(crate) folder: PathBuf,
    /// Whether it shows no progress.
    pub(crate) is_quiet: bool,
    /// Whether the bucket of this name is copied.
    pub(crate) includes: &'a dyn Fn(&str) -> bool,
}

impl Job<'_> {
    pub(crate) fn write(&self, client: &mut Client, out: impl Write) -> Result<Contents, Failure> {
        let level =
            super::level::to_copy(client, self.command, &self.level)?.or(Consistency::Strict);
        let (status, host) = (status::read(client)?, &client.host.clone());
        let has_instant = self.has_instant(host, &level);
        let buckets = bucket::listed(client)?;
        let single = single_partitions(&buckets);
        let mut existing = with_counts(client, buckets, &level)?;
        // A scan reads the records of all buckets, so unused databases are not scanned.
        existing.retain(|(bucket, count)| {
            (self.includes)(&bucket.name) && (*count > 0 || bucket.settings.is_some())
        });
        let keys = existing.iter().map(|it| it.1).sum();
        let header = Header {
            version: String::from(env!("CARGO_PKG_VERSION")),
            cluster: status.cluster.clone(),
            started_ms: status.clock.now_ms,
        };
        let (out, progress) = (BufWriter::new(out), &self.progress(host, keys));
        let contents = if has_instant {
            let point = SinglePoint {
                partitions: status.partitions,
                needs_every_site: level.meets_every_site(),
                includes: self.includes,
                compression: self.compression,
                folder: &self.folder,
                progress,
                keys,
            };
            point.write(client, &header, out)?
        } else {
            let output = Output::new(out, header, self.compression)?;
            let mut copier = Copier { client, level: &level, output, progress };
            existing.iter().try_for_each(|(bucket, _)| copier.copy(bucket))?;
            // A node whose clock has jumped ahead meanwhile has hidden values with a TTL.
            status::confirm(copier.client, &status.cluster)?;
            if single_partitions(&bucket::listed(copier.client)?) != single {
                let text = "a bucket was converted meanwhile, so its keys have moved; try again";
                return Err(Failure::Failed(String::from(text)));
            }
            copier.output.finish()?
        };
        if !self.is_quiet {
            host.note(&format!("{}: {}", self.command, progress.finish()));
        }
        Ok(contents)
    }

    /// Whether the backup is of one instant. Warns if that is wanted and cannot be had.
    fn has_instant(&self, host: &Host, level: &ReadLevel) -> bool {
        let is_possible = level.reads_majority();
        if !self.no_snapshot && !is_possible {
            host.note(&format!(
                "{}: warning: keys may be of different moments; a snapshot needs --level quorum or \
                 higher",
                self.command
            ));
        }
        !self.no_snapshot && is_possible
    }

    fn progress(&self, host: &Host, keys: u64) -> Progress {
        if self.is_quiet {
            host.silent_progress(self.command)
        } else {
            host.progress(self.command, Some(keys))
        }
    }
}

/// The listed buckets and the Redis databases, each with an upper bound of its keys.
fn with_counts(
    client: &mut Client,
    mut buckets: Vec<Bucket>,
    level: &ReadLevel,
) -> Result<Vec<(Bucket, u64)>, Failure> {
    let implicit = pages::databases().chain([String::from(FUNCTIONS_BUCKET)]);
    let databases = implicit.filter(|name| buckets.iter().all(|it| it.name != *name));
    buckets.extend(databases.map(|name| Bucket { name, settings: None }).collect::<Vec<_>>());
    let mut counted = Vec::new();
    for bucket in buckets {
        let count = level.apply(Call::read("COUNT")).text("bucket", &bucket.name);
        let answer = retry::read_bucket(client, &count.json("upper_bound", "true"))?;
        if answer.is_some() || bucket.settings.is_some() {
            counted.push((bucket, answer.and_then(|it| it.number("count")).unwrap_or(0)));
        }
    }
    Ok(counted)
}

/// The names of the single-partition buckets.
fn single_partitions(buckets: &[Bucket]) -> Vec<String> {
    buckets.iter().filter(|it| it.is_single_partition()).map(|it| it.name.clone()).collect()
}
