//! Finds the nearest or the farthest members of an area without reading all of them.
//!
//! The geohashes form a quadtree. Its cells and the members that have been read wait in one queue,
//! each cell under the best distance that a member of it could have. So a member that reaches the
//! front is the next result. Source: Hjaltason and Samet, "Distance Browsing in Spatial Databases".

use std::collections::BTreeMap;
use std::ops::Range;

use super::sphere::{Point, Quad, Shape};
use super::{POINT_STEPS, access};
use crate::api::Fault;
use crate::api::collection::Score;
use crate::api::collection::sorted_set::{BY_SCORE, Member};
use crate::redis::eval::Cursor;

/// A cell with more members is split instead of read.
const CELL_MEMBERS_MAX: usize = 64;

pub(super) struct Nearest {
    centre: Point,
    shape: Shape,
    is_descending: bool,
    /// By distance, and then by rank.
    queue: BTreeMap<(u64, usize), Candidate>,
}

enum Candidate {
    Cell(Quad, Range<usize>),
    Member(Member, f64),
}

impl Nearest {
    pub(super) fn new(centre: Point, shape: Shape, is_descending: bool) -> Self {
        Self { centre, shape, is_descending, queue: BTreeMap::new() }
    }

    /// The first `count` members, each with its distance in metres.
    pub(super) fn take(
        mut self,
        set: &mut Cursor<'_>,
        count: usize,
    ) -> Result<Vec<(Member, f64)>, Fault> {
        for cell in self.shape.cover(self.centre) {
            self.add_cell(set, cell)?;
        }
        let mut found = Vec::new();
        while found.len() < count
            && let Some((_, candidate)) = self.queue.pop_first()
        {
            match candidate {
                Candidate::Member(member, distance) => found.push((member, distance)),
                Candidate::Cell(cell, ranks) => {
                    match cell.quarters().filter(|_| ranks.len() > CELL_MEMBERS_MAX) {
                        Some(all) => all.into_iter().try_for_each(|it| self.add_cell(set, it))?,
                        None => self.add_members(set, ranks)?,
                    }
                }
            }
        }
        Ok(found)
    }

    fn add_cell(&mut self, set: &mut Cursor<'_>, cell: Quad) -> Result<(), Fault> {
        set.meter.spend(POINT_STEPS)?;
        let (middle, radius) = cell.enclosing_circle();
        let distance = self.centre.distance(middle);
        if distance - radius > self.shape.reach() {
            return Ok(());
        }
        let ranks = ranks_in(set, cell)?;
        if !ranks.is_empty() {
            let best = if self.is_descending { distance + radius } else { distance - radius };
            self.push((best, ranks.start), Candidate::Cell(cell, ranks));
        }
        Ok(())
    }

    fn add_members(&mut self, set: &mut Cursor<'_>, ranks: Range<usize>) -> Result<(), Fault> {
        set.meter.spend(POINT_STEPS * ranks.len() as u64)?;
        for (member, rank) in access::range(set, BY_SCORE, ranks.clone())?.into_iter().zip(ranks) {
            let point = Point::of(member.score);
            if self.shape.contains(self.centre, point) {
                let distance = self.centre.distance(point);
                self.push((distance, rank), Candidate::Member(member, distance));
            }
        }
        Ok(())
    }

    fn push(&mut self, (distance, rank): (f64, usize), candidate: Candidate) {
        let order = Score::new(if self.is_descending { -distance } else { distance });
        self.queue.insert((order.map_or(0, Score::ordinal), rank), candidate);
    }
}

/// The ranks of the members in a cell.
pub(super) fn ranks_in(set: &mut Cursor<'_>, cell: Quad) -> Result<Range<usize>, Fault> {
    let [start, end] = cell.scores().map(|it| set.rank(BY_SCORE, &it.ordinal().to_be_bytes()));
    Ok(start?..end?)
}
