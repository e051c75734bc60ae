//! The frontier: where the nearest replica of each partition was in a round of `freshness/`.
//!
//! A consumer that has a replica's clock, and has passed its last change without a dot, has nothing
//! to learn from it. It takes the replica's place in the frontier without a poll. So the consumers
//! of a shard that have caught up share one frontier, in memory and in its encoding, and each polls
//! only the partitions that have changed.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};

use super::cursor::encode_positions;
use crate::hash::PartitionId;
use crate::shard::protocol::changes::{Bookmark, Position};
use crate::shard::protocol::freshness::{JournalEnd, Required, Vote};
use crate::shard::view::{Quorum, ShardView};

/// The frontiers that a shard recognizes in cursors.
const KEPT_MAX: usize = 4;
/// How far the time in a frontier may lag behind that of a later round, in milliseconds.
const AGE_MS_MAX: u64 = 5_000;

#[derive(Debug)]
pub(super) struct Frontier {
    first: u16,
    /// For each partition, the replica's position and the offset after its last change without a
    /// dot. `None` if the replica has not reported, or lacks writes of the quorum.
    places: Vec<Option<(Position, u64)>>,
    encoded: OnceLock<Vec<u8>>,
}

/// The latest frontiers of a shard, the newest first, each with the last round that found it.
#[derive(Debug, Default)]
pub(super) struct Frontiers(VecDeque<(Weak<Required>, Arc<Frontier>)>);

impl Frontiers {
    /// The frontier of a round in some partitions.
    pub(super) fn of(
        &mut self,
        view: &ShardView,
        required: &Arc<Required>,
        partitions: Range<u16>,
    ) -> Arc<Frontier> {
        let round = Arc::downgrade(required);
        let is_own = |frontier: &Frontier| frontier.partitions() == partitions;
        if let Some((_, found)) = self.0.iter().find(|it| it.0.ptr_eq(&round) && is_own(&it.1)) {
            return Arc::clone(found);
        }
        let votes: Vec<_> = partitions.clone().map(|id| nearest(view, required, id)).collect();
        let is_same = |(_, old): &(_, Arc<Frontier>)| {
            is_own(old) && old.places.iter().zip(&votes).all(|(old, new)| is_at(old.as_ref(), *new))
        };
        let known = self.0.iter().position(is_same).and_then(|index| self.0.remove(index));
        let frontier = known.map_or_else(|| Frontier::new(partitions.start, votes), |it| it.1);
        self.0.truncate(KEPT_MAX - 1);
        self.0.push_front((round, Arc::clone(&frontier)));
        frontier
    }

    /// The frontier that a cursor has, if it is one of these.
    pub(super) fn encoded_as(&self, first: u16, positions: &[u8]) -> Option<Arc<Frontier>> {
        let is_it = |it: &Frontier| it.encoded.get().is_some_and(|own| own == positions);
        let mut all = self.0.iter().map(|(_, frontier)| frontier);
        all.find(|it| it.first == first && is_it(it)).cloned()
    }
}

impl Frontier {
    fn new(first: u16, votes: Vec<Option<(&Vote, &JournalEnd)>>) -> Arc<Self> {
        let place = |(vote, end): (&Vote, &JournalEnd)| {
            let (reported, bookmark) = ((*vote.clock).clone(), end.bookmark);
            (Position { reported, seen: None, bookmark, scan: None }, end.dotless)
        };
        let places = votes.into_iter().map(|vote| vote.map(place)).collect();
        Arc::new(Self { first, places, encoded: OnceLock::new() })
    }

    pub(super) fn partitions(&self) -> Range<u16> {
        let count = u16::try_from(self.places.len()).expect("they are partitions");
        self.first..self.first + count
    }

    pub(super) fn position(&self, number: u16) -> Option<&Position> {
        Some(&self.place(number)?.0)
    }

    /// Whether the partition's place here follows a position without any change in between.
    pub(super) fn follows(&self, number: u16, position: &Position) -> bool {
        let Position { reported, seen: None, bookmark, scan: None } = position else {
            return false;
        };
        self.place(number).is_some_and(|(own, dotless)| {
            own.bookmark.journal == bookmark.journal
                && (*dotless..=own.bookmark.offset).contains(&bookmark.offset)
                && own.reported == *reported
        })
    }

    /// The positions as a cursor has them. Every partition must have one.
    pub(super) fn encoded(&self) -> &[u8] {
        let positions = self.places.iter().flatten().map(|(position, _)| position);
        self.encoded.get_or_init(|| encode_positions(positions))
    }

    fn place(&self, number: u16) -> Option<&(Position, u64)> {
        self.places.get(usize::from(number.checked_sub(self.first)?))?.as_ref()
    }
}

/// The report of the replica that a new feed would read, if it has all the writes of the quorum.
fn nearest<'a>(
    view: &ShardView,
    required: &'a Required,
    number: u16,
) -> Option<(&'a Vote, &'a JournalEnd)> {
    let id = PartitionId(number);
    let votes = required.votes(id);
    let other = || votes.of(Quorum::one(view.replicas(id)).candidates(view).next()?);
    let vote = votes.of(view.me()?).or_else(other)?;
    let wanted = votes.wanted()?;
    let is_fresh = *vote.clock == *wanted || vote.clock.includes(&wanted);
    Some((vote, vote.journal.as_deref().filter(|_| is_fresh)?))
}

fn is_at(place: Option<&(Position, u64)>, report: Option<(&Vote, &JournalEnd)>) -> bool {
    let Some(((position, _), (vote, end))) = place.zip(report) else {
        return place.is_none() && report.is_none();
    };
    let Bookmark { settled_ms, .. } = position.bookmark;
    position.bookmark == Bookmark { settled_ms, ..end.bookmark }
        && (settled_ms..settled_ms + AGE_MS_MAX).contains(&end.bookmark.settled_ms)
        && position.reported == *vote.clock
}
