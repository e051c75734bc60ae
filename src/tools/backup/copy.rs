//! Copies each key of a bucket as it is when a scan reaches it.
//!
//! Each bucket in use takes one scan of all records, so the time grows with keys times buckets. If
//! a key has siblings and one of them is a large collection, the backup may hold only the value
//! that a read shows, and records that as an omission.

use std::io::Write;

use peerage_client::Call;
use peerage_core::limits::PAGE_KEYS_MAX;

use super::bucket::Bucket;
use super::omission::Lacks;
use super::output::Output;
use crate::tools::client::{Client, ReadLevel, retry};
use crate::tools::failure::Failure;
use crate::tools::host::Progress;
use crate::tools::pages::{self, FullPage, Large, Stored};
use crate::tools::parts::{self, Part};

pub(super) struct Copier<'a, W> {
    pub(super) client: &'a mut Client,
    pub(super) level: &'a ReadLevel,
    pub(super) output: Output<W>,
    pub(super) progress: &'a Progress,
}

impl<W: Write> Copier<'_, W> {
    pub(super) fn copy(&mut self, bucket: &Bucket) -> Result<(), Failure> {
        self.output.write(bucket, Part::ONLY, &[])?;
        let mut next = Some(0);
        while let Some(cursor) = next {
            let page = self.scan(&bucket.name, cursor)?;
            self.progress.advance(page.records.len() as u64, page.records.len() as u64);
            next = page.next;
            let (mut whole, mut large) = (Vec::new(), Vec::new());
            for (index, record) in page.records.into_iter().enumerate() {
                let left_out = page.large.get(&index);
                if left_out.is_some_and(|&it| it == Large::Sibling || !record.siblings.is_empty()) {
                    self.output.omit(Lacks::Siblings.of(&bucket.name, &record.key))?;
                }
                if matches!(left_out, Some(Large::Shown(_))) {
                    large.push(record.key);
                } else {
                    whole.push(record);
                }
            }
            self.output.write(bucket, Part::ONLY, &whole)?;
            large.iter().try_for_each(|key| self.copy_collection(bucket, key))?;
        }
        Ok(())
    }

    /// Goes on without a collection that is damaged.
    fn copy_collection(&mut self, bucket: &Bucket, key: &[u8]) -> Result<(), Failure> {
        let name = &bucket.name;
        match parts::download_live(self.client, key, &|call: Call| call.text("bucket", name)) {
            Ok(Some(found)) => {
                found.each(|part, shown| self.output.write(bucket, part, &[Stored::of(key, shown)]))
            }
            Ok(None) => Ok(()),
            Err(Failure::Damaged(why)) => {
                self.progress.note(&format!("backup: warning: in the bucket {name}, {why}"));
                self.output.omit(Lacks::Collection.of(name, key))
            }
            Err(failure) => Err(failure),
        }
    }

    fn scan(&mut self, bucket: &str, cursor: u64) -> Result<FullPage, Failure> {
        let scan = pages::with_siblings(Call::scan(cursor, PAGE_KEYS_MAX as u64));
        FullPage::of(&retry::call(self.client, &self.level.apply(scan).text("bucket", bucket))?)
    }
}
