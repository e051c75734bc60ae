//! The requests that wait for a change in one shard.
//!
//! A watcher is woken once and then forgotten. It is soft state: its coordinator asks again every
//! [`RENEWAL_MS`], so one that is lost or refused only delays its consumer. Writes do not look at
//! watchers; a timer matches them against the new entries of the journal.

use std::collections::BTreeMap;

use super::journal::Entries;
use crate::api::changes::KeyFilter;
use crate::causality::NodeId;
use crate::shard::protocol::CallId;
use crate::time::Mono;

/// How often a waiting request asks again without having been woken, in milliseconds.
pub(super) const RENEWAL_MS: u64 = 1_000;
/// How long after a change the watchers are matched, in milliseconds.
const DELAY_MS: u64 = 2;
/// Most watchers of a shard.
const WATCHERS_MAX: usize = 4_096;
/// Most comparisons in one timer event. Beyond them, watchers are woken to look for themselves.
const COMPARISONS_MAX: u64 = 65_536;

#[derive(Debug, Default)]
pub(super) struct Watchers {
    waiting: BTreeMap<(NodeId, CallId), Watcher>,
    due: Option<Mono>,
}

#[derive(Debug)]
struct Watcher {
    filter: KeyFilter,
    /// The first entry that the watcher has not been matched against.
    offset: u64,
    until: Mono,
}

impl Watchers {
    pub(super) fn add(&mut self, to: (NodeId, CallId), filter: KeyFilter, offset: u64, now: Mono) {
        self.waiting.retain(|_, watcher| watcher.until > now);
        if self.waiting.len() < WATCHERS_MAX {
            self.waiting.insert(to, Watcher { filter, offset, until: now.plus_ms(2 * RENEWAL_MS) });
        }
    }

    pub(super) fn on_change(&mut self, now: Mono) {
        if self.due.is_none() && !self.waiting.is_empty() {
            self.due = Some(now.plus_ms(DELAY_MS));
        }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.due
    }

    /// Removes and returns the watchers whose keys may have changed.
    pub(super) fn take_woken(&mut self, entries: &Entries, now: Mono) -> Vec<(NodeId, CallId)> {
        if self.due.take_if(|due| *due <= now).is_none() {
            return Vec::new();
        }
        self.waiting.retain(|_, watcher| watcher.until > now);
        let mut comparisons = 0;
        let is_woken = |_: &_, watcher: &mut Watcher| {
            let offset = std::mem::replace(&mut watcher.offset, entries.end());
            comparisons += entries.end().saturating_sub(offset);
            comparisons > COMPARISONS_MAX
                || offset < entries.first()
                || entries.since(offset).any(|(_, change)| change.matches(&watcher.filter))
        };
        self.waiting.extract_if(.., is_woken).map(|(to, _)| to).collect()
    }
}
