//! What the removal of a large range leaves behind in a sorted set.
//!
//! The range is contiguous in the tree by score, but its names lie all over the other tree. So they
//! stay there as *stale names*, and a name counts only if the tree by score has its member. The
//! collector then walks through the names, and deletes the stale ones.

use std::ops::Range;

use bytes::Bytes;

use super::{Head, Miss, PageSource, Paged, Place};
use crate::api::collection::sorted_set::{self, BY_NAME, BY_SCORE, Member, NEXT_NAME};
use crate::api::collection::{Kind, Tree};

/// The pages of names that the collector checks in one step, and the fewest bytes.
const STEP_PAGES: usize = 8;
const STEP_BYTES_MIN: usize = 512;

impl Head {
    pub fn has_stale_names(&self, kind: Kind) -> bool {
        let length = |tree: Tree| self.lengths[tree.0];
        kind == Kind::SortedSet && length(BY_NAME) + length(NEXT_NAME) > length(BY_SCORE)
    }

    /// The tree that has one pair for each element.
    pub(crate) fn element_tree(&self, kind: Kind) -> Tree {
        if self.has_stale_names(kind) { BY_SCORE } else { Tree(0) }
    }

    /// About the bytes of a sorted set without its stale names.
    pub(super) fn live_bytes(&self) -> usize {
        let (names, members) = (self.lengths[BY_NAME.0], self.lengths[BY_SCORE.0]);
        (self.bytes / (names + members).max(1)).saturating_mul(2 * members)
    }

    pub(crate) fn elements(&self, kind: Kind) -> usize {
        self.lengths[self.element_tree(kind).0].saturating_sub(self.summary.stale)
    }
}

impl Paged {
    pub(crate) fn has_stale_names(&self) -> bool {
        self.has_pages && self.head.has_stale_names(self.kind)
    }

    /// Whether it has shrunk since it had this head, counting its stale names.
    pub(crate) fn is_smaller_than(&self, former: &Head) -> bool {
        self.head.generation == former.generation && self.head.bytes < former.bytes
    }

    pub(crate) fn element_tree(&self) -> Tree {
        if self.has_pages { self.head.element_tree(self.kind) } else { Tree(0) }
    }

    /// Whether removing the names of so many members could change too many pages: with the usual
    /// ones, more than 4 MiB.
    pub(crate) fn is_large_removal(&self, members: usize) -> bool {
        let name_bytes = self.page_bytes.max(self.head.bytes / self.len(BY_NAME).max(1));
        self.has_pages && members.saturating_mul(name_bytes) > self.page_bytes.saturating_pow(2)
    }

    /// The inline form of the members of a sorted set that have these ranks by score.
    pub(crate) fn inline_by_score(
        &mut self,
        source: &mut PageSource<'_>,
        ranks: Range<usize>,
    ) -> Result<Bytes, Miss> {
        let pairs = self.range(source, BY_SCORE, ranks)?;
        Ok(sorted_set::encode(&pairs.iter().map(|it| Member::of(BY_SCORE, it)).collect::<Vec<_>>()))
    }

    /// Checks the next names, and deletes the stale ones. After an error it must not be stored.
    pub(crate) fn drop_stale_names(&mut self, source: &mut PageSource<'_>) -> Result<(), Miss> {
        let (from, _) = self.get(source, NEXT_NAME, Place::Rank(0))?.unwrap_or_default();
        let start = self.rank(source, BY_NAME, &from)?;
        let bytes = STEP_BYTES_MIN.max(STEP_PAGES * self.page_bytes);
        let end = self.rank_after_bytes(source, BY_NAME, (start, bytes))?;
        let (next, _) = self.get(source, BY_NAME, Place::Rank(end))?.unwrap_or_default();
        let mut result = Ok(());
        for pair in self.range(source, BY_NAME, start..end)? {
            let (key, _) = Member::of(BY_NAME, &pair).pair(BY_SCORE);
            match self.get(source, BY_SCORE, Place::Key(&key)) {
                Ok(Some(_)) => {}
                Ok(None) => drop(self.remove(source, BY_NAME, &pair.0)?),
                // It goes on, so that all cold pages are asked for at once.
                Err(miss) => result = Err(miss),
            }
        }
        self.remove_range(source, NEXT_NAME, 0..1)?;
        if self.has_stale_names() {
            self.insert_at(source, NEXT_NAME, (0, (&next, &[])))?;
        }
        result
    }
}
