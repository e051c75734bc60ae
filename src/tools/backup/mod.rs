//! Copies a running cluster into one file, and checks such a file.
//!
//! Both stream, and use only the newline-JSON protocol. `file.rs` and `keys.rs` have the
//! format, and docs/backup.md the guarantees. `follow/` writes a continuous backup, and
//! `directory/` reads one.

pub(super) mod bucket;
mod copy;
pub(crate) mod create;
mod cut;
pub(super) mod directory;
pub(super) mod file;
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
pub(crate) mod verify;

use std::path::Path;

use super::failure::Failure;
use super::host::{FileKind, Host};
use verify::Contents;

/// Checks every byte of a backup file, a directory, or the piped input `-`. With
/// `allows_partial`, a directory may lack its newest restore points.
pub(crate) fn check(host: &Host, path: &Path, allows_partial: bool) -> Result<Contents, Failure> {
    let checked = if path == Path::new("-") {
        verify::check(host, host.files.piped_input(), None)
    } else if host.files.kind(path) == Some(FileKind::Folder) {
        Ok(directory::verify(host, path, allows_partial)?)
    } else {
        let file = verify::open(host, path)?;
        verify::check(host, &file, file.size().ok())
    };
    checked.map_err(|why| Failure::Failed(format!("{}: {why}", path.display())))
}
