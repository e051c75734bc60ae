//! The file system of the operating system.

use std::fs::{self, DirBuilder, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, FileTypeExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use crate::tools::host::{Access, File, FileKind, Files, Handle};

/// The longest chain of symbolic links that is followed, as in Linux.
const LINKS_MAX: usize = 40;

#[derive(Debug)]
pub(super) struct SystemFiles;

struct SystemFile(fs::File);

impl Files for SystemFiles {
    fn open(&self, path: &Path, access: Access) -> io::Result<File> {
        let file = match access {
            Access::Read => fs::File::open(path),
            Access::Overwrite => OpenOptions::new().write(true).open(path),
            Access::Private => private().create(true).truncate(true).open(path),
            Access::Stream => open_stream(path),
            Access::Lock => lock(private().create(true).truncate(false).open(path)?, path),
            Access::Draft { mode } => create_draft(path, mode),
        };
        Ok(File(Box::new(SystemFile(file?))))
    }

    fn piped_input(&self) -> Box<dyn Read + Send> {
        Box::new(io::stdin())
    }

    fn temporary(&self, folder: &Path) -> io::Result<File> {
        Ok(File(Box::new(SystemFile(tempfile::tempfile_in(folder)?))))
    }

    fn temporary_folder(&self) -> PathBuf {
        std::env::temp_dir()
    }

    fn kind(&self, path: &Path) -> Option<FileKind> {
        let found = fs::metadata(path).ok()?;
        Some(if found.is_file() {
            FileKind::Regular { bytes: found.len() }
        } else if found.is_dir() {
            FileKind::Folder
        } else {
            FileKind::Special
        })
    }

    fn is_stream(&self, path: &Path) -> bool {
        let Ok(found) = fs::metadata(path).map(|found| found.file_type()) else { return false };
        found.is_fifo()
            || found.is_char_device()
            || !found.is_dir() && links(path).any(|link| is_descriptor(&link))
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let last = links(path).last().expect("the chain begins with the path");
        if last.is_symlink() {
            return Err(io::Error::other("its symbolic links form a loop"));
        }
        std::path::absolute(last)
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(folder)? {
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn create_folder(&self, folder: &Path, mode: u32) -> io::Result<()> {
        let folder = std::path::absolute(folder)?;
        let missing = folder.ancestors().take_while(|it| !it.exists()).count();
        DirBuilder::new().recursive(true).mode(mode).create(&folder)?;
        folder.ancestors().skip(1).take(missing).try_for_each(|parent| self.sync_folder(parent))
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        match fs::File::open(folder)?.sync_all() {
            // Some network file systems cannot sync a folder, and say so with EINVAL.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
            result => result,
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }
}

impl Handle for SystemFile {
    fn read_next(&self, buffer: &mut [u8]) -> io::Result<usize> {
        (&self.0).read(buffer)
    }

    fn write_next(&self, bytes: &[u8]) -> io::Result<usize> {
        (&self.0).write(bytes)
    }

    fn seek_to(&self, to: SeekFrom) -> io::Result<u64> {
        (&self.0).seek(to)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn keep_access_of(&self, former: &Path, is_required: bool) -> io::Result<()> {
        let Ok(old) = fs::metadata(former) else { return Ok(()) };
        let new = self.0.metadata()?;
        let is_open = |file: &fs::Metadata| file.mode() & 0o007 != 0;
        if !is_required && (old.uid() != new.uid() || is_open(&old) && !is_open(&new)) {
            return Ok(());
        }
        if (old.uid(), old.gid()) != (new.uid(), new.gid())
            && let Err(error) = fchown(&self.0, Some(old.uid()), Some(old.gid()))
        {
            let why = format!("its owner and group cannot be kept: {error}");
            return if is_required { Err(io::Error::other(why)) } else { Ok(()) };
        }
        if old.mode() == new.mode() { Ok(()) } else { self.0.set_permissions(old.permissions()) }
    }
}

/// The options for writing a file that only its owner can read.
fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

/// The path, and then the target of each symbolic link in turn.
fn links(path: &Path) -> impl Iterator<Item = PathBuf> {
    let follow = |link: &PathBuf| Some(link.parent()?.join(fs::read_link(link).ok()?));
    std::iter::successors(Some(path.to_owned()), follow).take(LINKS_MAX + 1)
}

/// Whether the path is an entry of `/dev/fd`, which Linux keeps under `/proc`.
fn is_descriptor(path: &Path) -> bool {
    let folder = path.parent().and_then(|folder| folder.canonicalize().ok());
    folder
        .is_some_and(|it| it.ends_with("fd") && (it.starts_with("/proc") || it.starts_with("/dev")))
}

fn is_same_file(one: &fs::Metadata, other: &fs::Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

fn open_stream(path: &Path) -> io::Result<fs::File> {
    // Opened again, a redirected output would have two positions, which overwrite each other.
    for output in [io::stdout().as_fd(), io::stderr().as_fd()] {
        let output = fs::File::from(output.try_clone_to_owned()?);
        if is_same_file(&output.metadata()?, &fs::metadata(path)?) {
            return Ok(output);
        }
    }
    OpenOptions::new().append(true).open(path)
}

/// Locks a file that was opened as `path`. Only the holder of that lock may rename or delete it.
fn lock(file: fs::File, path: &Path) -> io::Result<fs::File> {
    let is_busy = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    let opened = file.metadata()?;
    // The other writer may also have finished, and renamed this file, since it was opened.
    if is_busy || !fs::metadata(path).is_ok_and(|named| is_same_file(&named, &opened)) {
        return Err(io::ErrorKind::WouldBlock.into());
    }
    Ok(file)
}

/// An abandoned draft is not reused, because it may be a link, or be open to other users.
fn create_draft(path: &Path, mode: u32) -> io::Result<fs::File> {
    if let Ok(found) = fs::symlink_metadata(path) {
        let remove = || {
            if !found.is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            // NFS locks only a file that is open for writing, but a draft may be read-only.
            let file = private().open(path).or_else(|_read_only| fs::File::open(path))?;
            let _lock = lock(file, path)?;
            fs::remove_file(path)
        };
        if let Err(error) = remove()
            && error.kind() != io::ErrorKind::NotFound
        {
            let why = format!("{} is in the way: {error}", path.display());
            return Err(io::Error::new(error.kind(), why));
        }
    }
    match private().mode(mode).create_new(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            Err(io::ErrorKind::WouldBlock.into())
        }
        created => lock(created?, path),
    }
}
