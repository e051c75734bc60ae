//! Whether this node is fit to lead logs: it is not if it is stopping, has no room for new values,
//! or waits too long for its disk.
//!
//! An unfit node hands its logs to a healthy majority (`leader/handoff.rs`), and leads again only
//! if no other replica will.

use super::env::Env;
use crate::limits::LOG_DISK_STALL_MS;
use crate::shard::{Seq, Table};
use crate::time::Mono;

/// Why a node should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unfit {
    Stopping,
    /// Its disk or its memory is full.
    Full,
    /// A put of this time is still not durable.
    Stalled(Mono),
}

/// What all logs of a shard know about their node.
#[derive(Debug, Default)]
pub(super) struct Fitness {
    pub(super) is_stopping: bool,
    /// A recent put, and when it was first seen waiting for the disk.
    probe: (Seq, Mono),
}

impl<T: Table> Env<'_, '_, T> {
    pub(super) fn unfit(&self) -> Option<Unfit> {
        let Fitness { is_stopping, probe: (put, since) } = *self.fitness;
        let is_waiting = put > self.cx.loopback.durable();
        if is_waiting && self.now().ms_since(since) >= LOG_DISK_STALL_MS {
            Some(Unfit::Stalled(since))
        } else if is_stopping {
            Some(Unfit::Stopping)
        } else {
            self.is_full().then_some(Unfit::Full)
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.cx.table.is_full() || self.cx.table.is_out_of_memory()
    }

    /// Starts to time this partition's newest put, unless an earlier one is still being timed.
    pub(super) fn time_disk(&mut self) {
        if self.fitness.probe.0 <= self.cx.loopback.durable() {
            self.fitness.probe = (self.owned().newest(), self.now());
        }
    }
}
