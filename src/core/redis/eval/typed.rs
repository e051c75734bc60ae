//! Runs the [`Command`] type, in which newline-JSON and shortcuts send conditional writes,
//! with the functions of the handlers.

use bytes::Bytes;

use super::keys::change_expiry;
use super::strings::{add_float_to, add_to, append_to, holds};
use super::{Keyspace, decimal};
use crate::api::collection::Kind;
use crate::api::{Command, Expiry, Fault, Item, Read};
use crate::causality::{Dot, Entry};
use crate::hash::Key;
use crate::redis::Refusal;
use crate::time::Hlc;

/// Runs a write. Returns the value that its reply shows: the new value of a counter, the new length
/// after an append, or with `previous` the old value.
pub(crate) fn run(
    keyspace: &mut Keyspace<'_>,
    command: &Command,
    previous: bool,
) -> Result<Option<Bytes>, Fault> {
    let shown = write(keyspace, command, previous).map_err(Refusal::into_fault);
    keyspace.end_command(redis_name(command), None);
    shown
}

/// Reads a string, without the version that it has or will get.
pub(crate) fn read(keyspace: &mut Keyspace<'_>, key: &Key) -> Result<Read, Fault> {
    let entry = keyspace.string(key)?.map(|payload| Entry {
        dot: Dot::default(),
        hlc: Hlc(0),
        expiry_ms: keyspace.expiry_ms(key),
        rid: 0,
        tag: Kind::String.tag(),
        path: Bytes::new(),
        payload,
    });
    Ok(Read::of(Vec::from_iter(entry), None))
}

/// The Redis command after which the keyspace events of a write are named.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others store or remove whole values")]
fn redis_name(command: &Command) -> &'static str {
    match command {
        Command::Increment { .. } => "incrby",
        Command::IncrementFloat { .. } => "incrbyfloat",
        Command::Append { .. } => "append",
        _ => super::keyspace::journal::STORE,
    }
}

fn write(
    keyspace: &mut Keyspace<'_>,
    command: &Command,
    previous: bool,
) -> Result<Option<Bytes>, Refusal> {
    let old = command.key().filter(|_| previous).map_or(Ok(None), |key| keyspace.string(key))?;
    match command {
        Command::Increment { key, by } => {
            add_to(keyspace, key, *by)?;
            return Ok(keyspace.string(key)?);
        }
        Command::IncrementFloat { key, by } => return add_float_to(keyspace, key, by).map(Some),
        Command::Append { key, suffix, .. } => {
            return Ok(Some(decimal(append_to(keyspace, key, suffix)? as u64)));
        }
        Command::Set { key, value, expiry, condition } => {
            if holds(keyspace, key, condition)? {
                set(keyspace, key, Kind::String, value, *expiry);
            }
        }
        Command::SetCollection { key, kind, payload, expiry, condition } => {
            if holds(keyspace, key, condition)? {
                set(keyspace, key, *kind, payload, *expiry);
            }
        }
        Command::Delete { key, condition } => {
            if holds(keyspace, key, condition)? {
                keyspace.delete(key);
            }
        }
        Command::Expire { key, expiry, only_if } => {
            change_expiry(keyspace, key, (*expiry, *only_if));
        }
        Command::SetMany { items } => {
            for Item { key, value, expiry } in items {
                set(keyspace, key, Kind::String, value, *expiry);
            }
        }
        Command::DeleteMany { keys } => keys.iter().for_each(|key| keyspace.delete(key)),
        Command::Get { .. }
        | Command::GetMany { .. }
        | Command::GetContents { .. }
        | Command::GetSearchable { .. }
        | Command::GetPart(_)
        | Command::Snapshot(_)
        | Command::GetMembers(_)
        | Command::SetPart(_)
        | Command::Convergent(_)
        | Command::Transaction(_)
        | Command::Changes(_)
        | Command::Flush(_)
        | Command::DeleteOld(_)
        | Command::Broadcast(_) => {}
    }
    Ok(old)
}

fn set(keyspace: &mut Keyspace<'_>, key: &Key, kind: Kind, payload: &Bytes, expiry: Expiry) {
    let expiry_ms = keyspace.new_expiry_ms(key, expiry);
    keyspace.set_payload(key, kind, payload.clone(), expiry_ms);
}
