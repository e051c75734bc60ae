//! Puts the omitted values back into an abridged entry.
//!
//! A value may have to come from the disk. The log's later messages wait behind the entry, because
//! a replica that took them first would miss its decision and need a catch-up.

use std::sync::Arc;

use crate::causality::Entry;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{COLD_READS_MAX, Fetch};
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Abridged, Append, Basis, Body, LogEntry, OmittedValue};
use crate::time::Mono;

/// How long an entry waits for the disk before its replica asks the leader, in milliseconds.
const WAIT_MS: u64 = 50;

/// Restores the values that are in memory. Returns whether the others are worth waiting for.
pub(crate) fn is_awaiting_disk(
    env: &mut Env<'_, '_>,
    Abridged { append, omitted, .. }: &mut Abridged,
    arrived: Mono,
) -> bool {
    let Some(entry) = append.entry.as_mut().map(Arc::make_mut) else { return false };
    let (mut waiting, mut is_lacking) = (0, false);
    omitted.retain(|value| {
        if !is_lacking && waiting < COLD_READS_MAX {
            match restore(env, entry, value) {
                Some(true) => return false,
                Some(false) => waiting += 1,
                None => is_lacking = true,
            }
        }
        true
    });
    waiting > 0 && !is_lacking && env.now().ms_since(arrived) < WAIT_MS
}

/// The broadcast, and the basis of an offer. If a value is still missing, this asks for the whole
/// entry, and returns the broadcast without an entry.
pub(crate) fn unpack(
    env: &mut Env<'_, '_>,
    Abridged { mut append, basis, omitted }: Abridged,
) -> (Box<Append>, Option<Arc<Basis>>) {
    let mut is_complete = omitted.is_empty();
    if planted(Bug::VoteWithoutValue) {
        is_complete = true;
    }
    if is_complete {
        sometimes!("a replica restored a value that a log entry had omitted");
        return (append, basis);
    }
    sometimes!("a replica lacked a value that a log entry had omitted");
    env.send(append.ballot.node, Body::NeedsValues);
    append.entry = None;
    (append, None)
}

/// Returns `false` while the value's record is on the disk, and `None` if the value is not here.
fn restore(env: &mut Env<'_, '_>, entry: &mut LogEntry, value: &OmittedValue) -> Option<bool> {
    let item = entry.items.get_mut(value.item)?;
    let own = match env.fetch(&item.key, true) {
        Fetch::Found(own) => own,
        Fetch::Waiting => return Some(false),
        Fetch::Corrupt => return None,
    };
    // A log that has lost a majority of its disks may have given one dot to two values.
    let is_source = |entry: &Entry| {
        entry.dot == value.source && crc32c::crc32c(&entry.payload) == value.checksum
    };
    let source = own.entries.into_iter().find(is_source)?;
    item.object.entries.get_mut(value.sibling)?.payload = source.payload;
    Some(true)
}
