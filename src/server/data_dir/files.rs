//! The store's disk operations on a real file system. All of them block; callers choose the thread.
//!
//! Clones share their open files, so removing a segment also closes it for the readers. A failed
//! fsync is reported and never retried here: the lost pages are marked clean, so a second fsync
//! would falsely succeed.
//!
//! The store takes a failed read for corruption. An error that says nothing about the data, such as
//! EACCES or EMFILE, is therefore also kept as [`Files::unreadable`], and stops the node instead.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use peerage_core::store::{DiskDone, DiskError, DiskOp, FileName, WalError};
use rustix::buffer::spare_capacity;
use rustix::io::Errno;

use super::handles::{Handles, Purpose};
use super::volume::{Size, reserve};
use crate::os::fd_limit;

/// The result of a disk operation.
pub(crate) type DiskResult = Result<DiskDone, DiskError>;

/// Parts of one vectored write: `IOV_MAX` of Linux.
const WRITE_PARTS_MAX: usize = 1_024;
/// The chunk size for zero-filling a file. A concurrent log fsync waits for up to one chunk.
const ZEROS_BYTES: usize = 256 * 1024;
/// The chunk size when there is no time to pause; larger, because each chunk costs an fsync.
const ZEROS_BYTES_MAX: usize = 1024 * 1024;
/// The pause after each chunk, which leaves the disk to client writes.
const ZEROS_PAUSE: Duration = Duration::from_millis(8);
/// Pauses are skipped unless zero-filling is this many times further along than the active segment,
/// so that the next segment is ready in time and other maintenance also gets to run.
const ZEROS_TIMES: u64 = 4;

/// Bytes of zeros per system call. Linux caches what one call wrote in one folio, and walks all of
/// the folio's blocks on each later write or fsync of any of them.
const FOLIO_BYTES: usize = 32 * 1024;

/// A folder of store files.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    folder: Arc<Path>,
    open: Arc<Handles>,
    /// The first file that could not be read although it may be intact, and why.
    unreadable: Arc<OnceLock<(PathBuf, String)>>,
    need: Arc<Need>,
}

/// The urgency of the file being zero-filled, in percent; 100 = needed now.
#[derive(Debug)]
struct Need {
    percent: Mutex<u8>,
    changed: Condvar,
}

impl Files {
    /// The files of `folder`, which exists.
    pub(crate) fn new(folder: PathBuf) -> Self {
        let need = Need { percent: Mutex::new(100), changed: Condvar::new() };
        let open = Arc::new(Handles::new(fd_limit::shares().segments));
        Self { folder: folder.into(), open, unreadable: Arc::default(), need: Arc::new(need) }
    }

    /// Opens every file once. Recovery reads only some, and the others should not fail later.
    pub(crate) fn check_access(&self) {
        let Ok(DiskDone::Files(files)) = self.list() else { return };
        for (file, _) in files {
            if let Err(error) = File::open(self.path(file)) {
                self.record_read_error(file, &error);
            }
        }
    }

    /// The first read that failed for a reason other than corruption.
    pub(crate) fn unreadable(&self) -> Option<WalError> {
        let (path, why) = self.unreadable.get()?;
        let error = DiskError::Failed(format!("{why}, which does not mean that it is corrupt"));
        Some(WalError::Io { doing: "reading", file: path.display().to_string(), error })
    }

    fn record_read_error(&self, file: FileName, error: &io::Error) {
        if !is_data_loss(error) {
            self.unreadable.get_or_init(|| (self.path(file), error.to_string()));
        }
    }

    /// Sets the urgency of the file being created, in percent; 100 = needed now.
    pub(crate) fn need(&self, percent: u8) {
        *self.need.percent.lock().unwrap_or_else(PoisonError::into_inner) = percent;
        self.need.changed.notify_all();
    }

    /// Performs an operation synchronously.
    pub(crate) fn perform(&self, op: DiskOp) -> DiskResult {
        match op {
            DiskOp::List => self.list(),
            DiskOp::Create { file, bytes } => self.create(file, bytes, |new| self.zero(new, bytes)),
            DiskOp::Reserve { file, bytes } => self.create(file, bytes, |new| new.set_len(bytes)),
            DiskOp::Write { file, offset, parts } => self
                .handle(file, Purpose::Write)
                .and_then(|handle| write_all_at(&handle, offset, &parts))
                .map_err(|error| self.failure(file, &error)),
            DiskOp::Read { file, offset, length } => {
                let handle = self.handle(file, Purpose::Read);
                let read = handle.and_then(|handle| read_up_to(&handle, offset, length));
                self.close_unless_segment(file);
                read.inspect_err(|error| self.record_read_error(file, error))
                    .map_err(|error| self.failure(file, &error))
            }
            DiskOp::Sync { file } => {
                let synced = self.handle(file, Purpose::Write).and_then(|it| it.sync_data());
                self.close_unless_segment(file);
                synced.map(|()| DiskDone::Done).map_err(|error| self.failure(file, &error))
            }
            DiskOp::Rename { from, to } => {
                self.open.forget(from);
                self.open.forget(to);
                std::fs::rename(self.path(from), self.path(to))
                    .map(|()| DiskDone::Done)
                    .map_err(|error| self.failure(from, &error))
            }
            DiskOp::Remove { file } => {
                self.open.forget(file);
                std::fs::remove_file(self.path(file))
                    .map(|()| DiskDone::Done)
                    .map_err(|error| self.failure(file, &error))
            }
            DiskOp::SyncDir => self
                .open
                .with_room(|| File::open(&self.folder))
                .and_then(|folder| folder.sync_all())
                .map(|()| DiskDone::Done)
                .map_err(|error| failure(&self.folder, &error)),
            DiskOp::Space => self.space(),
        }
    }

    /// Reads from the page cache only; `None` if the read might block on the device.
    pub(crate) fn read_now(&self, file: FileName, offset: u64, length: u32) -> Option<Bytes> {
        let handle = self.open.cached(file)?;
        let mut buffer = vec![0; usize::try_from(length).ok()?];
        let read = read_without_waiting(&handle, offset, &mut buffer)?;
        (read == buffer.len()).then(|| buffer.into())
    }

    /// Creates a file, preallocates `bytes`, lets `fill` set its length, and fsyncs it.
    fn create(
        &self,
        file: FileName,
        bytes: u64,
        fill: impl Fn(&File) -> io::Result<()>,
    ) -> DiskResult {
        self.open.forget(file);
        let path = self.path(file);
        let new = self.open.with_room(|| options().create(true).truncate(true).open(&path));
        let made = new.and_then(|new| {
            reserve(&new, bytes)?;
            fill(&new)?;
            new.sync_all()
        });
        if made.is_err() {
            // A partial file only wastes scarce space. If it cannot be removed, recovery removes it
            // at the next start.
            let _ = std::fs::remove_file(&path);
        }
        made.map(|()| DiskDone::Done).map_err(|error| failure(&path, &error))
    }

    /// Zero-fills a file, throttled according to its urgency.
    fn zero(&self, file: &File, bytes: u64) -> io::Result<()> {
        let (mut offset, mut piece) = (0, ZEROS_BYTES);
        while offset < bytes {
            let part = usize::try_from(bytes - offset).map_or(piece, |rest| rest.min(piece));
            write_zeros(file, offset, part)?;
            // Fsync each chunk, or the kernel writes them back in one burst that stalls a log
            // fsync.
            file.sync_data()?;
            offset += part as u64;
            let may_pause = offset < bytes && self.need.pause(offset, bytes);
            piece = if may_pause { ZEROS_BYTES } else { ZEROS_BYTES_MAX };
        }
        Ok(())
    }

    fn list(&self) -> DiskResult {
        let attempt = || -> io::Result<Vec<(FileName, u64)>> {
            let mut found = Vec::new();
            for entry in std::fs::read_dir(&self.folder)? {
                let entry = entry?;
                if let Some(file) = entry.file_name().to_str().and_then(parse) {
                    found.push((file, entry.metadata()?.len()));
                }
            }
            found.sort_unstable();
            Ok(found)
        };
        attempt().map(DiskDone::Files).map_err(|error| failure(&self.folder, &error))
    }

    fn space(&self) -> DiskResult {
        let size = Size::of(&self.folder).map_err(|error| failure(&self.folder, &error))?;
        let Size { free, total, .. } = size.unwrap_or(Size::AMPLE);
        Ok(DiskDone::Space { free, total })
    }

    fn handle(&self, file: FileName, purpose: Purpose) -> io::Result<Arc<File>> {
        self.open.get(&self.folder, file, purpose)
    }

    /// Closes the file unless it is a segment, so that other files do not evict segment handles.
    fn close_unless_segment(&self, file: FileName) {
        if !matches!(file, FileName::Segment(_)) {
            self.open.forget(file);
        }
    }

    fn path(&self, file: FileName) -> PathBuf {
        self.folder.join(file.to_string())
    }

    fn failure(&self, file: FileName, error: &io::Error) -> DiskError {
        failure(&self.path(file), error)
    }
}

impl Need {
    /// Pauses after `done` of `bytes` bytes, unless the file becomes urgent. Returns whether the
    /// pause ran its full length.
    fn pause(&self, done: u64, bytes: u64) -> bool {
        let percent = self.percent.lock().unwrap_or_else(PoisonError::into_inner);
        let rests = |percent: &mut u8| may_pause(*percent, done, bytes);
        let rested = self.changed.wait_timeout_while(percent, ZEROS_PAUSE, rests);
        rested.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }
}

/// Whether a file with `done` of `bytes` bytes written is far enough ahead to pause.
fn may_pause(need_percent: u8, done: u64, bytes: u64) -> bool {
    u64::from(need_percent) * ZEROS_TIMES * bytes < done * 100
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

fn write_zeros(file: &File, offset: u64, bytes: usize) -> io::Result<()> {
    static ZEROS: [u8; FOLIO_BYTES] = [0; FOLIO_BYTES];
    (0..bytes).step_by(FOLIO_BYTES).try_for_each(|done| {
        file.write_all_at(&ZEROS[..FOLIO_BYTES.min(bytes - done)], offset + done as u64)
    })
}

fn write_all_at(file: &File, offset: u64, parts: &[Bytes]) -> io::Result<DiskDone> {
    let mut slices: Vec<IoSlice<'_>> =
        parts.iter().filter(|part| !part.is_empty()).map(|part| IoSlice::new(part)).collect();
    let mut rest = slices.as_mut_slice();
    let mut at = offset;
    while !rest.is_empty() {
        let head = &rest[..rest.len().min(WRITE_PARTS_MAX)];
        match rustix::io::pwritev(file, head, at) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                at += written as u64;
                IoSlice::advance_slices(&mut rest, written);
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(DiskDone::Done)
}

fn read_up_to(file: &File, offset: u64, length: u32) -> io::Result<DiskDone> {
    let length = usize::try_from(length).expect("a length of 32 bits fits the memory");
    let mut buffer = Vec::with_capacity(length);
    while buffer.len() < length {
        let at = offset + buffer.len() as u64;
        // Read into uninitialised memory: zeroing it first would take as long as the read.
        match rustix::io::pread(file, spare_capacity(&mut buffer), at) {
            Ok(0) => break,
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    buffer.truncate(length);
    Ok(DiskDone::Bytes(buffer.into()))
}

#[cfg(target_os = "linux")]
fn read_without_waiting(file: &File, offset: u64, buffer: &mut [u8]) -> Option<usize> {
    let mut parts = [io::IoSliceMut::new(buffer)];
    rustix::io::preadv2(file, &mut parts, offset, rustix::io::ReadWriteFlags::NOWAIT).ok()
}

/// Other systems have no non-blocking file read.
#[cfg(not(target_os = "linux"))]
fn read_without_waiting(_: &File, _: u64, _: &mut [u8]) -> Option<usize> {
    None
}

/// Whether a read error means that bytes are lost: the device or the file system failed a check,
/// or the file is gone.
fn is_data_loss(error: &io::Error) -> bool {
    /// Linux file systems report corrupt metadata as EUCLEAN, which other systems do not define.
    const UCLEAN: Errno = Errno::from_raw_os_error(117);
    let lost = [Errno::IO, Errno::BADMSG, Errno::ILSEQ, Errno::NOENT, UCLEAN];
    Errno::from_io_error(error).is_some_and(|errno| lost.contains(&errno))
}

fn failure(path: &Path, error: &io::Error) -> DiskError {
    let kind = error.kind();
    if matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        DiskError::Full
    } else if kind == io::ErrorKind::NotFound {
        DiskError::NotFound
    } else {
        DiskError::Failed(format!("{}: {error}", path.display()))
    }
}

fn parse(name: &str) -> Option<FileName> {
    let number = |stem: &str| stem.parse::<u32>().ok();
    let file = match name {
        "MANIFEST" => FileName::Manifest,
        "MANIFEST.new" => FileName::ManifestNew,
        _ => match name.split_once('.')? {
            (stem, "seg") => FileName::Segment(number(stem)?),
            (stem, "new") => FileName::Prepared(number(stem)?),
            (stem, "idx") => FileName::Sidecar(number(stem)?),
            _ => return None,
        },
    };
    // A name that does not round-trip is not one of the store's.
    (file.to_string() == name).then_some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files() -> (tempfile::TempDir, Files) {
        let folder = tempfile::tempdir().unwrap();
        let files = Files::new(folder.path().to_owned());
        (folder, files)
    }

    #[test]
    fn a_renamed_file_is_read_under_its_new_name() {
        let (_folder, files) = files();
        let (prepared, segment) = (FileName::Prepared(7), FileName::Segment(7));
        files.perform(DiskOp::Create { file: prepared, bytes: 3_000_000 }).unwrap();
        let parts = vec![Bytes::from_static(b"ab"), Bytes::new(), Bytes::from_static(b"cde")];
        files.perform(DiskOp::Write { file: prepared, offset: 10, parts }).unwrap();
        files.perform(DiskOp::Sync { file: prepared }).unwrap();
        files.perform(DiskOp::Rename { from: prepared, to: segment }).unwrap();
        files.perform(DiskOp::SyncDir).unwrap();
        let read = DiskOp::Read { file: segment, offset: 9, length: 7 };
        assert_eq!(files.perform(read).unwrap(), DiskDone::Bytes(b"\0abcde\0"[..].into()));
        let end = DiskOp::Read { file: segment, offset: 2_999_998, length: 7 };
        assert_eq!(files.perform(end).unwrap(), DiskDone::Bytes(b"\0\0"[..].into()));
        let listed = files.perform(DiskOp::List).unwrap();
        assert_eq!(listed, DiskDone::Files(vec![(segment, 3_000_000)]));
    }

    #[test]
    fn a_reserved_file_has_its_length_and_nothing_of_the_one_that_it_replaces() {
        let (_folder, files) = files();
        let file = FileName::Prepared(7);
        for bytes in [9_000, 5_000] {
            files.perform(DiskOp::Reserve { file, bytes: bytes as u64 }).unwrap();
            let all = files.perform(DiskOp::Read { file, offset: 0, length: 10_000 });
            assert_eq!(all.unwrap(), DiskDone::Bytes(vec![0; bytes].into()));
            files.perform(DiskOp::Write { file, offset: 0, parts: vec!["old".into()] }).unwrap();
        }
    }

    /// Zero-filling at full speed raised the median log fsync from 0.2 ms to 2 ms.
    #[test]
    fn the_next_segment_is_prepared_slowly_but_in_time() {
        let rests_at = |need| (0..=100).find(|done| may_pause(need, done * 10, 1_000));
        assert_eq!([0, 1, 10, 24].map(rests_at), [Some(1), Some(5), Some(41), Some(97)]);
        assert_eq!([25, 100].map(rests_at), [None, None], "it is made as fast as the disk can");
    }

    #[test]
    fn a_nonblocking_read_returns_complete_data_or_nothing() {
        let (_folder, files) = files();
        let file = FileName::Segment(1);
        files.perform(DiskOp::Create { file, bytes: 100 }).unwrap();
        let parts = vec![Bytes::from_static(b"abcdef")];
        files.perform(DiskOp::Write { file, offset: 10, parts }).unwrap();
        // Not every file system supports non-blocking reads.
        let read = files.read_now(file, 9, 8);
        assert!(read.is_none_or(|bytes| bytes == b"\0abcdef\0"[..]));
        assert_eq!(files.read_now(file, 99, 2), None);
        assert_eq!(files.read_now(FileName::Segment(2), 0, 1), None);
    }

    #[test]
    fn more_parts_than_one_system_call_takes_are_all_written() {
        let (_folder, files) = files();
        let file = FileName::Segment(1);
        files.perform(DiskOp::Create { file, bytes: 0 }).unwrap();
        let parts: Vec<Bytes> =
            (0..3_000_u32).map(|index| Bytes::copy_from_slice(&index.to_le_bytes())).collect();
        let expected: Vec<u8> = parts.concat();
        files.perform(DiskOp::Write { file, offset: 0, parts }).unwrap();
        let read = DiskOp::Read { file, offset: 0, length: 12_001 };
        assert_eq!(files.perform(read).unwrap(), DiskDone::Bytes(expected.into()));
    }

    #[test]
    fn only_an_error_of_the_device_or_a_missing_file_counts_as_corruption() {
        assert!([Errno::IO, Errno::BADMSG].into_iter().all(|it| is_data_loss(&it.into())));
        let others = [Errno::ACCESS, Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::STALE];
        assert!(!others.into_iter().any(|it| is_data_loss(&it.into())));
        let (folder, files) = files();
        let read =
            || files.perform(DiskOp::Read { file: FileName::Segment(1), offset: 0, length: 1 });
        assert_eq!(read(), Err(DiskError::NotFound));
        assert!(files.unreadable().is_none());
        std::fs::create_dir(folder.path().join("00000001.seg")).unwrap();
        assert!(read().is_err());
        assert!(files.unreadable().unwrap().to_string().contains("00000001.seg: Is a directory"));
    }

    #[test]
    fn only_files_of_the_store_are_listed_and_missing_ones_are_named_so() {
        let (folder, files) = files();
        for name in ["7.seg", "00000007.seg", "00000008.new", "MANIFEST", "notes.txt"] {
            std::fs::write(folder.path().join(name), "x").unwrap();
        }
        let expected =
            vec![(FileName::Segment(7), 1), (FileName::Prepared(8), 1), (FileName::Manifest, 1)];
        assert_eq!(files.perform(DiskOp::List).unwrap(), DiskDone::Files(expected));
        let gone = files.perform(DiskOp::Remove { file: FileName::Segment(9) });
        assert_eq!(gone, Err(DiskError::NotFound));
        let space = files.perform(DiskOp::Space).unwrap();
        assert!(matches!(space, DiskDone::Space { free, total } if free <= total && total > 0));
    }
}
