//! The buckets in which a write without a context becomes a sibling, as with Riak's `allow_mult`.
//!
//! Invariant: such a bucket has the view `siblings`, and its plain writes do not use the log.

use crate::api::search::Definition;
use crate::api::{Concurrent, Fault, Mode};
use crate::cluster::Layout;
use crate::hash::BucketId;

impl Layout {
    #[inline]
    pub(crate) fn allows_mult(&self, bucket: BucketId) -> bool {
        self.extension.allow_mult.contains(&bucket)
    }

    /// Whether a bucket has the option after a definition.
    pub(super) fn allows_mult_after(&self, definition: &Definition) -> Result<bool, Fault> {
        let (bucket, id) = (&definition.bucket, BucketId::named(&definition.bucket.name));
        let after = |given: Option<bool>, was| given.unwrap_or(was && !bucket.creates);
        let is_on = after(definition.allow_mult, self.allows_mult(id));
        let why = if bucket.creates && is_on != self.allows_mult(id) && self.buckets.has(id) {
            "differs in the bucket that exists already; `bucket set` changes that"
        } else if !is_on {
            return Ok(false);
        } else if self.mode() == Mode::PrimarySecondary {
            "needs a masterless cluster, because a primary orders all writes"
        } else if after(bucket.linearizable, self.extension.linearizable.contains(&id))
            || after(definition.single_partition, self.is_single_partition(id))
            || after(definition.convergent, self.is_convergent(id))
        {
            "does not work in a linearizable, single-partition or convergent bucket; turn one of \
             them off"
        } else if bucket.view.unwrap_or(self.buckets.policy_in_effect(id).view)
            != Concurrent::Siblings
        {
            "needs the view siblings, because the view winner drops values"
        } else {
            return Ok(true);
        };
        Err(Fault::BadBucket { text: format!("allow_mult {why}") })
    }
}
