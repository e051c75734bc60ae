//! The data directory: all of a node's persistent state, locked by one process at a time.
//!
//! | entry | content |
//! | --- | --- |
//! | `LOCK` | locked while a process uses the directory; its text names the process |
//! | `identity` | the node's key pair and name |
//! | `token-history` | the digests of the access tokens that the node has accepted, if any |
//! | `RESTORED`, `RESTORED-TOO-LATE` | the directory is an old copy, and is not rebuilt yet |
//! | `log/` | the log engine's files |
//! | `index/` | the search index, which is derived from the log |

pub(super) mod files;
mod handles;
pub(super) mod identity;
pub(super) mod restored;
pub(super) mod token_history;
pub(super) mod volume;

use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use thiserror::Error;

use identity::{Identity, IdentityError};

/// Owner-only permissions, because the directory holds the private key.
const MODE: u32 = 0o700;
/// Entries that file systems, storage appliances and desktops put into an empty volume.
const VOLUME_ENTRIES: [&str; 16] = [
    "lost+found",
    "aquota.user",
    "aquota.group",
    ".snapshot",
    ".snapshots",
    ".zfs",
    "@eaDir",
    "System Volume Information",
    "$RECYCLE.BIN",
    ".DS_Store",
    ".fseventsd",
    ".Spotlight-V100",
    ".TemporaryItems",
    ".Trashes",
    ".gitkeep",
    ".keep",
];

/// A data directory that this process holds until the value is dropped.
#[derive(Debug)]
pub(crate) struct Directory {
    /// The identity of the node that owns it.
    pub(crate) identity: Identity,
    /// Where the log engine keeps its files.
    pub(crate) wal: PathBuf,
    /// The lock is released when this file is closed.
    _lock: File,
}

/// Why a data directory cannot be used. Its contents were not changed.
#[derive(Debug, Error)]
pub enum DirectoryError {
    /// A file or folder cannot be used.
    #[error("cannot use {path}: {source}")]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error(
        "the data directory {path} is in use by {holder}; stop that process, or use a different \
         --data-dir"
    )]
    InUse {
        /// The data directory.
        path: PathBuf,
        /// The node name and process id that the holder wrote to the lock file.
        holder: String,
    },
    /// The directory is not empty and is not a data directory.
    #[error(
        "{path} is not empty and is not a Peerage data directory; use a new or empty --data-dir"
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
    },
    /// The directory has a log but no identity file.
    #[error(
        "{path} is missing, but the directory contains a log; restore the file from a backup, or \
         empty the data directory and start with --replace"
    )]
    NoIdentity {
        /// The path of the missing identity file.
        path: PathBuf,
    },
    /// The directory belongs to a node with another name.
    #[error(
        "{path} is the data directory of node {holds}, not of {asked}; use a different \
         --data-dir, or omit --node-id to run as {holds}"
    )]
    Other {
        /// The data directory.
        path: PathBuf,
        /// The node name stored in the directory.
        holds: String,
        /// The requested node name.
        asked: String,
    },
    /// The identity cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

impl Directory {
    /// Creates or opens the directory and locks it. If `name` is given, it must match the stored
    /// name. A new node without a `name` is called `otherwise`.
    pub(crate) fn open(
        path: &Path,
        name: Option<&str>,
        otherwise: &str,
    ) -> Result<Self, DirectoryError> {
        make(path)?;
        let identity_path = path.join("identity");
        if !path.join("LOCK").exists() && !identity_path.exists() && !is_empty(path)? {
            return Err(DirectoryError::Foreign { path: path.to_owned() });
        }
        let lock = lock(path, name.unwrap_or(otherwise))?;
        if let Err(error) = std::fs::set_permissions(path, Permissions::from_mode(MODE)) {
            // A volume often belongs to another user. What the node puts there is private anyway.
            tracing::warn!("cannot restrict {} to this user: {error}", path.display());
            make(&path.join("index"))?;
        }
        let wal = path.join("log");
        let identity = if let Some(identity) = Identity::read(&identity_path)? {
            if let Some(asked) = name.filter(|asked| *asked != identity.name) {
                let (path, asked) = (path.to_owned(), asked.to_owned());
                return Err(DirectoryError::Other { path, holds: identity.name, asked });
            }
            identity
        } else {
            if wal.exists() && !is_empty(&wal)? {
                return Err(DirectoryError::NoIdentity { path: identity_path });
            }
            Identity::create(&identity_path, name.unwrap_or(otherwise))?
        };
        make(&wal)?;
        sync(path)?;
        sync_ancestors(path)?;
        Ok(Self { identity, wal, _lock: lock })
    }
}

fn lock(path: &Path, name: &str) -> Result<File, DirectoryError> {
    let lock_path = path.join("LOCK");
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&lock_path)
        .map_err(at(&lock_path))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(DirectoryError::InUse { path: path.to_owned(), holder: holder(&mut file) });
        }
        Err(TryLockError::Error(source)) => {
            return Err(DirectoryError::File { path: lock_path, source });
        }
    }
    let text = format!("node {name}, process {}\n", std::process::id());
    // The text is only informational, so a full disk must not prevent startup.
    let _ =
        file.set_len(0).and_then(|()| file.rewind()).and_then(|()| file.write_all(text.as_bytes()));
    Ok(file)
}

/// The lock holder's description of itself; best effort, for error messages.
fn holder(file: &mut File) -> String {
    let mut text = String::new();
    match file.take(512).read_to_string(&mut text) {
        Ok(_) if !text.trim().is_empty() => text.trim().to_owned(),
        Ok(_) | Err(_) => String::from("another process"),
    }
}

fn make(path: &Path) -> Result<(), DirectoryError> {
    DirBuilder::new().recursive(true).mode(MODE).create(path).map_err(at(path))
}

fn sync(path: &Path) -> Result<(), DirectoryError> {
    File::open(path).and_then(|folder| folder.sync_all()).map_err(at(path))
}

/// Makes the entries that lead to the directory durable, since any of them may be new. A folder
/// that cannot be opened or does not support fsync was not changed by this node.
fn sync_ancestors(path: &Path) -> Result<(), DirectoryError> {
    let device = std::fs::metadata(path).map_err(at(path))?.dev();
    for parent in path.canonicalize().map_err(at(path))?.ancestors().skip(1) {
        let Ok(folder) = File::open(parent) else { break };
        if folder.metadata().map_err(at(parent))?.dev() != device {
            break;
        }
        match folder.sync_all() {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {
                return Err(at(parent)(error));
            }
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Whether a folder holds nothing but what comes with a volume.
fn is_empty(path: &Path) -> Result<bool, DirectoryError> {
    for entry in std::fs::read_dir(path).map_err(at(path))? {
        let name = entry.map_err(at(path))?.file_name();
        if !VOLUME_ENTRIES.iter().any(|known| name == *known) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> DirectoryError {
    let path = path.to_owned();
    move |source| DirectoryError::File { path, source }
}

/// Whether a directory holds the node of this name, or an identity that cannot be read.
pub fn may_belong_to(path: &Path, name: &str) -> bool {
    let identity = Identity::read(&path.join("identity"));
    identity.map_or(true, |found| found.is_some_and(|it| it.name == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_user_at_a_time_and_keeps_its_identity() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/node");
        let first = Directory::open(&path, Some("n1"), "").unwrap();
        let identity = first.identity.clone();
        let refused = Directory::open(&path, Some("n2"), "").unwrap_err().to_string();
        let process = format!("node n1, process {}", std::process::id());
        assert!(refused.contains(&process), "{refused}");
        drop(first);
        let second = Directory::open(&path, None, "127.0.0.1:6379").unwrap();
        assert_eq!(second.identity, identity);
        assert_eq!(second.identity.name, "n1");
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    }

    #[test]
    fn the_directory_of_another_node_is_refused_with_both_names() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node");
        drop(Directory::open(&path, None, "n1").unwrap());
        let refused = Directory::open(&path, Some("n2"), "").unwrap_err().to_string();
        assert!(refused.contains("node n1, not of n2"), "{refused}");
        assert!(Directory::open(&path, Some("n1"), "").is_ok());
    }

    #[test]
    fn a_foreign_directory_is_refused_and_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("thesis.tex"), "text").unwrap();
        let error = Directory::open(folder.path(), Some("n1"), "").unwrap_err();
        assert!(matches!(error, DirectoryError::Foreign { .. }), "{error}");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_wal_without_its_identity_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        drop(Directory::open(folder.path(), Some("n1"), "").unwrap());
        std::fs::write(folder.path().join("log/00000001.seg"), "bytes").unwrap();
        std::fs::remove_file(folder.path().join("identity")).unwrap();
        let error = Directory::open(folder.path(), Some("n1"), "").unwrap_err();
        assert!(matches!(error, DirectoryError::NoIdentity { .. }), "{error}");
        assert!(!folder.path().join("identity").exists());
    }
}
