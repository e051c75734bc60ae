//! Whether this node is fit to lead logs: it is not if it is stopping, has no room for new values,
//! or waits too long for its disk.
//!
//! An unfit node hands its logs to a healthy majority (`leader/handoff.rs`), and leads again only
//! if no other replica will.

use super::env::Env;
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
}

impl Env<'_, '_> {
    pub(super) fn unfit(&self) -> Option<Unfit> {
        if let Some(since) = self.cx.stalled_since() {
            Some(Unfit::Stalled(since))
        } else if self.fitness.is_stopping {
            Some(Unfit::Stopping)
        } else {
            self.is_full().then_some(Unfit::Full)
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.cx.table.is_full() || self.cx.table.is_out_of_memory()
    }
}
