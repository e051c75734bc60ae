//! Copies every bucket into a file, which replaces the former one only when it is complete.

use std::io::Write;
use std::path::{Path, PathBuf};

use super::file::{Compression, has_signature};
use super::job::Job;
use super::output::cannot_write;
use super::verify::{Contents, Reader};
use super::{status, storage};
use crate::tools::client::{Client, ReadLevel};
use crate::tools::failure::Failure;
use crate::tools::host::{FileKind, Host};
use crate::tools::output_file::{Draft, Kind, PRIVATE, Replace, scratch_folder};
use crate::tools::parts::cannot_keep;
use crate::tools::text::utc;

const BACKUP: Kind =
    Kind { name: "a backup", matches: has_signature, mode: PRIVATE, is_shared: false };

/// How a backup reads the cluster.
#[derive(Default)]
pub(crate) struct Backup {
    pub(crate) level: ReadLevel,
    /// Whether each key is copied as it is when it is reached.
    pub(crate) no_snapshot: bool,
    pub(crate) compression: Compression,
    /// Whether it may replace a file that is not a backup of the same cluster.
    pub(crate) replaces: bool,
}

impl Backup {
    pub(crate) fn write_file(&self, client: &mut Client, path: &Path) -> Result<Contents, Failure> {
        let host = &client.host.clone();
        let draft = Draft::begin(host, path, &BACKUP, Replace::from_flag(self.replaces))?;
        let Some(target) = draft.target().map(Path::to_owned) else {
            return self.write_stream(client, draft.file());
        };
        let unchanged = |why: Failure| {
            let why = why.to_string();
            let why = why.trim_end_matches('.');
            Failure::Failed(format!("{why}. {} was not changed.", path.display()))
        };
        if self.protects(host, path) {
            require_cluster(host, path, &status::read(client).map_err(unchanged)?.cluster)?;
        }
        let folder = storage::scratch_folder(host, &scratch_folder(host, path));
        let contents = self.write(client, folder, draft.file()).map_err(unchanged)?;
        // A backup that lacks keys gets another name, as the former one may have them.
        let is_complete = contents.omitted.is_empty();
        let name = if is_complete { target } else { target.with_added_extension("incomplete") };
        // The job may have chosen another node than the first check did.
        if self.protects(host, &name) {
            require_cluster(host, &name, &contents.header.cluster)?;
        }
        draft.commit_as(&name)?;
        if !is_complete {
            let (name, path) = (name.display(), path.display());
            host.note(&format!("backup: wrote {name}; {path} was not changed"));
        }
        Ok(contents)
    }

    pub(crate) fn write_stream(
        &self,
        client: &mut Client,
        out: impl Write,
    ) -> Result<Contents, Failure> {
        self.write(client, client.host.files.temporary_folder(), out)
    }

    /// Writes the backup, encrypted if the host has a key. Temporary files go into `folder`.
    fn write(
        &self,
        client: &mut Client,
        folder: PathBuf,
        out: impl Write,
    ) -> Result<Contents, Failure> {
        let (host, job) = (&client.host.clone(), self.job(folder));
        let Some(cipher) = &host.cipher else { return job.write(client, out) };
        let plain = host.files.temporary(&job.folder);
        let plain = plain.map_err(|error| cannot_keep(host, &job.folder, &error))?;
        let contents = job.write(client, &plain)?;
        storage::encrypt(&**cipher, plain, out).map_err(cannot_write)?;
        Ok(contents)
    }

    /// Whether `path` has contents that only a backup of the same cluster may replace.
    fn protects(&self, host: &Host, path: &Path) -> bool {
        !self.replaces && matches!(host.files.kind(path), Some(FileKind::Regular { bytes: 1.. }))
    }

    fn job(&self, folder: PathBuf) -> Job<'static> {
        Job {
            command: "backup",
            level: self.level.clone(),
            no_snapshot: self.no_snapshot,
            compression: self.compression,
            folder,
            is_quiet: false,
            includes: &|_| true,
        }
    }
}

/// Fails unless the file is a backup of this cluster. A node that has lost its disk may have begun
/// a new, empty cluster at the same address.
fn require_cluster(host: &Host, path: &Path, cluster: &str) -> Result<(), Failure> {
    let plain = storage::plain(host, Box::new(storage::open(host, path)?));
    let why = match plain.and_then(|it| Reader::new(it.bytes)).map(|it| it.contents.header) {
        Ok(header) if header.cluster == cluster => return Ok(()),
        Ok(header) => format!(
            "holds a backup of cluster {} from {}, and this is cluster {cluster}",
            header.cluster,
            utc(header.started_ms)
        ),
        Err(damage) => format!("may belong to another cluster ({damage})"),
    };
    Err(Failure::Usage(format!(
        "{} {why}, so it was not changed; choose another name, or add --replace",
        path.display()
    )))
}
