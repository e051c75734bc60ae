//! The steps to newer log formats, which make earlier releases refuse a data directory.
//!
//! The control plane announces a step with a record in one of the slots of [`STEPS`]. That record
//! and all later control records wait until a MANIFEST of the new format is durable. Shards write
//! nothing new before their layout is durable, so a WAL never holds anything newer than its
//! MANIFEST says.
//!
//! Slot 15 announces format 3, slot 13 format 4, and slot 11 format 5. Slot 12 announces feature
//! level 4, at which clocks and contexts may hold retired actors; earlier releases refuse a WAL
//! that has such a record.

use super::Wal;
use super::queue::Put;
use crate::cluster::{SLOT_LOG_FORMAT, SLOT_LOG_FORMAT_4, SLOT_LOG_FORMAT_5};
use crate::store::format::segment::FORMAT;

/// Each control slot that announces a format, with that format.
const STEPS: [(u8, u16); 3] =
    [(SLOT_LOG_FORMAT, 3), (SLOT_LOG_FORMAT_4, 4), (SLOT_LOG_FORMAT_5, 5)];

/// The format of MANIFEST, and the control records that wait for a newer one.
#[derive(Debug)]
pub(in crate::store) struct FormatGate {
    /// The format in which MANIFEST is written from now on.
    pub(super) wanted: u16,
    /// The format of the MANIFEST that is being written.
    pub(super) writing: u16,
    durable: u16,
    waiting: Vec<Put>,
}

impl FormatGate {
    pub(super) fn new(format: u16) -> Self {
        Self { wanted: format, writing: format, durable: format, waiting: Vec::new() }
    }
}

impl Default for FormatGate {
    fn default() -> Self {
        Self::new(FORMAT)
    }
}

impl Wal {
    /// Continues in the format of the recovered MANIFEST, or in that which the records need if
    /// MANIFEST was lost.
    pub(super) fn recover_format(&mut self, manifest_format: u16) {
        self.format = FormatGate::new(manifest_format);
        let announced = STEPS.iter().filter(|(slot, _)| self.control.durable.contains_key(slot));
        self.format.wanted = announced.map(|&(_, format)| format).fold(manifest_format, u16::max);
    }

    /// Queues a control record, or holds it back until MANIFEST has the format that it needs.
    pub(super) fn queue_control(&mut self, slot: u8, put: Put) {
        if let Some(&(_, format)) = STEPS.iter().find(|step| step.0 == slot)
            && self.format.wanted < format
        {
            self.format.wanted = format;
            // A new WAL writes its first MANIFEST when it has a segment.
            self.maintenance.dirty |= !self.segments.files.is_empty();
        }
        if self.format.durable < self.format.wanted {
            self.format.waiting.push(put);
        } else {
            self.queue.push(self.control_writer(), put);
        }
    }

    /// A MANIFEST has become durable.
    pub(super) fn on_format_durable(&mut self) {
        self.format.durable = self.format.writing;
        if self.format.durable == self.format.wanted {
            for put in std::mem::take(&mut self.format.waiting) {
                self.queue.push(self.control_writer(), put);
            }
        }
    }
}
