//! Applies a convergent write at its leader. Each entry that it adds gets a dot of its own.

use super::write::stamp_of;
use super::{Minted, Partition, Write, WriteEffect, missing};
use crate::api::convergent::runs::{has_runs, record_resets};
use crate::api::{Cause, Expiry};
use crate::causality::{Dot, Dots, Entry, Object, fill_from_siblings, strip};
use crate::hash::Key;
use crate::shard::convergent::draft::Draft;
use crate::shard::dedup::requests::WriteIdentity;
use crate::shard::message::ReplicaItem;
use crate::shard::table::{Record, Stamp};

impl Partition {
    /// Mints a draft that was made from `stored` in this step. The clock contains its dots on
    /// return, so its record must be put in the same step.
    pub(in crate::shard) fn mint_parts(
        &mut self,
        (key, stored): (Key, Object),
        draft: Draft,
        identity: Option<WriteIdentity>,
    ) -> Minted {
        assert!(self.is_ready(), "only a Ready replica leads a write");
        let existed = draft.result() != 0;
        let Draft { mut object, leader, .. } = draft;
        let removed = missing(&stored, &object);
        object.ctx.join(&self.compared(key.token, fill_from_siblings(stored)).ctx);
        self.retries.strip(key.token, &mut object.ctx);

        // A removal needs a dot too, even of nothing: an earlier one may not have reached a quorum.
        let count = (leader.next.seq - 1 - self.minted).max(1);
        let dots: Dots = (0..count).map(|_| self.next_dot()).collect();
        let dot = *dots.last().expect("a write has a dot");
        object.ctx.raise_to(dot);

        let siblings = usize::from(object.has_value());
        let stamp = identity.map(|identity| stamp_of(identity, dot, existed, leader.unix_ms));
        let (object, partition, cause) = (strip(object, &self.clock), self.id, Cause::Led);
        let record = Record { key, partition, object, dots, removed, stamp, cause };
        Minted::plain(WriteEffect::Change(Box::new(record)), dot, existed, siblings)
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
            let Record { object, dots, removed, .. } = &mut **record;
            let is_gone = |it: &&Entry| has_runs(it) && removed.binary_search(&it.dot).is_ok();
            let gone = before.entries.iter().filter(is_gone).cloned().collect();
            record_resets(&mut object.entries, gone, time, || {
                dots.push(self.next_dot());
                dots[dots.len() - 1]
            });
            *removed = missing(&before, object);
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
