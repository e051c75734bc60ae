//! Adds restore points to a directory, and deletes those that have left the retention.
//!
//! A point and its state are durable under other names before either is renamed. A chain is deleted
//! only after the full backup that replaces it has been read back.

use std::io;
use std::path::Path;

use super::recorder::Chain;
use crate::tools::backup::directory::listing::{Listing, Point};
use crate::tools::backup::directory::records::read_chain;
use crate::tools::backup::directory::state::{NEXT_STATE, STATE, State};
use crate::tools::backup::output::cannot_write;
use crate::tools::failure::Failure;
use crate::tools::host::{Access, File, Host};

const LOCK: &str = "lock";
const NEXT_POINT: &str = "point.next";

/// The only writer of a directory.
pub(super) struct Keeper<'a> {
    pub(super) host: &'a Host,
    folder: &'a Path,
    _lock: File,
    pub(super) listing: Listing,
    pub(super) state: State,
    pub(super) chain: Chain,
    /// The point that `state` and `chain` describe; `None` if the next must be a full backup.
    pub(super) last: Option<Point>,
    /// The newest full backup that was read back, whatever the result.
    checked: u64,
}

impl<'a> Keeper<'a> {
    /// Locks a directory, and reads its newest chain.
    pub(super) fn open(host: &'a Host, folder: &'a Path) -> Result<Self, Failure> {
        let name = folder.display();
        let made = host.files.create_folder(folder);
        let lock = made.and_then(|()| host.files.open(&folder.join(LOCK), Access::Exclusive));
        let lock = lock.map_err(|error| {
            if error.kind() == io::ErrorKind::WouldBlock {
                Failure::Failed(format!("another backup is writing to {name}"))
            } else {
                Failure::Usage(format!("cannot write to {name}: {error}"))
            }
        })?;
        let listing = Listing::read(host, folder)?;
        let newest = listing.newest_number();
        if State::read(host, &folder.join(NEXT_STATE)).is_some_and(|it| it.newest == newest) {
            rename(host, folder, NEXT_STATE, STATE).map_err(cannot_write)?;
        }
        let mut state = State::read(host, &folder.join(STATE)).unwrap_or_default();
        let (mut chain, mut last) = (Chain::new(host, folder)?, None);
        if newest > 0 {
            let points = listing.chain_at(u64::MAX);
            match points
                .and_then(|it| read_chain(host, folder, it, &mut |record| chain.apply(record)))
            {
                Ok(()) if state.newest == newest => last = listing.points.last().copied(),
                Ok(()) => host.note(&format!("backup: warning: {name} has lost its state")),
                Err(why) => host.note(&format!("backup: warning: {why}")),
            }
        }
        if let Some(cluster) = chain.cluster.take() {
            state.cluster = cluster;
        }
        Ok(Self { host, folder, _lock: lock, listing, state, chain, last, checked: 0 })
    }

    /// Opens the file of the next point. It begins a new chain if the present one is incomplete,
    /// or if its full backup is from `due_ms` or earlier.
    pub(super) fn begin(&mut self, due_ms: u64) -> Result<File, Failure> {
        let (host, chain) = (self.host, self.listing.chain_at(u64::MAX));
        if let (Err(why), Some(_)) = (&chain, self.last) {
            host.note(&format!("backup: warning: {why}"));
        }
        if !chain.is_ok_and(|it| it[0].time_ms > due_ms && it.last() == self.last.as_ref()) {
            (self.chain, self.last) = (Chain::new(host, self.folder)?, None);
            self.state.feeds.clear();
        }
        self.create(NEXT_POINT).map_err(cannot_write)
    }

    /// Makes a complete file a restore point. Times before `kept_ms` need not stay restorable.
    pub(super) fn commit(
        &mut self,
        file: &File,
        point: Point,
        kept_ms: u64,
    ) -> Result<(), Failure> {
        let (host, folder) = (self.host, self.folder);
        self.state.newest = point.number;
        self.state.oldest = self.oldest_needed(kept_ms).unwrap_or(point.number);
        file.sync()
            .and_then(|()| self.state.write(&self.create(NEXT_STATE)?))
            .and_then(|()| rename(host, folder, NEXT_POINT, &point.name()))
            .and_then(|()| rename(host, folder, NEXT_STATE, STATE))
            .map_err(cannot_write)?;
        (self.listing, self.last) = (Listing::read(host, folder)?, Some(point));
        for expired in &self.listing.expired {
            if let Err(error) = host.files.remove(&folder.join(expired.name())) {
                host.note(&format!("backup: warning: cannot delete {}: {error}", expired.name()));
            }
        }
        Ok(())
    }

    fn create(&self, name: &str) -> io::Result<File> {
        self.host.files.open(&self.folder.join(name), Access::Private)
    }

    fn oldest_needed(&mut self, kept_ms: u64) -> Option<u64> {
        let (host, points) = (self.host, &self.listing.points);
        let oldest = self.listing.state.as_ref().map_or(points.first()?.number, |it| it.oldest);
        let full = points.iter().rfind(|it| it.is_full && it.time_ms <= kept_ms);
        if let Some(&full) = full.filter(|it| it.number > oldest.max(self.checked)) {
            self.checked = full.number;
            match read_chain(host, self.folder, &[full], &mut |_| Ok(())) {
                Ok(()) => return Some(full.number),
                Err(why) => {
                    host.note(&format!("backup: warning: {why}; the older backups are kept"));
                }
            }
        }
        Some(oldest)
    }
}

fn rename(host: &Host, folder: &Path, from: &str, to: &str) -> io::Result<()> {
    host.files.rename(&folder.join(from), &folder.join(to))?;
    host.files.sync_folder(folder)
}
