//! What the listings of a key comparison (`key_compare.rs`) show about the replicas' differences.

use std::collections::BTreeMap;

use crate::causality::{Dot, Object, PartitionClock, VersionVector};
use crate::hash::{Key, Token};
use crate::planted::{Bug, planted};

/// One replica's listing of a range.
#[derive(Debug)]
pub(super) struct List {
    /// Objects as stored (with stripped contexts), without values.
    pub(super) items: BTreeMap<Key, Object>,
    /// The replica's clock when it listed this range. It covers the stripped contexts.
    pub(super) known: PartitionClock,
    /// The first token after the listing; `None` at the end of the partition.
    pub(super) next: Option<Token>,
    /// Whether the objects have their values and full contexts.
    pub(super) is_complete: bool,
}

impl List {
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
        let there = self.items.get(key).unwrap_or(&nothing);
        let has = |object: &Object, dot: Dot| object.dots().any(|held| held == dot);
        let mut beyond = &there.ctx;
        if planted(Bug::ResidueNotCompared) {
            beyond = &nothing.ctx;
        }
        let is_known = |dot| adopted.contains(dot) || self.known.contains(dot);
        let is_gone = |dot| !has(there, dot) && (is_known(dot) || beyond.covers(dot));
        let is_news = |(actor, seq)| {
            let dot = Dot { actor, seq };
            !clock.covers(dot) && !here.ctx.covers(dot)
        };
        there.dots().any(|dot| !has(here, dot))
            || here.dots().any(is_gone)
            || beyond.iter().any(is_news)
    }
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
            held.flat_map(Object::dots).any(is_removed).then_some(key)
        })
    })
}
