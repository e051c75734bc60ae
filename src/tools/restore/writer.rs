//! Writes the records of a backup with ordinary requests.
//!
//! | key | requests |
//! | --- | --- |
//! | a string | part of a batch of one partition; a backup is in ring order, so batches are large |
//! | a collection | one SET with its type, or if it is large an upload in parts |
//! | siblings, or `allow_mult` | one read, then a SET for each sibling, the oldest first |
//!
//! The first sibling is written with the context of the read, which replaces whatever the key held.
//! The others are written with an empty context, which replaces nothing. The winner comes last, so
//! it gets the newest timestamp and wins again.

use std::fmt::Write as _;

use bytes::Bytes;
use peerage_client::{Answer, Call, Error};
use peerage_core::api::PlacedBucket;
use peerage_core::api::collection::{self};
use peerage_core::hash::{BucketId, PartitionId};

use super::plan::{Plan, Target};
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::pages::{Stored, Version};
use crate::tools::parts::{Part, Upload};
use crate::tools::text;

/// Most bytes of one batch, unless the nodes' limit on values is lower.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// What the names and the expiry time of an item add to a batch, in bytes.
const ITEM_BYTES: usize = 64;

/// Writes keys into one bucket.
pub(super) struct KeyWriter<'a> {
    pub(super) plan: &'a Plan,
    pub(super) bucket: &'a Target,
    /// The cluster's time; versions that have expired by then are left out.
    pub(super) now_ms: u64,
}

impl KeyWriter<'_> {
    /// Writes the records, and returns how many had not expired.
    pub(super) fn write(&self, client: &mut Client, records: &[Stored]) -> Result<usize, Failure> {
        let (mut calls, mut strings, mut contended) = (Vec::new(), Vec::new(), Vec::new());
        let mut uploaded = 0;
        for record in records {
            let key = record.key.as_slice();
            match self.bucket.siblings.versions(record, self.now_ms)[..] {
                [] => {}
                [version]
                    if version.kind.is_none() && self.bucket.policy.has(|it| it.allow_mult) =>
                {
                    contended.push((key, vec![version]));
                }
                [version] if version.kind.is_none() => strings.push((key, version)),
                [version @ Version { kind: Some(kind), value, .. }]
                    if self.plan.limits().needs_parts(Some(&self.bucket.name), kind, value) =>
                {
                    self.write_part(client, &mut None, Part::ONLY, (key, version))?;
                    uploaded += 1;
                }
                [version] => calls.push(self.set(key, version)),
                ref siblings => contended.push((key, siblings.to_vec())),
            }
        }
        let count = uploaded + calls.len() + strings.len() + contended.len();
        calls.extend(self.batches(&mut strings));
        retry::all(client, calls)?;
        if !contended.is_empty() {
            retry::until_done(client, |client| self.write_siblings(client, &contended))?;
        }
        Ok(count)
    }

    /// Adds a part to the upload of its collection. Returns whether that has replaced the key.
    pub(super) fn write_part(
        &self,
        client: &mut Client,
        upload: &mut Option<Upload>,
        part: Part,
        (key, Version { kind, expires_ms, value }): (&[u8], &Version),
    ) -> Result<bool, Failure> {
        if part.is_first() && expires_ms.is_none_or(|ms| ms > self.now_ms) {
            let kind = kind.as_deref().unwrap_or_default();
            *upload = Some(Upload::new(
                &client.host,
                (Some(&self.bucket.name), key),
                kind,
                &self.plan.limits(),
            )?);
        }
        let address = |call| {
            expires_ms
                .iter()
                .fold(self.addressed(call), |call, &ms| call.number("expires_at_ms", ms))
        };
        if let Some(upload) = upload {
            upload.write(client, value, &address)?;
        }
        let complete = upload.take_if(|_| part.next().is_none());
        complete.map_or(Ok(false), |it| it.finish(client, &address).map(|_| true))
    }

    /// Groups the keys of each partition into batches that the nodes accept.
    fn batches(&self, items: &mut [(&[u8], &Version)]) -> Vec<Call> {
        let bytes_max = BATCH_BYTES_MAX.min(self.plan.value_bytes_max);
        let is_single = self.bucket.policy.has(|it| it.single_partition);
        let bucket = PlacedBucket::new(BucketId::named(&self.bucket.name), is_single);
        let partition_of = |key: &[u8]| {
            bucket.key(Bytes::copy_from_slice(key)).token.partition(self.plan.status.partitions)
        };
        // The bucket of the backup may have placed its keys by another policy.
        items.sort_by_cached_key(|(key, _)| partition_of(key));
        let (mut calls, mut first, mut bytes, mut last) = (Vec::new(), 0, 0, PartitionId(0));
        for (index, (key, version)) in items.iter().enumerate() {
            let partition = partition_of(key);
            let size = key.len() + version.value.len() + ITEM_BYTES;
            if index > first && (partition != last || bytes + size > bytes_max) {
                calls.push(self.batch(&items[first..index]));
                (first, bytes) = (index, 0);
            }
            (last, bytes) = (partition, bytes + size);
        }
        calls.extend((first < items.len()).then(|| self.batch(&items[first..])));
        calls
    }

    fn batch(&self, items: &[(&[u8], &Version)]) -> Call {
        if let [(key, version)] = items {
            return self.set(key, version);
        }
        let mut list = String::from("[");
        for (key, Version { value, expires_ms, .. }) in items {
            let (key, value) = (text::base64(key), text::base64(value));
            let written = match expires_ms {
                Some(ms) => {
                    write!(list, r#"{{"key":"{key}","value":"{value}","expires_at_ms":{ms}}},"#)
                }
                None => write!(list, r#"{{"key":"{key}","value":"{value}"}},"#),
            };
            written.expect("a string takes any text");
        }
        list.pop();
        list.push(']');
        self.addressed(Call::write("BULK_SET").text("encoding", "base64").json("items", &list))
    }

    fn set(&self, key: &[u8], version: &Version) -> Call {
        let mut call = self.addressed(Call::set(key, &version.value));
        if let Some(kind) = &version.kind {
            call = call.text(collection::Kind::field_for(kind), kind);
        }
        if let Some(ms) = version.expires_ms {
            call = call.number("expires_at_ms", ms);
        }
        call
    }

    fn addressed(&self, call: Call) -> Call {
        self.plan.write_level.apply(call).text("bucket", &self.bucket.name)
    }

    /// One attempt to write keys with siblings. After an error, it must start again from the reads.
    fn write_siblings(
        &self,
        client: &mut Client,
        keys: &[(&[u8], Vec<&Version>)],
    ) -> Result<(), Error> {
        let mut round = |calls: Vec<Call>| -> Result<Vec<Answer>, Error> {
            client.pipeline(&calls).into_iter().collect()
        };
        let read =
            |key| self.plan.read_level.apply(Call::siblings(key)).text("bucket", &self.bucket.name);
        let found = round(keys.iter().map(|(key, _)| read(key)).collect())?;
        let most = keys.iter().map(|(_, siblings)| siblings.len()).max().unwrap_or(0);
        for place in 0..most {
            let writes = keys.iter().zip(&found).filter_map(|((key, siblings), found)| {
                let context = found.text("context").filter(|_| place == 0).unwrap_or_default();
                Some(self.set(key, siblings.get(place)?).text("context", &context))
            });
            round(writes.collect())?;
        }
        Ok(())
    }
}
