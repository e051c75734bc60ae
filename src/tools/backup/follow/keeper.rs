//! Adds restore points to a directory, and deletes those that have left the retention.
//!
//! A point and its state are durable under other names before either is renamed. A chain is deleted
//! only after the full backup that replaces it has been read back. Deleting needs no free space.
//!
//! The two renames of a commit and their recovery are why this does not use `output_file`.
//!
//! After a failed write the memory is ahead of the files, so the directory must be opened again.

use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::recorder::Chain;
use crate::tools::backup::directory::listing::{Listing, Point};
use crate::tools::backup::directory::records::{Op, open_point, read_chain};
use crate::tools::backup::directory::state::{NEXT_STATE, STATE, State};
use crate::tools::backup::file::{Damage, has_signature};
use crate::tools::backup::output::cannot_write;
use crate::tools::backup::storage;
use crate::tools::backup::verify::Header;
use crate::tools::failure::Failure;
use crate::tools::host::{Access, File, Host};
use crate::tools::output_file::{self, PRIVATE};

const LOCK: &str = "lock";
const NEXT_POINT: &str = "point.next";

/// The only writer of a directory.
pub(super) struct Keeper<'a> {
    host: &'a Host,
    folder: &'a Path,
    /// Where temporary files go.
    scratch: PathBuf,
    _lock: File,
    pub(super) listing: Listing,
    pub(super) state: State,
    /// The newest chain with its last point, once it has been read or written.
    chain: Option<(Chain, Point)>,
    /// The newest full backup that was read back, whatever the result.
    checked: u64,
}

/// A restore point that is being written.
pub(super) struct Draft {
    /// A temporary file, if the point is still to be encrypted.
    pub(super) file: File,
    pub(super) chain: Chain,
    /// The point that it builds on; `None` for a full backup.
    pub(super) before: Option<Point>,
}

impl<'a> Keeper<'a> {
    /// Creates and locks the directory. `None` if another backup has locked it.
    pub(super) fn lock(host: &Host, folder: &Path) -> Result<Option<File>, Failure> {
        output_file::create_folder(host, folder)?;
        refuse_foreign_files(host, folder)?;
        let path = folder.join(LOCK);
        match host.files.open(&path, Access::Lock) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            lock => lock.map(Some).map_err(|error| output_file::cannot_create(&path, &error)),
        }
    }

    /// Completes or removes what an interrupted run has left.
    pub(super) fn open(host: &'a Host, folder: &'a Path, lock: File) -> Result<Self, Failure> {
        let (listing, state) = (Listing::read(host, folder)?, State::default());
        let scratch = storage::scratch_folder(host, folder);
        let mut keeper =
            Self { host, folder, scratch, _lock: lock, listing, state, chain: None, checked: 0 };
        keeper.discard_draft();
        host.files.sync_folder(folder).map_err(cannot_write)?;
        let next = folder.join(NEXT_STATE);
        if State::read(host, &next).is_some_and(|state| state.newest == keeper.listing.newest()) {
            let synced = host.files.open(&next, Access::Read).and_then(|file| file.sync());
            synced.and_then(|()| keeper.rename(NEXT_STATE, STATE)).map_err(cannot_write)?;
            keeper.listing = Listing::read(host, folder)?;
        }
        keeper.state = State::read(host, &folder.join(STATE))
            .unwrap_or_else(|| State { cluster: keeper.read_cluster(), ..State::default() });
        Ok(keeper)
    }

    /// Fails if the newest full backup needs another key than the host has. Otherwise it would pass
    /// for a damaged one, and be replaced by one that is open to everyone or to the wrong key.
    pub(super) fn check_key(&self) -> Result<(), Failure> {
        let Some(full) = self.listing.points.iter().rfind(|it| it.is_full) else { return Ok(()) };
        let path = self.folder.join(full.name());
        match open_point(self.host, &path) {
            Err(why @ (Damage::Encrypted | Damage::WrongKey)) => {
                Err(Failure::Usage(format!("{}: {why}", path.display())))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Deletes the points before the newest of these full backups that is intact.
    pub(super) fn prune(&mut self, candidates: &[Point]) -> Result<(), Failure> {
        let (host, folder) = (self.host, self.folder);
        let known = self.listing.oldest.max(self.checked);
        for &full in candidates.iter().rev().filter(|full| full.number > known) {
            self.checked = self.checked.max(full.number);
            match read_chain(host, folder, &[full], &mut |_| Ok(())) {
                Ok(()) => {
                    self.begin_retention_at(full.number).map_err(cannot_write)?;
                    self.listing = Listing::read(host, folder)?;
                    break;
                }
                Err(why) => self.warn(&format!("{why}; the older backups are kept")),
            }
        }
        if !self.listing.expired.is_empty() {
            // An interrupted run may have changed the state without a sync.
            let state = host.files.open(&folder.join(STATE), Access::Read);
            state.and_then(|file| file.sync()).map_err(cannot_write)?;
            self.remove_points(&self.listing.expired);
        }
        Ok(())
    }

    /// Begins the next point. It is a full backup if the newest chain is incomplete, or if
    /// `is_outdated` holds for the full backup of that chain.
    pub(super) fn begin(&mut self, is_outdated: &dyn Fn(Point) -> bool) -> Result<Draft, Failure> {
        let (chain, before) = if let Some((chain, last)) = self.chain_to_continue(is_outdated)? {
            (chain, Some(last))
        } else {
            self.state.feeds.clear();
            (Chain::new(self.host, &self.scratch)?, None)
        };
        let file = match self.host.cipher {
            Some(_) => self.host.files.temporary(&self.scratch),
            None => self.create_point(),
        };
        Ok(Draft { file: file.map_err(cannot_write)?, chain, before })
    }

    /// Makes a complete file a restore point, and returns its size.
    pub(super) fn commit(&mut self, draft: Draft, point: Point) -> Result<u64, Failure> {
        let file = self.encrypted(draft.file).map_err(cannot_write)?;
        let bytes = file.size().map_err(cannot_write)?;
        let is_first = self.listing.points.is_empty();
        self.state.newest = point.number;
        self.state.oldest = if is_first { point.number } else { self.listing.oldest };
        file.sync()
            .and_then(|()| self.state.write(&self.create(NEXT_STATE)?))
            .and_then(|()| self.rename(NEXT_POINT, &point.name()))
            .and_then(|()| self.rename(NEXT_STATE, STATE))
            .map_err(cannot_write)?;
        self.listing = Listing::read(self.host, self.folder)?;
        self.chain = Some((draft.chain, point));
        Ok(bytes)
    }

    /// Frees the space of a point that will not be completed.
    pub(super) fn discard_draft(&self) {
        self.remove(NEXT_POINT);
    }

    fn chain_to_continue(
        &mut self,
        is_outdated: &dyn Fn(Point) -> bool,
    ) -> Result<Option<(Chain, Point)>, Failure> {
        let known = self.chain.take();
        let Some(&last) = self.listing.points.last() else { return Ok(None) };
        let why = match self.listing.chain_at(None) {
            Err(why) => why.to_string(),
            Ok(points) if is_outdated(points[0]) => return Ok(None),
            Ok(_) if self.state.newest != last.number => {
                format!("{} lacks the state of its last restore point", self.folder.display())
            }
            Ok(_) if known.as_ref().is_some_and(|(_, end)| *end == last) => return Ok(known),
            Ok(points) if self.lacks_encryption(points[0]) => {
                format!("the restore points in {} are not encrypted", self.folder.display())
            }
            Ok(points) => {
                let (mut chain, mut failure) = (Chain::new(self.host, &self.scratch)?, None);
                let read = read_chain(self.host, self.folder, points, &mut |record| {
                    let applied = chain.apply(record);
                    if applied.is_err() && matches!(record.op, Op::Page | Op::End) {
                        // These write the temporary file, so the chain is not at fault.
                        failure = applied.err();
                        return Err(io::ErrorKind::Other.into());
                    }
                    applied
                });
                match (failure, read) {
                    (Some(error), _) => return Err(cannot_write(error)),
                    (None, Ok(())) => return Ok(Some((chain, last))),
                    (None, Err(why)) => why.to_string(),
                }
            }
        };
        self.warn(&format!("{why}; a full backup follows"));
        Ok(None)
    }

    fn lacks_encryption(&self, point: Point) -> bool {
        self.host.cipher.is_some()
            && open_point(self.host, &self.folder.join(point.name()))
                .is_ok_and(|it| !it.was_encrypted)
    }

    /// The file of a draft as it is stored.
    fn encrypted(&self, draft: File) -> io::Result<File> {
        let Some(cipher) = &self.host.cipher else { return Ok(draft) };
        let file = self.create_point()?;
        storage::encrypt(&**cipher, draft, &file).map(|()| file)
    }

    /// Records that the earlier points are not missing, but deleted.
    fn begin_retention_at(&mut self, number: u64) -> io::Result<()> {
        self.state.oldest = number;
        let replace = || {
            self.state.write(&self.create(NEXT_STATE)?)?;
            self.rename(NEXT_STATE, STATE)
        };
        match replace() {
            Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => {}
            replaced => return replaced,
        }
        // A power loss may tear this write, which costs only another full backup.
        let state = self.host.files.open(&self.folder.join(STATE), Access::Overwrite);
        state.and_then(|file| self.state.write(&file)).or_else(|_| {
            // Some file systems need room even for that. `verify` misses the points meanwhile.
            let points = &self.listing.points;
            self.remove_points(&points[..points.partition_point(|point| point.number < number)]);
            replace()
        })
    }

    /// The newest go first, so that a copy that is being made gets a chain without a gap.
    fn remove_points(&self, points: &[Point]) {
        for point in points.iter().rev() {
            self.remove(&point.name());
        }
    }

    /// The id in the newest full backup whose start can be read.
    fn read_cluster(&self) -> String {
        let cluster_of = |full: &Point| {
            let mut cluster = None;
            drop(read_chain(self.host, self.folder, &[*full], &mut |record| {
                cluster = Some(serde_json::from_slice::<Header>(record.body)?.cluster);
                Err(io::Error::other("only the first record is needed"))
            }));
            cluster
        };
        let fulls = self.listing.points.iter().filter(|point| point.is_full);
        fulls.rev().find_map(cluster_of).unwrap_or_default()
    }

    fn create(&self, name: &str) -> io::Result<File> {
        self.host.files.open(&self.folder.join(name), Access::Private)
    }

    /// In object storage it is a draft, so that it is uploaded only once, under its final name.
    fn create_point(&self) -> io::Result<File> {
        if !self.host.files.is_remote(self.folder) {
            return self.create(NEXT_POINT);
        }
        self.host.files.open(&self.folder.join(NEXT_POINT), Access::Draft { mode: PRIVATE })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.host.files.rename(&self.folder.join(from), &self.folder.join(to))?;
        self.host.files.sync_folder(self.folder)
    }

    fn remove(&self, name: &str) {
        if let Err(error) = self.host.files.remove(&self.folder.join(name))
            && error.kind() != io::ErrorKind::NotFound
        {
            self.warn(&format!("cannot delete {name}: {error}"));
        }
    }

    fn warn(&self, text: &str) {
        self.host.note(&format!("backup: warning: {text}"));
    }
}

/// Fails if the directory belongs to a node, or if a backup would replace someone's file in it.
fn refuse_foreign_files(host: &Host, folder: &Path) -> Result<(), Failure> {
    let is_foreign = |name: &&str| {
        let mut start = Vec::new();
        let file = host.files.open(&folder.join(name), Access::Read);
        // A power loss may leave zeros in place of bytes that were not synced.
        file.and_then(|file| file.take(output_file::START_BYTES).read_to_end(&mut start)).is_ok()
            && !has_signature(&start)
            && start.iter().any(|&byte| byte != 0)
    };
    let why = if host.files.kind(&folder.join("identity")).is_some() {
        String::from("is a node's data directory, so the backup would be lost with that node")
    } else if Listing::read(host, folder).is_ok_and(|listing| listing.newest() > 0) {
        // Beside restore points, a file with such a name is only damaged.
        return Ok(());
    } else if let Some(name) = [STATE, NEXT_STATE, NEXT_POINT].into_iter().find(is_foreign) {
        format!("has a file `{name}` that is not part of a backup, and would be replaced")
    } else {
        return Ok(());
    };
    Err(Failure::Usage(format!("{} {why}; use another directory", folder.display())))
}
