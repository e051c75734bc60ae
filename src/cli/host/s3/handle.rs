//! An open file in object storage.

use std::io::{self, ErrorKind, Read, SeekFrom};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use super::ObjectFiles;
use super::lease::Renewal;
use super::objects::Download;
use crate::tools::host::{File, Handle};

pub(super) enum Object {
    Download(ObjectFiles, Box<Mutex<Download>>),
    /// A local file, which a rename uploads.
    Draft(ObjectFiles, Arc<Mutex<File>>),
    /// A local file, which a sync uploads under this key.
    Upload(ObjectFiles, String, Arc<Mutex<File>>),
    Lock {
        _renewal: Renewal,
    },
}

impl Object {
    fn local(&self) -> io::Result<MutexGuard<'_, File>> {
        match self {
            Self::Draft(_, file) | Self::Upload(_, _, file) => Ok(locked(file)),
            Self::Download(..) | Self::Lock { .. } => Err(ErrorKind::Unsupported.into()),
        }
    }
}

impl Handle for Object {
    fn read_next(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self::Download(files, download) = self else { return self.local()?.read_next(buffer) };
        files.unless_failed(|| locked(download).read(buffer))
    }

    fn write_next(&self, bytes: &[u8]) -> io::Result<usize> {
        let Self::Draft(files, file) = self else { return self.local()?.write_next(bytes) };
        locked(file).write_next(bytes).map_err(|error| files.no_room(&error))
    }

    fn seek_to(&self, to: SeekFrom) -> io::Result<u64> {
        self.local()?.seek_to(to)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.local()?.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.local()?.write_all_at(bytes, offset)
    }

    fn size(&self) -> io::Result<u64> {
        let Self::Download(_, download) = self else { return self.local()?.size() };
        Ok(locked(download).bytes)
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.local()?.truncate(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        let Self::Upload(files, key, file) = self else { return Ok(()) };
        files.upload(key, &locked(file))
    }

    /// The bucket's policy decides who has access.
    fn keep_access_of(&self, _: &Path, _: bool) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics with a file")
}
