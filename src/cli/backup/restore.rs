//! `backup restore`: shows the plan of a restore, asks for a confirmation, and carries it out.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use peerage_core::api::{FUNCTIONS_BUCKET, is_bucket_name};

use super::location::KeyFlag;
use super::{PartialFlag, time};
use crate::cli::admin::cluster::confirm;
use crate::cli::client::{ClientFlags, WriteFlags};
use crate::cli::data::argument;
use crate::cli::failure::Failure;
use crate::cli::output::print_counts;
use crate::cli::parser::LOCATION;
use crate::cli::settings::home;
use crate::tools::pages::mistaken_database;
use crate::tools::restore::time::Moment;
use crate::tools::restore::{self, Counts, Selection};

/// Arguments of `backup restore`.
#[derive(Args, Debug)]
#[command(mut_arg("level", |it| {
    it.env(None).help("Write consistency level [default: quorum, or each with sites]")
}))]
#[command(mut_arg("bucket", |it| {
    it.env(None).help("Restore only this bucket, such as db1 [default: all]")
}))]
pub(super) struct Restore {
    /// Backup file, or the directory of a continuous backup; either may be `s3://BUCKET/NAME`
    #[arg(id = LOCATION, value_name = "PATH", value_parser = home::parser())]
    path: PathBuf,
    /// Time to go back to: '10 minutes ago', '14:05', 'yesterday 2:30pm', '2027-01-31 14:05 UTC',
    /// Unix time, or as `date` and logs print it; in this host's zone unless it names one [default:
    /// the newest restore point]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    #[command(flatten)]
    partial: PartialFlag,
    #[command(flatten)]
    key: KeyFlag,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before replacing keys or settings, or before restoring less than the backup holds
    #[arg(long, short)]
    yes: bool,
    /// Number of connections, spread over the nodes of --addr
    #[arg(long, value_name = "N", default_value_t = 4)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=64))]
    connections: u16,
    #[command(flatten)]
    level: WriteFlags,
    #[command(flatten)]
    client: ClientFlags,
}

/// The flags that choose keys, besides `--bucket`.
#[derive(Args, Debug)]
struct SelectionFlags {
    /// Restore only keys with this prefix
    #[arg(long, value_name = "PREFIX", group = "keys")]
    prefix: Option<OsString>,
    /// Restore only this key
    #[arg(long, value_name = "KEY", group = "keys", conflicts_with = "delete_extra")]
    key: Option<OsString>,
    /// PREFIX or KEY is in base64
    #[arg(long, requires = "keys")]
    base64: bool,
    /// Write the keys of --bucket into this bucket, which is created if it is missing
    #[arg(long, value_name = "NAME", requires = "bucket")]
    into: Option<String>,
    /// Also delete the keys that the backup lacks, within --bucket and --prefix
    #[arg(long)]
    delete_extra: bool,
}

impl Restore {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let restore = restore::Restore {
            path: &self.path,
            has_time: self.at.is_some(),
            moment: &|now_ms| self.moment(now_ms),
            allows_partial: self.partial.allow_partial,
            selection: self.selection.check(self.bucket()?)?,
            level: self.level.level(),
            nodes: self.client.addr.len(),
            connections: self.connections,
        };
        let client = &mut super::client_on(&self.client, self.key.host_for(&self.path)?)?;
        let prepared = restore.prepare(client)?;
        if let Some(warning) = self.selection.into.as_deref().and_then(mistaken_database) {
            eprintln!("restore: warning: {warning}");
        }
        let complete = prepared.require_complete();
        if self.dry_run {
            eprintln!("restore: this was a dry run; nothing was written");
            return complete.and(self.show(prepared.expected_counts()));
        } else if prepared.has_warnings() && !self.yes {
            confirm()?;
        }
        let shown = self.show(restore.run(client, prepared)?);
        complete.map_err(|why| Failure::Damaged(format!("all else was restored, but {why}")))?;
        shown
    }

    /// `PEERAGE_BUCKET` may be meant for other commands. Following it could leave buckets out, and
    /// ignoring it could overwrite them.
    fn bucket(&self) -> Result<Option<String>, Failure> {
        match std::env::var("PEERAGE_BUCKET") {
            Ok(name) if self.client.bucket.is_none() && !name.is_empty() => {
                Err(Failure::Usage(format!(
                    "PEERAGE_BUCKET is set; add --bucket {name} to restore only that bucket, or \
                     unset the variable to restore all. Nothing was written."
                )))
            }
            Ok(_) | Err(_) => Ok(self.client.bucket.clone()),
        }
    }

    fn moment(&self, now_ms: u64) -> Result<Moment, Failure> {
        let local = time::local_zone().map_err(Failure::Usage)?;
        Moment::parse(self.at.as_deref().unwrap_or("now"), now_ms, &local)
            .map_err(|why| Failure::Usage(format!("--at: {why}")))
    }

    fn show(&self, Counts { restored, expired, deleted }: Counts) -> Result<(), Failure> {
        let Some(format) = self.client.output else { return Ok(()) };
        if self.selection.delete_extra {
            print_counts(format, &["restored", "expired", "deleted"], &[restored, expired, deleted])
        } else {
            print_counts(format, &["restored", "expired"], &[restored, expired])
        }
    }
}

impl SelectionFlags {
    fn check(&self, bucket: Option<String>) -> Result<Selection, Failure> {
        let (is_exact, prefix) = (self.key.is_some(), self.key.as_ref().or(self.prefix.as_ref()));
        let prefix = prefix.map(|it| argument::bytes(it, self.base64));
        let (prefix, into) = (prefix.transpose()?, self.into.clone());
        let names = || bucket.iter().chain(&into);
        // An unset shell variable must not widen a restore to all keys.
        let why = if prefix.as_ref().is_some_and(Vec::is_empty) {
            let flag = if is_exact { "--key" } else { "--prefix" };
            format!("{flag} is empty; leave it out to restore all keys")
        } else if let Some(name) = names().find(|it| !is_bucket_name(it)) {
            format!("{name:?} is not a valid name for a bucket")
        } else if into.is_some() && names().any(|it| it == FUNCTIONS_BUCKET) {
            format!("{FUNCTIONS_BUCKET} holds the Redis functions, and is only restored in place")
        } else {
            let prefix = prefix.unwrap_or_default();
            let deletes_extra = self.delete_extra;
            return Ok(Selection { bucket, prefix, is_exact, into, deletes_extra });
        };
        Err(Failure::Usage(why))
    }
}
