//! What the index is told of a key.

use bytes::Bytes;

use crate::api::search::IndexSettings;
use crate::api::search::fields::FieldChoice;
use crate::causality::lasts_until_ms;
use crate::hash::{Fingerprint, Key, Token};

/// Stands for a key in an index: its token and its mark.
pub type KeyId = u128;

/// What GET shows of a key, now and as its values expire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    pub key: Key,
    /// Each text with its expiry in Unix milliseconds, or 0. It is shown once those before it have
    /// expired. A deleted key has none.
    pub values: Vec<(Bytes, u64)>,
    /// Whether a value is a paged collection whose text is yet to be read.
    pub has_head: bool,
    /// Whether a text is only the beginning of its collection.
    pub is_cut: bool,
}

pub fn key_id(token: Token, mark: u64) -> KeyId {
    u128::from(token.0) << 64 | u128::from(mark)
}

impl Document {
    pub fn new(key: Key, values: Vec<(Bytes, u64)>) -> Self {
        Self { key, values, has_head: false, is_cut: false }
    }

    pub fn id(&self) -> KeyId {
        key_id(self.key.token, self.key.mark)
    }

    /// The texts that are ever shown, each with the time from which on it is, and its expiry.
    pub fn spans(&self) -> impl Iterator<Item = (&Bytes, u64, u64)> {
        let mut from_ms = 0;
        self.values.iter().filter_map(move |(text, expiry_ms)| {
            let until_ms = lasts_until_ms(*expiry_ms);
            (from_ms < until_ms)
                .then(|| (text, std::mem::replace(&mut from_ms, until_ms), *expiry_ms))
        })
    }

    /// Identifies everything that decides what an index holds of the key.
    pub fn digest(&self, (settings, choice): (IndexSettings, &FieldChoice)) -> u64 {
        let mut digest = Fingerprint::default();
        for number in [settings.digest(), choice.digest(), self.is_cut.into()] {
            digest.add(&number.to_le_bytes());
        }
        for (text, expiry_ms) in &self.values {
            digest.add(&(text.len() as u64).to_le_bytes());
            digest.add(&expiry_ms.to_le_bytes());
            digest.add(text);
        }
        digest.finish()
    }

    pub(super) fn bytes(&self) -> usize {
        let values: usize = self.values.iter().map(|(value, _)| value.len()).sum();
        size_of::<Self>() + self.key.bytes.len() + values
    }
}
