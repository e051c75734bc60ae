//! `backup create`: scans every bucket into a file.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, IsTerminal};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::Args;

use super::job::{Job, Written, overtaken};
use super::output::cannot_write;
use super::status::TIMEOUT_MS;
use crate::cli::client::{ClientFlags, ReadLevel};
use crate::cli::failure::Failure;
use crate::cli::output::text::counted;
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
    /// Copy each key as it is when it is reached, which takes no memory on the nodes
    #[arg(long)]
    no_snapshot: bool,
    #[command(flatten)]
    level: ReadLevel,
    #[command(flatten)]
    client: ClientFlags,
}

impl Create {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let is_stdout = self.path == Path::new("-");
        if is_stdout && (io::stdout().is_terminal() || self.client.output.is_some()) {
            let text = "a backup on stdout needs a pipe or a file there, and no --output";
            return Err(Failure::Usage(String::from(text)));
        }
        let mut client = self.client.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
        let job = Job {
            command: "backup",
            level: self.level.clone(),
            no_snapshot: self.no_snapshot,
            folder: scratch_folder(&self.path),
            is_quiet: false,
            includes: &|_| true,
        };
        let Written { contents, damaged, .. } = if is_stdout {
            job.write(&mut client, io::stdout().lock())?.ok_or_else(overtaken)?
        } else {
            replace(&self.path, |file| job.write_file(&mut client, file))?
        };
        self.client.output.map_or(Ok(()), |format| contents.show(format))?;
        if damaged == 0 {
            return Ok(());
        }
        let left_out = counted(damaged, "damaged collection");
        Err(Failure::Damaged(format!("the backup lacks {left_out}, but has all other keys")))
    }
}

/// The folder of `path` if that is a file, or else the one for temporary files.
pub(super) fn scratch_folder(path: &Path) -> PathBuf {
    let is_stream = path == Path::new("-") || path.exists() && !path.is_file();
    let file = target(path).ok().filter(|_| !is_stream);
    file.and_then(|it| it.parent().map(PathBuf::from)).unwrap_or_else(std::env::temp_dir)
}

/// The absolute path of the file that a backup replaces.
fn target(path: &Path) -> io::Result<PathBuf> {
    path.canonicalize().or_else(|_| std::path::absolute(path))
}

/// Lets `write` fill `PATH.part`, and renames that to `path` once it is durable. A pipe or a device
/// is written directly. A backup that lacks keys gets another name, as the old one may have them.
pub(super) fn replace(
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
