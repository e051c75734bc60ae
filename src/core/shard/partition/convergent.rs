//! Applies a convergent write at its leader. Each entry that it adds gets a dot of its own.

use super::write::stamp_of;
use super::{Minted, Partition, WriteEffect};
use crate::api::Cause;
use crate::causality::{Dots, Entry, Object, fill_from_siblings, strip};
use crate::hash::Key;
use crate::shard::convergent::plan::Plan;
use crate::shard::dedup::requests::WriteIdentity;
use crate::shard::message::ReplicaItem;
use crate::shard::table::{Record, Stamp};
use crate::time::Hlc;

impl Partition {
    /// Carries out a plan that was made from `stored`. The clock contains its dots on return, so
    /// its record must be put in the same step.
    pub(in crate::shard) fn mint_parts(
        &mut self,
        (key, stored): (Key, Object),
        plan: Plan,
        identity: Option<WriteIdentity>,
        (hlc, unix_ms): (Hlc, u64),
    ) -> Minted {
        assert!(self.is_ready(), "only a Ready replica leads a write");
        let mut object = self.compared(key.token, fill_from_siblings(stored));
        self.retries.strip(key.token, &mut object.ctx);
        object.entries.retain(|entry| plan.replaced.binary_search(&entry.dot).is_err());

        // A removal needs a dot too, even of nothing: an earlier one may not have reached a quorum.
        let dots: Dots = (0..plan.added.len().max(1)).map(|_| self.next_dot()).collect();
        for (&dot, (part, (path, payload))) in dots.iter().zip(plan.added) {
            let entry = Entry { tag: part.tag(), path, ..Entry::register(dot, hlc, payload) };
            object.entries.push(entry);
        }
        object.entries.sort_by_key(|entry| entry.dot);
        let dot = *dots.last().expect("a write has a dot");
        object.ctx.raise_to(dot);

        let (existed, siblings) = (plan.result != 0, usize::from(!object.entries.is_empty()));
        let stamp = identity.map(|identity| stamp_of(identity, dot, existed, unix_ms));
        let (object, removed) = (strip(object, &self.clock), plan.replaced.into());
        let (partition, cause) = (self.id, Cause::Led);
        let record = Record { key, partition, object, dots, removed, stamp, cause };
        Minted::plain(WriteEffect::Change(Box::new(record)), dot, existed, siblings)
    }

    /// The result for a convergent write that is known to be applied. It is replicated again.
    pub(in crate::shard) fn repeat_parts(&self, key: Key, stored: Object, stamp: Stamp) -> Minted {
        let object = self.filled(key.token, stored);
        let siblings = usize::from(!object.entries.is_empty());
        let item = ReplicaItem { key, object, dots: vec![stamp.dot], stamp: Some(stamp) };
        Minted::plain(
            WriteEffect::Nothing(Box::new(item), None),
            stamp.dot,
            stamp.existed,
            siblings,
        )
    }
}
