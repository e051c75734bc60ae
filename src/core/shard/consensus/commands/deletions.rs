//! The keys that a leader has deleted lately, so that WATCH notices a key that came and went.
//!
//! A deleted key leaves no version to compare. So WATCH of an absent key notes the position of the
//! log instead. EXEC returns null if the key was deleted after it, and an error if the leader
//! cannot tell. Libraries retry only after a null, so the error must be rare. The leader follows a
//! watched key for at least [`WATCH_MS`], whatever happens to other keys.

use std::collections::{BTreeMap, VecDeque};

use super::Workspace;
use crate::api::Read;
use crate::bounds::Bound;
use crate::causality::Dot;
use crate::hash::{Key, Token};
use crate::marks::sometimes;

/// The fewest deletes that a log remembers, however many partitions there are.
const DELETIONS_MIN: usize = 64;
/// How long a watched key is followed, in milliseconds, unless its partition alone has more watches
/// in that time than [`Bound::WatchedDeletes`].
const WATCH_MS: u64 = 5_000;

/// What has happened to a key since it was watched. The worst of several keys is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Watched {
    Unchanged,
    /// The key is absent as before, but may have been set and deleted.
    Unknown,
    Changed,
}

/// The sequence number of a dot after which a key was not deleted.
#[derive(Clone, Copy, Debug)]
struct Absence {
    seq: u64,
    /// Whether that dot deleted the key.
    is_delete: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Deletions {
    /// Every delete after this dot is listed.
    since: Dot,
    /// The deletes, oldest first: the sequence number of each dot, and the token of its key.
    keys: VecDeque<(u64, Token)>,
    capacity: usize,
    /// The absent keys that were watched recently, in a newer and an older generation.
    watched: Option<Box<[BTreeMap<Token, Absence>; 2]>>,
    /// When the newer generation began, in milliseconds since the Unix epoch.
    generation_ms: u64,
}

/// Reads a key for WATCH.
pub(super) fn watch(workspace: &mut Workspace, key: &Key) -> Read {
    // A value that has expired before the WATCH must be deleted before its position too.
    workspace.settle(key, true);
    let (mut read, position) = (super::read(workspace, key), workspace.last());
    if read.siblings.is_empty() {
        let is_busy =
            workspace.layout.as_ref().is_some_and(|layout| layout.is_single_partition(key.bucket));
        let (deletions, unix_ms) = (&mut workspace.deletions, workspace.unix_ms);
        let is_young = unix_ms.abs_diff(deletions.generation_ms) < WATCH_MS;
        let capacity =
            if is_busy || is_young { Bound::WatchedDeletes.count() } else { deletions.capacity };
        let [newer, older] = &mut **deletions.watched.get_or_insert_default();
        let absence = Absence { seq: position.seq, is_delete: false };
        newer.entry(key.token).or_insert_with(|| older.remove(&key.token).unwrap_or(absence));
        if newer.len() >= capacity {
            *older = std::mem::take(newer);
            deletions.generation_ms = unix_ms;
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
        if let Some(absence) = self.generations().find_map(|watched| watched.get_mut(&token)) {
            *absence = Absence { seq: dot.seq, is_delete: true };
        }
    }

    fn generations(&mut self) -> std::slice::IterMut<'_, BTreeMap<Token, Absence>> {
        self.watched.as_mut().map(|generations| generations.iter_mut()).unwrap_or_default()
    }

    /// Forgets the deletes after a dot, whose entry was withdrawn.
    pub(crate) fn truncate(&mut self, last: Dot) {
        while self.keys.pop_back_if(|(seq, _)| *seq > last.seq).is_some() {}
        self.since.seq = self.since.seq.min(last.seq);
        let all = self.generations().flat_map(BTreeMap::values_mut);
        for absence in all.filter(|absence| absence.seq > last.seq) {
            *absence = Absence { seq: last.seq, is_delete: false };
        }
    }

    /// Whether an absent key was deleted after the log was at `position`.
    pub(super) fn judge(&self, token: Token, position: Dot) -> Watched {
        let seq = if position.actor == self.since.actor { position.seq } else { 0 };
        let mut generations = self.watched.iter().flat_map(|generations| &**generations);
        let mut later = self.keys.iter().rev().take_while(|(other, _)| *other > seq);
        match generations.find_map(|watched| watched.get(&token)) {
            Some(absence) if absence.seq <= seq => Watched::Unchanged,
            Some(absence) if absence.is_delete => Watched::Changed,
            _ if later.any(|(_, other)| *other == token) => Watched::Changed,
            _ if seq < self.since.seq => Watched::Unknown,
            _ => Watched::Unchanged,
        }
    }
}
