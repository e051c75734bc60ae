//! Files in memory, which can fail, fill up and lose whatever was not synced.
//!
//! A folder exists while it has files. Locks and permissions are not modelled.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::tools::host::{Access, File, FileKind, Files, Handle};

#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    state: Arc<Mutex<State>>,
    observer: Option<Arc<dyn Observer>>,
}

/// Is asked before each change, and may make it fail.
pub(super) trait Observer: Debug + Send + Sync {
    fn before(&self, change: Change) -> io::Result<()>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// A restore point is deleted or renamed.
    OfPoint,
    Other,
}

#[derive(Clone, Debug, Default)]
struct State {
    /// The index in `inodes` of each name.
    names: BTreeMap<PathBuf, usize>,
    synced_names: BTreeMap<PathBuf, usize>,
    inodes: Vec<Inode>,
    /// The number of changes that succeed before all others fail.
    changes_left: Option<u64>,
    capacity: Option<usize>,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    bytes: Vec<u8>,
    synced_bytes: Vec<u8>,
    is_temporary: bool,
}

struct OpenFile {
    disk: Disk,
    inode: usize,
    position: Cell<u64>,
}

impl Disk {
    pub(super) fn put(&self, path: &str, bytes: &[u8]) {
        self.open(Path::new(path), Access::Private).unwrap().write_all(bytes).unwrap();
    }

    pub(super) fn get(&self, path: &str) -> Option<Vec<u8>> {
        let state = self.state();
        state.names.get(Path::new(path)).map(|&inode| state.inodes[inode].bytes.clone())
    }

    pub(super) fn contents_of(&self, folder: &str) -> Vec<(PathBuf, Vec<u8>)> {
        let state = self.state();
        let names = state.names.iter().filter(|(name, _)| name.starts_with(folder));
        names.map(|(name, &inode)| (name.clone(), state.inodes[inode].bytes.clone())).collect()
    }

    /// The same disk, with an observer of what is done through the result.
    pub(super) fn observed_by(&self, observer: Arc<dyn Observer>) -> Self {
        Self { state: self.state.clone(), observer: Some(observer) }
    }

    /// Another disk with the same contents, and without faults.
    pub(super) fn image(&self) -> Self {
        let state = State { changes_left: None, capacity: None, ..self.state().clone() };
        Self { state: Arc::new(Mutex::new(state)), observer: None }
    }

    pub(super) fn set_capacity(&self, bytes: Option<usize>) {
        self.state().capacity = bytes;
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.state().used_bytes()
    }

    pub(super) fn unnamed_bytes(&self) -> usize {
        self.state().unnamed_bytes()
    }

    pub(super) fn fail_after(&self, changes: u64) {
        self.state().changes_left = Some(changes);
    }

    /// Drops whatever was not synced. The disk then works again.
    pub(super) fn lose_power(&self) {
        let state = &mut *self.state();
        state.changes_left = None;
        state.names.clone_from(&state.synced_names);
        for inode in &mut state.inodes {
            inode.bytes.clone_from(&inode.synced_bytes);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn change(&self) -> io::Result<MutexGuard<'_, State>> {
        self.change_name(Path::new(""))
    }

    fn change_name(&self, path: &Path) -> io::Result<MutexGuard<'_, State>> {
        // A process that was killed flushes no buffer.
        if std::thread::panicking() {
            return Err(io::ErrorKind::Other.into());
        } else if let Some(observer) = &self.observer {
            let is_point = path.extension().is_some_and(|end| end == "full" || end == "increment");
            observer.before(if is_point { Change::OfPoint } else { Change::Other })?;
        }
        let mut state = self.state();
        if let Some(left) = &mut state.changes_left {
            *left = left.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
        }
        Ok(state)
    }

    fn create(&self, name: Option<&Path>) -> io::Result<File> {
        let mut state = self.change()?;
        let inode = state.inodes.len();
        state.inodes.push(Inode { is_temporary: name.is_none(), ..Inode::default() });
        state.names.extend(name.map(|name| (name.to_owned(), inode)));
        Ok(self.file(inode))
    }

    fn file(&self, inode: usize) -> File {
        File(Box::new(OpenFile { disk: self.clone(), inode, position: Cell::new(0) }))
    }
}

impl State {
    fn used_bytes(&self) -> usize {
        let named = self.names.values().map(|&inode| self.inodes[inode].bytes.len());
        named.sum::<usize>() + self.unnamed_bytes()
    }

    fn unnamed_bytes(&self) -> usize {
        self.inodes.iter().filter(|inode| inode.is_temporary).map(|inode| inode.bytes.len()).sum()
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let inode = &mut self.disk.state().inodes[self.inode];
        if inode.is_temporary {
            *inode = Inode::default();
        }
    }
}

impl Files for Disk {
    fn open(&self, path: &Path, access: Access) -> io::Result<File> {
        let found = self.state().names.get(path).map(|&inode| self.file(inode));
        match found {
            _ if matches!(access, Access::Read | Access::Overwrite) => {
                found.ok_or(io::ErrorKind::NotFound.into())
            }
            Some(file) => file.truncate(0).map(|()| file),
            None => self.create(Some(path)),
        }
    }

    fn piped_input(&self) -> Box<dyn Read + Send> {
        Box::new(io::empty())
    }

    fn temporary(&self, _: &Path) -> io::Result<File> {
        self.create(None)
    }

    fn temporary_folder(&self) -> PathBuf {
        PathBuf::from("/temporary")
    }

    fn kind(&self, path: &Path) -> Option<FileKind> {
        let state = self.state();
        let (name, &inode) = state.names.iter().find(|(name, _)| name.starts_with(path))?;
        let bytes = state.inodes[inode].bytes.len() as u64;
        Some(if name == path { FileKind::Regular { bytes } } else { FileKind::Folder })
    }

    fn is_stream(&self, _: &Path) -> bool {
        false
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let state = self.state();
        let names = state.names.keys().filter_map(|name| name.strip_prefix(folder).ok()?.to_str());
        Ok(names.map(String::from).collect())
    }

    fn create_folder(&self, _: &Path, _: u32) -> io::Result<()> {
        self.change().map(drop)
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        let state = &mut *self.change()?;
        state.synced_names.retain(|name, _| name.parent() != Some(folder));
        let names = state.names.iter().filter(|(name, _)| name.parent() == Some(folder));
        state.synced_names.extend(names.map(|(name, &inode)| (name.clone(), inode)));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.change_name(from)?;
        let inode = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), inode);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change_name(path)?.names.remove(path).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }
}

impl Handle for OpenFile {
    fn read_next(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.read_at(buffer, self.position.get())?;
        self.position.update(|position| position + count as u64);
        Ok(count)
    }

    fn write_next(&self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all_at(bytes, self.position.get())?;
        self.position.update(|position| position + bytes.len() as u64);
        Ok(bytes.len())
    }

    fn seek_to(&self, to: SeekFrom) -> io::Result<u64> {
        let state = self.disk.state();
        self.position.set(cursor(&state.inodes[self.inode].bytes, self.position.get()).seek(to)?);
        Ok(self.position.get())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        cursor(&self.disk.state().inodes[self.inode].bytes, offset).read(buffer)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.change()?;
        let room = state.capacity.map_or(usize::MAX, |all| all.saturating_sub(state.used_bytes()));
        let contents = &mut state.inodes[self.inode].bytes;
        let size_max = contents.len().saturating_add(room);
        cursor(&mut *contents, offset).write_all(bytes)?;
        let fits = contents.len() <= size_max;
        contents.truncate(size_max);
        if fits { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.state().inodes[self.inode].bytes.len() as u64)
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.disk.change()?.inodes[self.inode].bytes.truncate(bytes.try_into().unwrap());
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.change()?;
        let inode = &mut state.inodes[self.inode];
        inode.synced_bytes.clone_from(&inode.bytes);
        Ok(())
    }

    fn keep_access_of(&self, _: &Path, _: bool) -> io::Result<()> {
        Ok(())
    }
}

fn cursor<T>(bytes: T, offset: u64) -> Cursor<T> {
    let mut cursor = Cursor::new(bytes);
    cursor.set_position(offset);
    cursor
}
