//! Finds and deletes the keys that a bucket has and the backup lacks.
//!
//! They are listed for the plan, and only those are deleted, so a key that appears after the user
//! has seen the plan stays.

use peerage_client::Call;
use peerage_core::limits::PAGE_KEYS_MAX;
use ring::digest::{SHA256, digest};

use super::census::NamedKeys;
use crate::tools::backup::keys;
use crate::tools::client::{Client, retry};
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::pages::{Stored, Version};
use crate::tools::parts::Buffer;

/// The deletes that are in flight at a time.
const PIPELINE_DEPTH: usize = 256;

/// Keys as digests, which take 16 bytes of memory each.
#[derive(Debug, Default)]
pub(super) struct KeySet(Vec<u128>);

/// The keys to delete, in pages that are labelled with their bucket.
pub(super) struct ExtraKeys(Buffer<String>);

impl KeySet {
    pub(super) fn insert(&mut self, key: &[u8]) {
        self.0.push(digest_of(key));
    }
}

impl ExtraKeys {
    pub(super) fn new(host: &Host) -> Self {
        Self(Buffer::new(host))
    }

    /// Adds the keys of a bucket that are not `kept`. `narrow` adds the level and prefix to a scan.
    pub(super) fn find(
        &mut self,
        client: &mut Client,
        bucket: &str,
        KeySet(mut kept): KeySet,
        narrow: &dyn Fn(Call) -> Call,
    ) -> Result<NamedKeys, Failure> {
        kept.sort_unstable();
        let (mut found, mut next) = (NamedKeys::default(), Some(0));
        while let Some(cursor) = next {
            let scan = narrow(Call::scan(cursor, PAGE_KEYS_MAX as u64)).text("bucket", bucket);
            let page = retry::call(client, &scan)?.page().map_err(Failure::unreadable)?;
            let mut extra = Vec::new();
            for record in &page.records {
                if kept.binary_search(&digest_of(&record.key)).is_err() {
                    found.add(&record.key);
                    let nothing = Version { kind: None, expires_ms: None, value: Vec::new() };
                    extra.push(Stored::of(&record.key, nothing));
                }
            }
            for chunk in extra.chunks(PIPELINE_DEPTH) {
                self.0.push(bucket.to_owned(), &keys::encode(chunk))?;
            }
            next = page.next;
        }
        Ok(found)
    }

    /// Deletes the keys, of which there are `count`. `level` adds the level to a request.
    pub(super) fn delete(
        mut self,
        client: &mut Client,
        count: u64,
        level: &dyn Fn(Call) -> Call,
    ) -> Result<(), Failure> {
        let progress = client.host.progress("delete", Some(count));
        let done = self.0.drain(|bucket, bytes| {
            let corrupt = || Failure::Failed(String::from("a temporary file is corrupt"));
            let records = keys::decode(&bytes).ok_or_else(corrupt)?;
            let delete = |it: &Stored| level(Call::delete(&it.key)).text("bucket", &bucket);
            retry::all(client, records.iter().map(delete).collect())?;
            progress.advance(records.len() as u64, records.len() as u64);
            Ok(())
        });
        client.host.note(&format!("restore: deleted {}", progress.finish()));
        done
    }
}

fn digest_of(key: &[u8]) -> u128 {
    u128::from_le_bytes(*digest(&SHA256, key).as_ref().first_chunk().expect("it has 32 bytes"))
}
