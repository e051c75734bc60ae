//! Invariant Y1: a read of an evicting bucket finds nothing or the newest acknowledged value, and
//! no replica removes a value while it keeps only older ones.
//!
//! A write whose outcome is unknown may take effect at any time. A lost disk or a wrong clock can
//! bring an older value back without any eviction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use peerage_core::causality::Dot;
use peerage_core::hash::PartitionId;
use peerage_core::shard::Record;
use peerage_core::time::Hlc;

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
    versions: BTreeMap<Dot, (usize, Hlc)>,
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
        self.versions
            .extend(entries.filter_map(|it| Some((it.dot, (number(&it.payload)?, it.hlc)))));
        let value_of = |dot| self.versions.get(&dot).map(|it| it.0);
        let removed = record.removed.iter().copied().filter_map(value_of).max();
        let kept = record.object.dots().filter_map(value_of).max();
        self.revealed.extend(removed.zip(kept).filter(|(removed, kept)| kept < removed));
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.writes.iter().flatten().count()
    }

    /// The events that wrote a newer value than this one.
    pub(super) fn events_after(&self, older: usize) -> impl Iterator<Item = (PartitionId, Dot)> {
        let is_newer = move |dot| self.versions.get(&dot).is_some_and(|version| version.0 > older);
        self.events.iter().copied().filter(move |&(_, dot)| is_newer(dot))
    }

    fn is_acknowledged(&self, number: usize) -> bool {
        self.writes.get(number).is_some_and(Option::is_some)
    }

    /// The period of two writes, if some attempt of the older has a later timestamp than one of the
    /// newer.
    pub(super) fn inversion_us(&self, older: usize, newer: usize) -> Option<RangeInclusive<u64>> {
        let timestamps =
            |number| self.versions.values().filter(move |it| it.0 == number).map(|it| it.1);
        let from_us = self.writes[..older].iter().flatten().max().copied().unwrap_or(0);
        (timestamps(older).max() >= timestamps(newer).min())
            .then_some(from_us..=self.writes[newer]?)
    }

    /// `is_excused` says whether an older value may show in place of a newer one.
    pub(super) fn check(
        &self,
        mut is_excused: impl FnMut(usize, usize) -> bool,
    ) -> Result<(), String> {
        for &(removed, kept) in &self.revealed {
            if self.is_acknowledged(removed)
                && self.is_acknowledged(kept)
                && !is_excused(kept, removed)
            {
                return Err(format!("a replica removed {removed} and kept {kept}"));
            }
        }
        for (began_us, value) in &self.hits {
            let Some(number) = value.parse().ok().filter(|&it: &usize| it < self.writes.len())
            else {
                return Err(format!("{value:?} was read, but never written"));
            };
            let is_before = |at_us: &Option<u64>| at_us.is_some_and(|at_us| at_us < *began_us);
            if let Some(newest) = self.writes.iter().rposition(is_before)
                && number < newest
                && self.is_acknowledged(number)
                && !is_excused(number, newest)
            {
                return Err(format!(
                    "a read at {began_us} us found {number}, after {newest} was acknowledged"
                ));
            }
        }
        Ok(())
    }
}
