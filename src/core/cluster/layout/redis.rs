//! The part of a layout that says how the cluster presents itself to Redis clients.

use crate::api::redis_settings::RedisSettings;
use crate::api::search::documents::DocumentChange;
use crate::api::{BucketChange, Fault, PlacedBucket, Rejection, databases};
use crate::cluster::Layout;
use crate::hash::BucketId;
use crate::limits::DATABASES;

impl Layout {
    /// Makes a new cluster stand in for one Redis server.
    pub(crate) fn begin_standalone(&mut self) {
        for number in 1..DATABASES {
            self.list_database(number).expect("a new cluster has room for its databases");
        }
        self.extension.partitioning.single.extend(databases());
        // A request may have been decoded before the node had a layout.
        self.extension.partitioning.changed.extend(databases());
        self.extension.redis.is_standalone = Some(true);
    }

    /// Gives a database an entry, with which it is listed and backed up with its policy.
    fn list_database(&mut self, number: usize) -> Result<bool, Fault> {
        self.change_bucket(&BucketChange { name: format!("db{number}"), ..BucketChange::default() })
    }

    /// Changes a document index, and returns whether anything changed. After an error nothing has.
    pub(super) fn change_documents(&mut self, change: &DocumentChange) -> Result<bool, Fault> {
        self.buckets.exists(change.bucket).then_some(()).ok_or(Fault::NoBucket)?;
        let mut documents = self.extension.documents.clone();
        if !documents.change(change)? {
            return Ok(false);
        }
        if let Some(number @ 1..) = databases().iter().position(|&id| id == change.bucket) {
            self.list_database(number)?;
        }
        self.extension.documents = documents;
        Ok(true)
    }

    /// The placement of the database that MOVE or COPY writes to, and its limit on values.
    pub(crate) fn destination(&self, bucket: BucketId) -> Result<(PlacedBucket, u64), Fault> {
        if self.is_convergent(bucket) {
            let reason = String::from("the destination is a convergent database");
            return Err(Rejection::Aborted { reason }.into());
        }
        if self.extension.partitioning.closed.contains(&bucket) {
            let detail = String::from("the destination's policy is changing; nothing was applied");
            return Err(Fault::Unavailable { needed: 1, answered: 0, detail });
        }
        let max = self.buckets.policy(bucket).and_then(|policy| policy.value_bytes_max);
        Ok((self.placed(bucket), max.map_or(u64::MAX, u64::from)))
    }

    /// Returns whether anything changed.
    pub(super) fn change_redis(&mut self, change: &RedisSettings) -> bool {
        let before = self.extension.redis.clone();
        self.extension.redis = before.clone().after(change.clone());
        self.extension.redis != before
    }
}
