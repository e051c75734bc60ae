//! Copies the buckets of a cluster into one backup, each with the snapshots that it needs.

use std::collections::BTreeSet;
use std::io::{BufWriter, Seek, Write};
use std::path::PathBuf;

use peerage_client::Call;
use peerage_core::api::{Consistency, FUNCTIONS_BUCKET, Mode};

use super::bucket::{self, Bucket};
use super::copy::Copier;
use super::cut;
use super::omission::Lacks;
use super::output::Output;
use super::status;
use super::verify::{Contents, Header};
use crate::tools::client::{Client, ReadLevel, retry};
use crate::tools::failure::Failure;
use crate::tools::host::{File, Host, Progress};
use crate::tools::pages;
use crate::tools::parts::Part;

pub(crate) struct Job<'a> {
    /// The word that begins its messages.
    pub(crate) command: &'static str,
    pub(crate) level: ReadLevel,
    pub(crate) no_snapshot: bool,
    /// Where temporary files go.
    pub(crate) folder: PathBuf,
    /// Whether it shows no progress.
    pub(crate) is_quiet: bool,
    /// Whether the bucket of this name is copied.
    pub(crate) includes: &'a dyn Fn(&str) -> bool,
}

/// A backup that has reached its end.
pub(crate) struct Written {
    pub(crate) contents: Contents,
    /// The number of collections that it lacks.
    pub(crate) damaged: u64,
    /// The keys of which it lacks siblings, each with its bucket.
    pub(crate) without_siblings: BTreeSet<(String, Vec<u8>)>,
}

impl Job<'_> {
    /// Writes a file, from its start again if the first attempt is overtaken.
    pub(crate) fn write_file(
        &self,
        client: &mut Client,
        mut file: &File,
    ) -> Result<Written, Failure> {
        if let Some(written) = self.write(client, file)? {
            return Ok(written);
        }
        file.rewind().and_then(|()| file.truncate(0)).map_err(|_is_a_pipe| overtaken())?;
        self.write(client, file)?.ok_or_else(overtaken)
    }

    /// `None` if the cluster's first transaction across partitions has overtaken it.
    pub(crate) fn write(
        &self,
        client: &mut Client,
        out: impl Write,
    ) -> Result<Option<Written>, Failure> {
        let level =
            super::level::to_copy(client, self.command, &self.level)?.or(Consistency::Strict);
        let (status, host) = (status::read(client)?, &client.host.clone());
        let has_snapshots = self.has_snapshots(host, &level);
        let needs_cut = |client: &mut Client| -> Result<bool, Failure> {
            Ok(has_snapshots && status.partitions > 1 && cut::is_needed(client, &level)?)
        };
        let (has_cut, buckets) = (needs_cut(client)?, bucket::listed(client)?);
        let single = single_partitions(&buckets);
        let mut existing = with_counts(client, buckets, &level)?;
        existing.retain(|(bucket, _)| (self.includes)(&bucket.name));
        // A scan reads the records of all buckets, so unused databases are not scanned.
        existing.retain(|(bucket, count)| has_cut || *count > 0 || bucket.settings.is_some());
        let total = existing.iter().map(|it| it.1).sum();
        let header = Header {
            version: String::from(env!("CARGO_PKG_VERSION")),
            cluster: status.cluster.clone(),
            started_ms: status.clock.now_ms,
        };
        let output = Output::new(BufWriter::new(out), header)?;
        let progress = &self.progress(host, total);
        let mut copier = Copier {
            client,
            level: level.clone(),
            cluster: &status.cluster,
            partitions: status.partitions,
            folder: self.folder.clone(),
            output,
            progress,
            damaged: BTreeSet::new(),
            without_siblings: BTreeSet::new(),
        };
        if has_snapshots && status.mode == Mode::PrimarySecondary && !existing.is_empty() {
            copier.copy(&existing.into_iter().map(|it| it.0).collect::<Vec<_>>(), total)?;
        } else {
            let mut at_cut = Vec::new();
            for (bucket, count) in existing {
                // No log writes a convergent bucket.
                if !has_snapshots || bucket.settings.as_ref().is_some_and(|it| it.convergent) {
                    copier.copy_live(&bucket)?;
                } else if has_cut {
                    at_cut.push(bucket);
                } else if count == 0 {
                    copier.output.write(&bucket, Part::ONLY, &[])?;
                } else {
                    copier.copy(&[bucket], count)?;
                }
            }
            if has_cut {
                copier.copy_at_cut(&at_cut)?;
            } else if needs_cut(copier.client)? {
                return Ok(None);
            }
        }
        // A node whose clock has jumped ahead meanwhile has hidden values with a TTL.
        status::confirm(copier.client, &status.cluster)?;
        if single_partitions(&bucket::listed(copier.client)?) != single {
            let text = "a bucket was converted meanwhile, so its keys have moved; try again";
            return Err(Failure::Failed(String::from(text)));
        }
        let written = finish(copier)?;
        if !self.is_quiet {
            host.note(&format!("{}: {}", self.command, progress.finish()));
        }
        Ok(Some(written))
    }

    /// Whether to read from snapshots. Warns if they are wanted and cannot be had.
    fn has_snapshots(&self, host: &Host, level: &ReadLevel) -> bool {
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

/// Records what was left out, and ends the backup.
fn finish(copier: Copier<'_, impl Write>) -> Result<Written, Failure> {
    let Copier { mut output, damaged, without_siblings, .. } = copier;
    for (lacks, keys) in [(Lacks::Collection, &damaged), (Lacks::Siblings, &without_siblings)] {
        keys.iter().try_for_each(|(bucket, key)| output.omit(lacks.of(bucket, key)))?;
    }
    Ok(Written { contents: output.finish()?, damaged: damaged.len() as u64, without_siblings })
}

pub(crate) fn overtaken() -> Failure {
    let text = "the cluster ran its first transaction across partitions meanwhile; try again";
    Failure::Failed(String::from(text))
}

/// The listed buckets and the Redis databases, each with an upper bound of its keys.
pub(crate) fn with_counts(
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
