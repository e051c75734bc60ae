//! The result of a round of `features/freshness/`: the clocks that the replicas have reported.
//!
//! It keeps whole reports, and finds the votes of a partition when somebody asks. Successive rounds
//! share the clocks that have not changed, so comparing two costs only as much as their
//! differences.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use super::freshness::JournalEnd;
use super::partition_set::PartitionSet;
use crate::causality::{NodeId, PartitionClock};
use crate::hash::PartitionId;

/// The clocks that are copied together when one of them changes.
const CHUNK: usize = 32;

static NO_EVENTS: PartitionClock = PartitionClock::new();

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Required {
    /// The partitions that have a quorum, or need none.
    pub(crate) met: PartitionSet,
    pub(crate) voters: BTreeMap<NodeId, Voter>,
}

/// What one node has reported in a round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Voter {
    /// The partitions of all its reports, which have none in common.
    pub(crate) partitions: PartitionSet,
    pub(crate) reports: Vec<Counted>,
}

/// The part of a report that counts for a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Counted {
    pub(crate) source: Source,
    pub(crate) partitions: PartitionSet,
    /// Those that had no quorum before this report.
    pub(crate) needed: PartitionSet,
    pub(crate) clocks: SharedClocks,
    pub(crate) journal: Option<JournalEnd>,
}

/// Names the reports of different rounds that correspond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub(crate) node: NodeId,
    pub(crate) shard: u16,
    /// How many earlier reports of that shard count for the round.
    pub(crate) earlier: usize,
}

/// What the replicas of one partition have reported.
#[derive(Debug)]
pub(crate) struct Votes<'a> {
    pub(crate) all: SmallVec<[Vote<'a>; 3]>,
    pub(crate) has_quorum: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Vote<'a> {
    pub(crate) report: &'a Counted,
    pub(crate) clock: &'a PartitionClock,
    is_in_quorum: bool,
}

/// A clock for each partition, copied on write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SharedClocks(Arc<Vec<Arc<Chunk>>>);

type Chunk = [Option<Arc<PartitionClock>>; CHUNK];

impl Required {
    pub(crate) fn votes(&self, id: PartitionId) -> Votes<'_> {
        let voters = self.voters.values().filter(|voter| voter.partitions.contains(id));
        let reports =
            voters.filter_map(|voter| voter.reports.iter().find(|it| it.partitions.contains(id)));
        let all = reports.map(|report| Vote {
            report,
            clock: report.clocks.get(id),
            is_in_quorum: report.needed.contains(id),
        });
        Votes { all: all.collect(), has_quorum: self.met.contains(id) }
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = &Counted> {
        self.voters.values().flat_map(|voter| &voter.reports)
    }

    /// The partitions whose votes differ in more than their order and the ends of the journals.
    pub(crate) fn differences(&self, other: &Self) -> PartitionSet {
        let mut found = self.met.symmetric_difference(&other.met);
        for own in self.reports() {
            if let Some(theirs) = other.counterpart(own) {
                found.add(&own.partitions.symmetric_difference(&theirs.partitions));
                found.add(&own.clocks.differences(&theirs.clocks, &own.partitions));
            } else {
                found.add(&own.partitions);
            }
        }
        for theirs in other.reports().filter(|theirs| self.counterpart(theirs).is_none()) {
            found.add(&theirs.partitions);
        }
        found
    }

    fn counterpart(&self, report: &Counted) -> Option<&Counted> {
        let reports = &self.voters.get(&report.source.node)?.reports;
        let found = reports.iter().find(|own| own.source == report.source)?;
        (found.journal.is_some() == report.journal.is_some()).then_some(found)
    }
}

impl<'a> Votes<'a> {
    /// The events that a replica must have to answer; `None` if no quorum has reported.
    pub(crate) fn wanted(&self) -> Option<Cow<'a, PartitionClock>> {
        if !self.has_quorum {
            return None;
        }
        let mut clocks = self.all.iter().filter(|vote| vote.is_in_quorum).map(|vote| vote.clock);
        let mut wanted = Cow::Borrowed(clocks.next().unwrap_or(&NO_EVENTS));
        for clock in clocks {
            if *wanted != *clock {
                wanted.to_mut().join(clock);
            }
        }
        Some(wanted)
    }

    pub(crate) fn of(&self, node: NodeId) -> Option<Vote<'a>> {
        self.all.iter().copied().find(|vote| vote.node() == node)
    }
}

impl Vote<'_> {
    pub(crate) fn node(self) -> NodeId {
        self.report.source.node
    }
}

impl SharedClocks {
    pub(crate) fn get(&self, id: PartitionId) -> &PartitionClock {
        let number = usize::from(id.0);
        let clock = self.0.get(number / CHUNK).and_then(|chunk| chunk[number % CHUNK].as_deref());
        clock.unwrap_or(&NO_EVENTS)
    }

    pub(crate) fn set(&mut self, id: PartitionId, clock: PartitionClock) {
        let (number, chunks) = (usize::from(id.0), Arc::make_mut(&mut self.0));
        if chunks.len() <= number / CHUNK {
            chunks.resize(number / CHUNK + 1, Arc::default());
        }
        Arc::make_mut(&mut chunks[number / CHUNK])[number % CHUNK] = Some(Arc::new(clock));
    }

    /// Which of some partitions have another clock there.
    pub(crate) fn differences(&self, other: &Self, among: &PartitionSet) -> PartitionSet {
        let mut found = PartitionSet::default();
        for index in 0..self.0.len().max(other.0.len()) {
            let chunks = self.0.get(index).zip(other.0.get(index));
            if chunks.is_some_and(|(own, theirs)| Arc::ptr_eq(own, theirs)) {
                continue;
            }
            let numbers = (index * CHUNK..).take(CHUNK).filter_map(|it| u16::try_from(it).ok());
            for id in numbers.map(PartitionId).filter(|&id| among.contains(id)) {
                let (own, theirs) = (self.get(id), other.get(id));
                if !std::ptr::eq(own, theirs) && own != theirs {
                    found.insert(id);
                }
            }
        }
        found
    }
}
