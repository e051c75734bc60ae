//! Timestamps for values that the consensus log writes beside plain writes.
//!
//! Such a value must lose against every plain write that is still under way. So it is timestamped
//! before the oldest write that can still be acknowledged, unless the version that it replaces is
//! newer. A reserved counter marks the timestamp as backdated, so that reports can show the true
//! time.
//!
//! An older write becomes a losing sibling, so replicas refuse it and its retries (`outdated.rs`).
//! Without this bound, a node that returns after a week could undo that week.

use super::{Dot, Entry, Object};
use crate::bounds::Bound;
use crate::time::Hlc;

/// The counter of a backdated timestamp.
const BACKDATED: u64 = 0xfff0;

/// The earliest timestamp for a value that the log writes at `now`.
pub(crate) fn backdated(now: Hlc) -> Hlc {
    Hlc(Hlc::from_unix_ms(now.unix_ms().saturating_sub(Bound::BackdatingMs.get())).0 | BACKDATED)
}

/// When a version was written, in milliseconds since the Unix epoch.
pub(crate) fn written_ms(dot: Dot, hlc: Hlc) -> u64 {
    let is_backdated = dot.actor.is_log() && hlc.0 & 0xffff == BACKDATED;
    hlc.unix_ms() + if is_backdated { Bound::BackdatingMs.get() } else { 0 }
}

impl Entry {
    /// Whether this value from the log loses against every plain write that was under way.
    pub(crate) fn is_backdated(&self) -> bool {
        written_ms(self.dot, self.hlc) > self.hlc.unix_ms()
    }
}

impl Object {
    /// Whether a plain write has lost against a backdated value.
    pub(crate) fn has_outdated_write(&self) -> bool {
        self.entries.len() > 1
            && self.winner().is_some_and(Entry::is_backdated)
            && self.dots().any(|dot| !dot.actor.is_log())
    }
}
