//! What the listings of a key comparison (`key_compare.rs`) show about the replicas' differences.

use crate::causality::{Dot, Object, PartitionClock, VersionVector, fill_from_siblings, strip};
use crate::hash::{Key, Token};
use crate::planted::{Bug, planted};
use crate::shard::protocol::listing::{AbridgedKey, Listing};

/// One replica's listing of a range.
#[derive(Debug)]
pub(super) struct List {
    /// Objects as stored (with stripped contexts), without values, in key order.
    pub(super) items: Vec<(Key, Object)>,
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
        let Listing { mut items, mut abridged, known, next } = listing;
        abridged.sort_unstable_by_key(|key| key.id);
        items.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        Self { items, abridged, known, next, is_complete }
    }

    pub(super) fn keys(&self) -> usize {
        self.items.len() + self.abridged.len()
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Object> {
        Some(&self.items[self.position((key.token, key.mark))?].1)
    }

    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut Object> {
        self.position((key.token, key.mark)).map(|index| &mut self.items[index].1)
    }

    /// The index of the item with this token and fingerprint.
    fn position(&self, (token, mark): (Token, u64)) -> Option<usize> {
        let first = self.items.partition_point(|(key, _)| key.token < token);
        let mut run = self.items[first..].iter().take_while(|(key, _)| key.token == token);
        Some(first + run.position(|(key, _)| key.mark == mark)?)
    }

    fn abridged_dots(&self, key: &Key) -> &[Dot] {
        let first = self.abridged.partition_point(|other| other.id.0 < key.token);
        let mut run = self.abridged[first..].iter().take_while(|other| other.id.0 == key.token);
        run.find(|other| other.id.1 == key.mark).map_or(&[], |found| &found.dots)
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
        let there = self.get(key).unwrap_or(&nothing);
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

/// Leaves the `settled` events out of the context of a copied object, if its versions are among
/// them. Otherwise each key would be stored with an entry for every node that has ever written.
///
/// The copy cannot refuse a version that those events replaced until it has adopted their clock.
/// But every replica has replaced that version too, so any comparison that ends the copy drops it.
pub(super) fn shorten(object: Object, settled: &PartitionClock) -> Object {
    if object.entries.is_empty() || !object.dots().all(|dot| settled.contains(dot)) {
        return object;
    }
    fill_from_siblings(strip(object, settled))
}

/// The indexes of the lists that abridge a key before `end` whose name no list gives.
pub(super) fn with_unnamed_keys(lists: &[Option<List>], end: Option<Token>) -> Vec<usize> {
    let is_unnamed = |key: &AbridgedKey| {
        end.is_none_or(|end| key.id.0 < end)
            && lists.iter().flatten().all(|list| list.position(key.id).is_none())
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
            let held = lists.iter().filter_map(|other| other.get(key));
            let abridged = lists.iter().flat_map(|other| other.abridged_dots(key)).copied();
            held.flat_map(Object::dots).chain(abridged).any(is_removed).then_some(key)
        })
    })
}
