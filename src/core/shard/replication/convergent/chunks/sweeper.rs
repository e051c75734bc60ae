//! Removes from chunks what was deleted with their head.
//!
//! A *sweep* reads one collection from this replica, a slice at a time. It also corrects the tally,
//! and removes the spans of chunks that have no member left. `replica/partition/chunk_owners.rs`
//! says when one is due.
//!
//! Its changes have dots, so anti-entropy spreads them. Every replica sweeps, but those after the
//! first of a site wait, and then usually find nothing to do.

use std::collections::BTreeSet;
use std::mem;

use super::loader::{ChunkReader, Load, Loaded, Miss, stored_numbers};
use super::survey::Survey;
use crate::api::CHUNK_BUCKET;
use crate::api::collection::Kind;
use crate::api::convergent::entries::pairs;
use crate::api::convergent::runs::record_resets;
use crate::api::convergent::spans::{
    Size, Spans, correct_tally, is_span, is_split, is_tally, tallied,
};
use crate::causality::{Object, PartitionClock};
use crate::hash::{Key, PartitionId, Token};
use crate::limits::{PAGE_BYTES_MAX, UNDURABLE_BYTES_MAX};
use crate::marks::sometimes;
use crate::shard::calls::{Context, Reader};
use crate::shard::replica::partition::chunk_owners::Owners;
use crate::shard::replica::{Condition, Duty, Records};
use crate::shard::replication::expiry::horizon;
use crate::time::Mono;

/// The chunks of one slice, and the pause after it in milliseconds.
const SLICE_CHUNKS: usize = 128;
const SLICE_PAUSE_MS: u64 = 4;
/// The time until a sweep after a delete, and after any other change, in milliseconds.
const URGENT_DELAY_MS: u64 = 100;
const DELAY_MS: u64 = 1_000;
/// The head start of a site's first replica, and the pause after a failure, in milliseconds.
const RETRY_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Sweeper {
    surveys: Vec<Survey>,
    queue: BTreeSet<(Mono, Key)>,
    current: Option<Sweep>,
    next_slice: Mono,
}

#[derive(Debug)]
struct Sweep {
    key: Key,
    partition: PartitionId,
    /// The ring epoch since which the shard owns that partition, and its clock at the start.
    since: u32,
    clock: PartitionClock,
    /// The events up to which this replica then had everything that any holder has.
    stable: PartitionClock,
    next: u16,
    loader: ChunkReader,
    found: Size,
}

/// How a slice has ended.
enum Slice {
    More,
    Done,
    /// The sweep must be repeated later.
    Failed,
    Blocked(Token),
}

impl Sweeper {
    pub(crate) fn deadline(&self) -> Option<Mono> {
        if self.current.is_some() || !self.surveys.is_empty() {
            return Some(self.next_slice);
        }
        self.queue.first().map(|(due, _)| self.next_slice.max(*due))
    }

    /// Schedules the work that the puts of this step call for.
    #[inline(always)]
    pub(crate) fn take_news(&mut self, cx: &mut Context<'_>) {
        while let Some(id) = cx.partitions.chunked.new_partitions.pop() {
            if cx.table.count(id, CHUNK_BUCKET) > 0 {
                self.surveys.extend(
                    cx.view.layout().map(|layout| Survey::new(id.tokens(layout.partitions))),
                );
            }
        }
        while let Some((key, is_urgent)) = cx.partitions.chunked.changed.pop() {
            self.schedule(cx, key, if is_urgent { URGENT_DELAY_MS } else { DELAY_MS });
        }
    }

    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.deadline().is_some_and(|due| due <= cx.now.mono) {
            self.run(cx);
        }
    }

    fn schedule(&mut self, cx: &mut Context<'_>, key: Key, delay_ms: u64) {
        let view = cx.view;
        let is_first = view.place(&key).is_ok_and(|place| {
            place.replica_set.iter().copied().find(|&node| view.is_near(node) && view.reaches(node))
                == view.me()
        });
        let due = cx.now.mono.plus_ms(delay_ms + if is_first { 0 } else { RETRY_MS });
        let owner = cx.partitions.chunked.known.entry(key.clone()).or_default();
        if owner.due.is_none_or(|earlier| due < earlier) {
            if let Some(earlier) = owner.due.replace(due) {
                self.queue.remove(&(earlier, key.clone()));
            }
            self.queue.insert((due, key));
        }
    }

    /// Runs one slice of a survey or a sweep.
    pub(crate) fn run(&mut self, cx: &mut Context<'_>) {
        cx.loader.cancel(Reader::ChunkSweeper);
        if let Some(survey) = self.surveys.last_mut() {
            survey.advance(cx);
            self.surveys.pop_if(|survey| survey.is_done());
        } else if let Some(mut sweep) = self.current.take().or_else(|| self.next_sweep(cx)) {
            match sweep.advance(cx) {
                Slice::Done => {}
                Slice::Failed => self.schedule(cx, sweep.key, RETRY_MS),
                Slice::More => self.current = Some(sweep),
                Slice::Blocked(token) => {
                    cx.loader.wait(Reader::ChunkSweeper, token);
                    self.current = Some(sweep);
                }
            }
        }
        let is_waiting = !cx.loader.awaited(Reader::ChunkSweeper).is_empty();
        let pause_ms = if is_waiting { URGENT_DELAY_MS } else { SLICE_PAUSE_MS };
        self.next_slice = cx.now.mono.plus_ms(pause_ms);
    }

    fn next_sweep(&mut self, cx: &mut Context<'_>) -> Option<Sweep> {
        let (_, key) = self.queue.pop_first()?;
        let owner = cx.partitions.chunked.known.get_mut(&key)?;
        (owner.due, owner.changes) = (None, 0);
        let partition = cx.view.place(&key).ok()?.partition;
        let Some(owned) = cx.partitions.owned(partition) else {
            cx.partitions.chunked.known.remove(&key);
            return None;
        };
        let (since, clock) = (owned.since, owned.clock().clone());
        let stable = horizon::stable_events(cx, partition);
        let (loader, found) = Default::default();
        Some(Sweep { key, partition, since, clock, stable, next: 0, loader, found })
    }
}

impl Sweep {
    fn advance(&mut self, cx: &mut Context<'_>) -> Slice {
        let owned = cx
            .partitions
            .able_to(Duty::Purge, self.partition)
            .filter(|owned| owned.since == self.since);
        if owned.is_none_or(|owned| !owned.may(Duty::LeadWrite)) || !cx.view.serves(self.partition)
        {
            return Slice::Failed;
        } else if cx.table.undurable_bytes() > UNDURABLE_BYTES_MAX / 2 {
            return Slice::More;
        }
        let owner = &self.key;
        let (numbers, rest) = stored_numbers(cx.table, owner, self.next, SLICE_CHUNKS);
        let load = Load { owner, numbers: &numbers, bytes_max: PAGE_BYTES_MAX, is_for_write: true };
        let Loaded { head, chunks, next } = match self.loader.load(cx, load) {
            Ok(loaded) => loaded,
            Err(Miss::Blocked(token)) => return Slice::Blocked(token),
            Err(Miss::Corrupt) => return Slice::Failed,
        };
        let time = (cx.timestamp(), cx.now.unix_ms);
        let owned = cx.partitions.owned_mut(self.partition).expect("it is ready, see above");
        let head = owned.fill_context(owner.token, head);
        let (spans, mut records) = (Spans::of(&head), Records::new());
        for (key, chunk) in chunks {
            // A corrupt chunk keeps failing the reads of its collection, until the collection is
            // deleted.
            let is_lost = chunk.is_void();
            self.found.members += i64::from(is_lost && is_split(&head));
            records.extend(owned.rewrite(key, &chunk, |entries, next_dot| {
                spans.sweep(entries, time, next_dot);
                let sizes =
                    [Kind::Set, Kind::Hash].map(|kind| Size::of(&pairs(entries.iter(), kind)));
                self.found = sizes.into_iter().fold(self.found, Size::plus);
                is_lost && !is_split(&head) || *entries != chunk.entries
            }));
        }
        if !records.is_empty() {
            sometimes!("the sweeper removed deleted members from chunks");
            cx.partitions.store(cx.table, records, None);
        }
        let Some(next) = next.or(rest) else { return self.finish(cx, &head) };
        self.next = next;
        Slice::More
    }

    /// Brings the head in line with what the chunks hold.
    fn finish(&mut self, cx: &mut Context<'_>, head: &Object) -> Slice {
        let (found, tally) = (mem::take(&mut self.found), tallied(&head.entries));
        let Owners { known, changed, .. } = &mut cx.partitions.chunked;
        let owner = known.entry(self.key.clone()).or_default();
        (owner.spans, [owner.members, _]) = (Spans::of(head), found.unsigned());
        let (is_quiet, is_empty) = (owner.changes == 0, found.members == 0);
        if !is_quiet && owner.changes >= owner.members {
            changed.push((self.key.clone(), false));
        }
        let mut spans = head.entries.iter().filter(|entry| is_span(entry)).peekable();
        if spans.peek().is_none() {
            if is_quiet && is_empty && owner.due.is_none() {
                known.remove(&self.key);
            }
            // Members without a span are newer than the head, and may yet turn out to be deleted.
            return if is_empty { Slice::Done } else { Slice::Failed };
        }
        // An event that the clock lacked may be an add, unless no holder has it.
        let has_all_adds =
            owner.spans.are_within(&self.clock) || spans.all(|span| self.stable.contains(span.dot));
        let is_far_off = !(found.bytes / 2..=2 * found.bytes).contains(&tally.bytes);
        let is_wrong = if is_quiet { has_all_adds && found != tally } else { is_far_off };
        let may_write = head.is_present(cx.now.unix_ms) && !cx.is(Condition::DiskFull);
        if is_empty && !(has_all_adds && may_write) {
            horizon::request_stability(cx, self.partition);
            return Slice::Failed;
        } else if !(is_empty || is_wrong && may_write) {
            return Slice::Done;
        }
        sometimes!("the sweeper found that concurrent removals had emptied a collection", is_empty);
        let time = (cx.timestamp(), cx.now.unix_ms);
        let owned = cx.partitions.owned_mut(self.partition).expect("it has just been read");
        let record = owned.rewrite(self.key.clone(), head, |entries, next_dot| {
            if is_empty {
                let gone =
                    entries.extract_if(.., |entry| is_span(entry) || is_tally(entry)).collect();
                record_resets(entries, gone, time, next_dot);
            } else {
                correct_tally(entries, (next_dot(), time.0), found);
            }
            true
        });
        cx.partitions.store(cx.table, record.into_iter().collect(), None);
        Slice::Done
    }
}
