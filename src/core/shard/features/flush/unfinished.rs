//! Remembers the flushes that have left a bucket half empty, for STATUS.
//!
//! A node-local record exists for each bucket that a running flush has yet to finish. The next
//! start reports those records and deletes them. It does not resume the flush, which would delete
//! the collections and counters that were written in the meantime.

use std::collections::BTreeMap;
use std::mem;

use rand::RngExt;

use super::FlushOp;
use crate::api::databases;
use crate::api::flush::{FlushState, FlushStatus};
use crate::causality::Object;
use crate::hash::{BucketId, DEFAULT_BUCKET, Key};
use crate::shard::calls::Context;
use crate::shard::protocol::{REFUSED_BUCKET, Recovered};
use crate::shard::replica::{Duty, FencedRequest, Record};
use crate::shard::view::ShardView;

#[derive(Debug)]
pub(crate) struct UnfinishedFlushes {
    pub(super) buckets: BTreeMap<BucketId, FlushState>,
    recovered: Vec<Marker>,
}

/// The key of a record: a bucket's id, and eight random bytes that keep flushes apart.
#[derive(Debug)]
pub(super) struct Marker(Key);

impl UnfinishedFlushes {
    /// Takes the markers out of the refusal records, whose keys have other lengths.
    pub(crate) fn new(recovered: &mut Recovered) -> Self {
        let keys: Vec<Key> =
            recovered.refused.extract_if(.., |key| bucket_of(key).is_some()).collect();
        let mut buckets = BTreeMap::new();
        buckets.extend(keys.iter().filter_map(bucket_of).map(|id| (id, FlushState::Interrupted)));
        Self { buckets, recovered: keys.into_iter().map(Marker).collect() }
    }

    /// Call it once the node may write.
    pub(crate) fn delete_recovered(&mut self, cx: &mut Context<'_>) {
        if cx.view.layout().is_some() {
            for marker in mem::take(&mut self.recovered) {
                marker.delete(cx);
            }
        }
    }

    /// These flushes, and the running ones.
    pub(crate) fn report(&self, cx: &Context<'_>) -> Vec<FlushStatus> {
        let ended = self.buckets.iter().map(|(&bucket, &state)| (bucket, state));
        let all = cx.operations.iter().filter_map(FlushOp::status).chain(ended);
        all.filter_map(|(id, state)| Some(FlushStatus { bucket: name_of(cx.view, id)?, state }))
            .collect()
    }
}

impl Marker {
    /// `None` if the shard has no partition to store it in.
    pub(super) fn store(cx: &mut Context<'_>, bucket: BucketId) -> Option<Self> {
        let layout = cx.view.layout()?;
        let partition = cx.partitions.iter().find(|owned| owned.may(Duty::ServeReads))?.id();
        let name = [&bucket.0.to_be_bytes()[..], &cx.random.random::<u64>().to_be_bytes()].concat();
        let key = Key::at(partition.tokens(layout.partitions).0, REFUSED_BUCKET, name.into());
        let record = Record::without_event(key.clone(), partition, FencedRequest::presence());
        cx.partitions.store_local(cx.table, record);
        Some(Self(key))
    }

    pub(super) fn delete(self, cx: &mut Context<'_>) {
        let Some(layout) = cx.view.layout() else { return };
        let partition = self.0.token.partition(layout.partitions);
        // The purge of a partition that has moved away takes the record with it.
        if cx.partitions.owned(partition).is_some() {
            let record = Record::without_event(self.0, partition, Object::default());
            cx.partitions.store_local(cx.table, record);
        }
    }
}

fn bucket_of(key: &Key) -> Option<BucketId> {
    let (id, random) = key.bytes.split_first_chunk()?;
    (random.len() == size_of::<u64>()).then(|| BucketId(u32::from_be_bytes(*id)))
}

/// `None` if the bucket has been removed.
fn name_of(view: &ShardView, bucket: BucketId) -> Option<String> {
    match databases().iter().position(|&database| database == bucket) {
        Some(0) => Some(DEFAULT_BUCKET.to_owned()),
        Some(number) => Some(format!("db{number}")),
        None => view.layout()?.buckets.name_of(bucket).map(str::to_owned),
    }
}
