//! Invariant D6: a context replaces the values that came with it, and no others.
//!
//! * No leader removes a value before some writer has sent a context that came with it, and until
//!   then an acknowledged value stays. So a write without a context replaces nothing.
//! * No leader keeps the write that returned the context which it is given.
//! * In a healthy cluster, no replica ever holds both, even if that leader had not received the
//!   first. The exception is a write that was retried below `quorum` on a key full of markers.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::api::Cause;
use peerage_core::bounds::Bound;
use peerage_core::causality::Dot;
use peerage_core::hash::PartitionId;
use peerage_core::shard::Record;

pub(super) const INVARIANT: &str = "D6 a context covers exactly what its client has seen";

/// The history of one key. The value of each write is its number.
#[derive(Debug, Default)]
pub(super) struct History {
    writes: Vec<Write>,
    events: BTreeSet<(PartitionId, Dot)>,
    values: BTreeMap<Dot, usize>,
    /// The writes that some replica has held beside their predecessors.
    doubled: BTreeSet<usize>,
    /// The writes that were made in a healthy cluster, as their predecessors were.
    calm: BTreeSet<usize>,
    /// The writes below `quorum`. A client or a coordinator may retry any of them.
    pub(super) weak: BTreeSet<usize>,
    /// Those of them that a leader stored without room for a retry marker.
    unmarked: BTreeSet<usize>,
    /// What went wrong with each value at a leader.
    misled: BTreeMap<usize, String>,
}

#[derive(Debug)]
struct Write {
    /// The write that returned its context.
    predecessor: Option<usize>,
    deletes: bool,
    is_acknowledged: bool,
    /// The writes whose clients had seen this value.
    successors: usize,
}

impl History {
    /// Returns the number of a write whose client has `seen` these values.
    pub(super) fn begin_write(&mut self, seen: &[usize], is_chained: bool, deletes: bool) -> usize {
        for &value in seen {
            self.writes[value].successors += 1;
        }
        // If a reader has replaced one attempt of a write, its retry cannot name the other.
        let is_own = |it: &usize| is_chained && self.writes[*it].successors == 1;
        let predecessor = seen.first().copied().filter(is_own);
        self.writes.push(Write { predecessor, deletes, is_acknowledged: false, successors: 0 });
        self.writes.len() - 1
    }

    pub(super) fn on_acknowledged(&mut self, number: usize, is_calm: bool) {
        self.writes[number].is_acknowledged = true;
        self.calm.extend(is_calm.then_some(number));
    }

    pub(super) fn observe(&mut self, record: &Record) {
        self.events.extend(record.dots.iter().map(|&dot| (record.partition, dot)));
        let number = |payload: &[u8]| str::from_utf8(payload).ok()?.parse::<usize>().ok();
        let entries = record.object.entries.iter();
        let held: Vec<_> = entries.filter_map(|it| Some((it.dot, number(&it.payload)?))).collect();
        let (holds, is_led) =
            (|value| held.iter().any(|it| it.1 == value), record.cause == Cause::Led);
        let is_crowded = record.object.ctx.retry_markers().count() >= Bound::RetryMarkers.count();
        for &(dot, value) in &held {
            let is_new = is_led && record.dots.contains(&dot);
            if is_new && is_crowded && self.weak.contains(&value) {
                self.unmarked.insert(value);
            }
            if let Some(old) = self.writes[value].predecessor.filter(|&old| holds(old)) {
                self.doubled.insert(value);
                if is_new {
                    self.misled.insert(value, format!("the leader of {value} kept {old}"));
                }
            }
        }
        for &value in record.removed.iter().filter_map(|dot| self.values.get(dot)) {
            if is_led && self.writes[value].successors == 0 && !holds(value) {
                let text = format!("{:?} replaced {value}, which no writer had seen", record.dots);
                self.misled.insert(value, text);
            }
        }
        self.values.extend(held);
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.writes.iter().filter(|it| it.is_acknowledged).count()
    }

    /// The events of a write and of its predecessor.
    pub(super) fn events_of(&self, value: usize) -> impl Iterator<Item = (PartitionId, Dot)> {
        let values = [value, self.writes[value].predecessor.unwrap_or(value)];
        let is_wanted = move |dot| self.values.get(&dot).is_some_and(|it| values.contains(it));
        self.events.iter().copied().filter(move |&(_, dot)| is_wanted(dot))
    }

    /// Whether a value met an attempt of its predecessor that no marker could have removed.
    pub(super) fn follows_unmarked_retry(&self, value: usize) -> bool {
        let has_two_dots = |old: usize| self.values.values().filter(|it| **it == old).count() > 1;
        let old = self.writes[value].predecessor;
        self.doubled.contains(&value)
            && self.calm.contains(&value)
            && !self.misled.contains_key(&value)
            && old.is_some_and(|old| self.unmarked.contains(&old) && has_two_dots(old))
    }

    /// What went wrong with each value, given those that the key has in the end.
    pub(super) fn violations(&self, last: &[usize]) -> BTreeMap<usize, String> {
        let mut found = self.misled.clone();
        for &value in self.doubled.intersection(&self.calm) {
            let text = format!("{value} became a sibling of the write that returned its context");
            found.entry(value).or_insert(text);
        }
        for (value, it) in self.writes.iter().enumerate() {
            if it.is_acknowledged && !it.deletes && it.successors == 0 && !last.contains(&value) {
                let text = format!("{value} is gone, although no writer had seen it");
                found.entry(value).or_insert(text);
            }
        }
        found
    }
}
