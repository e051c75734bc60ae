//! `backup`: the arguments and the output of its commands.

mod create;
mod follow;
mod list;
mod location;
mod restore;
mod time;
mod verify;

use clap::{Args, Subcommand};

use super::client::ClientFlags;
use super::failure::Failure;
use crate::tools::backup::status::TIMEOUT_MS;
use crate::tools::client::Client;
use crate::tools::host::Host;

/// Arguments of `backup`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A backup holds every bucket with its settings and merge rules, and every key with its type, siblings
and expiry time. The cluster keeps serving meanwhile. The collections and counters of a partition
are copied as of one instant. A backup restores into a cluster of any size or mode.

Object storage: each command takes s3://BUCKET/NAME in place of its file or directory, and needs the
rights to get, put, list and delete objects. These settings apply; a variable comes before the
profile (AWS_PROFILE, or default) in ~/.aws/credentials and ~/.aws/config:
  AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN   no role is assumed or looked up
  AWS_REGION           us-east-1 by default
  AWS_ENDPOINT_URL     another server than AWS, such as https://storage.example.com:9000
  AWS_CA_BUNDLE        the CAs to trust, in place of the system's
  AWS_MAX_ATTEMPTS     10 by default, which outlasts an outage of a minute
An object appears only when it is complete. A killed upload leaves invisible parts, so give the
bucket a lifecycle rule that aborts incomplete uploads. If `follow` was killed on another host, the
next one waits 20 seconds for its lock.

Encryption: with --age-key-file, the backup or each restore point is a file in the age format. The
names, sizes and `state` file of a directory are not encrypted, and neither are the temporary files
in TMPDIR. To change the key of a directory, add the new key to the file, restart `follow`, and
remove the old key when its restore points have expired.

Examples:
  peerage backup create monday.backup --addr 127.0.0.1:6379,127.0.0.1:6380
  peerage backup follow backups --interval 10s --keep 7d
  peerage backup follow s3://backups/shop --age-key-file backup.key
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
fn client_for_all_buckets(flags: &ClientFlags, host: Host) -> Result<Client, Failure> {
    if let Some(bucket) = &flags.bucket {
        eprintln!("warning: a backup holds every bucket, not only {bucket}; `export` copies one");
    }
    client_on(flags, host)
}

fn client_on(flags: &ClientFlags, host: Host) -> Result<Client, Failure> {
    let mut client = flags.outside_buckets().client_with_timeout(TIMEOUT_MS)?;
    client.host = host;
    Ok(client)
}
