//! The keys that a leader has deleted lately, so that WATCH notices a key that came and went.
//!
//! A deleted key leaves no version to compare. So WATCH of an absent key notes the position of the
//! log instead. EXEC returns null if the key was deleted after it, and an error if the leader
//! cannot tell. Libraries retry only after a null, so the error must be rare. The leader follows a
//! watched key for at least [`WATCH_MS`], whatever happens to other keys.
//!
//! A value that expires needs no delete, and is purged without a trace after a while. So a watch
//! that is old enough for that holds only if no such value can have been written to its partition.

use std::collections::{BTreeMap, VecDeque};

use super::Workspace;
use crate::api::Read;
use crate::bounds::Bound;
use crate::causality::{Actor, Dot};
use crate::hash::{Key, Token};
use crate::marks::sometimes;
use crate::shard::protocol::encode;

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
    /// The log has written no value with a TTL after the dot with this sequence number.
    last_expiring: u64,
}

/// Reads a key for WATCH. If it is absent, the context of the result is its encoded version.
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
        let witness = Dot { actor: Actor(unix_ms), seq: plain_writes(workspace, key) };
        read.context = encode(&vec![Dot::default(), position, witness]);
    }
    read
}

/// What has happened to a key that is absent, as it was when the log was at `position`. The fields
/// of the `witness` are the time of the WATCH and the number of plain writes by then.
pub(super) fn judge(
    workspace: &Workspace,
    key: &Key,
    position: Dot,
    witness: Option<Dot>,
) -> Watched {
    let deletions = &workspace.deletions;
    let seq = if position.actor == deletions.since.actor { position.seq } else { 0 };
    let may_be_purged = witness.is_some_and(|Dot { actor: Actor(watched_ms), seq: writes }| {
        // The margin is for a replica whose cluster time is ahead.
        workspace.unix_ms.saturating_sub(watched_ms) >= Bound::ExpiredKeptMs.get() / 10 * 9
            && (deletions.last_expiring > seq || writes != plain_writes(workspace, key))
    });
    let found = deletions.since_position(key.token, seq);
    if may_be_purged { found.max(Watched::Unknown) } else { found }
}

/// A number that changes with every plain write to the partition of a key.
fn plain_writes(workspace: &Workspace, key: &Key) -> u64 {
    let clock = workspace.object(key).vector_clock();
    let plain = clock.iter().filter(|(actor, _)| !actor.is_log());
    plain.fold(0, |sum, (_, seq)| sum.wrapping_add(seq))
}

impl Deletions {
    /// For a leader that continues after the dot `since`, in a ring of `partitions` partitions.
    pub(crate) fn new(since: Dot, partitions: u16) -> Self {
        let most = Bound::WatchedDeletes.count();
        let capacity = (most / usize::from(partitions)).max(DELETIONS_MIN).min(most);
        Self { since, capacity, last_expiring: since.seq, ..Self::default() }
    }

    #[inline]
    pub(super) fn on_value(&mut self, dot: Dot, expiry_ms: u64) {
        if expiry_ms != 0 {
            self.last_expiring = dot.seq;
        }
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

    /// Whether an absent key was deleted after the dot with this sequence number.
    fn since_position(&self, token: Token, seq: u64) -> Watched {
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
