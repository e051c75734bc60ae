//! Copies the directory again and again as rsync does: it lists the files, and then reads them in
//! the order of their names, skipping those that have vanished.

use std::path::Path;

use super::{FOLDER, plain_host, points};
use crate::tools::backup;
use crate::tools::host::Files;
use crate::tools::tests::disk::Disk;

#[derive(Debug, Default)]
pub(super) struct Rsync {
    /// The last name first.
    left: Vec<String>,
    copy: Disk,
    /// The last restore point that it has copied.
    last: Option<String>,
}

impl Rsync {
    /// Copies one file, or checks the copy and begins the next.
    pub(super) fn step(&mut self, disk: &Disk) {
        if let Some(name) = self.left.pop() {
            let path = format!("{FOLDER}/{name}");
            if let Some(bytes) = disk.get(&path) {
                self.copy.put(&path, &bytes);
                self.last = name.starts_with('0').then_some(name).or(self.last.take());
            }
            return;
        }
        if let Some(name) = &self.last {
            let host = plain_host(&self.copy);
            let contents = backup::check(&host, Path::new(FOLDER), true).expect("a copy verifies");
            let last = points(&host).pop().unwrap();
            assert_eq!((&last.name(), last.time_ms), (name, contents.header.started_ms));
        }
        *self = Self { left: disk.list(Path::new(FOLDER)).unwrap(), ..Self::default() };
        self.left.reverse();
    }
}
