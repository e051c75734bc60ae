//! Scan oracle: the keys that a full scan must list.
//!
//! A key that exists throughout the scan is listed, and no key is listed twice
//! (docs/consistency.md). A key certainly exists if a quorum acknowledged a write of it before the
//! scan began, and no delete up to the end of the scan has seen that write.

use std::collections::{BTreeMap, BTreeSet};

use peerage_core::causality::Dot;
use peerage_core::hash::{Key, PartitionId};

use super::dots::Dots;
use super::{Facts, History, Reach, Read, Reader, WriteId};

/// A full scan, as its client sees it.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    read: Read,
    /// How often each key was listed.
    listed: BTreeMap<Key, u32>,
}

impl Scan {
    /// A scan that begins at `began_us`.
    pub(crate) fn new(began_us: u64, majority: bool) -> Self {
        Self { read: Reader { began_us, majority }.into(), listed: BTreeMap::new() }
    }

    /// Records what the request for a page reaches. All pages of a scan reach the same.
    pub(crate) fn set_reach(&mut self, reach: Reach) {
        self.read.reach = reach;
    }

    /// Records a key that a page lists.
    pub(crate) fn push(&mut self, key: Key) {
        *self.listed.entry(key).or_default() += 1;
    }

    /// Every key that was listed.
    pub(crate) fn keys(&self) -> BTreeSet<Key> {
        self.listed.keys().cloned().collect()
    }
}

impl History {
    /// Checks a completed scan.
    pub(crate) fn check_scan(&mut self, scan: &Scan, home: impl Fn(&Key) -> PartitionId) {
        let mut found = Vec::new();
        for (key, times) in &scan.listed {
            if *times > 1 {
                found.push((
                    key.clone(),
                    self.now_us,
                    format!("a scan returned the key {times} times"),
                ));
            }
            if self.keys.get(key).is_none_or(|facts| facts.by_value.is_empty()) {
                found.push((
                    key.clone(),
                    0,
                    String::from("a scan returned the key, but it was never written"),
                ));
            }
        }
        let is_missed = |(key, facts): (&Key, &Facts)| {
            let missing = !scan.listed.contains_key(key);
            let (id, dots) = self.stays(home(key), facts, scan.read).filter(|_| missing)?;
            Some((key.clone(), id, dots.clone()))
        };
        let missed: Vec<(Key, WriteId, Dots)> = self.keys.iter().filter_map(is_missed).collect();
        for (key, id, dots) in missed {
            if !self.excuses(home(&key), &key, &dots) {
                let text = format!(
                    "a scan missed the key, although write {} was acknowledged earlier",
                    id.0
                );
                found.push((key, self.began_us(id), text));
            }
        }
        for (key, written_us, text) in found {
            self.violate_write("Q1 a scan lists each key once", &key, written_us, text);
        }
    }

    /// A write that the read must see and that no delete has seen.
    fn stays(&self, home: PartitionId, facts: &Facts, read: Read) -> Option<(WriteId, &Dots)> {
        let writes = facts.writes.iter().filter_map(|id| Some((*id, self.writes.get(id)?)));
        let is_gone = |dot: &Dot| {
            self.is_deleted(home, facts, *dot)
                || self.is_forfeit(home, facts, *dot)
                || self.went_with_retry(home, facts, *dot, &Dots::default())
        };
        let owed = writes.filter(|(_, write)| write.is_owed_to(read));
        let mut dots = owed.map(|(id, write)| (id, &write.dots));
        dots.find(|(_, dots)| !dots.is_empty() && !dots.iter().any(is_gone))
    }
}
