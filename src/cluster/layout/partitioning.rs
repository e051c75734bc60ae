//! The part of a layout that says which buckets have all their keys in one partition.
//!
//! That policy decides where keys lie, so a bucket that exists changes it in two layouts. The first
//! closes the bucket. The second switches it, once `shard/admin/partitioning.rs` has found it empty
//! on every node. Each step names the epoch in which it was chosen, and is void in any other.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::api::search::{Definition, Step};
use crate::api::{Fault, PlacedBucket};
use crate::cluster::Layout;
use crate::hash::BucketId;

/// Exists from feature level 3 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Partitioning {
    /// The single-partition buckets.
    pub(crate) single: BTreeSet<BucketId>,
    /// The buckets that refuse requests for keys, because their policy is about to change.
    pub(crate) closed: BTreeSet<BucketId>,
    /// Every bucket that has ever been in one of these sets. A request for one of them may have
    /// been decoded under the other policy.
    pub(crate) changed: BTreeSet<BucketId>,
}

impl Layout {
    pub(crate) fn is_single_partition(&self, bucket: BucketId) -> bool {
        self.extension.partitioning.single.contains(&bucket)
    }

    pub(crate) fn placed(&self, bucket: BucketId) -> PlacedBucket {
        PlacedBucket::new(bucket, self.is_single_partition(bucket))
    }

    /// Whether a definition changes the policy of a bucket that may have keys.
    pub(crate) fn moves_keys(&self, definition: &Definition) -> bool {
        let id = BucketId::named(&definition.bucket.name);
        self.buckets.exists(id)
            && definition.single_partition == Some(!self.is_single_partition(id))
    }

    /// Applies a bucket change or a step towards it, and returns whether anything changed. A
    /// refused one changes nothing.
    pub(crate) fn define(&mut self, definition: &Definition) -> Result<bool, Fault> {
        let (id, name) = (BucketId::named(&definition.bucket.name), &definition.bucket.name);
        let was = self.is_single_partition(id);
        let wanted = definition.single_partition.unwrap_or(was && !definition.bucket.creates);
        let refuse = |text| Err(Fault::BadBucket { text });
        if definition.step == Some(Step::Reopen) {
            return Ok(self.extension.partitioning.closed.remove(&id));
        }
        if wanted && !self.has_level_3() {
            return refuse(String::from(
                "a single-partition bucket needs feature level 3; upgrade every node, then run \
                 `peerage cluster upgrade`",
            ));
        }
        if definition.bucket.creates && wanted != was && self.buckets.has(id) {
            return refuse(format!(
                "the bucket {name} exists already, with another policy; `bucket set` changes that"
            ));
        }
        let is_closed = self.extension.partitioning.closed.contains(&id);
        match definition.step {
            Some(Step::Close { epoch }) if epoch == self.epoch => {
                self.extension.partitioning.changed.insert(id);
                return Ok(self.extension.partitioning.closed.insert(id));
            }
            Some(Step::Switch { epoch }) if epoch == self.epoch && is_closed => {}
            None if !self.moves_keys(definition) => {}
            None | Some(_) => return Ok(false),
        }
        let has_changed = self.change_settings(definition)?;
        if wanted != was {
            let Partitioning { single, closed, changed } = &mut self.extension.partitioning;
            closed.remove(&id);
            changed.insert(id);
            if wanted {
                single.insert(id)
            } else {
                single.remove(&id)
            };
        }
        Ok(has_changed || wanted != was)
    }
}
