//! `bucket remove`: removes a bucket, after deleting its keys if that is asked for.

use clap::Args;
use peerage_client::Call;
use peerage_core::api::{Consistency, Subcode};
use peerage_core::limits::{CHANGE_TIMEOUT_MS, EXPIRED_KEPT_MS, EXPIRY_CHECK_MS};

use super::bucket::print_change;
use crate::cli::client::ClientFlags;
use crate::cli::failure::Failure;

/// Keys of one page; far fewer than may wait for the disk at a shard.
const PAGE_KEYS: u64 = 256;
/// A refusal takes half a second, so these rounds outlast the expired keys that scans do not show.
const ROUNDS_MAX: u64 = (EXPIRED_KEPT_MS + 2 * EXPIRY_CHECK_MS) / 500 + 2;
/// Rounds after which the wait is explained.
const ROUNDS_BEFORE_NOTE: u64 = 3;

/// Arguments of `bucket remove`.
#[derive(Args, Debug)]
pub(super) struct Removal {
    /// The bucket's name
    name: String,
    /// Delete its keys first; without this, only an empty bucket is removed
    #[arg(long)]
    delete_keys: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Removal {
    /// Keys are deleted only after the cluster has named them as the obstacle.
    pub(super) fn run(&self) -> Result<(), Failure> {
        let mut client = self.client.outside_buckets().client_with_timeout(CHANGE_TIMEOUT_MS)?;
        let call = Call::write("BUCKET_REMOVE").text("bucket", &self.name);
        let mut result = client.call(&call);
        if matches!(&result, Err(Failure::Failed(why)) if Subcode::TooFewReplicas.is_in(why)) {
            return Err(Failure::Failed(format!(
                "removing bucket {} needs every replica; nothing was changed. `peerage status` \
                 shows which node is missing",
                self.name
            )));
        }
        for round in 0..ROUNDS_MAX {
            let has_keys =
                matches!(&result, Err(Failure::Failed(why)) if Subcode::BucketNotEmpty.is_in(why));
            if !has_keys || !self.delete_keys {
                return print_change(&self.client, &self.name, &result?);
            }
            if round == 0 {
                let text = format!("bucket remove --delete-keys {}", self.name);
                // The deletes are ordinary ones, which the audit trail would not show.
                client.call(&Call::read("AUDIT").text("text", &text))?;
            } else if round == ROUNDS_BEFORE_NOTE {
                eprintln!("waiting up to a minute for expired keys to be purged");
            }
            self.delete_all().map_err(|failure| self.unfinished(&failure.to_string()))?;
            result = client.call(&call);
        }
        let answer =
            result.map_err(|_not_empty| self.unfinished("clients are still writing to it"))?;
        print_change(&self.client, &self.name, &answer)
    }

    fn delete_all(&self) -> Result<(), Failure> {
        let mut client = self.client.in_bucket(&self.name).client()?;
        let mut cursor = 0;
        loop {
            let scan =
                Call::scan(cursor, PAGE_KEYS).text("encoding", "base64").level(Consistency::All);
            let page = client.call(&scan)?;
            let mut deletes = Vec::new();
            for key in page.list("keys").unwrap_or_default() {
                let key = page.decoded(&key).map_err(Failure::unreadable)?;
                deletes.push(Call::delete(&key).level(Consistency::All));
            }
            for (result, delete) in client.pipeline(&deletes).into_iter().zip(&deletes) {
                if result.is_err() {
                    client.call(delete)?;
                }
            }
            match page.number("cursor") {
                None | Some(0) => return Ok(()),
                Some(next) => cursor = next,
            }
        }
    }

    fn unfinished(&self, why: &str) -> Failure {
        Failure::Failed(format!(
            "bucket {} was not removed, and some of its keys may be deleted; the command is safe \
             to repeat: {why}",
            self.name
        ))
    }
}
