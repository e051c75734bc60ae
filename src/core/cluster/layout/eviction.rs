//! The part of a layout that says which buckets evict keys, and the removal of a bucket.
//!
//! A bucket stops evicting, or is removed, in the two layouts that `partitioning.rs` describes. So
//! no node that has an older layout evicts or writes a key afterwards.

use crate::api::search::{Definition, Step};
use crate::api::{Fault, databases};
use crate::cluster::Layout;
use crate::hash::BucketId;
use crate::limits::BUCKETS_MAX;

impl Layout {
    #[inline]
    pub(crate) fn evicts(&self, bucket: BucketId) -> bool {
        self.extension.partitioning.evicting.contains(&bucket)
    }

    /// Whether a definition takes effect only after its bucket was closed on every node.
    pub(crate) fn needs_closing(&self, definition: &Definition) -> bool {
        let evicts = self.evicts(BucketId::named(&definition.bucket.name));
        self.needs_empty(definition) || evicts && definition.evict == Some(false)
    }

    /// Whether a bucket evicts after a definition, which may make it convergent.
    pub(super) fn evicts_after(
        &self,
        Definition { bucket, evict, .. }: &Definition,
        is_convergent: bool,
    ) -> Result<bool, Fault> {
        let id = BucketId::named(&bucket.name);
        let evicts = evict.unwrap_or(self.evicts(id) && !bucket.creates);
        let text = if evicts && is_convergent {
            "a convergent bucket cannot evict, because a part of a counter or a set could outlive \
             the rest; turn one of them off, or use two buckets"
                .to_owned()
        } else if bucket.creates && evicts != self.evicts(id) && self.buckets.has(id) {
            let name = &bucket.name;
            format!(
                "the bucket {name} exists already, with another policy; `bucket set` changes that"
            )
        } else {
            return Ok(evicts);
        };
        Err(Fault::BadBucket { text })
    }

    /// Applies a step towards the removal of a bucket, and returns whether anything changed.
    pub(super) fn remove_bucket(&mut self, definition: &Definition) -> Result<bool, Fault> {
        let (id, name) = (BucketId::named(&definition.bucket.name), &definition.bucket.name);
        if databases().contains(&id) {
            let text = format!("{name} is a database and cannot be removed; FLUSHDB empties it");
            return Err(Fault::BadBucket { text });
        }
        if !self.buckets.has(id) {
            return Ok(false);
        }
        if !self.buckets.by_name().contains_key(name) {
            return Err(Fault::NoBucket);
        }
        let sets = &mut self.extension.partitioning;
        match definition.step {
            Some(Step::Close { epoch }) if epoch == self.epoch => return Ok(sets.close(id)),
            Some(Step::Switch { epoch }) if epoch == self.epoch && sets.closed.contains(&id) => {}
            None | Some(_) => return Ok(false),
        }
        // Removed buckets stay in `changed` for the requests that are under way, but not for ever.
        if sets.changed.len() > 2 * BUCKETS_MAX {
            sets.changed.retain(|&other| self.buckets.exists(other));
        }
        for set in [&mut sets.single, &mut sets.closed, &mut sets.convergent, &mut sets.evicting] {
            set.remove(&id);
        }
        self.extension.linearizable.remove(&id);
        self.extension.allow_mult.remove(&id);
        self.extension.indexes.remove(id);
        self.extension.fields.remove(&id);
        self.extension.search_prefixes.remove(&id);
        self.extension.documents.remove_bucket(id);
        self.extension.conversions.remove(&id);
        self.buckets.remove(id);
        Ok(true)
    }
}
