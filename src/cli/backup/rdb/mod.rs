//! Writes the cluster as an RDB file of Redis, for `export --rdb` and for `redis-cli --rdb`.
//!
//! The keys first go into a temporary backup, so the file has the guarantees of a backup, and no
//! byte of it is written before the cluster has been read completely.

mod convert;

use std::io::{self, BufWriter, IsTerminal, Seek, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use peerage_client::Call;
use peerage_core::api::FUNCTIONS_BUCKET;
use peerage_core::hash::DEFAULT_BUCKET;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use super::job::{Job, Written};
use super::status::TIMEOUT_MS;
use super::{bucket, create};
use crate::cli::client::{Client, ClientFlags, ReadLevel};
use crate::cli::data::{pages, parts};
use crate::cli::failure::Failure;
use crate::cli::output::text::{counted, printable};
use crate::cli::output::{Cell, Printer};
use convert::{Converter, Counts};

const BUFFER_BYTES: usize = 256 * 1024;
/// The keys with siblings that a node names in its log.
const LOGGED_KEYS_MAX: u64 = 100;

/// The flags of `export` that need `--rdb`.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct RdbFlags {
    /// With --rdb, copy each key as it is when it is reached, which takes no memory on the nodes
    #[arg(long, requires = "rdb")]
    no_snapshot: bool,
    /// With --rdb, suit Redis 8.8 and Valkey 9.1 instead of Redis 7, which encodes stream values of
    /// exactly 16,378 or 2,097,146 bytes differently
    #[arg(long, requires = "rdb")]
    new_streams: bool,
}

struct Export<'a> {
    /// The one bucket to write, instead of all databases.
    bucket: Option<&'a str>,
    level: ReadLevel,
    flags: RdbFlags,
    /// Where temporary files go.
    folder: PathBuf,
    is_in_node: bool,
}

/// Runs `export --rdb`.
pub(crate) fn export(
    path: &Path,
    client_flags: &ClientFlags,
    level: &ReadLevel,
    flags: RdbFlags,
) -> Result<(), Failure> {
    let is_stdout = path == Path::new("-");
    if is_stdout && (io::stdout().is_terminal() || client_flags.output.is_some()) {
        let text = "an RDB file on stdout needs a pipe or a file there, and no --output";
        return Err(Failure::Usage(String::from(text)));
    }
    let client = &mut client_flags.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
    let (bucket, folder) = (client_flags.bucket.as_deref(), create::scratch_folder(path));
    let export = Export { bucket, level: level.clone(), flags, folder, is_in_node: false };
    let mut counts = Counts::default();
    if is_stdout {
        export.write(client, &mut io::stdout().lock(), &mut counts)?;
    } else {
        create::replace(path, |mut file| export.write(client, &mut file, &mut counts))?;
    }
    let Some(format) = client_flags.output else { return Ok(()) };
    let mut printer = Printer::new(format, &["exported", "with_siblings"], io::stdout().lock());
    let row = [Cell::Number(counts.keys), Cell::Number(counts.with_siblings)];
    printer.row(&row).and_then(|()| printer.end()).map(drop).map_err(Failure::output)
}

/// The [`RdbWriter`](peerage_server::RdbWriter) of a node.
pub(crate) fn write_in_node(
    node: mpsc::Sender<DuplexStream>,
    out: &mut dyn Write,
) -> Result<(), String> {
    let (level, flags, folder) = (ReadLevel::default(), RdbFlags::default(), std::env::temp_dir());
    let export = Export { bucket: None, level, flags, folder, is_in_node: true };
    let written = Client::in_process(node, TIMEOUT_MS)
        .and_then(|mut client| export.write(&mut client, out, &mut Counts::default()));
    written.map(drop).map_err(|why| why.to_string())
}

impl Export<'_> {
    fn write(
        &self,
        client: &mut Client,
        out: &mut dyn Write,
        counts: &mut Counts,
    ) -> Result<Written, Failure> {
        self.check_buckets(client)?;
        let job = Job {
            command: "export",
            level: self.level.clone(),
            no_snapshot: self.flags.no_snapshot,
            folder: self.folder.clone(),
            is_quiet: self.is_in_node,
            includes: &|name: &str| {
                name == FUNCTIONS_BUCKET
                    || self.bucket.map_or_else(|| database(name).is_some(), |only| only == name)
            },
        };
        let mut backup = parts::temporary_file(&self.folder).map_err(|why| self.no_room(&why))?;
        let written = job.write_file(client, &backup)?;
        if written.damaged > 0 {
            return Err(Failure::Damaged(format!(
                "the cluster has {}; `peerage salvage` copies what is left of one",
                counted(written.damaged, "damaged collection")
            )));
        }
        backup.rewind().map_err(|why| self.no_room(&why))?;
        let out = BufWriter::with_capacity(BUFFER_BYTES, out);
        *counts = Converter::new(self, &written, out)?.run(&backup)?;
        if counts.with_siblings > 0 {
            let keys = counted(counts.with_siblings, "key");
            self.warn(&format!("left out the siblings of {keys}; each has what a read shows"));
        }
        Ok(written)
    }

    /// Fails if the chosen bucket does not exist, or names those that have no place in the file.
    fn check_buckets(&self, client: &mut Client) -> Result<(), Failure> {
        let count = |client: &mut Client, name: &str| {
            let call = self.level.apply(Call::read("COUNT")).text("bucket", name);
            client.call(&call).map(|answer| answer.number("count").unwrap_or(0))
        };
        if let Some(name) = self.bucket {
            return count(client, name).map(drop);
        }
        // This fails at once if no node answers, where the next request would be retried.
        client.call(&Call::read("STATUS"))?;
        for bucket in bucket::listed(client)? {
            let name = bucket.name.as_str();
            let is_included = name == FUNCTIONS_BUCKET || database(name).is_some();
            if !is_included && !matches!(count(client, name), Ok(0)) {
                self.warn(&format!(
                    "left out the bucket {name}, which is no Redis database; `peerage export --rdb \
                     --bucket {name}` writes it"
                ));
            }
        }
        Ok(())
    }

    /// Names the `number`th key that loses siblings.
    fn warn_of_siblings(&self, number: u64, siblings: &str, bucket: &str, key: &[u8]) {
        if !self.is_in_node || number <= LOGGED_KEYS_MAX {
            self.warn(&format!("left out {siblings} of {} in {bucket}", printable(key)));
        }
    }

    fn warn(&self, text: &str) {
        if self.is_in_node {
            tracing::warn!("RDB file: {text}");
        } else {
            eprintln!("export: warning: {text}");
        }
    }

    fn no_room(&self, error: &io::Error) -> Failure {
        parts::cannot_keep(&self.folder, error)
    }
}

/// The number of the Redis database that a bucket is.
fn database(bucket: &str) -> Option<u64> {
    let mut names = std::iter::once(String::from(DEFAULT_BUCKET)).chain(pages::databases());
    names.position(|name| name == bucket).map(|number| number as u64)
}
