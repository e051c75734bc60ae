//! The part of a layout that says which buckets have all their keys in one partition, and which
//! are convergent.
//!
//! These policies decide where and how keys are stored, so a bucket that exists changes them in two
//! layouts. The first closes the bucket. The second switches it, once
//! `shard/features/admin/partitioning.rs` has found it empty on every node. Each step names the
//! epoch in which it was chosen, and is void in any other.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::api::search::{Definition, Step};
use crate::api::{Fault, Mode, PlacedBucket};
use crate::cluster::Layout;
use crate::hash::BucketId;

/// The policies that decide where and how the keys of a bucket are stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partitioning {
    /// The single-partition buckets.
    pub single: BTreeSet<BucketId>,
    /// The buckets that refuse requests for keys, because their policy is about to change.
    pub closed: BTreeSet<BucketId>,
    /// Every bucket that has ever been in one of these sets. A request for one of them may have
    /// been decoded under the other policy.
    pub(crate) changed: BTreeSet<BucketId>,
    /// The convergent buckets.
    pub(crate) convergent: BTreeSet<BucketId>,
    /// The buckets that evict keys.
    pub(crate) evicting: BTreeSet<BucketId>,
}

impl Partitioning {
    /// Makes a bucket refuse requests, and returns whether it was open.
    pub(super) fn close(&mut self, bucket: BucketId) -> bool {
        self.changed.insert(bucket);
        self.closed.insert(bucket)
    }
}

impl Layout {
    pub(crate) fn is_single_partition(&self, bucket: BucketId) -> bool {
        self.extension.partitioning.single.contains(&bucket)
    }

    #[inline]
    pub(crate) fn is_convergent(&self, bucket: BucketId) -> bool {
        self.extension.partitioning.convergent.contains(&bucket)
    }

    pub(crate) fn placed(&self, bucket: BucketId) -> PlacedBucket {
        PlacedBucket::new(bucket, self.is_single_partition(bucket))
    }

    /// Whether a definition changes the policy of a bucket that may have keys.
    pub(crate) fn needs_empty(&self, definition: &Definition) -> bool {
        let id = BucketId::named(&definition.bucket.name);
        self.buckets.exists(id)
            && (definition.removes
                || definition.single_partition == Some(!self.is_single_partition(id))
                || definition.convergent == Some(!self.is_convergent(id)))
    }

    /// Applies a bucket change or a step towards it, and returns whether anything changed. A
    /// refused change changes nothing.
    pub(crate) fn define(&mut self, definition: &Definition) -> Result<bool, Fault> {
        if let Some(change) = &definition.redis {
            return Ok(self.change_redis(change));
        }
        if let Some(change) = &definition.documents {
            return self.change_documents(change);
        }
        if let Some(step) = &definition.conversion {
            return self.convert(definition, step);
        }
        self.check_not_converting(&definition.bucket.name)?;
        let (id, name) = (BucketId::named(&definition.bucket.name), &definition.bucket.name);
        let was = [self.is_single_partition(id), self.is_convergent(id)];
        let after = |given: Option<bool>, was| given.unwrap_or(was && !definition.bucket.creates);
        let wanted @ [is_single, is_convergent] =
            [after(definition.single_partition, was[0]), after(definition.convergent, was[1])];
        let refuse = |text| Err(Fault::BadBucket { text });
        if definition.step == Some(Step::Reopen) {
            return Ok(self.extension.partitioning.closed.remove(&id));
        }
        if definition.removes {
            return self.remove_bucket(definition);
        }
        let allows_mult = self.allows_mult_after(definition)?;
        let evicts = self.evicts_after(definition, is_convergent)?;
        if is_convergent && let Some(why) = self.why_not_convergent(definition, is_single) {
            return refuse(format!("a convergent bucket {why}"));
        }
        if definition.bucket.creates && wanted != was && self.buckets.has(id) {
            return refuse(format!(
                "the bucket {name} exists already, with another policy; `bucket set` changes that"
            ));
        }
        let is_closed = self.extension.partitioning.closed.contains(&id);
        match definition.step {
            Some(Step::Close { epoch }) if epoch == self.epoch => {
                return Ok(self.extension.partitioning.close(id));
            }
            Some(Step::Switch { epoch }) if epoch == self.epoch && is_closed => {}
            None if !self.needs_closing(definition) => {}
            None | Some(_) => return Ok(false),
        }
        let has_changed = self.change_settings(definition)?;
        let Partitioning { single, closed, changed, convergent, evicting } =
            &mut self.extension.partitioning;
        if wanted != was {
            changed.insert(id);
        }
        if wanted != was || definition.step.is_some() {
            closed.remove(&id);
        }
        let sets = [
            (single, is_single),
            (convergent, is_convergent),
            (evicting, evicts),
            (&mut self.extension.allow_mult, allows_mult),
        ];
        let switched =
            sets.map(|(set, is_in)| if is_in { set.insert(id) } else { set.remove(&id) });
        Ok(has_changed || switched.contains(&true))
    }

    /// What keeps a bucket from being convergent after this change, and the way out.
    fn why_not_convergent(&self, definition: &Definition, is_single: bool) -> Option<&'static str> {
        let change = &definition.bucket;
        let was_linearizable = self.extension.linearizable.contains(&BucketId::named(&change.name));
        let rules = self.buckets.by_name().remove(&change.name).map(|bucket| bucket.rules);
        let is_kept = |prefix: &String| change.rule.as_ref().is_none_or(|rule| rule.0 != *prefix);
        let has_rule = matches!(change.rule, Some((_, Some(_))))
            || rules.unwrap_or_default().keys().any(is_kept);
        if self.mode() == Mode::PrimarySecondary {
            Some(
                "needs a masterless cluster, because a primary orders all writes; \
                 use an ordinary bucket",
            )
        } else if is_single {
            Some(
                "cannot be a single partition, whose writes are ordered; turn one of them off, \
                 or use two buckets",
            )
        } else if change.linearizable.unwrap_or(was_linearizable) {
            Some(
                "cannot be linearizable, which orders all writes; turn one of them off, \
                 or use two buckets",
            )
        } else if has_rule {
            Some("merges by type and cannot have merge rules; keep those in another bucket")
        } else {
            None
        }
    }
}
