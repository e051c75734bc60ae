//! The frontier: where the nearest replica of each partition was in a round of `freshness/`.
//!
//! A consumer that has a replica's clock, and has passed its last change without a dot, has nothing
//! to learn from it. It takes the replica's place in the frontier without a poll. So the consumers
//! of a shard that have caught up share one frontier, in memory and in its encoding, and each polls
//! only the partitions that have changed. A frontier is derived from the one before, and from the
//! partitions whose votes differ.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use super::cursor::encode_clocks;
use crate::hash::PartitionId;
use crate::shard::features::freshness::count_visit;
use crate::shard::protocol::changes::{Bookmark, Position};
use crate::shard::protocol::freshness::JournalEnd;
use crate::shard::protocol::partition_set::PartitionSet;
use crate::shard::protocol::votes::{Required, SharedClocks, Source, Vote, Votes};
use crate::shard::view::{Quorum, ShardView};

/// The frontiers that a shard recognizes in cursors.
const KEPT_MAX: usize = 8;
/// How far the time in a frontier may lag behind that of a later round, in milliseconds.
const AGE_MS_MAX: u64 = 5_000;

/// It leaves out a partition whose replica has not reported, or lacks writes of the quorum.
#[derive(Debug)]
pub(super) struct Frontier {
    /// The number of the round that first found it.
    pub(super) number: u64,
    partitions: Range<u16>,
    parts: BTreeMap<Source, Part>,
    encoded: OnceLock<Vec<u8>>,
}

/// The partitions whose places come from one report.
#[derive(Debug)]
struct Part {
    partitions: PartitionSet,
    clocks: SharedClocks,
    end: JournalEnd,
}

/// The latest frontiers of a shard.
#[derive(Debug, Default)]
pub(super) struct Frontiers {
    /// The newest first. The newest of each range has its round.
    kept: VecDeque<(Arc<Frontier>, Option<Basis>)>,
    rounds: u64,
}

/// The last round that found a frontier.
#[derive(Debug)]
struct Basis {
    number: u64,
    required: Arc<Required>,
    /// The partitions whose places depend on which replicas made the quorum, or are missing.
    disputed: PartitionSet,
}

impl Frontiers {
    /// The frontier of a round in some partitions, and a number for that round.
    pub(super) fn of(
        &mut self,
        view: &ShardView,
        required: &Arc<Required>,
        partitions: Range<u16>,
    ) -> (Arc<Frontier>, u64) {
        let index = self.kept.iter().position(|(frontier, _)| frontier.partitions == partitions);
        if let Some((frontier, Some(basis))) = index.map(|index| &self.kept[index])
            && Arc::ptr_eq(&basis.required, required)
        {
            return (Arc::clone(frontier), basis.number);
        }
        self.rounds += 1;
        let number = self.rounds;
        let last = index.and_then(|index| self.kept.remove(index));
        let last = last.and_then(|(frontier, basis)| Some((frontier, basis?)));
        let (new, disputed) = Frontier::derive(view, required, number, partitions, last.as_ref());
        debug_assert!(new.is_fresh(required), "every place has the writes of its quorum");
        let frontier = match last {
            Some((old, _)) if old.stands_for(&new) => old,
            Some((old, _)) if old.encoded.get().is_some() => {
                self.kept.push_front((old, None));
                Arc::new(new)
            }
            Some(_) | None => Arc::new(new),
        };
        let basis = Basis { number, required: Arc::clone(required), disputed };
        self.kept.truncate(KEPT_MAX - 1);
        self.kept.push_front((Arc::clone(&frontier), Some(basis)));
        (frontier, number)
    }

    pub(super) fn clear(&mut self) {
        self.kept.clear();
    }

    /// The frontier that a cursor has, if it is one of these.
    pub(super) fn encoded_as(
        &self,
        partitions: &Range<u16>,
        positions: &[u8],
    ) -> Option<Arc<Frontier>> {
        let is_it = |it: &Frontier| it.encoded.get().is_some_and(|own| own == positions);
        let mut all = self.kept.iter().map(|(frontier, _)| frontier);
        all.find(|it| it.partitions == *partitions && is_it(it)).cloned()
    }
}

impl Frontier {
    /// The frontier of a round, and its disputed partitions.
    fn derive(
        view: &ShardView,
        required: &Required,
        number: u64,
        range: Range<u16>,
        last: Option<&(Arc<Self>, Basis)>,
    ) -> (Self, PartitionSet) {
        let mut changed = PartitionSet::of_range(range.start.into()..range.end.into());
        if let Some((_, basis)) = last {
            changed = changed.intersection(&required.differences(&basis.required));
            changed.add(&basis.disputed);
        }
        let mut parts = BTreeMap::new();
        for report in required.reports() {
            let Some(end) = report.journal else { continue };
            let old = last.and_then(|(old, _)| old.parts.get(&report.source));
            let partitions = old.map(|old| old.partitions.difference(&changed)).unwrap_or_default();
            parts.insert(report.source, Part { partitions, clocks: report.clocks.clone(), end });
        }
        let mut disputed = PartitionSet::default();
        for id in changed.iter() {
            count_visit();
            let votes = required.votes(id);
            let place = nearest(view, &votes, id)
                .and_then(|vote| Some((parts.get_mut(&vote.report.source)?, vote.clock)));
            let Some((part, clock)) = place else {
                disputed.insert(id);
                continue;
            };
            part.partitions.insert(id);
            disputed.set(id, !votes.all.iter().all(|vote| clock.includes(vote.clock)));
        }
        parts.retain(|_, part| !part.partitions.is_empty());
        (Self { number, partitions: range, parts, encoded: OnceLock::new() }, disputed)
    }

    fn is_fresh(&self, required: &Required) -> bool {
        self.parts.iter().all(|(source, part)| {
            part.partitions.iter().all(|id| {
                let votes = required.votes(id);
                votes.of(source.node).is_some_and(|vote| vote.report.source == *source)
                    && votes.wanted().is_some_and(|wanted| part.clocks.get(id).includes(&wanted))
            })
        })
    }

    /// Whether a later frontier differs only by a little time.
    fn stands_for(&self, new: &Self) -> bool {
        let is_same = |(old, new): (&Part, &Part)| {
            let Bookmark { settled_ms, .. } = old.end.bookmark;
            old.end.bookmark == Bookmark { settled_ms, ..new.end.bookmark }
                && (settled_ms..settled_ms + AGE_MS_MAX).contains(&new.end.bookmark.settled_ms)
                && old.partitions == new.partitions
                && old.clocks.differences(&new.clocks, &old.partitions).is_empty()
        };
        self.parts.keys().eq(new.parts.keys())
            && self.parts.values().zip(new.parts.values()).all(is_same)
    }

    /// Up to when all its positions are settled.
    pub(super) fn settled_ms(&self) -> u64 {
        self.parts.values().map(|part| part.end.bookmark.settled_ms).min().unwrap_or(0)
    }

    pub(super) fn position(&self, number: u16) -> Option<Position> {
        let part = self.part(number)?;
        let reported = part.clocks.get(PartitionId(number)).clone();
        Some(Position { reported, seen: None, bookmark: part.end.bookmark, scan: None })
    }

    /// Whether the partition's place here follows a position without any change in between.
    pub(super) fn follows(&self, number: u16, position: &Position) -> bool {
        let Position { reported, seen: None, bookmark, scan: None } = position else {
            return false;
        };
        self.part(number).is_some_and(|part| {
            let clock = part.clocks.get(PartitionId(number));
            part.follows(*bookmark)
                && (clock == reported || clock.without_departed_counts() == *reported)
        })
    }

    /// The partitions of an earlier frontier whose places this one may not follow.
    pub(super) fn changed_since(&self, earlier: &Self) -> PartitionSet {
        let mut changed = PartitionSet::default();
        for (source, old) in &earlier.parts {
            if let Some(new) = self.parts.get(source).filter(|it| it.follows(old.end.bookmark)) {
                changed.add(&old.partitions.difference(&new.partitions));
                changed.add(&old.clocks.differences(&new.clocks, &old.partitions));
            } else {
                changed.add(&old.partitions);
            }
        }
        changed
    }

    /// The positions as a cursor has them. Every partition must have one.
    pub(super) fn encoded(&self) -> &[u8] {
        let place = |id| {
            let part = self.parts.values().find(|part| part.partitions.contains(id))?;
            Some((part.clocks.get(id), part.end.bookmark))
        };
        let places = self.partitions.clone().map(PartitionId).filter_map(place);
        self.encoded.get_or_init(|| encode_clocks(places))
    }

    fn part(&self, number: u16) -> Option<&Part> {
        count_visit();
        self.parts.values().find(|part| part.partitions.contains(PartitionId(number)))
    }
}

impl Part {
    /// Whether a bookmark has passed all changes without a dot that this part has. A poll on a busy
    /// shard ends further on, and going back can only repeat such a change.
    fn follows(&self, bookmark: Bookmark) -> bool {
        let JournalEnd { bookmark: own, dotless } = self.end;
        own.journal == bookmark.journal && dotless <= bookmark.offset
    }
}

/// The vote of the replica that a new feed would read, if it has all the writes of the quorum.
fn nearest<'a>(view: &ShardView, votes: &Votes<'a>, id: PartitionId) -> Option<Vote<'a>> {
    let other = || votes.of(Quorum::one(view.replicas(id)).candidates(view).next()?);
    let vote = votes.of(view.me()?).or_else(other)?;
    vote.clock.includes(&*votes.wanted()?).then_some(vote)
}
