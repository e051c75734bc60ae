//! The folder in which tantivy keeps its files.
//!
//! tantivy's own directory maps files into memory, where a disk error or a truncated file kills the
//! process, and it syncs a dozen files at each commit, which delays the log's syncs. This one reads
//! with `pread` and never syncs: checksums decide at the next start whether the files are used.

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use tantivy::HasLen;
use tantivy::directory::error::{DeleteError, LockError, OpenReadError, OpenWriteError};
use tantivy::directory::{
    AntiCallToken, Directory, DirectoryLock, FileHandle, Lock, OwnedBytes, RamDirectory,
    TerminatingWrite, WatchCallback, WatchHandle, WritePtr,
};

use super::overflow::{Overflow, is_full};

/// A folder that only this process uses.
#[derive(Clone, Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// Holds tantivy's lock files, so that none survives a crash.
    locks: RamDirectory,
    space: Space,
    overflow: Overflow,
}

/// Remembers that a write found the disk full, because tantivy loses the errors of its threads.
#[derive(Clone, Debug, Default)]
pub(super) struct Space(Arc<AtomicBool>);

/// A finished file, which must not change any more.
#[derive(Debug)]
struct Sealed {
    file: File,
    length: usize,
    modified: SystemTime,
}

struct Unsynced {
    /// `None` once it is in memory.
    file: Option<File>,
    path: PathBuf,
    folder: Folder,
}

impl Space {
    pub(super) fn is_lacking(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn forget(&self) {
        self.0.store(false, Ordering::Relaxed);
    }

    pub(super) fn watch<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| self.0.store(is_full(error), Ordering::Relaxed))
    }
}

impl Folder {
    pub(super) fn new(path: &Path, space: &Space, overflow: &Overflow) -> Self {
        let (space, overflow) = (space.clone(), overflow.clone());
        Self { path: path.to_owned(), locks: RamDirectory::create(), space, overflow }
    }
}

impl Directory for Folder {
    fn get_file_handle(&self, path: &Path) -> Result<Arc<dyn FileHandle>, OpenReadError> {
        if let Some(file) = self.overflow.get(&self.path.join(path)) {
            return Ok(Arc::new(file));
        }
        let open = || -> io::Result<Sealed> {
            let file = File::open(self.path.join(path))?;
            let metadata = file.metadata()?;
            let length = usize::try_from(metadata.len()).map_err(io::Error::other)?;
            Ok(Sealed { file, length, modified: metadata.modified()? })
        };
        Ok(Arc::new(open().map_err(|error| unreadable(error, path))?))
    }

    fn delete(&self, path: &Path) -> Result<(), DeleteError> {
        let was_in_memory = self.overflow.remove(&self.path.join(path));
        match fs::remove_file(self.path.join(path)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(DeleteError::IoError { io_error: Arc::new(error), filepath: path.to_owned() })
            }
            Err(_) if !was_in_memory => Err(DeleteError::FileDoesNotExist(path.to_owned())),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn exists(&self, path: &Path) -> Result<bool, OpenReadError> {
        if self.overflow.get(&self.path.join(path)).is_some() {
            return Ok(true);
        }
        fs::exists(self.path.join(path)).map_err(|error| unreadable(error, path))
    }

    fn open_write(&self, path: &Path) -> Result<WritePtr, OpenWriteError> {
        let full_path = self.path.join(path);
        let file = match File::create_new(&full_path) {
            Ok(file) => Some(file),
            Err(error) if is_full(&error) => None,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                return Err(OpenWriteError::FileAlreadyExists(path.to_owned()));
            }
            Err(error) => return Err(OpenWriteError::wrap_io_error(error, path.to_owned())),
        };
        Ok(BufWriter::new(Box::new(Unsynced { file, path: full_path, folder: self.clone() })))
    }

    fn atomic_read(&self, path: &Path) -> Result<Vec<u8>, OpenReadError> {
        if let Some(file) = self.overflow.get(&self.path.join(path)) {
            return Ok(file.bytes.to_vec());
        }
        fs::read(self.path.join(path)).map_err(|error| unreadable(error, path))
    }

    fn atomic_write(&self, path: &Path, data: &[u8]) -> io::Result<()> {
        self.overflow.replace(&self.path.join(path), data)
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }

    fn acquire_lock(&self, lock: &Lock) -> Result<DirectoryLock, LockError> {
        self.locks.acquire_lock(lock)
    }

    fn watch(&self, _callback: WatchCallback) -> tantivy::Result<WatchHandle> {
        Ok(WatchHandle::empty())
    }
}

impl FileHandle for Sealed {
    fn read_bytes(&self, range: Range<usize>) -> io::Result<OwnedBytes> {
        if range.end > self.length {
            return Err(io::Error::other("an index file is shorter than its contents say"));
        }
        let mut bytes = vec![0; range.len()];
        self.file.read_exact_at(&mut bytes, range.start as u64)?;
        if self.file.metadata()?.modified()? != self.modified {
            return Err(io::Error::other("an index file was changed by another program"));
        }
        Ok(OwnedBytes::new(bytes))
    }
}

impl HasLen for Sealed {
    fn len(&self) -> usize {
        self.length
    }
}

impl Write for Unsynced {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Folder { space, overflow, .. } = &self.folder;
        if let Some(file) = &mut self.file {
            match file.write(bytes) {
                Err(error) if is_full(&error) => space.watch(overflow.take_over(&self.path))?,
                written => return written,
            }
            self.file = None;
        }
        space.watch(overflow.append(&self.path, bytes)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl TerminatingWrite for Unsynced {
    fn terminate_ref(&mut self, _token: AntiCallToken) -> io::Result<()> {
        self.folder.overflow.finish(&self.path);
        Ok(())
    }
}

fn unreadable(error: io::Error, path: &Path) -> OpenReadError {
    if error.kind() == ErrorKind::NotFound {
        OpenReadError::FileDoesNotExist(path.to_owned())
    } else {
        OpenReadError::wrap_io_error(error, path.to_owned())
    }
}
