//! Scans every bucket into a file, which replaces the former one only when it is complete.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::job::{Job, Written, overtaken};
use super::output::cannot_write;
use crate::tools::client::{Client, ReadLevel};
use crate::tools::failure::Failure;
use crate::tools::host::{Access, File, Host};

/// How a backup reads the cluster.
pub(crate) struct Backup {
    pub(crate) level: ReadLevel,
    /// Whether each key is copied as it is when it is reached.
    pub(crate) no_snapshot: bool,
}

impl Backup {
    pub(crate) fn write_file(&self, client: &mut Client, path: &Path) -> Result<Written, Failure> {
        let host = client.host.clone();
        let job = self.job(scratch_folder(&host, path));
        replace(&host, path, |file| job.write_file(client, file))
    }

    /// Unlike a file, a stream cannot start again if the first attempt is overtaken.
    pub(crate) fn write_stream(
        &self,
        client: &mut Client,
        out: impl Write,
    ) -> Result<Written, Failure> {
        self.job(client.host.files.temporary_folder()).write(client, out)?.ok_or_else(overtaken)
    }

    fn job(&self, folder: PathBuf) -> Job<'static> {
        Job {
            command: "backup",
            level: self.level.clone(),
            no_snapshot: self.no_snapshot,
            folder,
            is_quiet: false,
            includes: &|_| true,
        }
    }
}

/// The folder of `path` if that is a file, or else the one for temporary files.
pub(crate) fn scratch_folder(host: &Host, path: &Path) -> PathBuf {
    let is_stream =
        path == Path::new("-") || host.files.kind(path).is_some_and(|kind| !kind.is_regular());
    let file = host.files.resolve(path).ok().filter(|_| !is_stream);
    file.and_then(|it| it.parent().map(PathBuf::from))
        .unwrap_or_else(|| host.files.temporary_folder())
}

/// Lets `write` fill `PATH.part`, and renames that to `path` once it is durable. A pipe or a device
/// is written directly. A backup that lacks keys gets another name, as the old one may have them.
pub(crate) fn replace(
    host: &Host,
    path: &Path,
    write: impl FnOnce(&File) -> Result<Written, Failure>,
) -> Result<Written, Failure> {
    let cannot = |error| Failure::Usage(format!("cannot create {}: {error}", path.display()));
    if host.files.kind(path).is_some_and(|kind| !kind.is_regular()) {
        return write(&host.files.open(path, Access::Write).map_err(cannot)?);
    }
    let target = host.files.resolve(path).map_err(cannot)?;
    let part = target.with_added_extension("part");
    let file = host.files.open(&part, Access::Draft { mode: 0o600 }).map_err(|error| {
        let is_busy = error.kind() == io::ErrorKind::WouldBlock;
        cannot(if is_busy { io::Error::other("another backup is writing it") } else { error })
    })?;
    let written = write(&file).and_then(|done| {
        let name =
            if done.damaged > 0 { &target.with_added_extension("incomplete") } else { &target };
        file.sync().and_then(|()| host.files.rename(&part, name)).map_err(cannot_write)?;
        if done.damaged > 0 {
            host.note(&format!(
                "backup: wrote {}; {} was not changed",
                name.display(),
                path.display()
            ));
        }
        Ok(done)
    });
    let done = written.map_err(|why| {
        // What cannot be removed now is overwritten by the next backup.
        let _ = host.files.remove(&part);
        let why = why.to_string();
        Failure::Failed(format!(
            "{}. {} was not changed.",
            why.trim_end_matches('.'),
            path.display()
        ))
    })?;
    let folder = target.parent().expect("an absolute path to a file has a parent");
    host.files.sync_folder(folder).map_err(cannot_write)?;
    Ok(done)
}
