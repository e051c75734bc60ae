//! A file with a token or with CAs, which may be replaced while a command runs.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use peerage_client::Client;

use crate::cli::failure::Failure;

/// Reads such a file into a client.
type Apply = fn(&Path, Client) -> Result<Client, Failure>;

#[derive(Clone, Debug)]
pub(crate) struct CredentialFile {
    path: PathBuf,
    apply: Apply,
    version: Option<Version>,
}

/// The inode, the size, and the time of the last change.
type Version = (u64, u64, i64, i64);

impl CredentialFile {
    /// Call this before the file is first read, so that no change is missed.
    pub(crate) fn new(path: &Path, apply: Apply) -> Self {
        Self { path: path.into(), apply, version: version_of(path) }
    }

    /// Reads the file if it has changed, and returns whether the client has new credentials.
    pub(super) fn renew(&mut self, client: &mut Client) -> bool {
        let version = version_of(&self.path);
        if version.is_none() || version == self.version {
            return false;
        }
        // A file that is half written is read again after the next failure.
        let Ok(renewed) = (self.apply)(&self.path, client.clone()) else { return false };
        (*client, self.version) = (renewed, version);
        true
    }
}

/// `None` for a pipe, which can be read only once.
fn version_of(path: &Path) -> Option<Version> {
    let found = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    Some((found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
}
