//! Checks the trees of a paged collection, and salvages a broken one, a part at a time.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::paged::salvage::SalvageCursor;
use super::paged::{Miss, Place};
use super::parts::Reader;
use super::sorted_set::{self, BY_NAME, Member};
use super::stream::{ENTRIES, Id, METADATA, Metadata};
use super::trees::TREES_MAX;
use super::{Kind, Pair, Tree, Trees, encode_members, list};

/// What is to be done next.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Inspection {
    /// Reads no page, so even a broken collection tells its length.
    StartCheck,
    Check {
        tree: usize,
        rank: usize,
    },
    StartSalvage,
    Salvage(SalvageCursor),
}

impl Reader<'_, '_> {
    /// Returns the next step, after the elements that a salvage has found or else the head.
    pub(super) fn inspect(
        &mut self,
        step: Inspection,
    ) -> Result<(Bytes, Option<Inspection>), Miss> {
        match step {
            Inspection::StartCheck => {
                Ok((self.head.encode(), Some(Inspection::Check { tree: 0, rank: 0 })))
            }
            Inspection::Check { tree, rank } => Ok((self.head.encode(), self.check(tree, rank)?)),
            Inspection::StartSalvage => self.salvage(SalvageCursor::default()),
            Inspection::Salvage(from) => self.salvage(from),
        }
    }

    /// Loads some pages, each of which must be the one that its parent names.
    fn check(&mut self, first: usize, mut rank: usize) -> Result<Option<Inspection>, Miss> {
        for tree in (first..TREES_MAX).map(Tree) {
            let end = self.paged.rank_after_bytes(self.source, tree, (rank, self.bytes))?;
            self.paged.range(self.source, tree, rank..end)?;
            if end < self.paged.len(tree) {
                return Ok(Some(Inspection::Check { tree: tree.0, rank: end }));
            }
            rank = 0;
        }
        Ok(None)
    }

    fn salvage(&mut self, from: SalvageCursor) -> Result<(Bytes, Option<Inspection>), Miss> {
        let (pairs, next) = self.paged.salvage(self.source, Tree(0), (from, self.bytes))?;
        let distinct = |pairs: Vec<Pair>| BTreeMap::from_iter(pairs).into_iter();
        let payload = match self.paged.kind() {
            Kind::List => list::encode(pairs.into_iter().map(|(_, value)| value).collect()),
            Kind::SortedSet => self.sorted_set_of(distinct(pairs))?,
            Kind::Stream => self.stream_of(distinct(pairs).collect())?,
            Kind::Hash => self.paged.inline_fields(self.source, pairs, true)?,
            kind @ (Kind::Set | Kind::String | Kind::Json) => {
                encode_members(kind, &pairs.into_iter().collect())
            }
        };
        Ok((payload, next.map(Inspection::Salvage)))
    }

    /// A sorted set of these names, without those that a removal has left to the collector.
    fn sorted_set_of(&mut self, pairs: impl Iterator<Item = Pair>) -> Result<Bytes, Miss> {
        let (tree, mut members, mut result) = (self.paged.element_tree(), Vec::new(), Ok(()));
        for member in pairs.map(|it| Member::of(BY_NAME, &it)) {
            match self.paged.get(self.source, tree, Place::Key(&member.pair(tree).0)) {
                Ok(None) => {}
                Ok(Some(_)) | Err(Miss::Damaged) => members.push(member),
                Err(miss) => result = Err(miss),
            }
        }
        result.map(|()| sorted_set::encode(&members))
    }

    /// A stream of these entries. It has no groups: with part of their pending entries they would
    /// skip the others unnoticed.
    fn stream_of(&mut self, entries: Vec<Pair>) -> Result<Bytes, Miss> {
        let (stored, _) =
            self.paged.salvage(self.source, METADATA, (SalvageCursor::default(), self.bytes))?;
        let pair = stored.into_iter().find(|(key, _)| key.is_empty());
        let mut metadata = Metadata::decode(&pair.unwrap_or_default().1);
        metadata.last_id =
            entries.last().map_or(Id::MIN, |(key, _)| Id::of_key(key)).max(metadata.last_id);
        metadata.entries_added = metadata.entries_added.max(entries.len() as u64);
        let mut trees = Trees::default();
        for entry in entries {
            trees.insert_at(ENTRIES, usize::MAX, entry);
        }
        trees.insert_at(METADATA, 0, metadata.encode());
        Ok(trees.encode())
    }
}
