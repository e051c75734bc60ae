//! `backup create`: scans every bucket into a file.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use peerage_client::Call;
use peerage_core::limits::PAGE_KEYS_MAX;

use super::bucket::{self, Bucket};
use super::file::{FrameWriter, Kind};
use super::plan::{self, TIMEOUT_MS};
use super::verify::{Contents, Header};
use super::{keys, retry};
use crate::cli::client::{Client, ClientFlags, Level, ReadLevel};
use crate::cli::data::pages::{self, FullPage, Large, Stored};
use crate::cli::data::parts::{self, Part};
use crate::cli::failure::Failure;
use crate::cli::output::progress::Progress;
use crate::cli::output::text;
use crate::cli::settings::home;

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
    #[command(flatten)]
    level: ReadLevel,
    #[command(flatten)]
    client: ClientFlags,
}

/// A backup that is being written.
struct Run<'a, W> {
    client: &'a mut Client,
    level: ReadLevel,
    frames: FrameWriter<W>,
    contents: Contents,
    progress: &'a Progress,
}

impl Create {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let is_stdout = self.path == Path::new("-");
        if is_stdout && (io::stdout().is_terminal() || self.client.output.is_some()) {
            let text = "a backup on stdout needs a pipe or a file there, and no --output";
            return Err(Failure::Usage(String::from(text)));
        }
        let mut client = self.client.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
        let contents = if is_stdout {
            self.write(&mut client, io::stdout().lock())?
        } else {
            replace(&self.path, |file| self.write(&mut client, file))?
        };
        self.client.output.map_or(Ok(()), |format| contents.show(format))
    }

    fn write(&self, client: &mut Client, out: impl Write) -> Result<Contents, Failure> {
        let status = plan::status(client)?;
        let level = super::level::to_copy(client, "backup", &self.level)?.or(Level::Quorum);
        let mut buckets = bucket::listed(client)?;
        let databases = pages::databases().filter(|name| buckets.iter().all(|it| it.name != *name));
        buckets.extend(databases.map(|name| Bucket { name, settings: None }).collect::<Vec<_>>());
        let (mut total, mut existing) = (0, Vec::new());
        for bucket in buckets {
            let count = level.apply(Call::read("COUNT")).text("bucket", &bucket.name);
            let count = retry::read_bucket(client, &count.json("upper_bound", "true"))?;
            let count = count.and_then(|answer| answer.number("count")).unwrap_or(0);
            // A scan reads the records of all buckets, so unused databases are not scanned.
            if count > 0 || bucket.settings.is_some() {
                total += count;
                existing.push(bucket);
            }
        }
        let header = Header {
            version: String::from(env!("CARGO_PKG_VERSION")),
            cluster: status.cluster,
            started_ms: status.clock.now_ms,
        };
        let mut frames = FrameWriter::new(BufWriter::new(out)).map_err(cannot_write)?;
        frames.write(Kind::Header, &json(&header)).map_err(cannot_write)?;
        let progress = &Progress::start("backup", Some(total));
        let mut run = Run { client, level, frames, contents: Contents::new(header), progress };
        existing.iter().try_for_each(|bucket| run.copy(bucket))?;
        // A node whose clock has jumped ahead meanwhile has hidden values with a TTL.
        plan::status(run.client)?;
        run.frames.finish().map_err(cannot_write)?;
        eprintln!("backup: {}", progress.finish());
        Ok(run.contents)
    }
}

impl<W: Write> Run<'_, W> {
    /// Writes one bucket. An empty Redis database is left out.
    fn copy(&mut self, bucket: &Bucket) -> Result<(), Failure> {
        let (mut next, mut is_begun) = (Some(0), false);
        while let Some(cursor) = next {
            let scan = pages::with_siblings(Call::scan(cursor, PAGE_KEYS_MAX as u64));
            let scan = self.level.apply(scan).text("bucket", &bucket.name);
            let page = FullPage::of(&retry::call(self.client, &scan)?)?;
            if !page.is_full {
                return Err(plan::too_old());
            }
            if !is_begun && (bucket.settings.is_some() || !page.records.is_empty()) {
                is_begun = true;
                self.frames.write(Kind::Bucket, &json(bucket)).map_err(cannot_write)?;
                self.contents.begin(bucket.clone());
            }
            let (count, mut whole) = (page.records.len() as u64, Vec::new());
            for (index, record) in page.records.into_iter().enumerate() {
                let large = page.large.get(&index);
                if large.is_some_and(|&it| it == Large::Sibling || !record.siblings.is_empty()) {
                    let key = text::printable_cut(&record.key, 60);
                    let why = "has a large collection among its siblings, so some are left out";
                    self.progress.suspend(|| eprintln!("backup: warning: {key} {why}"));
                }
                if matches!(large, Some(Large::Shown(_))) {
                    self.copy_large(bucket, &record.key)?;
                } else {
                    whole.push(record);
                }
            }
            self.write_keys(&whole)?;
            self.progress.advance(count, count);
            next = page.next;
        }
        Ok(())
    }

    fn write_keys(&mut self, records: &[Stored]) -> Result<(), Failure> {
        if records.is_empty() {
            return Ok(());
        }
        self.contents.add(records);
        self.frames.write(keys::frame_kind(records), &keys::encode(records)).map_err(cannot_write)
    }

    /// Writes a key of which the scan has left out the value.
    fn copy_large(&mut self, bucket: &Bucket, key: &[u8]) -> Result<(), Failure> {
        let address = |call: Call| call.text("bucket", &bucket.name);
        let Some(found) = parts::download(self.client, key, &address)? else { return Ok(()) };
        found.each(|part, shown| {
            let record = Stored { key: key.to_vec(), shown, siblings: Vec::new() };
            if part == Part::ONLY {
                return self.write_keys(&[record]);
            }
            self.contents.add_part(part, &record);
            self.frames.write(Kind::Part, &keys::encode_part(part, &record)).map_err(cannot_write)
        })
    }
}

fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers can be written as JSON")
}

#[expect(clippy::needless_pass_by_value, reason = "it takes the place of the error")]
fn cannot_write(error: io::Error) -> Failure {
    Failure::Failed(format!("cannot write the backup: {error}"))
}

/// Lets `write` fill `PATH.part`, and renames that to `path` once it is durable. A pipe or a device
/// is written directly.
fn replace<T>(path: &Path, write: impl FnOnce(&File) -> Result<T, Failure>) -> Result<T, Failure> {
    let cannot = |error| Failure::Usage(format!("cannot create {}: {error}", path.display()));
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        return write(&File::create(path).map_err(cannot)?);
    }
    let target = path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(cannot)?;
    let part = target.with_added_extension("part");
    let file = create_locked(&part).map_err(cannot)?;
    let written = write(&file).and_then(|done| {
        file.sync_all().and_then(|()| fs::rename(&part, &target)).map_err(cannot_write)?;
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
