//! KEYS, SCAN, DBSIZE and RANDOMKEY in a script, and in a transaction of a single-partition bucket.
//!
//! They need the names of keys. A run that has none ends with `Stop::Unlisted`, and runs again with
//! a [`Listing`]. A leader lists all keys of its bucket. The coordinator of several partitions
//! lists only what runs ask for, by naming a [`Gap`]. Outside a transaction these commands are
//! scans.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::api::Rerun;
use crate::api::collection::Kind;
use crate::api::coverage::{ALL_KEYS, Coverage, Gap, literal_prefix};
use crate::api::transaction::Listing;
use crate::causality::has_expired;
use crate::hash::{Key, Token};
use crate::planted::{Bug, planted};
use crate::redis::commands::{Command, Control};
use crate::redis::eval::scans::compile;
use crate::redis::eval::{Handler, Keyspace, Outcome, decimal};
use crate::redis::{Arguments, Refusal, Value, aborted, bad_cursor, syntax_error};

/// The steps for looking at one key, besides those for its name.
const KEY_STEPS: u64 = 10;
/// The listed keys that one run asks for before it has used them.
const GUESSES_MAX: usize = 1_000;
/// The default COUNT of SCAN.
const SCAN_COUNT_DEFAULT: usize = 10;
/// The neighbouring keys among which RANDOMKEY chooses, if a coordinator lists them.
const SAMPLE_KEYS: usize = 32;
/// The longest pattern that replicas are asked to match, in bytes.
const PATTERN_BYTES_MAX: usize = 256;

/// What a run knows about the keys that it has not loaded.
#[derive(Debug, Default)]
pub(in crate::redis::eval) struct Listed {
    pub(in crate::redis::eval) listing: Option<Arc<Listing>>,
    /// Whether a command needed the listing and found none.
    pub(in crate::redis::eval) is_missed: bool,
    /// The keys that the last KEYS or SCAN returned, in order.
    returned: Vec<Key>,
}

impl Listed {
    fn coverage(&self) -> Option<&Coverage> {
        self.listing.as_ref()?.coverage.as_ref()
    }
}

/// Adds to the keys that a run has missed. If the first came from KEYS or SCAN, the script probably
/// goes on with the next ones, and would otherwise need a run for each.
pub(in crate::redis::eval) fn guess_more(keyspace: &Keyspace<'_>, missing: &mut Vec<Key>) {
    let returned = &keyspace.listed.returned;
    let Some(Ok(index)) = missing.first().map(|key| returned.binary_search(key)) else { return };
    let is_loaded = |key| keyspace.loaded_from(key).next().is_some_and(|(first, _)| first == key);
    let next = returned[index..].iter().take(GUESSES_MAX);
    missing.extend(next.filter(|key| !is_loaded(key)).cloned());
}

/// The handler of a command that lists keys.
pub(in crate::redis) fn handler(command: &Command) -> Option<Handler> {
    let handlers: [(Control, Handler); 4] = [
        (Control::Keys, keys),
        (Control::Scan, scan),
        (Control::Dbsize, size),
        (Control::Randomkey, random_key),
    ];
    handlers.into_iter().find(|(control, _)| command.is(*control)).map(|(_, handler)| handler)
}

fn keys(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let pattern = arguments.key(1)?.bytes;
    let (mut keys, _) = page(keyspace, arguments, &pattern, Token(0), usize::MAX)?;
    retain_matching(keyspace, &mut keys, &pattern)?;
    Ok(names(keyspace, keys))
}

fn size(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let sees_all = keyspace.scope.as_ref().is_none_or(|scope| !scope.has_prefixes());
    let Some(coverage) = keyspace.listed.coverage().filter(|_| sees_all) else {
        return Ok(Value::count(
            page(keyspace, arguments, ALL_KEYS, Token(0), usize::MAX)?.0.len(),
        ));
    };
    let count = coverage.count.ok_or_else(|| Rerun::Unlisted(Gap::Count).into_fault())?;
    let (before, now) = keyspace.count_loaded(arguments.bucket.id())?;
    let others = usize::try_from(count).unwrap_or(usize::MAX).saturating_sub(before);
    Ok(Value::count(others.saturating_add(now)))
}

fn random_key(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let mut keys = match keyspace.listed.coverage().map(|coverage| coverage.random_start) {
        Some(start) => sample(keyspace, arguments, start)?,
        None => page(keyspace, arguments, ALL_KEYS, Token(0), usize::MAX)?.0,
    };
    if keys.is_empty() {
        return Ok(Value::Null);
    }
    let index = usize::try_from(keyspace.random_below(keys.len() as u64)).unwrap_or_default();
    Ok(Value::Bulk(keys.swap_remove(index).0.bytes))
}

/// The first keys from `start` on, around the ring.
fn sample(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    start: Token,
) -> Result<Vec<(Key, Kind)>, Refusal> {
    let mut sample = Vec::new();
    for (mut from, end) in [(start, Token::MAX), (Token(0), start)] {
        while sample.len() < SAMPLE_KEYS && from < end {
            let (keys, next) = page(keyspace, arguments, ALL_KEYS, from, SAMPLE_KEYS)?;
            sample.extend(keys.into_iter().filter(|(key, _)| key.token.block() < end));
            from = if next == Token(0) { end } else { next };
        }
    }
    Ok(sample)
}

/// The cursors are those of a SCAN outside a transaction, so one can continue the other.
fn scan(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let from = arguments.cursor(1).and_then(Token::at_cursor).ok_or_else(bad_cursor)?;
    let (mut count, mut pattern, mut kind) = (SCAN_COUNT_DEFAULT, None, None);
    for index in (2..arguments.len()).step_by(2) {
        if index + 1 == arguments.len() {
            return Err(syntax_error());
        } else if arguments.is(index, "match") {
            pattern = Some(arguments.key(index + 1)?.bytes);
        } else if arguments.is(index, "count") {
            let number = usize::try_from(arguments.integer(index + 1)?).ok();
            count = number.filter(|&it| it > 0).ok_or_else(syntax_error)?;
        } else if arguments.is(index, "type") {
            kind = Some(index + 1);
        } else {
            return Err(syntax_error());
        }
    }
    let wanted = pattern.as_deref().unwrap_or(ALL_KEYS);
    let (mut keys, next) = page(keyspace, arguments, wanted, from.block(), count)?;
    keys.retain(|(_, it)| kind.is_none_or(|index| arguments.is(index, it.name())));
    if let Some(pattern) = pattern {
        retain_matching(keyspace, &mut keys, &pattern)?;
    }
    Ok(Value::Array(vec![Value::Bulk(decimal(next.cursor())), names(keyspace, keys)]))
}

/// About `count` keys from a token on, as the transaction sees them now, and the token at which to
/// go on; 0 = there are no more. Keys that do not match the pattern may be left out.
fn page(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    pattern: &[u8],
    from: Token,
    count: usize,
) -> Result<(Vec<(Key, Kind)>, Token), Refusal> {
    let Some(listing) = keyspace.listed.listing.clone() else {
        keyspace.listed.is_missed = true;
        return Err(aborted(String::from("the keys of the bucket are not listed")).into());
    };
    let (meter, now_ms) = (keyspace.meter(), keyspace.unix_ms());
    let first = Key { token: from, bucket: arguments.bucket.id(), bytes: Bytes::new(), mark: 0 };
    let end = match listing.coverage.as_ref().map(|coverage| coverage.find(pattern, from, count)) {
        Some(range) => range.ok_or_else(|| unlisted(pattern, from, count))?.end,
        None => None,
    };
    let (mut keys, mut next) = (BTreeMap::<Key, Kind>::new(), end);
    let listed = listing.keys.range(&first..);
    for (key, &(kind, expiry_ms)) in
        listed.take_while(|(key, _)| end.is_none_or(|end| key.token < end))
    {
        meter.spend(KEY_STEPS)?;
        if keyspace.scope.as_ref().is_some_and(|scope| !scope.has_key(key)) {
            continue;
        }
        let begins_block = |(last, _): (&Key, _)| last.token.block() != key.token.block();
        if keys.len() >= count && keys.last_key_value().is_some_and(begins_block) {
            next = Some(key.token.block());
            break;
        }
        if !has_expired(expiry_ms, now_ms) {
            keys.insert(key.clone(), kind);
        }
    }
    let is_in_page = |key: &Key| next.is_none_or(|next| key.token < next);
    for (key, kind) in keyspace.loaded_from(&first).take_while(|(key, _)| is_in_page(key)) {
        meter.spend(KEY_STEPS)?;
        if planted(Bug::ListingHidesOwnWrites) {
            break;
        }
        match kind.filter(|_| key.bucket == first.bucket) {
            Some(kind) => keys.insert(key.clone(), kind),
            None => keys.remove(key),
        };
    }
    // A leader holds all keys of its bucket. A coordinator would take a later SET for blind.
    let mut needs_check = listing.coverage.is_some();
    if planted(Bug::ListingIsNoRead) {
        needs_check = false;
    }
    if needs_check {
        keyspace.read_listed(&first, next);
    }
    Ok((keys.into_iter().collect(), next.unwrap_or_default()))
}

/// Ends the run, and asks its coordinator for more keys.
fn unlisted(pattern: &[u8], from: Token, count: usize) -> Refusal {
    let pattern = match pattern.get(..PATTERN_BYTES_MAX) {
        Some(start) => [literal_prefix(start), ALL_KEYS].concat(),
        None => pattern.to_vec(),
    };
    Rerun::Unlisted(Gap::Keys { pattern: pattern.into(), from, count }).into_fault().into()
}

fn retain_matching(
    keyspace: &Keyspace<'_>,
    keys: &mut Vec<(Key, Kind)>,
    pattern: &[u8],
) -> Result<(), Refusal> {
    let bytes = keys.iter().map(|(key, _)| key.bytes.len()).sum();
    let glob = compile(&keyspace.meter(), pattern, bytes)?;
    keys.retain(|(key, _)| glob.matches(&key.bytes));
    Ok(())
}

fn names(keyspace: &mut Keyspace<'_>, keys: Vec<(Key, Kind)>) -> Value {
    let returned = &mut keyspace.listed.returned;
    *returned = keys.into_iter().map(|(key, _)| key).collect();
    Value::Array(returned.iter().map(|key| Value::Bulk(key.bytes.clone())).collect())
}
