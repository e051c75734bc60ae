//! The files of the index that a full disk has no room for. They stay in memory until it has.
//!
//! The store takes few writes on a full disk, so this keeps the index current at little cost. A
//! large merge exceeds the bound on one file and fails, which leaves its segments as they were.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use peerage_core::limits::{INDEX_OVERFLOW_BYTES_MAX, INDEX_OVERFLOW_FILE_BYTES_MAX};
use tantivy::HasLen;
use tantivy::directory::{FileHandle, OwnedBytes};

/// Files in memory. Each takes the place of any file on disk that has its path.
#[derive(Clone, Debug, Default)]
pub(super) struct Overflow(Arc<Mutex<BTreeMap<PathBuf, MemoryFile>>>);

#[derive(Clone, Debug, Default)]
pub(super) struct MemoryFile {
    pub(super) bytes: Arc<Vec<u8>>,
    is_finished: bool,
}

impl Overflow {
    /// Adds to a file, which it creates if necessary.
    pub(super) fn append(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut files = self.lock();
        let total: usize = files.values().map(MemoryFile::len).sum();
        let file = files.entry(path.to_owned()).or_default();
        if total + bytes.len() > INDEX_OVERFLOW_BYTES_MAX
            || file.len() + bytes.len() > INDEX_OVERFLOW_FILE_BYTES_MAX
        {
            return Err(ErrorKind::StorageFull.into());
        }
        Arc::make_mut(&mut file.bytes).extend_from_slice(bytes);
        Ok(())
    }

    /// Moves an unfinished file from the disk into memory.
    pub(super) fn take_over(&self, path: &Path) -> io::Result<()> {
        if fs::metadata(path)?.len() > INDEX_OVERFLOW_FILE_BYTES_MAX as u64 {
            return Err(ErrorKind::StorageFull.into());
        }
        self.append(path, &fs::read(path)?)?;
        fs::remove_file(path)
    }

    pub(super) fn finish(&self, path: &Path) {
        if let Some(file) = self.lock().get_mut(path) {
            file.is_finished = true;
        }
    }

    /// Replaces one of tantivy's two lists of files atomically, on disk if there is room.
    pub(super) fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut files = self.lock();
        match write(path, bytes) {
            Ok(()) => files.remove(path),
            Err(error) if is_full(&error) => {
                let file = MemoryFile { bytes: Arc::new(bytes.to_vec()), is_finished: true };
                files.insert(path.to_owned(), file)
            }
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// Moves the finished files to the disk, until one does not fit.
    pub(super) fn flush(&self) -> io::Result<()> {
        let mut files = self.lock();
        while let Some((path, file)) = files.iter().find(|(_, file)| file.is_finished) {
            let path = path.clone();
            write(&path, &file.bytes)?;
            files.remove(&path);
        }
        Ok(())
    }

    pub(super) fn get(&self, path: &Path) -> Option<MemoryFile> {
        self.lock().get(path).cloned()
    }

    /// Returns whether it had the file.
    pub(super) fn remove(&self, path: &Path) -> bool {
        self.lock().remove(path).is_some()
    }

    /// Whether some finished file waits for space.
    pub(super) fn is_waiting(&self) -> bool {
        self.lock().values().any(|file| file.is_finished)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.lock().values().map(|file| file.bytes.capacity()).sum()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, MemoryFile>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FileHandle for MemoryFile {
    fn read_bytes(&self, range: Range<usize>) -> io::Result<OwnedBytes> {
        Ok(OwnedBytes::new(self.bytes.get(range).ok_or(ErrorKind::UnexpectedEof)?.to_vec()))
    }
}

impl HasLen for MemoryFile {
    fn len(&self) -> usize {
        self.bytes.len()
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Writes a whole file, or leaves the disk as it was.
fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = path.with_added_extension("new");
    fs::write(&draft, bytes).and_then(|()| fs::rename(&draft, path)).inspect_err(|_| {
        // It may never have been created.
        let _ = fs::remove_file(&draft);
    })
}
