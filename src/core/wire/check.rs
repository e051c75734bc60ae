//! Request validation shared by all protocols: limits on keys, values and batches, consistency
//! level names, and context and session tokens.

use std::collections::BTreeSet;

use base64::Engine;
use base64::alphabet;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;

use crate::api::{
    BUCKET_NAME_BYTES_MAX, BatchKind, Consistency, Fault, Item, OnlyIf, Op, PlacedBucket, Written,
    is_bucket_name,
};
use crate::causality::SessionToken;
use crate::hash::{BucketId, Key, PartitionId, Token};
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_KEYS_MAX, COMMAND_KEYS_MAX, CONTEXT_BYTES_MAX, KEY_BYTES_MAX,
    SESSION_ENTRIES_MAX, TRANSACTION_BYTES_MAX,
};

/// The key of these bytes in a bucket, if it is not too long.
pub(super) fn key(bucket: PlacedBucket, bytes: Bytes) -> Result<Key, Fault> {
    if bytes.len() > KEY_BYTES_MAX {
        return Err(Fault::KeyTooLarge { bytes: length(bytes.len()) });
    }
    Ok(bucket.key(bytes))
}

/// A pattern or prefix of keys, if it is not too long.
pub(super) fn filter(bytes: Bytes) -> Result<Bytes, Fault> {
    key(PlacedBucket::default(), bytes).map(|key| key.bytes)
}

/// Validates a bucket name and returns its id. The bucket need not exist.
pub(super) fn bucket(name: &str) -> Result<BucketId, Fault> {
    if is_bucket_name(name) {
        return Ok(BucketId::named(name));
    }
    let text = format!(
        "a bucket name must be 1 to {BUCKET_NAME_BYTES_MAX} letters, digits, dots, underscores or \
         hyphens"
    );
    Err(Fault::BadRequest { text })
}

/// Parses a VERIFY cursor, which is the number of the first partition to compare.
pub(super) fn first_partition(cursor: u64) -> Result<PartitionId, Fault> {
    u16::try_from(cursor).map(PartitionId).map_err(|_too_large| bad_cursor())
}

/// Parses a scan cursor into the ring position where the page starts.
pub(super) fn scan_position(cursor: u64) -> Result<Token, Fault> {
    Token::at_cursor(cursor).ok_or_else(bad_cursor)
}

pub(super) fn bad_cursor() -> Fault {
    let text = "use 0 or the cursor returned by the previous page".to_string();
    Fault::BadCursor { text }
}

/// The value, if it is not too long.
pub(super) fn value(bytes: Bytes, bytes_max: usize) -> Result<Bytes, Fault> {
    if bytes.len() > bytes_max {
        return Err(Fault::ValueTooLarge { bytes: length(bytes.len()), max: length(bytes_max) });
    }
    Ok(bytes)
}

/// How to handle a batch with duplicate keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duplicates {
    /// The last value wins, as if the values had been set in order.
    LastWins,
    /// The batch is refused.
    Refused,
}

/// The batch of these items, if they are not too many.
pub(super) fn batch(
    items: Vec<Item>,
    kind: BatchKind,
    duplicates: Duplicates,
) -> Result<Op, Fault> {
    batch_within((BATCH_KEYS_MAX, BATCH_BYTES_MAX), items, kind, duplicates)
}

/// The same for an MSET, which may be as large as a transaction.
pub(super) fn mset(items: Vec<Item>) -> Result<Op, Fault> {
    let limits = (COMMAND_KEYS_MAX, TRANSACTION_BYTES_MAX);
    batch_within(limits, items, BatchKind::Any, Duplicates::LastWins)
}

fn batch_within(
    (keys_max, bytes_max): (usize, usize),
    mut items: Vec<Item>,
    kind: BatchKind,
    duplicates: Duplicates,
) -> Result<Op, Fault> {
    let bytes = items.iter().map(Item::bytes).sum();
    if items.len() > keys_max || bytes > bytes_max {
        return Err(batch_too_large(items.len(), bytes));
    }
    let mut seen = BTreeSet::new();
    let mut last: Vec<bool> = items.iter().rev().map(|item| seen.insert(&item.key)).collect();
    let distinct = seen.len();
    drop(seen);
    if distinct < items.len() {
        if duplicates == Duplicates::Refused {
            let double = last.iter().rev().position(|is_last| !is_last);
            let item = double.and_then(|index| items.get(index));
            let key = item.map_or_else(String::new, |i| i.key.bytes.escape_ascii().to_string());
            return Err(Fault::DuplicateKey { key });
        }
        items.retain(|_| last.pop().expect("there is one mark for each item"));
    }
    Ok(Op::Batch { items, kind })
}

/// Parses the EXPIRE options NX, XX, GT and LT, with the error messages of Redis.
pub(super) fn only_if<'a>(words: impl Iterator<Item = &'a [u8]>) -> Result<OnlyIf, Fault> {
    crate::redis::options::only_if(words).map_err(|text| Fault::BadRequest { text })
}

/// No entry of a session token takes more characters than this.
const ENTRY_CHARS_MAX: usize = 64;

/// Parses a consistency level name.
pub(super) fn level(name: &str) -> Result<Consistency, Fault> {
    Consistency::from_name(name).ok_or_else(|| {
        let names: Vec<_> = Consistency::VARIANTS.iter().map(|level| level.name()).collect();
        let levels = names.join(", ");
        let text = format!("unknown consistency level {name:?}; the levels are {levels}");
        Fault::BadRequest { text }
    })
}

/// Parses a context token. An empty token means that the client has seen nothing.
pub(super) fn context(text: &[u8]) -> Result<Bytes, Fault> {
    if text.len() > CONTEXT_BYTES_MAX * 2 {
        let text = format!("the context token is longer than {CONTEXT_BYTES_MAX} bytes");
        return Err(Fault::BadContext { text });
    }
    from_base64(text).ok_or_else(|| Fault::BadContext {
        text: "the context token is not valid base64url".to_string(),
    })
}

/// Parses a session token. An empty token starts a new session.
pub(super) fn session(text: &[u8]) -> Result<SessionToken, Fault> {
    let bad = |text: &str| Fault::BadSession { text: text.to_string() };
    if text.len() > SESSION_ENTRIES_MAX * ENTRY_CHARS_MAX {
        return Err(seen_too_much());
    }
    let session = from_base64(text).and_then(|token| SessionToken::decode(&token));
    let session =
        session.ok_or_else(|| bad("the session token is corrupt or was not issued by Peerage"))?;
    in_bounds(&session)?;
    Ok(session)
}

/// Refuses a session whose clock has too many entries.
pub(super) fn in_bounds(session: &SessionToken) -> Result<(), Fault> {
    if session.is_too_large() { Err(seen_too_much()) } else { Ok(()) }
}

fn seen_too_much() -> Fault {
    let text = format!("the session token has more than {SESSION_ENTRIES_MAX} entries");
    Fault::BadSession { text }
}

/// Base64 in either alphabet, with or without padding.
pub(super) fn from_base64(text: &[u8]) -> Option<Bytes> {
    const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(false);
    const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
    const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);
    let url_safe = text.iter().any(|byte| matches!(byte, b'-' | b'_'));
    let decoded = if url_safe { URL_SAFE.decode(text) } else { STANDARD.decode(text) };
    decoded.ok().map(Bytes::from)
}

/// The number that an increment or an append returned.
pub(super) fn result(written: &Written) -> Option<i64> {
    std::str::from_utf8(written.previous.as_ref()?).ok()?.parse().ok()
}

pub(super) fn batch_too_large(keys: usize, bytes: usize) -> Fault {
    Fault::BatchTooLarge { keys: length(keys), bytes: length(bytes) }
}

pub(super) fn length(length: usize) -> u64 {
    u64::try_from(length).expect("a length fits 64 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_values_for_one_key_the_last_one_counts() {
        let item = |key: &'static str, value: &'static str| Item::new(Key::plain(key), value);
        let items = vec![item("a", "1"), item("b", "2"), item("a", "3"), item("c", "4")];
        let expected = vec![item("b", "2"), item("a", "3"), item("c", "4")];
        let kind = BatchKind::Isolated;
        let refused = batch(items.clone(), kind, Duplicates::Refused);
        assert_eq!(refused, Err(Fault::DuplicateKey { key: String::from("a") }));
        let batch = |items| batch(items, kind, Duplicates::LastWins);
        assert_eq!(batch(items), Ok(Op::Batch { items: expected, kind }));
    }

    #[test]
    fn keys_values_and_batches_are_taken_up_to_their_limits() {
        let key = |length| key(PlacedBucket::default(), vec![0; length].into());
        assert!(key(KEY_BYTES_MAX).is_ok());
        assert!(matches!(key(KEY_BYTES_MAX + 1), Err(Fault::KeyTooLarge { .. })));
        assert!(value(vec![0; 10].into(), 10).is_ok());
        assert!(matches!(value(vec![0; 11].into(), 10), Err(Fault::ValueTooLarge { .. })));
        let many = |count: usize| {
            (0..count).map(|index| Item::new(Key::plain(index.to_string()), "")).collect()
        };
        let batch = |items| batch(items, BatchKind::Any, Duplicates::LastWins);
        assert!(batch(many(BATCH_KEYS_MAX)).is_ok());
        assert!(matches!(batch(many(BATCH_KEYS_MAX + 1)), Err(Fault::BatchTooLarge { .. })));
        let long = vec![Item::new(Key::plain("k"), vec![0; BATCH_BYTES_MAX])];
        assert!(matches!(batch(long), Err(Fault::BatchTooLarge { .. })));
    }
}
