//! Reads the records of a token range in order, each once and in batches that bypass the cache.
//!
//! A walk is no snapshot. Each record is current in the step that returns it, so it can be filled
//! with the partition's clock of that step. The records of one token are returned together.

use super::abridger::Abridger;
use super::context::Context;
use super::loader::Reader;
use crate::hash::{BucketId, Key, Token};
use crate::seq::Seq;
use crate::shard::replica::{IndexEntry, Lookup, Table};

/// The records of a scan's first batch. Batches then double, so a slow disk shows early progress.
const BATCH_RECORDS_MIN: usize = 16;
const BATCH_RECORDS_MAX: usize = 128;

#[derive(Debug)]
pub(crate) struct Walk {
    position: Option<Token>,
    last: Token,
    selection: Selection,
    batch_records: usize,
    loading: Option<Loading>,
    depends_on: Seq,
    /// Takes the keys that need not be read.
    pub(crate) abridger: Option<Abridger>,
}

/// What a walk reads from the disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selection {
    /// `None` = all buckets, including the internal ones.
    pub(crate) bucket: Option<BucketId>,
    /// If `false`, an object may be an [outline](Table::get_outline).
    pub(crate) values: bool,
}

#[derive(Clone, Copy, Debug)]
struct Loading {
    awaited: Token,
    /// The last token whose records will then be in memory.
    last: Token,
}

impl Walk {
    pub(crate) fn new((first, last): (Token, Token), selection: Selection) -> Self {
        Self {
            position: (first <= last).then_some(first),
            last,
            selection,
            batch_records: selection.bucket.map_or(BATCH_RECORDS_MAX, |_| BATCH_RECORDS_MIN),
            loading: None,
            depends_on: Seq(0),
            abridger: None,
        }
    }

    /// The first token that has not been examined; `None` at the end.
    pub(crate) fn position(&self) -> Option<Token> {
        self.position
    }

    /// Whether a token is still to be examined.
    pub(crate) fn has_ahead(&self, token: Token) -> bool {
        self.position.is_some_and(|position| (position..=self.last).contains(&token))
    }

    /// The token with which the walk's reader will be resumed. It must call `step` in that turn.
    pub(crate) fn awaited(&self) -> Option<Token> {
        self.loading.map(|loading| loading.awaited)
    }

    /// The newest put that the records so far depend on.
    pub(crate) fn depends_on(&self) -> Seq {
        self.depends_on
    }

    /// Examines the next batch, of at most about `max` records, or starts to load it. Returns the
    /// number examined. `out` gets the `Found` objects whose keys are `wanted`, and `Unknown` for
    /// each corrupt record.
    pub(crate) fn step(
        &mut self,
        cx: &mut Context<'_>,
        reader: Reader,
        max: usize,
        wanted: &dyn Fn(BucketId, &[u8]) -> bool,
        out: &mut Vec<(Key, Lookup)>,
    ) -> usize {
        if self.awaited().is_some_and(|token| cx.loader.awaited(reader).contains(&token)) {
            return 0;
        }
        let examined = self.advance(cx.table, max, wanted, out);
        if let Some(abridger) = &mut self.abridger {
            abridger.end_before(self.position);
        }
        if let Some(token) = self.awaited() {
            cx.loader.wait(reader, token);
        }
        examined
    }

    /// The size of the batch that a step with this `max` starts.
    pub(crate) fn next_batch(&self, max: usize) -> usize {
        max.clamp(1, self.batch_records)
    }

    fn advance(
        &mut self,
        table: &mut dyn Table,
        max: usize,
        wanted: &dyn Fn(BucketId, &[u8]) -> bool,
        out: &mut Vec<(Key, Lookup)>,
    ) -> usize {
        let Some(first) = self.position else { return 0 };
        let loaded = self.loading.take();
        let (mut last, max) = match loaded {
            Some(loaded) => (loaded.last, 2 * BATCH_RECORDS_MAX),
            None => (self.last, self.next_batch(max)),
        };
        let mut listed = Vec::with_capacity(max);
        table.page(first, last, max, &mut listed);
        if listed.len() >= max {
            last = listed[listed.len() - 1].token;
        }
        let mut entries = listed.clone();
        if let Some(bucket) = self.selection.bucket.filter(|_| loaded.is_none()) {
            entries.retain(|entry| !table.is_outside(entry, bucket));
        }
        if let Some(abridger) = &mut self.abridger {
            entries.retain(|entry| !abridger.take_entry(table, entry));
        }
        if loaded.is_none() {
            self.batch_records = BATCH_RECORDS_MAX.min(2 * self.batch_records);
            let (count, awaited) = table.load(&entries, self.selection.values);
            if count < entries.len() {
                entries.truncate(count);
                last = entries[count - 1].token;
            }
            if let Some(awaited) = awaited {
                self.loading = Some(Loading { awaited, last });
                return 0;
            }
        }
        if let Some(cold) = self.read(table, &entries, wanted, out) {
            // The record was moved or evicted meanwhile, or did not verify. It is now read alone.
            self.loading = Some(Loading { awaited: cold, last: cold });
            (self.position, self.batch_records) = (Some(cold), BATCH_RECORDS_MIN);
            return listed.partition_point(|entry| entry.token < cold);
        }
        entries.clear();
        if last < self.last {
            table.page(Token(last.0 + 1), self.last, 1, &mut entries);
        }
        self.position = entries.first().map(|entry| entry.token);
        listed.partition_point(|entry| entry.token <= last)
    }

    /// Reads entries up to the first token that is not in memory, and returns that token.
    fn read(
        &mut self,
        table: &mut dyn Table,
        entries: &[IndexEntry],
        wanted: &dyn Fn(BucketId, &[u8]) -> bool,
        out: &mut Vec<(Key, Lookup)>,
    ) -> Option<Token> {
        let Selection { bucket: selected, values } = self.selection;
        let wanted = |bucket: BucketId, name: &[u8]| {
            selected.is_none_or(|selected| selected == bucket) && wanted(bucket, name)
        };
        out.reserve(entries.len());
        for entry in entries {
            let is_wanted = table
                .test_name(entry, &wanted)
                .or_else(|| table.is_outside(entry, selected?).then_some(false));
            if is_wanted == Some(false) {
                continue;
            }
            let (read, depends_on) = if values { table.read(entry) } else { outline(table, entry) };
            self.depends_on = self.depends_on.max(depends_on);
            match read.expect("the index listed the entry in this step") {
                (_, Lookup::Cold) => {
                    while out.pop_if(|(key, _)| key.token == entry.token).is_some() {}
                    return Some(entry.token);
                }
                (_, Lookup::Absent) => {}
                (key, Lookup::Found(_))
                    if is_wanted.is_none() && !wanted(key.bucket, &key.bytes) => {}
                record @ (_, Lookup::Found(_) | Lookup::Unknown) => out.push(record),
            }
        }
        None
    }
}

/// Reads a record, and its large values only if they decide when the key expires.
fn outline(table: &mut dyn Table, entry: &IndexEntry) -> (Option<(Key, Lookup)>, Seq) {
    match table.read_outline(entry) {
        (Some((_, Lookup::Found(object))), _) if object.expiry_needs_values() => table.read(entry),
        outline => outline,
    }
}
