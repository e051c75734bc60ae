//! Runs the commands of a log entry on a [`Workspace`].
//!
//! Every write is evaluated by `redis::eval`, on a copy of its keys, and reaches the workspace only
//! if all of it ran. `transaction.rs` does that for Redis transactions. This file does it for the
//! other variants of [`Command`], and builds their replies.

mod deletions;
mod directory;
mod field_expiry;
mod flush;
mod pages;
mod parts;
mod retried_set;
mod round_ids;
mod staged;
#[cfg(test)]
mod tests;
mod transaction;
mod version;
mod workspace;

use crate::api::{Command, Condition, Expiry, Fault, Page, Read, Reply, Written};
use crate::causality::{Object, encode_context};
use crate::hash::{Key, Token};
use crate::limits::ANSWER_BYTES_MAX;
use crate::redis::eval::{Environment, typed};
use crate::shard::protocol::consensus::payload_bytes;
pub(super) use deletions::{Deletions, Watched};
pub(super) use directory::{OWNERS_MAX, has_checked, run_sweep};
pub(super) use field_expiry::{drop_stale_fields, expire_fields, shows_fields};
pub(super) use flush::delete_flushed;
pub(super) use pages::{drop_stale_names, read_contents};
pub(super) use parts::{charge_part, part_of, read_part, write_part};
pub(super) use retried_set::{RetriedSet, mark_applied};
pub(super) use round_ids::RoundIds;
pub(super) use staged::Staged;
pub(super) use transaction::run as run_transaction;
pub(super) use workspace::{Room, Workspace};

/// Runs a command that is not a transaction. `previous` asks for the old value.
pub(super) fn run(workspace: &mut Workspace, command: &Command, previous: bool) -> Reply {
    let result = if let Command::Get { key } = command {
        Ok(Reply::Read(if previous {
            deletions::watch(workspace, key)
        } else {
            read(workspace, key)
        }))
    } else if let Command::GetMany { keys } = command {
        read_many(workspace, keys)
    } else if let Command::DeleteOld(delete) = command {
        flush::delete_old(workspace, delete)
    } else {
        write(workspace, command, previous)
    };
    result.unwrap_or_else(Reply::Fault)
}

/// The reply that a retry of a command gets, if that is not the first `reply`.
pub(super) fn reply_for_retries(command: &Command, reply: &Reply) -> Option<Reply> {
    let may_publish =
        matches!(command, Command::Transaction(transaction) if transaction.may_publish());
    may_publish.then(|| transaction::for_retries(reply)).flatten()
}

/// Whether a command looks at the stored values, and not only at their versions.
pub(super) fn needs_values(command: &Command, previous: bool) -> bool {
    let compares = |it: &Condition| matches!(it, Condition::Value(_) | Condition::OtherValue(_));
    // A hash whose fields all have TTLs has that of its key in its value.
    let keeps = |expiry: &Expiry| *expiry == Expiry::Kept;
    match command {
        Command::Set { condition, expiry, .. }
        | Command::SetCollection { condition, expiry, .. } => {
            previous || compares(condition) || keeps(expiry)
        }
        Command::Delete { condition, .. } => previous || compares(condition),
        Command::SetMany { items } => items.iter().any(|item| keeps(&item.expiry)),
        Command::DeleteMany { .. }
        | Command::Broadcast(_)
        | Command::Flush(_)
        | Command::Changes(_) => false,
        Command::DeleteOld(delete) => delete.reads_values,
        Command::Transaction(_)
        | Command::Increment { .. }
        | Command::IncrementFloat { .. }
        | Command::Append { .. }
        | Command::Expire { .. }
        | Command::Get { .. }
        | Command::GetContents { .. }
        | Command::GetSearchable { .. }
        | Command::GetPart(_)
        | Command::Snapshot(_)
        | Command::GetMembers(_)
        | Command::SetPart(_)
        | Command::Convergent(_)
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
        || matches!(command, Command::DeleteOld(delete) if !delete.reads_values)
}

/// Whether a command replaces strings, and neither it nor its reply depends on what they held.
fn is_blind_set(command: &Command, previous: bool) -> bool {
    matches!(command, Command::Set { .. } | Command::SetMany { .. })
        && !matches!(command, Command::Set { expiry: Expiry::Kept, .. })
        && is_blind(command, previous)
}

/// The refusal of a read whose answer would be too long.
pub(crate) fn answer_too_long() -> Fault {
    let text =
        format!("the answer would be longer than {ANSWER_BYTES_MAX} bytes; ask for fewer keys");
    Fault::BadRequest { text }
}

fn read(workspace: &Workspace, key: &Key) -> Read {
    show(workspace, workspace.object(key))
}

/// What a read of an object returns.
pub(super) fn show(workspace: &Workspace, object: &Object) -> Read {
    let object = object.unexpired(workspace.unix_ms);
    let mut read = Read {
        context: encode_context(workspace.partition, &object.cover()).into(),
        vector_clock: object.vector_clock(),
        ..Read::of(object.siblings(), None)
    };
    read.hide_expired(workspace.unix_ms);
    read
}

fn read_many(workspace: &Workspace, keys: &[Key]) -> Result<Reply, Fault> {
    let bytes: usize = keys.iter().map(|key| payload_bytes(workspace.object(key))).sum();
    if bytes > ANSWER_BYTES_MAX {
        return Err(answer_too_long());
    }
    let items = keys.iter().map(|key| (key.clone(), Some(read(workspace, key)))).collect();
    Ok(Reply::Page(Page { items, next: Token(0) }))
}

fn write(workspace: &mut Workspace, command: &Command, previous: bool) -> Result<Reply, Fault> {
    let value_bytes_max =
        if let Command::Append { bytes_max, .. } = command { *bytes_max } else { u64::MAX };
    let environment = Environment { value_bytes_max, ..workspace.environment() };
    // On the plain path these commands act on the winner among siblings, so they do here too.
    let merges = !previous && !matches!(command, Command::Expire { .. });
    let mut keyspace = workspace.load(environment, command.keys(), merges);
    let existing = keyspace.existing();
    let shown = typed::run(&mut keyspace, command, previous)?;
    workspace.steps += keyspace.steps();
    let expected = version::Expected::of(workspace, command)?;
    let unseen = expected.as_ref().and_then(|expected| expected.unseen_siblings(workspace));
    let events = if expected.is_none_or(|expected| expected.is_met(workspace)) {
        let key_events = keyspace.take_events();
        workspace.only_sets = is_blind_set(command, previous);
        let committed = workspace.commit(workspace::effects_of(keyspace));
        workspace.only_sets = false;
        let events = committed?;
        workspace.add_key_events(key_events);
        events
    } else {
        Vec::new()
    };
    let Some(key) = command.key() else {
        let count = if matches!(command, Command::DeleteMany { .. }) {
            existing
        } else {
            command.keys().count()
        };
        return Ok(Reply::BatchWritten {
            count: u32::try_from(count).unwrap_or(u32::MAX),
            isolated: true,
            events,
        });
    };
    let existed = existing > 0;
    let Some(&(partition, dot)) = events.first() else {
        return Ok(Reply::Unchanged { existed, shown });
    };
    let (context, siblings) = if let Some(unseen) = unseen {
        version::keep_siblings(workspace, key, dot, unseen)
    } else {
        let context = encode_context(partition, &[dot].into_iter().collect()).into();
        (context, u32::from(workspace.value(key).is_some()))
    };
    // The leader fills in the number of acknowledgements when it replies.
    let (acks_home, acks_fallback, previous) = (0, 0, shown);
    Ok(Reply::Written(Written {
        dot,
        existed,
        context,
        acks_home,
        acks_fallback,
        siblings,
        previous,
    }))
}
