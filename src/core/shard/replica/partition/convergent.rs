//! Applies a convergent write at its leader. Each entry that it adds gets a dot of its own.

use super::{Partition, missing};
use crate::api::convergent::runs::{has_runs, record_resets};
use crate::api::convergent::spans::Spans;
use crate::api::{Cause, Expiry};
use crate::causality::{Dot, Dots, Entry, Object, strip};
use crate::hash::Key;
use crate::shard::protocol::{ReplicaItem, Stamp};
use crate::shard::replica::{Duty, Minted, Record, Write, WriteEffect};
use crate::time::Hlc;

impl Partition {
    /// Lets `change` edit the entries of a key, and returns the new record if `change` returns
    /// `true`. If `change` takes a dot, it must return `true`, and the record must be put in the
    /// same step.
    pub(crate) fn rewrite(
        &mut self,
        key: Key,
        stored: &Object,
        change: impl FnOnce(&mut Vec<Entry>, &mut dyn FnMut() -> Dot) -> bool,
    ) -> Option<Box<Record>> {
        let (mut object, mut dots) = (stored.clone(), Dots::new());
        if !change(&mut object.entries, &mut || self.add_dot(&mut dots)) {
            return None;
        } else if dots.is_empty() {
            self.add_dot(&mut dots);
        }
        Some(self.led_record(key, stored, object, dots))
    }

    /// The record of an object that replaces `stored`, by the events that were just minted.
    pub(crate) fn led_record(
        &mut self,
        key: Key,
        stored: &Object,
        mut object: Object,
        dots: Dots,
    ) -> Box<Record> {
        let removed = missing(stored, &object);
        self.stripped.note(key.token, stored);
        stored.dots().chain(dots.last().copied()).for_each(|dot| object.ctx.raise_to(dot));
        object = self.compared(key.token, object);
        self.retries.strip(key.token, &mut object.ctx);
        let (object, partition, cause) = (strip(object, &self.clock), self.id, Cause::Led);
        Box::new(Record { key, partition, object, dots, removed, stamp: None, cause })
    }

    fn add_dot(&mut self, dots: &mut Dots) -> Dot {
        let dot = self.next_dot();
        dots.push(dot);
        dot
    }

    /// Adds to a record the resets for those of the `deleted` entries that it has removed.
    fn add_resets(&mut self, record: &mut Record, deleted: &[Entry], time: (Hlc, u64)) {
        let Record { object, dots, removed, .. } = record;
        let is_gone = |entry: &&Entry| has_runs(entry) && removed.binary_search(&entry.dot).is_ok();
        let gone = deleted.iter().filter(is_gone).cloned().collect();
        record_resets(&mut object.entries, gone, time, || self.add_dot(dots));
    }

    /// Completes the merge of a chunk that held `before`. If the merge has replaced a share which
    /// was deleted with its head, this is the last chance to record how far the delete had seen it.
    pub(crate) fn keep_resets(
        &mut self,
        record: &mut Record,
        before: &Object,
        spans: &Spans,
        time: (Hlc, u64),
    ) {
        let is_continued = |old: &Entry| record.object.values().any(|new| new.path == old.path);
        let deleted =
            before.values().filter(|entry| !spans.is_live(entry.dot) && is_continued(entry));
        let deleted: Vec<Entry> = deleted.cloned().collect();
        if self.may(Duty::Purge) && self.may(Duty::LeadWrite) && !deleted.is_empty() {
            self.add_resets(record, &deleted, time);
            record.dots.sort_unstable();
            record.removed = missing(before, &record.object);
        }
    }

    /// The dot that the next write gets.
    pub(crate) fn peek_dot(&self) -> Dot {
        Dot { actor: self.actor.expect("the write was admitted"), seq: self.minted + 1 }
    }

    /// Applies a plain write to a convergent value, and records the resets of its counters.
    pub(super) fn mint_over_parts(
        &mut self,
        stored: Object,
        mut write: Write,
        unix_ms: u64,
    ) -> Minted {
        if write.expiry == Expiry::Kept {
            let at_ms = stored.expiries().find(|&at_ms| at_ms > unix_ms);
            write.expiry = at_ms.map_or(Expiry::Never, Expiry::At);
        }
        let (time, before) = ((write.hlc, unix_ms), stored.clone());
        let mut minted = self.mint_sibling(stored, write, unix_ms);
        if let WriteEffect::Change(record) = &mut minted.effect {
            self.add_resets(record, &before.entries, time);
            record.removed = missing(&before, &record.object);
        }
        minted
    }

    /// The result for a convergent write that is known to be applied. It is replicated again.
    pub(crate) fn repeat_parts(&self, key: Key, stored: Object, stamp: Stamp) -> Minted {
        let object = self.fill_context(key.token, stored);
        let siblings = usize::from(object.has_value());
        let item = ReplicaItem { key, object, dots: vec![stamp.dot], stamp: Some(stamp) };
        Minted::plain(
            WriteEffect::Nothing(Box::new(item), None),
            stamp.dot,
            stamp.existed,
            siblings,
        )
    }
}
