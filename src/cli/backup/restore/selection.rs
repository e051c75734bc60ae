//! Which keys of a backup are restored, and into which bucket.

use std::ffi::OsString;
use std::fmt;

use clap::Args;
use peerage_client::Call;
use peerage_core::api::{FUNCTIONS_BUCKET, is_bucket_name};

use crate::cli::data::argument;
use crate::cli::failure::Failure;
use crate::cli::output::text;

/// The flags that choose keys, besides `--bucket`.
#[derive(Args, Debug)]
pub(super) struct SelectionFlags {
    /// Restore only keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// PREFIX is in base64
    #[arg(long, requires = "prefix")]
    base64: bool,
    /// Write the keys of --bucket into this bucket, which is created if it is missing
    #[arg(long, value_name = "NAME", requires = "bucket")]
    into: Option<String>,
    /// Also delete the keys that the backup lacks, within --bucket and --prefix
    #[arg(long)]
    delete_extra: bool,
}

/// Those flags, checked.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) bucket: Option<String>,
    pub(super) prefix: Vec<u8>,
    pub(super) into: Option<String>,
    pub(super) deletes_extra: bool,
}

impl Selection {
    pub(super) fn new(flags: &SelectionFlags, bucket: Option<String>) -> Result<Self, Failure> {
        let prefix = flags.prefix.as_ref().map(|it| argument::bytes(it, flags.base64));
        let (prefix, into) = (prefix.transpose()?, flags.into.clone());
        let names = || bucket.iter().chain(&into);
        // An unset shell variable must not widen a restore to all keys.
        let why = if prefix.as_ref().is_some_and(Vec::is_empty) {
            String::from("--prefix is empty; leave it out to restore all keys")
        } else if let Some(name) = names().find(|it| !is_bucket_name(it)) {
            format!("{name:?} is not a valid name for a bucket")
        } else if into.is_some() && names().any(|it| it == FUNCTIONS_BUCKET) {
            format!("{FUNCTIONS_BUCKET} holds the Redis functions, and is only restored in place")
        } else {
            let prefix = prefix.unwrap_or_default();
            return Ok(Self { bucket, prefix, into, deletes_extra: flags.delete_extra });
        };
        Err(Failure::Usage(why))
    }

    pub(super) fn is_partial(&self) -> bool {
        self.bucket.is_some() || !self.prefix.is_empty()
    }

    /// Whether keys of this bucket of the backup are restored.
    pub(super) fn has_bucket(&self, name: &str) -> bool {
        match &self.bucket {
            Some(bucket) => bucket == name,
            None => self.prefix.is_empty() || name != FUNCTIONS_BUCKET,
        }
    }

    /// Limits a scan or a count to the prefix.
    pub(super) fn filter(&self, call: Call) -> Call {
        if self.prefix.is_empty() { call } else { call.bytes(&[("prefix", &self.prefix[..])]) }
    }

    /// What follows "keys" in a message.
    pub(super) fn qualifier(&self) -> String {
        if self.prefix.is_empty() {
            return String::new();
        }
        format!(" with the prefix '{}'", text::printable_cut(&self.prefix, 60))
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = self.bucket.as_deref().unwrap_or("all buckets");
        write!(out, "the keys{} of {source}", self.qualifier())?;
        self.into.iter().try_for_each(|name| write!(out, " into {name}"))
    }
}
