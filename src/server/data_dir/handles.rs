//! A bounded cache of open files, which closes the least recently used one first.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use peerage_core::store::FileName;
use rustix::io::Errno;

/// What a file is opened for. Reading needs no permission to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Read,
    Write,
}

/// The open files of one folder.
#[derive(Debug)]
pub(super) struct Handles {
    capacity: usize,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    files: BTreeMap<FileName, Handle>,
    /// Counts uses, to order them.
    uses: u64,
}

#[derive(Debug)]
struct Handle {
    file: Arc<File>,
    purpose: Purpose,
    last_use: u64,
}

impl Handles {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, open: Mutex::default() }
    }

    /// The file, if it is open. Never opens one, which could block.
    pub(super) fn cached(&self, name: FileName) -> Option<Arc<File>> {
        self.lock().touch(name, Purpose::Read)
    }

    /// The file, which is opened if necessary.
    pub(super) fn get(
        &self,
        folder: &Path,
        name: FileName,
        purpose: Purpose,
    ) -> io::Result<Arc<File>> {
        let mut open = self.lock();
        if let Some(file) = open.touch(name, purpose) {
            return Ok(file);
        }
        open.files.remove(&name);
        if open.files.len() >= self.capacity {
            open.evict();
        }
        let path = folder.join(name.to_string());
        let mut options = OpenOptions::new();
        options.read(true).write(purpose == Purpose::Write);
        let file = Arc::new(open.with_room(|| options.open(&path))?);
        let handle = Handle { file: Arc::clone(&file), purpose, last_use: open.uses };
        open.files.insert(name, handle);
        Ok(file)
    }

    /// Runs `open`, which needs a descriptor, and closes cached files while there is none.
    pub(super) fn with_room<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match open() {
            Err(error) if lacks_descriptors(&error) => self.lock().with_room(open),
            opened => opened,
        }
    }

    /// Closes a file once its current users are done.
    pub(super) fn forget(&self, name: FileName) {
        self.lock().files.remove(&name);
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Open {
    fn touch(&mut self, name: FileName, purpose: Purpose) -> Option<Arc<File>> {
        self.uses += 1;
        let handle = self.files.get_mut(&name).filter(|handle| handle.purpose >= purpose)?;
        handle.last_use = self.uses;
        Some(Arc::clone(&handle.file))
    }

    /// Closes the least recently used file. Returns whether there was one.
    fn evict(&mut self) -> bool {
        let oldest = self.files.iter().min_by_key(|(_, handle)| handle.last_use);
        oldest.map(|(&name, _)| name).and_then(|name| self.files.remove(&name)).is_some()
    }

    fn with_room<T>(&mut self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            match open() {
                Err(error) if lacks_descriptors(&error) && self.evict() => {}
                opened => return opened,
            }
        }
    }
}

fn lacks_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// A cache of two files, after uses of the segments 1, 2, 1 and 3.
    fn used() -> (tempfile::TempDir, Handles) {
        let (folder, handles) = (tempfile::tempdir().unwrap(), Handles::new(2));
        for name in [1, 2, 1, 3].map(FileName::Segment) {
            std::fs::write(folder.path().join(name.to_string()), "x").unwrap();
            handles.get(folder.path(), name, Purpose::Read).unwrap();
        }
        (folder, handles)
    }

    fn cached(handles: &Handles) -> [bool; 3] {
        [1, 2, 3].map(|number| handles.cached(FileName::Segment(number)).is_some())
    }

    #[test]
    fn the_least_recently_used_file_is_closed() {
        assert_eq!(cached(&used().1), [true, false, true]);
    }

    #[test]
    fn cached_files_make_room_when_descriptors_run_out() {
        let (_folder, handles) = used();
        let failures = Cell::new(2);
        let open = || match failures.replace(failures.get() - 1) {
            0 => Ok(()),
            _ => Err(Errno::MFILE.into()),
        };
        handles.with_room(open).unwrap();
        assert_eq!(cached(&handles), [false, false, true]);
        let error = handles.with_room(|| Err::<(), _>(Errno::MFILE.into())).unwrap_err();
        assert!(lacks_descriptors(&error));
    }
}
