//! Writes the cluster as an RDB file of Redis, for `export --rdb` and for `redis-cli --rdb`.
//!
//! The keys first go into a temporary backup, so the file has the guarantees of a backup, and no
//! byte of it is written before the cluster has been read completely.

mod convert;

use std::io::{self, BufWriter, Seek, Write};
use std::path::PathBuf;

use peerage_client::Call;
use peerage_core::api::FUNCTIONS_BUCKET;
use peerage_core::hash::DEFAULT_BUCKET;

use super::Omissions;
use crate::tools::backup::file::Compression;
use crate::tools::backup::job::Job;
use crate::tools::backup::omission::Lacks;
use crate::tools::client::{Client, ReadLevel};
use crate::tools::failure::Failure;
use crate::tools::host::Host;
use crate::tools::text::{counted, printable};
use crate::tools::{pages, parts};
use convert::Converter;
pub(crate) use convert::Counts;

const BUFFER_BYTES: usize = 256 * 1024;
/// The keys with siblings that a node names in its log.
const LOGGED_KEYS_MAX: u64 = 100;

/// The settings of an export as an RDB file.
pub(crate) struct RdbExport<'a> {
    pub(crate) host: Host,
    /// The one bucket to write, instead of all databases.
    pub(crate) bucket: Option<&'a str>,
    pub(crate) level: ReadLevel,
    /// Whether each key is copied as it is when it is reached.
    pub(crate) no_snapshot: bool,
    /// Whether streams are encoded for Redis 8.8 and Valkey 9.1.
    pub(crate) new_streams: bool,
    /// Where temporary files go.
    pub(crate) folder: PathBuf,
    /// Inside a node, the export shows no progress and names fewer keys.
    pub(crate) is_in_node: bool,
    /// Is told what the file lacks.
    pub(crate) warn: &'a dyn Fn(&str),
}

impl RdbExport<'_> {
    pub(crate) fn write(
        &self,
        client: &mut Client,
        out: &mut dyn Write,
    ) -> Result<Counts, Failure> {
        let mut omissions = self.check_buckets(client)?;
        let job = Job {
            command: "export",
            level: self.level.clone(),
            no_snapshot: self.no_snapshot,
            compression: Compression::None,
            folder: self.folder.clone(),
            is_quiet: self.is_in_node,
            includes: &|name: &str| {
                name == FUNCTIONS_BUCKET
                    || self.bucket.map_or_else(|| database(name).is_some(), |only| only == name)
            },
        };
        let mut backup =
            self.host.files.temporary(&self.folder).map_err(|why| self.no_room(&why))?;
        let contents = job.write(client, &backup)?;
        let damaged = contents.omitted.iter().filter(|it| it.lacks == Lacks::Collection).count();
        if damaged > 0 {
            return Err(Failure::Damaged(format!(
                "the cluster has {}; `peerage salvage` copies what is left of one",
                counted(damaged, "damaged collection")
            )));
        }
        backup.rewind().map_err(|why| self.no_room(&why))?;
        let out = BufWriter::with_capacity(BUFFER_BYTES, out);
        let counts = Converter::new(self, &contents, out)?.run(&backup)?;
        if counts.with_siblings > 0 {
            let keys = counted(counts.with_siblings, "key");
            (self.warn)(&format!("left out the siblings of {keys}; each has what a read shows"));
            omissions.add_siblings(client, &counts.siblings_by_bucket)?;
        }
        Ok(Counts { omissions, ..counts })
    }

    /// Fails if the chosen bucket does not exist, or finds those that have no place in the file.
    fn check_buckets(&self, client: &mut Client) -> Result<Omissions, Failure> {
        let mut omissions = Omissions::default();
        if let Some(name) = self.bucket {
            client.call(&self.level.apply(Call::read("COUNT")).text("bucket", name))?;
        } else {
            // This fails at once if no node answers, where the next request would be retried.
            client.call(&Call::read("STATUS"))?;
            omissions.add_buckets(client, &self.level, &|name| database(name).is_some())?;
        }
        Ok(omissions)
    }

    /// Names the `number`th key that loses siblings.
    fn warn_of_siblings(&self, number: u64, siblings: &str, bucket: &str, key: &[u8]) {
        if !self.is_in_node || number <= LOGGED_KEYS_MAX {
            (self.warn)(&format!("left out {siblings} of {} in {bucket}", printable(key)));
        }
    }

    fn no_room(&self, error: &io::Error) -> Failure {
        parts::cannot_keep(&self.host, &self.folder, error)
    }
}

/// The number of the Redis database that a bucket is.
fn database(bucket: &str) -> Option<u64> {
    let mut names = std::iter::once(String::from(DEFAULT_BUCKET)).chain(pages::databases());
    names.position(|name| name == bucket).map(|number| number as u64)
}
