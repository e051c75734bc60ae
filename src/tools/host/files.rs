//! The file system, as the tools use it.
//!
//! Bytes are durable only after [`Handle::sync`], and names only after [`Files::sync_folder`].

use std::fmt::Debug;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Deref;
use std::path::{Path, PathBuf};

pub(crate) trait Files: Debug + Send + Sync {
    fn open(&self, path: &Path, access: Access) -> io::Result<File>;

    /// The input that the name `-` stands for.
    fn piped_input(&self) -> Box<dyn Read + Send>;

    /// A file without a name, which is deleted when it is closed.
    fn temporary(&self, folder: &Path) -> io::Result<File>;

    /// The default folder for temporary files.
    fn temporary_folder(&self) -> PathBuf;

    /// `None` if the path is missing or inaccessible.
    fn kind(&self, path: &Path) -> Option<FileKind>;

    /// Whether the path names a pipe, a character device or an open descriptor.
    fn is_stream(&self, path: &Path) -> bool;

    /// Whether the path is a URL of object storage that this host can reach. A file there is read
    /// only from start to end, and temporary files need a local folder.
    fn is_remote(&self, _path: &Path) -> bool {
        false
    }

    /// The absolute path of the file that `path` names or links to, which need not exist.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf>;

    /// The names in a folder that are UTF-8, in any order.
    fn list(&self, folder: &Path) -> io::Result<Vec<String>>;

    /// Creates a folder and its missing parents durably.
    fn create_folder(&self, folder: &Path, mode: u32) -> io::Result<()>;

    fn sync_folder(&self, folder: &Path) -> io::Result<()>;

    /// Replaces `to` atomically.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove(&self, path: &Path) -> io::Result<()>;
}

/// How a file is opened. Commands write their files through `output_file`, and not directly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Overwrite,
    /// Appends to what [`Files::is_stream`] accepts.
    Stream,
    /// Creates the file or empties it. Only its owner can read a new file.
    Private,
    /// Creates the file if it is missing, and locks it until it is closed. If it is locked already,
    /// the error is [`io::ErrorKind::WouldBlock`].
    Lock,
    /// Like `Lock`, but the file is always new: one that nobody has locked is deleted first.
    Draft {
        mode: u32,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Regular {
        bytes: u64,
    },
    Folder,
    /// A pipe or a device.
    Special,
}

/// The operations on an open file. Those that take an offset leave its position unchanged.
pub(crate) trait Handle: Send {
    fn read_next(&self, buffer: &mut [u8]) -> io::Result<usize>;

    fn write_next(&self, bytes: &[u8]) -> io::Result<usize>;

    fn seek_to(&self, to: SeekFrom) -> io::Result<u64>;

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    fn size(&self) -> io::Result<u64>;

    /// Cuts the file to this size.
    fn truncate(&self, bytes: u64) -> io::Result<()>;

    fn sync(&self) -> io::Result<()>;

    /// Takes the owner, group and permissions of the file `former`, if that exists. Unless
    /// `is_required`, it does so only for a file of the same owner, and never opens a private file
    /// to everyone.
    fn keep_access_of(&self, former: &Path, is_required: bool) -> io::Result<()>;
}

/// An open file: a [`Handle`] with the standard traits for I/O.
pub(crate) struct File(pub(crate) Box<dyn Handle>);

/// Reads a file from an offset, without using the file's position.
pub(crate) struct ReaderAt<'a> {
    file: &'a File,
    offset: u64,
}

impl File {
    pub(crate) fn reader_at(&self, offset: u64) -> ReaderAt<'_> {
        ReaderAt { file: self, offset }
    }
}

impl Deref for File {
    type Target = dyn Handle;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_next(buffer)
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_next(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.seek_to(to)
    }
}

impl Read for &File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_next(buffer)
    }
}

impl Write for &File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_next(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for &File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.seek_to(to)
    }
}

impl Read for ReaderAt<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}
