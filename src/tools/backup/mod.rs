//! Copies a running cluster into one file, and checks such a file.
//!
//! Both stream, and use only the newline-JSON protocol. `file.rs` and `keys.rs` have the
//! format, and docs/backup.md the guarantees. `follow/` writes a continuous backup, and
//! `directory/` reads one. `storage.rs` adds and removes the encryption.

pub(super) mod bucket;
mod copy;
pub(crate) mod create;
mod cut;
pub(super) mod directory;
pub(crate) mod file;
pub(crate) mod follow;
#[cfg(test)]
mod fuzz;
pub(super) mod job;
pub(super) mod keys;
pub(super) mod level;
pub(crate) mod list;
pub(crate) mod omission;
mod output;
mod snapshots;
pub(crate) mod status;
pub(super) mod storage;
pub(crate) mod verify;

use std::path::Path;

use super::failure::Failure;
use super::host::{FileKind, Host};
use verify::Contents;

/// Checks every byte of a backup file, a directory, or the piped input `-`. With
/// `allows_partial`, a directory may lack its newest restore points.
pub(crate) fn check(host: &Host, path: &Path, allows_partial: bool) -> Result<Contents, Failure> {
    let check = |stored, length| {
        let plain = storage::plain(host, stored)?;
        plain.warn_if_unencrypted(host, path);
        verify::check(host, plain.bytes, length)
    };
    let checked = if path == Path::new("-") {
        check(host.files.piped_input(), None)
    } else if host.files.kind(path) == Some(FileKind::Folder) {
        Ok(directory::verify(host, path, allows_partial)?)
    } else {
        let file = storage::open(host, path)?;
        let length = file.size().ok();
        check(Box::new(file), length)
    };
    checked.map_err(|why| Failure::Failed(format!("{}: {why}", path.display())))
}
