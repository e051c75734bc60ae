//! `backup`: the arguments and the output of its commands.

mod create;
mod follow;
mod list;
mod restore;
mod time;
mod verify;

use clap::{Args, Subcommand};

use super::client::ClientFlags;
use super::failure::Failure;
use crate::tools::backup::status::TIMEOUT_MS;
use crate::tools::client::Client;

/// Arguments of `backup`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A backup holds every bucket with its settings and merge rules, and every key with its type, siblings
and expiry time. The cluster keeps serving meanwhile. The collections and counters of a partition
are copied as of one instant. A backup restores into a cluster of any size or mode.

Examples:
  peerage backup create monday.backup --addr 127.0.0.1:6379,127.0.0.1:6380
  peerage backup follow backups --interval 10s --keep 7d
  peerage backup list backups
  peerage backup verify monday.backup
  peerage backup restore monday.backup --yes
  peerage backup restore backups --at 14:05 --bucket db1 --delete-extra

Exit codes: 1 the backup is damaged or lacks something, or the command did not finish and can be
repeated. PEERAGE_LEVEL does not apply to backups.")]
pub(crate) struct BackupCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Write a backup; an earlier one of the cluster is replaced only when the new one is complete
    Create(create::Create),
    /// Keep a directory current, so that a restore can go back to any recent time
    Follow(follow::Follow),
    /// Show the restore points of a directory and their sizes; needs no cluster
    List(list::List),
    /// Check every byte of a backup, and list its buckets; needs no cluster
    Verify(verify::Verify),
    /// Verify a backup, show a plan, then write all of its keys or a part of them
    Restore(restore::Restore),
}

/// The flag of the commands that read the directory of a continuous backup.
#[derive(Args, Debug)]
struct PartialFlag {
    /// Accept a directory that lacks its newest restore points, as a copy of a running backup may
    #[arg(long)]
    allow_partial: bool,
}

impl BackupCommand {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        match &self.action {
            Action::Create(command) => command.run(),
            Action::Follow(command) => command.run(),
            Action::List(command) => command.run(),
            Action::Verify(command) => command.run(),
            Action::Restore(command) => command.run(),
        }
    }
}

/// A named bucket only gets a warning, because `PEERAGE_BUCKET` may be set for other commands.
fn client_for_all_buckets(flags: &ClientFlags) -> Result<Client, Failure> {
    if let Some(bucket) = &flags.bucket {
        eprintln!("warning: a backup holds every bucket, not only {bucket}; `export` copies one");
    }
    flags.outside_buckets().client_with_timeout(TIMEOUT_MS)
}
