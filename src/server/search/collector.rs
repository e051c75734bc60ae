//! Keeps the first matches in the order of a search, and counts the values of their fields.
//!
//! Within a segment, a match is ordered by a number, its rank, that comes from its score or from
//! the ordinal of its value. Only the first few are turned into places that other segments share.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use bytes::Bytes;
use peerage_core::api::search::Score;
use peerage_core::api::search::fields::Sort;
use peerage_core::hash::Token;
use peerage_core::search::protocol::Scope;
use peerage_core::search::selection::{Place, Position, Tally};
use tantivy::DocId;

use super::columns::{FieldId, Values};
use super::segment::Segment;

/// The rank of a match that lacks the field.
const LAST: u64 = u64::MAX;

/// The matches of one segment.
pub(super) struct Collector<'a> {
    segment: &'a Segment,
    /// `None` = by score.
    sort: Option<(&'a Sort, Values)>,
    after: Option<(u64, Token)>,
    depth: usize,
    /// The first matches so far, with the last on top.
    first: BinaryHeap<(u64, Token, DocId, Score)>,
    pub(super) total: u64,
    /// For each counted field and each of its ordinals: the matches, and the last one plus one.
    counts: Vec<(Values, Vec<(u32, DocId)>)>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(
        segment: &'a Segment,
        scope: &'a Scope,
        depth: usize,
    ) -> tantivy::Result<Self> {
        let (selection, Segment { columns, reader, .. }) = (&scope.selection, segment);
        let field = |path: &String| columns.field(reader, FieldId::new(scope.bucket, path));
        let sort = selection.sort.as_ref().map(|sort| {
            sort.field.as_ref().map_or_else(|| columns.keys(reader), field).map(|it| (sort, it))
        });
        let counts = selection.counted.iter().map(|path| {
            let values = field(path)?;
            let counts = values.ordinals.clone().map(|_| (0, 0)).collect();
            Ok((values, counts))
        });
        let (sort, counts) = (sort.transpose()?, counts.collect::<tantivy::Result<_>>()?);
        let first = BinaryHeap::new();
        let mut collector = Self { segment, sort, after: None, depth, first, total: 0, counts };
        if let Some((place, token)) = &selection.after {
            collector.after = Some((collector.rank_of(place)?, *token));
        }
        Ok(collector)
    }

    pub(super) fn offer(&mut self, doc: DocId, score: Score) {
        self.total += 1;
        for (values, counts) in &mut self.counts {
            for ordinal in values.of(doc) {
                let at = usize::try_from(ordinal - values.ordinals.start).unwrap_or(usize::MAX);
                if let Some((count, last)) = counts.get_mut(at).filter(|it| it.1 != doc + 1) {
                    (*count, *last) = (*count + 1, doc + 1);
                }
            }
        }
        let rank = match &self.sort {
            None => score_rank(score),
            Some((sort, values)) => {
                values.of(doc).map(|it| value_rank(sort, (it, true))).min().unwrap_or(LAST)
            }
        };
        let is_full = self.first.len() >= self.depth;
        if is_full && self.first.peek().is_none_or(|last| rank > last.0) {
            return;
        }
        let token = Token(self.segment.tokens.get_val(doc));
        if self.after.is_some_and(|after| (rank, token) <= after) {
            return;
        }
        let entry = (rank, token, doc, score);
        if !is_full {
            self.first.push(entry);
        } else if let Some(mut last) = self.first.peek_mut().filter(|last| entry < **last) {
            *last = entry;
        }
    }

    /// Adds its counts to those of each counted field.
    pub(super) fn add_counts(&self, tallies: &mut [Tally]) -> tantivy::Result<()> {
        for ((values, counts), tally) in self.counts.iter().zip(tallies) {
            let all = values.ordinals.clone().zip(counts.iter().map(|&(count, _)| count));
            let (ordinals, counts): (Vec<u64>, Vec<u32>) = all.filter(|it| it.1 > 0).unzip();
            let mut counts = counts.into_iter().map(u64::from);
            values.read(&ordinals, |value| {
                *tally.entry(Bytes::copy_from_slice(value)).or_default() +=
                    counts.next().unwrap_or(0);
            })?;
        }
        Ok(())
    }

    /// The first matches, in any order.
    pub(super) fn first(&self) -> tantivy::Result<Vec<(Position, DocId, Score)>> {
        let places = self.places()?;
        let found = |&(rank, token, doc, score): &(u64, Token, DocId, Score)| {
            let place = match &self.sort {
                None => Place::Score(Reverse(score)),
                Some(_) => places.get(&rank).cloned().unwrap_or(Place::Last),
            };
            ((place, token), doc, score)
        };
        Ok(self.first.iter().map(found).collect())
    }

    /// The places of the first matches of a sorted search, by rank. They are read in one pass.
    fn places(&self) -> tantivy::Result<BTreeMap<u64, Place>> {
        let mut places = BTreeMap::new();
        let Some((sort, values)) = &self.sort else { return Ok(places) };
        let ranks = self.first.iter().map(|it| it.0).filter(|&rank| rank != LAST);
        let ranks: BTreeMap<u64, u64> = ranks.map(|it| (directed(sort, it) / 2, it)).collect();
        let (ordinals, ranks): (Vec<u64>, Vec<u64>) = ranks.into_iter().unzip();
        let mut ranks = ranks.into_iter();
        values.read(&ordinals, |value| {
            places.extend(ranks.next().map(|rank| (rank, Place::of(sort, Some(value)))));
        })?;
        Ok(places)
    }

    fn rank_of(&self, place: &Place) -> tantivy::Result<u64> {
        Ok(match (place, &self.sort) {
            (Place::Score(Reverse(score)), None) => score_rank(*score),
            (Place::Ascending(value) | Place::Descending(Reverse(value)), Some((sort, values))) => {
                value_rank(sort, values.find(value)?)
            }
            (_, _) => LAST,
        })
    }
}

fn score_rank(score: Score) -> u64 {
    !(score.cast_unsigned() ^ 1 << 63)
}

/// The values of a segment get odd numbers. The even ones are for values between them.
fn value_rank(sort: &Sort, (ordinal, is_exact): (u64, bool)) -> u64 {
    directed(sort, 2 * ordinal + u64::from(is_exact))
}

/// Its own inverse.
fn directed(sort: &Sort, rank: u64) -> u64 {
    if sort.is_descending { LAST - 1 - rank } else { rank }
}
