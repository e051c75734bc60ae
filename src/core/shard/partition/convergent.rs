//! Applies a convergent write at its leader. Each entry that it adds gets a dot of its own.

use std::collections::BTreeSet;

use super::write::stamp_of;
use super::{Minted, Partition, Write, WriteEffect, missing};
use crate::api::convergent::chunks::chunk_key;
use crate::api::convergent::runs::{has_runs, record_resets};
use crate::api::convergent::spans::Spans;
use crate::api::{Cause, Expiry};
use crate::causality::{Dot, Dots, Entry, Object, strip};
use crate::hash::Key;
use crate::shard::convergent::chunks::writing::Chunks;
use crate::shard::convergent::draft::Draft;
use crate::shard::dedup::requests::WriteIdentity;
use crate::shard::message::ReplicaItem;
use crate::shard::table::{Record, Records, Stamp};
use crate::time::Hlc;

impl Partition {
    /// Mints a draft that was made from `stored` and `chunks` in this step. The clock contains its
    /// dots on return, so its record and those of its chunks must be put in the same step.
    pub(in crate::shard) fn mint_parts(
        &mut self,
        (key, stored, chunks): (Key, &Object, &Chunks),
        draft: Draft,
        identity: Option<WriteIdentity>,
    ) -> (Minted, Records) {
        assert!(self.is_ready(), "only a Ready replica leads a write");
        let existed = draft.result() != 0;
        let Draft { object, chunks: drafted, leader, .. } = draft;
        let of_chunks: BTreeSet<Dot> = drafted.values().flat_map(|it| &it.1).copied().collect();
        let all = (self.minted + 1..leader.next.seq).map(|_| self.next_dot());
        let mut dots: Dots = all.filter(|dot| !of_chunks.contains(dot)).collect();
        // A removal needs a dot too, even of nothing: an earlier one may not have reached a quorum.
        if dots.last() <= of_chunks.last() {
            dots.push(self.next_dot());
        }
        let dot = *dots.last().expect("a write has a dot");

        let changed = drafted.into_iter().filter(|(_, (_, dots))| !dots.is_empty());
        let record = |(number, (chunk, dots))| {
            self.led_record((chunk_key(&key, number), &chunks.named[&number]), chunk, dots)
        };
        let (chunks, siblings) = (changed.map(record).collect(), usize::from(object.has_value()));
        let mut record = self.led_record((key, stored), object, dots);
        record.stamp = identity.map(|identity| stamp_of(identity, dot, existed, leader.unix_ms));
        (Minted::plain(WriteEffect::Change(record), dot, existed, siblings), chunks)
    }

    /// The record in which `change` has edited the entries of a key, if it returns `true`. It must
    /// if it takes a dot, and the record must then be put in the same step.
    pub(in crate::shard) fn rewrite(
        &mut self,
        (key, stored): (Key, &Object),
        change: impl FnOnce(&mut Vec<Entry>, &mut dyn FnMut() -> Dot) -> bool,
    ) -> Option<Box<Record>> {
        let (mut object, mut dots) = (stored.clone(), Dots::new());
        if !change(&mut object.entries, &mut || self.add_dot(&mut dots)) {
            return None;
        } else if dots.is_empty() {
            self.add_dot(&mut dots);
        }
        Some(self.led_record((key, stored), object, dots))
    }

    /// The record of an object that replaces `stored`, by the events that were just minted.
    fn led_record(
        &mut self,
        (key, stored): (Key, &Object),
        mut object: Object,
        dots: Dots,
    ) -> Box<Record> {
        let removed = missing(stored, &object);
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
        let is_gone = |it: &&Entry| has_runs(it) && removed.binary_search(&it.dot).is_ok();
        let gone = deleted.iter().filter(is_gone).cloned().collect();
        record_resets(&mut object.entries, gone, time, || self.add_dot(dots));
    }

    /// Completes the merge of a chunk that held `before`. If that has replaced a share which was
    /// deleted with its head, this is the last chance to record how far the delete had seen it.
    pub(in crate::shard) fn keep_resets(
        &mut self,
        record: &mut Record,
        (before, spans): (&Object, &Spans),
        time: (Hlc, u64),
    ) {
        let is_continued = |old: &Entry| record.object.values().any(|new| new.path == old.path);
        let deleted = before.values().filter(|it| !spans.is_live(it.dot) && is_continued(it));
        let deleted: Vec<Entry> = deleted.cloned().collect();
        if self.is_ready() && self.why_not_minting().is_none() && !deleted.is_empty() {
            self.add_resets(record, &deleted, time);
            record.dots.sort_unstable();
            record.removed = missing(before, &record.object);
        }
    }

    /// The dot that the next write gets.
    pub(in crate::shard) fn peek_dot(&self) -> Dot {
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
    pub(in crate::shard) fn repeat_parts(&self, key: Key, stored: Object, stamp: Stamp) -> Minted {
        let object = self.filled(key.token, stored);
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
