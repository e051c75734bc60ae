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

/// A folder that only this process uses.
#[derive(Clone, Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// Holds tantivy's lock files, so that none survives a crash.
    locks: RamDirectory,
    space: Space,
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

struct Unsynced(File, Space);

impl Space {
    pub(super) fn is_lacking(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn forget(&self) {
        self.0.store(false, Ordering::Relaxed);
    }

    pub(super) fn watch<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
            self.0.store(is_full, Ordering::Relaxed);
        })
    }
}

impl Folder {
    pub(super) fn new(path: &Path, space: &Space) -> Self {
        Self { path: path.to_owned(), locks: RamDirectory::create(), space: space.clone() }
    }
}

impl Directory for Folder {
    fn get_file_handle(&self, path: &Path) -> Result<Arc<dyn FileHandle>, OpenReadError> {
        let open = || -> io::Result<Sealed> {
            let file = File::open(self.path.join(path))?;
            let metadata = file.metadata()?;
            let length = usize::try_from(metadata.len()).map_err(io::Error::other)?;
            Ok(Sealed { file, length, modified: metadata.modified()? })
        };
        Ok(Arc::new(open().map_err(|error| unreadable(error, path))?))
    }

    fn delete(&self, path: &Path) -> Result<(), DeleteError> {
        fs::remove_file(self.path.join(path)).map_err(|error| {
            if error.kind() == ErrorKind::NotFound {
                DeleteError::FileDoesNotExist(path.to_owned())
            } else {
                DeleteError::IoError { io_error: Arc::new(error), filepath: path.to_owned() }
            }
        })
    }

    fn exists(&self, path: &Path) -> Result<bool, OpenReadError> {
        fs::exists(self.path.join(path)).map_err(|error| unreadable(error, path))
    }

    fn open_write(&self, path: &Path) -> Result<WritePtr, OpenWriteError> {
        match self.space.watch(File::create_new(self.path.join(path))) {
            Ok(file) => Ok(BufWriter::new(Box::new(Unsynced(file, self.space.clone())))),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                Err(OpenWriteError::FileAlreadyExists(path.to_owned()))
            }
            Err(error) => Err(OpenWriteError::wrap_io_error(error, path.to_owned())),
        }
    }

    fn atomic_read(&self, path: &Path) -> Result<Vec<u8>, OpenReadError> {
        fs::read(self.path.join(path)).map_err(|error| unreadable(error, path))
    }

    fn atomic_write(&self, path: &Path, data: &[u8]) -> io::Result<()> {
        let path = self.path.join(path);
        let draft = path.with_added_extension("new");
        self.space.watch(fs::write(&draft, data))?;
        fs::rename(draft, path)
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
        self.1.watch(self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl TerminatingWrite for Unsynced {
    fn terminate_ref(&mut self, _token: AntiCallToken) -> io::Result<()> {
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
