//! The keys that a leader has deleted lately, so that WATCH notices a key that came and went.
//!
//! A deleted key leaves no version to compare. So WATCH of an absent key notes the position of the
//! log instead, and EXEC fails if the key was deleted after it, or if the leader cannot tell.
//! The leader follows the watched keys apart from the others, whose deletes therefore do no harm.

use std::collections::{BTreeMap, VecDeque};

use super::Workspace;
use crate::api::Read;
use crate::bounds::Bound;
use crate::causality::Dot;
use crate::hash::{Key, Token};
use crate::marks::sometimes;

/// The fewest deletes that a log remembers, however many partitions there are.
const DELETIONS_MIN: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Deletions {
    /// Every delete after this dot is listed.
    since: Dot,
    /// The deletes, oldest first: the sequence number of each dot, and the token of its key.
    keys: VecDeque<(u64, Token)>,
    capacity: usize,
    /// The absent keys that were watched recently, in a newer and an older generation. Each maps to
    /// the sequence number of a dot after which the key was not deleted.
    watched: Option<Box<[BTreeMap<Token, u64>; 2]>>,
}

/// Reads a key for WATCH.
pub(super) fn watch(workspace: &mut Workspace, key: &Key) -> Read {
    let (mut read, position) = (super::read(workspace, key), workspace.last());
    if read.siblings.is_empty() {
        let is_busy =
            workspace.layout.as_ref().is_some_and(|layout| layout.is_single_partition(key.bucket));
        let deletions = &mut workspace.deletions;
        let capacity = if is_busy { Bound::WatchedDeletes.count() } else { deletions.capacity };
        let [newer, older] = &mut **deletions.watched.get_or_insert_default();
        newer.entry(key.token).or_insert_with(|| older.remove(&key.token).unwrap_or(position.seq));
        if newer.len() >= capacity {
            *older = std::mem::take(newer);
        }
        if position.seq > 0 {
            read.vector_clock.raise_to(position);
        }
    }
    read
}

impl Deletions {
    /// For a leader that continues after the dot `since`, in a ring of `partitions` partitions.
    pub(crate) fn new(since: Dot, partitions: u16) -> Self {
        let most = Bound::WatchedDeletes.count();
        let capacity = (most / usize::from(partitions)).max(DELETIONS_MIN).min(most);
        Self { since, capacity, ..Self::default() }
    }

    pub(super) fn record(&mut self, dot: Dot, token: Token) {
        if self.keys.len() >= self.capacity
            && let Some((seq, _)) = self.keys.pop_front()
        {
            sometimes!("a leader forgot a delete that WATCH may need");
            self.since.seq = seq;
        }
        self.keys.push_back((dot.seq, token));
        if let Some(seq) = self.generations().find_map(|watched| watched.get_mut(&token)) {
            *seq = dot.seq;
        }
    }

    fn generations(&mut self) -> std::slice::IterMut<'_, BTreeMap<Token, u64>> {
        self.watched.as_mut().map(|generations| generations.iter_mut()).unwrap_or_default()
    }

    /// Forgets the deletes after a dot, whose entry was withdrawn.
    pub(crate) fn truncate(&mut self, last: Dot) {
        while self.keys.pop_back_if(|(seq, _)| *seq > last.seq).is_some() {}
        self.since.seq = self.since.seq.min(last.seq);
        for seq in self.generations().flat_map(BTreeMap::values_mut) {
            *seq = last.seq.min(*seq);
        }
    }

    /// Whether a key may have been deleted after the log was at `position`.
    pub(super) fn may_include(&self, token: Token, position: Dot) -> bool {
        let seq = if position.actor == self.since.actor { position.seq } else { 0 };
        if self
            .watched
            .iter()
            .flat_map(|generations| &**generations)
            .find_map(|watched| watched.get(&token))
            .is_some_and(|&last| last <= seq)
        {
            return false;
        }
        let mut later = self.keys.iter().rev().take_while(|(other, _)| *other > seq);
        seq < self.since.seq || later.any(|(_, other)| *other == token)
    }
}
