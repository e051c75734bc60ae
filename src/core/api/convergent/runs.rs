//! Shares of a counter that a reset can cut at an exact point.
//!
//! A *run* is the sum of one actor's increments since it last found its share gone. A node's share
//! lists its runs, one for each start. A write that removes a share leaves a *reset* with the runs
//! as it saw them. If a concurrent increment brings the share back, only what came later counts.
//!
//! A delete of a split hash does not read its chunks, so their resets are recorded afterwards. For
//! that, a share in a chunk is followed by its [`History`].
//!
//! A reset is hidden, and is purged after a minute, but not before every replica has it, so deleted
//! counters take space while a node is away. A reset is exact unless it has a context token that
//! covers increments which its leader has not received.
//!
//! A counter has one share for each node that has led an increment. A share takes about 15 bytes
//! for each of that node's last 16 starts. Older runs are added up once every replica has reported
//! its resets. The share of a node that has left the cluster stays until the key is set or deleted.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entries::Part;
use super::spans::{self, is_cut, is_span};
use crate::bounds::Bound;
use crate::causality::{Actor, Dot, Entry, RESET_TAG};
use crate::marks::sometimes;
use crate::ordering::OrderBy;
use crate::planted::{Bug, planted};
use crate::time::Hlc;

/// The fewest bytes that a run and its actor take.
const RUN_BYTES_MIN: usize = 5;

/// The earlier totals of each actor's run, each after the increment with that number.
type History = BTreeMap<Actor, Vec<(u64, i128)>>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    /// The numbers of the dots of its first and last increment.
    span: (u64, u64),
    total: i128,
    /// What the earlier runs that it has absorbed were worth.
    carried: i128,
}

/// The newest run of each actor.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Runs(BTreeMap<Actor, Run>);

impl Runs {
    /// The runs in some shares or resets.
    pub(crate) fn of<'a>(entries: impl Iterator<Item = &'a Entry>) -> Self {
        let mut runs = Self::default();
        let decoded = entries.filter_map(|it| postcard::from_bytes::<Self>(&it.payload).ok());
        for (actor, run) in decoded.flat_map(|it| it.0) {
            let known = runs.0.entry(actor).or_default();
            *known = std::cmp::max_by_key(*known, run, |it| it.span);
        }
        runs
    }

    /// What the runs are worth after these resets.
    pub(crate) fn sum(&self, resets: &Self) -> i128 {
        let rests = self.0.iter().filter_map(|(&actor, run)| resets.rest(actor, run));
        rests.fold(0, i128::wrapping_add)
    }

    /// Adds the increment with this dot to the runs of its node.
    pub(crate) fn add(&mut self, Dot { actor, seq }: Dot, by: i128, resets: &Self) {
        self.0.retain(|&actor, run| resets.rest(actor, run).is_some());
        let run = self.0.entry(actor).or_insert(Run { span: (seq, seq), ..Run::default() });
        (run.span.1, run.total) = (seq, run.total.wrapping_add(by));
    }

    /// Adds the older runs to the one that begins with this dot. A reset that has seen only some of
    /// them could no longer be applied, so every such reset must be among `resets`.
    pub(crate) fn fold_into(&mut self, Dot { actor, seq }: Dot, resets: &Self) {
        if self.0.get(&actor).is_some_and(|run| run.span.0 == seq) {
            sometimes!("the oldest runs of a counter were added up");
            let kept = Self(self.0.split_off(&actor));
            let older = std::mem::replace(self, kept).sum(resets);
            self.0.entry(actor).and_modify(|run| run.carried = run.carried.wrapping_add(older));
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_stdvec(self).expect("it is encoded into memory").into()
    }

    /// What these resets leave of a run; `None` if they have seen all of it.
    fn rest(&self, actor: Actor, run: &Run) -> Option<i128> {
        match self.0.get(&actor) {
            Some(seen) if seen.span >= run.span => None,
            Some(seen) if seen.span.0 == run.span.0 => Some(run.total.wrapping_sub(seen.total)),
            Some(_) | None => Some(run.total.wrapping_add(run.carried)),
        }
    }

    /// Forgets the oldest runs of each node beyond what the shares and resets in `seen` need.
    fn shorten(&mut self, seen: &[Entry]) {
        let mut most = 2 * Bound::CounterRuns.count();
        for entry in seen.iter().filter(|_| self.0.len() > 2 * Bound::CounterRuns.count()) {
            let actors: Vec<Actor> = Self::of([entry].into_iter()).0.into_keys().collect();
            let by_node = actors.chunk_by(|one, other| one.tag() == other.tag());
            most = by_node.map(<[Actor]>::len).fold(most, usize::max);
        }
        let actors: Vec<Actor> = self.0.keys().copied().collect();
        for of_node in actors.chunk_by(|one, other| one.tag() == other.tag()) {
            for actor in of_node.iter().rev().skip(most) {
                self.0.remove(actor);
            }
        }
    }
}

/// If an entry is a share with too many runs, the first dot of the oldest run that should stay.
pub(crate) fn fold_point(share: &Entry) -> Option<Dot> {
    let most = Bound::CounterRuns.count();
    if share.payload.len() <= most * RUN_BYTES_MIN
        || !matches!(Part::of(share), Some(Part::Runs | Part::FieldRuns))
    {
        return None;
    }
    let Runs(runs) = Runs::of([share].into_iter());
    let (&actor, run) = runs.iter().nth_back(most - 1).filter(|_| runs.len() > most)?;
    Some(Dot { actor, seq: run.span.0 })
}

/// Whether removing an entry needs [`record_resets`].
pub(crate) fn has_runs(entry: &Entry) -> bool {
    matches!(Part::of(entry), Some(Part::Runs | Part::FieldRuns))
        || entry.is_reset()
        || is_span(entry)
}

/// The payload of a share in a chunk, which goes on from the `former` one.
pub(crate) fn with_history(share: &[u8], former: &Entry) -> Bytes {
    let (runs, mut history) = decode_with_history(former);
    let (actor, run) = (former.dot.actor, runs.0.get(&former.dot.actor));
    history.entry(actor).or_default().extend(run.map(|run| (run.span.1, run.total)));
    history.retain(|_, totals| !totals.is_empty());
    if history.values().map(Vec::len).sum::<usize>() > Bound::CounterTotals.count()
        && let Some(oldest) = history.values_mut().next()
    {
        oldest.remove(0);
    }
    postcard::to_extend(&history, share.to_vec()).expect("it is encoded into memory").into()
}

fn decode_with_history(share: &Entry) -> (Runs, History) {
    let (runs, rest) = postcard::take_from_bytes(&share.payload).unwrap_or_default();
    (runs, postcard::from_bytes(rest).unwrap_or_default())
}

/// The shares of a chunk as they were when their key was deleted, unless a reset has seen as much.
pub(super) fn deleted_runs(entries: &[Entry], is_live: impl Fn(Dot) -> bool) -> Vec<Entry> {
    let deleted = |share: &Entry| {
        let mut runs = Runs::of([share].into_iter());
        runs.0.retain(|&actor, run| {
            let is_dead = |seq| !is_live(Dot { actor, seq });
            if !is_dead(run.span.0) {
                return false;
            }
            let totals = decode_with_history(share).1.remove(&actor).into_iter().flatten();
            let mut totals = totals.chain([(run.span.1, run.total)]);
            let last = totals.rfind(|&(seq, _)| seq >= run.span.0 && is_dead(seq));
            sometimes!("a counter had forgotten its total at a delete", last.is_none());
            let Some(last) = last else { return false };
            (run.span.1, run.total) = last;
            let resets = entries.iter().filter(|it| it.is_reset() && it.path == share.path);
            Runs::of(resets).rest(actor, run).is_some()
        });
        (!runs.0.is_empty()).then(|| Entry { payload: runs.encode(), ..share.clone() })
    };
    entries.iter().filter(|entry| entry.tag == Part::FieldRuns.tag()).filter_map(deleted).collect()
}

/// Adds to `entries` a reset for each counter of which shares are `gone`, in place of its earlier
/// ones, and likewise a cut for each span. Other resets and cuts are put back, because only a purge
/// knows when they are of no more use.
pub(crate) fn record_resets(
    entries: &mut Vec<Entry>,
    gone: Vec<Entry>,
    (hlc, unix_ms): (Hlc, u64),
    mut next_dot: impl FnMut() -> Dot,
) {
    let mut counters: BTreeMap<Bytes, Vec<Entry>> = BTreeMap::new();
    let mut removed_spans = Vec::new();
    for entry in gone.into_iter().filter(has_runs) {
        if entry.is_reset() {
            entries.push(entry);
        } else if is_span(&entry) {
            removed_spans.extend((!planted(Bug::SpanNotCut)).then_some(entry));
        } else if !planted(Bug::ResetNotRecorded) {
            counters.entry(entry.path.clone()).or_default().push(entry);
        }
    }
    entries.retain(|entry| {
        let counter = (entry.tag == RESET_TAG).then(|| counters.get_mut(&entry.path)).flatten();
        counter.map(|seen| seen.push(entry.clone())).is_none()
    });
    for (path, seen) in counters {
        let mut runs = Runs::of(seen.iter());
        runs.shorten(&seen);
        let reset = Entry::register(next_dot(), hlc, runs.encode());
        entries.push(Entry { tag: RESET_TAG, path, expiry_ms: unix_ms.max(1), ..reset });
    }
    for span in removed_spans {
        let cut = Entry::register(next_dot(), hlc, spans::cut(entries, &span));
        entries.push(Entry { tag: Part::Cut.tag(), expiry_ms: unix_ms.max(1), ..cut });
    }
    entries.order_by_key(|entry| entry.dot);
}

/// The resets and cuts that concern none of the shares and spans among these entries.
pub(crate) fn idle_resets(entries: &[Entry]) -> Vec<&Entry> {
    let mut resets: Vec<&Entry> = entries.iter().filter(|entry| entry.is_reset()).collect();
    if resets.is_empty() {
        return resets;
    }
    let mut shares: BTreeMap<&[u8], Vec<&Entry>> = BTreeMap::new();
    for entry in entries.iter().filter(|it| has_runs(it) && !it.is_reset() && !is_span(it)) {
        shares.entry(&entry.path).or_default().push(entry);
    }
    resets.retain(|&reset| {
        if is_cut(reset) {
            return !spans::has_span_of(entries, reset);
        }
        let live = Runs::of(shares.get(&reset.path[..]).into_iter().flatten().copied());
        let seen = Runs::of([reset].into_iter());
        live.0.iter().all(|(actor, run)| seen.0.get(actor).is_none_or(|it| it.span.0 < run.span.0))
    });
    resets
}
