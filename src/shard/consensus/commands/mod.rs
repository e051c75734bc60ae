//! Evaluates commands against a [`Workspace`], with the semantics of Redis.
//!
//! Evaluation is a pure function of the command and the keys that were read. A command that fails
//! writes nothing. To add a command, add its variant to [`Command`] and its arm to [`run`].

mod deletions;
#[cfg(test)]
mod tests;
mod transaction;
mod workspace;

use bytes::Bytes;

pub(super) use deletions::Deletions;
use workspace::Growth;
pub(super) use workspace::Workspace;

use super::message::payload_bytes;
use crate::api::collection::Kind;
use crate::api::{Command, Condition, Expiry, Fault, Item, OnlyIf, Page, Read, Reply, Written};
use crate::causality::{Dot, decode_context, encode_context};
use crate::hash::{Key, Token};
use crate::limits::ANSWER_BYTES_MAX;
use crate::redis::numbers;

/// Runs a command. `previous` asks for the old value.
pub(super) fn run(workspace: &mut Workspace, command: &Command, previous: bool) -> Reply {
    if let Some(fault) = workspace.refusal(growth(command, workspace.unix_ms)) {
        return Reply::Fault(fault);
    }
    let result = match command {
        Command::Set { key, value, expiry, condition } => {
            write(workspace, key, Some((Kind::String, value, *expiry)), condition, previous)
        }
        Command::SetCollection { key, kind, payload, expiry, condition } => {
            write(workspace, key, Some((*kind, payload, *expiry)), condition, previous)
        }
        Command::Delete { key, condition } => write(workspace, key, None, condition, previous),
        Command::Increment { key, by } => update(workspace, key, |old| increment(old, *by)),
        Command::IncrementFloat { key, by } => update(workspace, key, |old| {
            let sum = Bytes::from(numbers::add_floats(old.map_or(b"0", |old| old), by)?);
            Ok((sum.clone(), sum))
        }),
        Command::Append { key, suffix, bytes_max } => {
            update(workspace, key, |old| append(old.unwrap_or_default(), suffix, *bytes_max))
        }
        Command::Expire { key, expiry, only_if } => {
            expire(workspace, key, (*expiry, *only_if), previous)
        }
        Command::Get { key } => Ok(Reply::Read(read(workspace, key))),
        Command::GetMany { keys } => read_many(workspace, keys),
        Command::SetMany { items } => Ok(set_many(workspace, items)),
        Command::DeleteMany { keys } => Ok(delete_many(workspace, keys)),
        Command::Transaction(it) => transaction::run(workspace, it),
        Command::Broadcast(_) => Err(Fault::BadRequest { text: "a broadcast uses no log".into() }),
    };
    result.unwrap_or_else(Reply::Fault)
}

/// The reply that a retry of a command gets, if that is not the first `reply`.
pub(super) fn reply_for_retries(command: &Command, reply: &Reply) -> Option<Reply> {
    let may_publish = matches!(command, Command::Transaction(it) if it.may_publish());
    may_publish.then(|| transaction::for_retries(reply)).flatten()
}

/// Whether a command looks at the stored values, and not only at their versions.
pub(super) fn needs_values(command: &Command, previous: bool) -> bool {
    match command {
        Command::Set { condition, .. }
        | Command::SetCollection { condition, .. }
        | Command::Delete { condition, .. } => previous || matches!(condition, Condition::Value(_)),
        Command::SetMany { .. } | Command::DeleteMany { .. } | Command::Broadcast(_) => false,
        Command::Transaction(_)
        | Command::Increment { .. }
        | Command::IncrementFloat { .. }
        | Command::Append { .. }
        | Command::Expire { .. }
        | Command::Get { .. }
        | Command::GetMany { .. } => true,
    }
}

/// Whether a command replaces its keys whatever they hold.
pub(super) fn is_blind(command: &Command, previous: bool) -> bool {
    let is_unconditional = matches!(
        command,
        Command::Set { condition: Condition::Always, .. }
            | Command::Delete { condition: Condition::Always, .. }
            | Command::SetCollection { condition: Condition::Always, .. }
            | Command::SetMany { .. }
            | Command::DeleteMany { .. }
    );
    is_unconditional && !previous
}

/// The room that a command needs before it runs. A transaction is judged by its effects instead.
fn growth(command: &Command, unix_ms: u64) -> Growth {
    match command {
        Command::Expire { expiry: Expiry::At(ms), .. } if *ms <= unix_ms => Growth::None,
        Command::Expire { .. } => Growth::Disk,
        Command::Set { .. }
        | Command::SetCollection { .. }
        | Command::SetMany { .. }
        | Command::Increment { .. }
        | Command::IncrementFloat { .. }
        | Command::Append { .. } => Growth::DiskAndMemory,
        Command::Delete { .. }
        | Command::DeleteMany { .. }
        | Command::Get { .. }
        | Command::GetMany { .. }
        | Command::Transaction(_)
        | Command::Broadcast(_) => Growth::None,
    }
}

/// The refusal of a read whose answer would be too long.
pub(super) fn answer_too_long() -> Fault {
    let text =
        format!("the answer would be longer than {ANSWER_BYTES_MAX} bytes; ask for fewer keys");
    Fault::BadRequest { text }
}

/// Sets a key, or deletes it, if the condition holds.
fn write(
    workspace: &mut Workspace,
    key: &Key,
    new: Option<(Kind, &Bytes, Expiry)>,
    condition: &Condition,
    previous: bool,
) -> Result<Reply, Fault> {
    let old = if previous { workspace.string(key)? } else { workspace.value(key) };
    let (existed, shown) = (old.is_some(), old.filter(|_| previous).map(|it| it.payload.clone()));
    if !holds(workspace, key, condition)? {
        return Ok(Reply::Unchanged { existed, shown });
    }
    let dot = match new {
        Some((kind, value, expiry)) => {
            let expiry_ms = expiry.at_leader(workspace.unix_ms, old);
            workspace.set(key, (kind, value.clone()), expiry_ms)
        }
        None => workspace.delete(key),
    };
    Ok(written(workspace, key, dot, existed, shown))
}

fn holds(workspace: &Workspace, key: &Key, condition: &Condition) -> Result<bool, Fault> {
    let old = workspace.value(key);
    Ok(match condition {
        Condition::Always => true,
        Condition::Absent => old.is_none(),
        Condition::Present => old.is_some(),
        Condition::Value(value) => workspace.string(key)?.is_some_and(|old| old.payload == *value),
        Condition::Version(token) => {
            let mut seen = decode_context(workspace.partition, token)
                .map_err(|error| Fault::BadContext { text: error.to_string() })?;
            seen.drop_notes(|_| true);
            let live = workspace.object(key).live(workspace.unix_ms);
            // A token covers every earlier dot of its actors, so one dot must match exactly: the
            // token of another key in the partition would pass otherwise.
            let is_named = live.clone().any(|entry| seen.get(entry.dot.actor) == entry.dot.seq);
            let is_covered = live.clone().all(|entry| seen.covers(entry.dot));
            if old.is_none() { seen.is_empty() } else { is_named && is_covered }
        }
    })
}

/// Replaces a value by a function of it, and keeps its expiry. The function returns the new value
/// and the result for the client.
fn update(
    workspace: &mut Workspace,
    key: &Key,
    change: impl FnOnce(Option<&[u8]>) -> Result<(Bytes, Bytes), Fault>,
) -> Result<Reply, Fault> {
    let old = workspace.string(key)?;
    let (existed, expiry_ms) = (old.is_some(), old.map_or(0, |old| old.expiry_ms));
    let (value, result) = change(old.map(|old| &old.payload[..]))?;
    let dot = workspace.set(key, (Kind::String, value), expiry_ms);
    Ok(written(workspace, key, dot, existed, Some(result)))
}

fn increment(old: Option<&[u8]>, by: i64) -> Result<(Bytes, Bytes), Fault> {
    let sum = Bytes::from(numbers::increment(old, by)?.to_string());
    Ok((sum.clone(), sum))
}

fn append(old: &[u8], suffix: &[u8], max: u64) -> Result<(Bytes, Bytes), Fault> {
    let bytes = (old.len() + suffix.len()) as u64;
    if bytes > max {
        return Err(Fault::ValueTooLarge { bytes, max });
    }
    Ok(([old, suffix].concat().into(), bytes.to_string().into()))
}

/// The value keeps its timestamp, so that a concurrent plain write wins over it.
fn expire(
    workspace: &mut Workspace,
    key: &Key,
    (expiry, only_if): (Expiry, OnlyIf),
    previous: bool,
) -> Result<Reply, Fault> {
    let old = if previous { workspace.string(key)? } else { workspace.value(key) };
    let shown = old.filter(|_| previous).map(|old| old.payload.clone());
    let expiry_ms = expiry.at_leader(workspace.unix_ms, old);
    let Some(renewed) = old.filter(|old| only_if.allows(old.expiry_ms, expiry_ms)) else {
        return Ok(Reply::Unchanged { existed: old.is_some(), shown });
    };
    let dot = workspace.renew(key, renewed.clone(), expiry_ms);
    Ok(written(workspace, key, dot, true, shown))
}

fn read(workspace: &Workspace, key: &Key) -> Read {
    let mut object = workspace.object(key).clone();
    object.hide_expired(workspace.unix_ms);
    Read {
        context: encode_context(workspace.partition, &object.cover()).into(),
        vector_clock: object.vector_clock(),
        ..Read::of(object.shown().into_iter().cloned().collect(), None)
    }
}

fn read_many(workspace: &Workspace, keys: &[Key]) -> Result<Reply, Fault> {
    let bytes: usize = keys.iter().map(|key| payload_bytes(workspace.object(key))).sum();
    if bytes > ANSWER_BYTES_MAX {
        return Err(answer_too_long());
    }
    let items = keys.iter().map(|key| (key.clone(), Some(read(workspace, key)))).collect();
    Ok(Reply::Page(Page { items, next: Token(0) }))
}

fn set_many(workspace: &mut Workspace, items: &[Item]) -> Reply {
    let mut events = Vec::with_capacity(items.len());
    for Item { key, value, expiry } in items {
        let expiry_ms = expiry.at_leader(workspace.unix_ms, workspace.value(key));
        events.push((
            workspace.partition,
            workspace.set(key, (Kind::String, value.clone()), expiry_ms),
        ));
    }
    let count = u32::try_from(items.len()).unwrap_or(u32::MAX);
    Reply::BatchWritten { count, isolated: true, events }
}

fn delete_many(workspace: &mut Workspace, keys: &[Key]) -> Reply {
    let existing = keys.iter().filter(|key| workspace.value(key).is_some()).count();
    let events = keys.iter().map(|key| (workspace.partition, workspace.delete(key))).collect();
    Reply::BatchWritten {
        count: u32::try_from(existing).unwrap_or(u32::MAX),
        isolated: true,
        events,
    }
}

/// The leader fills in the number of acknowledgements when it replies.
fn written(
    workspace: &Workspace,
    key: &Key,
    dot: Dot,
    existed: bool,
    previous: Option<Bytes>,
) -> Reply {
    let context = encode_context(workspace.partition, &[dot].into_iter().collect()).into();
    let siblings = u32::from(workspace.value(key).is_some());
    let (acks_home, acks_fallback) = (0, 0);
    Reply::Written(Written { dot, existed, context, acks_home, acks_fallback, siblings, previous })
}
