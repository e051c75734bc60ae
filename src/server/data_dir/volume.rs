//! What differs between the file systems that can hold a data directory.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::io::Errno;

/// The size of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) free: u64,
    pub(crate) total: u64,
}

impl Size {
    /// Stands for a file system that reports no size. It is full only when a write fails.
    pub(crate) const AMPLE: Self = Self { free: 1 << 50, total: 1 << 50 };

    /// `None` if the file system reports no size, like ramfs and some FUSE file systems.
    pub(crate) fn of(folder: &Path) -> io::Result<Option<Self>> {
        match rustix::fs::statvfs(folder) {
            Ok(stat) => {
                let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
                let size = Self { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) };
                Ok((size.total > 0).then_some(size))
            }
            Err(Errno::NOSYS | Errno::OPNOTSUPP) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Preallocates an empty file where supported, so that its space is contiguous and guaranteed.
///
/// Btrfs would put every later write elsewhere and keep the preallocated space too, so the file is
/// marked to be overwritten in place. It then has no checksums of Btrfs, but records have their
/// own.
#[cfg(target_os = "linux")]
pub(super) fn reserve(file: &File, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, IFlags, fallocate, fstatfs, ioctl_getflags, ioctl_setflags};

    /// `BTRFS_SUPER_MAGIC` of statfs(2), whose field has another type on each architecture.
    const BTRFS: [u8; 4] = 0x9123_683E_u32.to_le_bytes();
    if fstatfs(file).is_ok_and(|stat| stat.f_type.to_le_bytes().starts_with(&BTRFS)) {
        // Without the mark the file takes more space, and works all the same.
        let _ = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
    }
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        Err(error @ (Errno::NOSPC | Errno::DQUOT)) => Err(error.into()),
        // Not every file system supports it; writes then allocate the space.
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Other systems allocate space as they write.
#[cfg(not(target_os = "linux"))]
pub(super) fn reserve(_: &File, _: u64) -> io::Result<()> {
    Ok(())
}
