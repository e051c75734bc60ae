//! What the listings of a key comparison (`key_compare.rs`) show about the replicas' differences.

use std::collections::BTreeMap;

use crate::causality::{Dot, Object, PartitionClock, VersionVector};
use crate::hash::{Key, Token};
use crate::planted::{Bug, planted};
use crate::shard::protocol::listing::{AbridgedKey, Listing};

/// One replica's listing of a range.
#[derive(Debug)]
pub(super) struct List {
    /// Objects as stored (with stripped contexts), without values.
    pub(super) items: BTreeMap<Key, Object>,
    /// The other keys, in the order of their ids.
    abridged: Vec<AbridgedKey>,
    /// The replica's clock when it listed this range. It covers the stripped contexts.
    pub(super) known: PartitionClock,
    /// The first token after the listing; `None` at the end of the partition.
    pub(super) next: Option<Token>,
    /// Whether the objects have their values and full contexts.
    pub(super) is_complete: bool,
}

impl List {
    pub(super) fn new(listing: Listing, is_complete: bool) -> Self {
        let Listing { items, mut abridged, known, next } = listing;
        abridged.sort_unstable_by_key(|key| key.id);
        Self { items: items.into_iter().collect(), abridged, known, next, is_complete }
    }

    pub(super) fn keys(&self) -> usize {
        self.items.len() + self.abridged.len()
    }

    fn abridged_dots(&self, key: &Key) -> &[Dot] {
        match self.abridged.binary_search_by_key(&(key.token, key.mark), |other| other.id) {
            Ok(index) => &self.abridged[index].dots,
            Err(_) => &[],
        }
    }

    /// Whether the listed replica holds a version of a key that the local replica lacks, has
    /// superseded a version that the local replica holds, or has a context that no clock covers.
    /// The last case arises when a client that had seen more than its leader deletes the key. With
    /// only the delete's dot, the deleted value would survive here or be resurrected.
    pub(super) fn knows_more(
        &self,
        key: &Key,
        here: &Object,
        adopted: &PartitionClock,
        clock: &VersionVector,
    ) -> bool {
        let nothing = Object::default();
        let abridged = self.abridged_dots(key);
        if !abridged.is_empty() && here.dots().eq(abridged.iter().copied()) {
            return false;
        }
        let there = self.items.get(key).unwrap_or(&nothing);
        let has = |object: &Object, dot: Dot| object.dots().any(|held| held == dot);
        let mut beyond = &there.ctx;
        if planted(Bug::ResidueNotCompared) {
            beyond = &nothing.ctx;
        }
        let is_known = |dot| adopted.contains(dot) || self.known.contains(dot);
        let is_gone = |dot| {
            !has(there, dot) && !abridged.contains(&dot) && (is_known(dot) || beyond.covers(dot))
        };
        let is_news = |(actor, seq)| {
            let dot = Dot { actor, seq };
            !clock.covers(dot) && !here.ctx.covers(dot)
        };
        there.dots().chain(abridged.iter().copied()).any(|dot| !has(here, dot))
            || here.dots().any(is_gone)
            || beyond.iter().any(is_news)
    }
}

/// The indexes of the lists that abridge a key before `end` whose name no list gives.
pub(super) fn with_unnamed_keys(lists: &[Option<List>], end: Option<Token>) -> Vec<usize> {
    let keys = lists.iter().flatten().flat_map(|list| list.items.keys());
    let mut named: Vec<(Token, u64)> = keys.map(|key| (key.token, key.mark)).collect();
    named.sort_unstable();
    let is_unnamed = |key: &AbridgedKey| {
        end.is_none_or(|end| key.id.0 < end) && named.binary_search(&key.id).is_err()
    };
    let has_unnamed = |list: &List| list.abridged.iter().any(is_unnamed);
    (0..lists.len()).filter(|&index| lists[index].as_ref().is_some_and(has_unnamed)).collect()
}

/// The keys of which one replica holds a version that another has removed, by an event that was
/// lost with its leader's data. The clocks of the two may be equal, so only a repair of the key
/// spreads the removal.
pub(super) fn lost_removals<'a>(lists: &'a [&List]) -> impl Iterator<Item = &'a Key> {
    let is_lost = move |(actor, seq)| {
        let event = Dot { actor, seq };
        !event.is_retry_marker() && !lists.iter().any(|list| list.known.contains(event))
    };
    lists.iter().flat_map(move |list| {
        let suspects = list.items.iter().filter(move |(_, object)| object.ctx.iter().any(is_lost));
        suspects.filter_map(move |(key, object)| {
            let is_removed = |dot| {
                (object.ctx.covers(dot) || list.known.contains(dot))
                    && object.dots().all(|own| own != dot)
            };
            let held = lists.iter().filter_map(|other| other.items.get(key));
            let abridged = lists.iter().flat_map(|other| other.abridged_dots(key)).copied();
            held.flat_map(Object::dots).chain(abridged).any(is_removed).then_some(key)
        })
    })
}
