//! Invariant Y1: a read of an evicting bucket finds nothing or the newest acknowledged value, and
//! no replica removes a value while it keeps only older ones.
//!
//! A write whose outcome is unknown may take effect at any time, and so may one that two leaders
//! wrote. A lost disk or a wrong clock can bring an older value back without any eviction.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::causality::Dot;
use peerage_core::hash::PartitionId;
use peerage_core::shard::Record;

pub(super) const INVARIANT: &str = "Y1 an eviction reveals no older value";

/// Writes that are closer than this may get their timestamps in either order.
const WRITE_GAP_US: u64 = 20_000;

/// The history of one key, whose writer stores 0, 1, 2 and so on.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// When each write was acknowledged.
    writes: Vec<Option<u64>>,
    /// When each read began that found a value, and that value.
    hits: Vec<(u64, String)>,
    events: BTreeSet<(PartitionId, Dot)>,
    versions: BTreeMap<Dot, usize>,
    /// Each value that a replica removed, with the newest one that it kept, if that was older.
    revealed: BTreeSet<(usize, usize)>,
}

impl History {
    pub(super) fn may_write(&self, now_us: u64) -> bool {
        self.writes.last().copied().flatten().is_none_or(|at_us| at_us + WRITE_GAP_US <= now_us)
    }

    /// Returns the value to write.
    pub(super) fn begin_write(&mut self) -> usize {
        self.writes.push(None);
        self.writes.len() - 1
    }

    pub(super) fn on_acknowledged(&mut self, now_us: u64) {
        *self.writes.last_mut().expect("the write was begun") = Some(now_us);
    }

    pub(super) fn on_read(&mut self, began_us: u64, value: Option<String>) {
        self.hits.extend(value.map(|value| (began_us, value)));
    }

    pub(super) fn observe(&mut self, record: &Record) {
        self.events.extend(record.dots.iter().map(|&dot| (record.partition, dot)));
        let number = |payload: &[u8]| str::from_utf8(payload).ok()?.parse::<usize>().ok();
        let entries = record.object.entries.iter();
        self.versions.extend(entries.filter_map(|it| Some((it.dot, number(&it.payload)?))));
        let value_of = |dot| self.versions.get(&dot).copied();
        let removed = record.removed.iter().copied().filter_map(value_of).max();
        let kept = record.object.dots().filter_map(value_of).max();
        self.revealed.extend(removed.zip(kept).filter(|(removed, kept)| kept < removed));
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.writes.iter().flatten().count()
    }

    pub(super) fn events(&self) -> impl Iterator<Item = (PartitionId, Dot)> {
        self.events.iter().copied()
    }

    /// Whether a write took effect once, before the next one began.
    fn is_settled(&self, number: usize) -> bool {
        let leaders = self.versions.values().filter(|&&value| value == number).count();
        self.writes.get(number).is_some_and(Option::is_some) && leaders <= 1
    }

    pub(super) fn check_replicas(&self) -> Result<(), String> {
        let is_wrong =
            |&&(removed, kept): &&(usize, usize)| self.is_settled(removed) && self.is_settled(kept);
        let Some((removed, kept)) = self.revealed.iter().find(is_wrong) else { return Ok(()) };
        Err(format!("a replica removed {removed} and kept {kept}"))
    }

    pub(super) fn check_reads(&self, may_be_stale: bool) -> Result<(), String> {
        for (began_us, value) in &self.hits {
            let Some(number) = value.parse().ok().filter(|&it: &usize| it < self.writes.len())
            else {
                return Err(format!("{value:?} was read, but never written"));
            };
            let is_before = |at_us: &Option<u64>| at_us.is_some_and(|at_us| at_us < *began_us);
            if let Some(newest) = self.writes.iter().rposition(is_before)
                && number < newest
                && self.is_settled(number)
                && !may_be_stale
            {
                return Err(format!(
                    "a read at {began_us} us found {number}, after {newest} was acknowledged"
                ));
            }
        }
        Ok(())
    }
}
