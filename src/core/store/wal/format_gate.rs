//! Raises a WAL of the log formats 2 to 4 to the newest one, so that a release which knows only
//! those refuses the data directory. The formats differ in what records may hold, not in how they
//! are read, so only the number in MANIFEST changes.
//!
//! Invariant: a WAL never holds anything newer than its MANIFEST says. Every start writes a
//! MANIFEST, and control records wait for it if the recovered one was older or lost. Shards write
//! nothing before their layout is durable.

use super::Wal;
use super::queue::Put;
use crate::store::format::segment::FORMAT_MAX;

/// The control records that wait for a MANIFEST of the newest format; `None` once there is one.
#[derive(Debug, Default)]
pub(in crate::store) struct FormatGate(Option<Vec<Put>>);

impl Wal {
    /// Closes the gate, unless the recovered MANIFEST has the newest format or the WAL is new.
    pub(super) fn recover_format(&mut self, manifest_format: u16) {
        let is_older = manifest_format < FORMAT_MAX && !self.segments.files.is_empty();
        self.format = FormatGate(is_older.then(Vec::new));
    }

    /// Queues a control record, or holds it back until MANIFEST has the newest format.
    pub(super) fn queue_control(&mut self, put: Put) {
        match &mut self.format.0 {
            Some(waiting) => waiting.push(put),
            None => self.queue.push(self.control_writer(), put),
        }
    }

    /// A MANIFEST has become durable.
    pub(super) fn on_format_durable(&mut self) {
        for put in self.format.0.take().into_iter().flatten() {
            self.queue.push(self.control_writer(), put);
        }
    }
}
