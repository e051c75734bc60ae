//! `backup create`: scans every bucket into a file.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufWriter, IsTerminal, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use peerage_client::Call;
use peerage_core::api::{FUNCTIONS_BUCKET, Mode};

use super::bucket::{self, Bucket};
use super::copy::Copier;
use super::output::{Output, cannot_write};
use super::plan::{self, Status, TIMEOUT_MS};
use super::verify::{Contents, Header};
use super::{cut, retry};
use crate::cli::client::{Client, ClientFlags, Level, ReadLevel};
use crate::cli::data::pages;
use crate::cli::data::parts::Part;
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text::counted;
use crate::cli::settings::home;

/// The feature level that has snapshots.
const SNAPSHOT_LEVEL: u32 = 4;
/// The one that has transactions across partitions.
const CUT_LEVEL: u32 = 5;

/// Arguments of `backup create`.
#[derive(Args, Debug)]
#[command(mut_arg("level", |it| {
    it.help("Read consistency level [default: quorum, or each with sites]")
}))]
#[command(mut_arg("bucket", |it| it.hide(true)))]
pub(super) struct Create {
    /// File to write; - is stdout
    #[arg(value_parser = home::parser())]
    path: PathBuf,
    /// Copy each key as it is when it is reached, which takes no memory on the nodes
    #[arg(long)]
    no_snapshot: bool,
    #[command(flatten)]
    level: ReadLevel,
    #[command(flatten)]
    client: ClientFlags,
}

/// A backup that has reached its end.
struct Written {
    contents: Contents,
    /// The number of collections that it lacks.
    damaged: u64,
}

impl Create {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let is_stdout = self.path == Path::new("-");
        if is_stdout && (io::stdout().is_terminal() || self.client.output.is_some()) {
            let text = "a backup on stdout needs a pipe or a file there, and no --output";
            return Err(Failure::Usage(String::from(text)));
        }
        let mut client = self.client.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
        let Written { contents, damaged } = if is_stdout {
            self.write(&mut client, io::stdout().lock())?.ok_or_else(overtaken)?
        } else {
            replace(&self.path, |file| self.write_file(&mut client, file))?
        };
        self.client.output.map_or(Ok(()), |format| contents.show(format))?;
        if damaged == 0 {
            return Ok(());
        }
        let left_out = counted(damaged, "damaged collection");
        Err(Failure::Damaged(format!("the backup lacks {left_out}, but has all other keys")))
    }

    /// Writes a file, from its start again if the first attempt is overtaken.
    fn write_file(&self, client: &mut Client, mut file: &File) -> Result<Written, Failure> {
        if let Some(written) = self.write(client, file)? {
            return Ok(written);
        }
        file.rewind().and_then(|()| file.set_len(0)).map_err(|_is_a_pipe| overtaken())?;
        self.write(client, file)?.ok_or_else(overtaken)
    }

    /// `None` if the cluster's first transaction across partitions has overtaken it.
    fn write(&self, client: &mut Client, out: impl Write) -> Result<Option<Written>, Failure> {
        let status = plan::status(client)?;
        let level = super::level::to_copy(client, "backup", &self.level)?.or(Level::Quorum);
        let has_snapshots = self.has_snapshots(&status, &level);
        let needs_cut = |client: &mut Client| -> Result<bool, Failure> {
            Ok(has_snapshots
                && status.partitions > 1
                && plan::status(client)?.feature_level >= CUT_LEVEL
                && cut::is_needed(client, &level)?)
        };
        let (has_cut, buckets) = (needs_cut(client)?, bucket::listed(client)?);
        let single = single_partitions(&buckets);
        let mut existing = with_counts(client, buckets, &level)?;
        // A scan reads the records of all buckets, so unused databases are not scanned.
        existing.retain(|(bucket, count)| has_cut || *count > 0 || bucket.settings.is_some());
        let total = existing.iter().map(|it| it.1).sum();
        let header = Header {
            version: String::from(env!("CARGO_PKG_VERSION")),
            cluster: status.cluster,
            started_ms: status.clock.now_ms,
        };
        let output = Output::new(BufWriter::new(out), header)?;
        let progress = &Progress::start("backup", Some(total));
        let (partitions, folder) = (status.partitions, self.scratch_folder());
        let mut copier = Copier {
            client,
            level: level.clone(),
            partitions,
            folder,
            output,
            progress,
            damaged: BTreeSet::new(),
        };
        if has_snapshots && status.mode == Mode::PrimarySecondary {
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
        plan::status(copier.client)?;
        if single_partitions(&bucket::listed(copier.client)?) != single {
            let text = "a bucket was converted meanwhile, so its keys have moved; try again";
            return Err(Failure::Failed(String::from(text)));
        }
        let contents = copier.output.finish()?;
        eprintln!("backup: {}", progress.finish());
        Ok(Some(Written { contents, damaged: copier.damaged.len() as u64 }))
    }

    /// Whether to read from snapshots. Warns if they are wanted and cannot be had.
    fn has_snapshots(&self, status: &Status, level: &ReadLevel) -> bool {
        let need = if self.no_snapshot {
            return false;
        } else if status.feature_level < SNAPSHOT_LEVEL {
            "`peerage cluster upgrade`"
        } else if !level.reads_majority() {
            "--level quorum or higher"
        } else {
            return true;
        };
        eprintln!("backup: warning: keys may be of different moments; a snapshot needs {need}");
        false
    }

    /// The folder of the backup if that is a file, or else the one for temporary files.
    fn scratch_folder(&self) -> PathBuf {
        let is_stream = self.path == Path::new("-") || self.path.exists() && !self.path.is_file();
        let file = target(&self.path).ok().filter(|_| !is_stream);
        file.and_then(|it| it.parent().map(PathBuf::from)).unwrap_or_else(std::env::temp_dir)
    }
}

fn overtaken() -> Failure {
    let text = "the cluster ran its first transaction across partitions meanwhile; try again";
    Failure::Failed(String::from(text))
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

/// The absolute path of the file that a backup replaces.
fn target(path: &Path) -> io::Result<PathBuf> {
    path.canonicalize().or_else(|_| std::path::absolute(path))
}

/// Lets `write` fill `PATH.part`, and renames that to `path` once it is durable. A pipe or a device
/// is written directly. A backup that lacks keys gets another name, as the old one may have them.
fn replace(
    path: &Path,
    write: impl FnOnce(&File) -> Result<Written, Failure>,
) -> Result<Written, Failure> {
    let cannot = |error| Failure::Usage(format!("cannot create {}: {error}", path.display()));
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        return write(&File::create(path).map_err(cannot)?);
    }
    let target = target(path).map_err(cannot)?;
    let part = target.with_added_extension("part");
    let file = create_locked(&part).map_err(cannot)?;
    let written = write(&file).and_then(|done| {
        let name =
            if done.damaged > 0 { &target.with_added_extension("incomplete") } else { &target };
        file.sync_all().and_then(|()| fs::rename(&part, name)).map_err(cannot_write)?;
        if done.damaged > 0 {
            eprintln!("backup: wrote {}; {} was not changed", name.display(), path.display());
        }
        Ok(done)
    });
    let done = written.map_err(|why| {
        // What cannot be removed now is overwritten by the next backup.
        let _ = fs::remove_file(&part);
        let why = why.to_string();
        Failure::Failed(format!(
            "{}. {} was not changed.",
            why.trim_end_matches('.'),
            path.display()
        ))
    })?;
    let folder = target.parent().expect("an absolute path to a file has a parent");
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(cannot_write)?;
    Ok(done)
}

/// Opens an empty file that only its owner can read, and that no other backup is writing.
fn create_locked(path: &Path) -> io::Result<File> {
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    let is_busy = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    // The other backup may also have finished, and renamed this file, since it was opened.
    if is_busy || fs::metadata(path)?.ino() != file.metadata()?.ino() {
        return Err(io::Error::other("another backup is writing it"));
    }
    file.set_len(0)?;
    Ok(file)
}
