//! Which keys of a backup are restored, and into which bucket.

use std::fmt;

use peerage_client::Call;
use peerage_core::api::FUNCTIONS_BUCKET;

use crate::tools::text;

/// By default, every key goes back into its own bucket, and other keys stay.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    pub(crate) bucket: Option<String>,
    pub(crate) prefix: Vec<u8>,
    /// Whether the prefix is a whole key, and selects no longer one.
    pub(crate) is_exact: bool,
    pub(crate) into: Option<String>,
    pub(crate) deletes_extra: bool,
}

impl Selection {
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

    pub(super) fn has_key(&self, bucket: &str, key: &[u8]) -> bool {
        self.has_bucket(bucket) && self.matches(key)
    }

    pub(super) fn matches(&self, key: &[u8]) -> bool {
        if self.is_exact { key == self.prefix } else { key.starts_with(&self.prefix) }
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
        let part = if self.is_exact { "name" } else { "prefix" };
        format!(" with the {part} '{}'", text::printable_cut(&self.prefix, 60))
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = self.bucket.as_deref().unwrap_or("all buckets");
        write!(out, "the keys{} of {source}", self.qualifier())?;
        self.into.iter().try_for_each(|name| write!(out, " into {name}"))
    }
}
