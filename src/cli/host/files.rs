//! The file system of the operating system.

use std::fs::{self, DirBuilder, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use peerage_client::new_request_id;

use crate::tools::host::{Access, File, FileKind, Files, Handle};

#[derive(Debug)]
pub(super) struct SystemFiles;

struct SystemFile(fs::File);

impl Files for SystemFiles {
    fn open(&self, path: &Path, access: Access) -> io::Result<File> {
        let file = match access {
            Access::Read => fs::File::open(path),
            Access::Overwrite => OpenOptions::new().write(true).open(path),
            Access::Write => fs::File::create(path),
            Access::Private => private().create(true).truncate(true).open(path),
            Access::Exclusive => create_locked(path),
        };
        Ok(File(Box::new(SystemFile(file?))))
    }

    fn piped_input(&self) -> Box<dyn Read> {
        Box::new(io::stdin())
    }

    fn temporary(&self, folder: &Path) -> io::Result<File> {
        let path = folder.join(format!("peerage-{}", new_request_id()?));
        let file = private().read(true).create_new(true).open(&path)?;
        fs::remove_file(path)?;
        Ok(File(Box::new(SystemFile(file))))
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

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        path.canonicalize().or_else(|_| std::path::absolute(path))
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(folder)? {
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn create_folder(&self, folder: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        fs::File::open(folder)?.sync_all()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn copy_permissions(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::set_permissions(to, fs::metadata(from)?.permissions())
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
}

/// The options for writing a file that only its owner can read.
fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

fn create_locked(path: &Path) -> io::Result<fs::File> {
    let file = private().create(true).truncate(false).open(path)?;
    let is_busy = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    // The other writer may also have finished, and renamed this file, since it was opened.
    if is_busy || fs::metadata(path)?.ino() != file.metadata()?.ino() {
        return Err(io::ErrorKind::WouldBlock.into());
    }
    file.set_len(0)?;
    Ok(file)
}
