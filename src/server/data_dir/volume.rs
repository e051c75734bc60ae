//! What differs between the file systems that can hold a data directory.

use std::fs::File;
use std::io;
use std::path::Path;

use peerage_core::limits::{DISK_AMPLE_BYTES, DISK_WARNING_PERCENT};
use rustix::io::Errno;

/// The size of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) free: u64,
    pub(crate) total: u64,
    /// Less than the difference of those two, if some space is reserved for others.
    used: u64,
}

impl Size {
    /// Stands for a file system that reports no size. It is full only when a write fails.
    pub(crate) const AMPLE: Self = Self { free: 1 << 50, total: 1 << 50, used: 0 };

    /// `None` if the file system reports no size, like ramfs and some FUSE file systems.
    pub(crate) fn of(folder: &Path) -> io::Result<Option<Self>> {
        match rustix::fs::statvfs(folder) {
            Ok(stat) => {
                let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
                let used = bytes(stat.f_blocks.saturating_sub(stat.f_bfree));
                let size = Self { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks), used };
                Ok((size.total > 0).then_some(size))
            }
            Err(Errno::NOSYS | Errno::OPNOTSUPP) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether a node whose log has so many bytes should warn. The percentage is that of `df`.
    pub(crate) fn is_filling(self, log_bytes: u64) -> bool {
        self.used >= self.used.saturating_add(self.free) / 100 * DISK_WARNING_PERCENT
            && self.free < log_bytes.max(DISK_AMPLE_BYTES)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nearly_full_disk_is_no_worry_while_it_has_ample_space_for_the_log() {
        let is_filling = |(used, free, log): (u64, u64, u64)| {
            Size { used: used << 30, free: free << 30, total: 1 << 40 }.is_filling(log << 30)
        };
        let gibibytes = [(8, 2, 8), (9, 1, 0), (900, 100, 1), (900, 100, 900)];
        assert_eq!(gibibytes.map(is_filling), [false, true, false, true]);
    }
}
