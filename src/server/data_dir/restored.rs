//! The mark of a restored data directory, which stays until its node has rebuilt.
//!
//! The mark is an empty file, so it cannot be torn, and a full disk usually has room for it.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use peerage_core::cluster::Restored;

use super::{DirectoryError, at, sync};

/// The graver mark comes first.
const FILES: [(Restored, &str); 2] =
    [(Restored::TooLate, "RESTORED-TOO-LATE"), (Restored::InTime, "RESTORED")];

/// The mark of a directory, which gets one first if the operator `is_declaring` a restore.
pub(crate) fn open(path: &Path, is_declaring: bool) -> Result<Option<Restored>, DirectoryError> {
    for (mark, name) in FILES {
        if path.join(name).try_exists().map_err(at(path))? {
            return Ok(Some(mark));
        }
    }
    if is_declaring {
        store(path, Some(Restored::InTime))?;
    }
    Ok(is_declaring.then_some(Restored::InTime))
}

/// Durably adds a mark, or removes all.
pub(crate) fn store(path: &Path, wanted: Option<Restored>) -> Result<(), DirectoryError> {
    for (mark, name) in FILES {
        let file = path.join(name);
        if wanted == Some(mark) {
            File::create(&file).and_then(|file| file.sync_all()).map_err(at(&file))?;
        } else if wanted.is_none()
            && let Err(error) = fs::remove_file(&file)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(at(&file)(error));
        }
    }
    sync(path)
}
