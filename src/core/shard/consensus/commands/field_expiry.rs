//! The writes with which a leader removes the expired fields of hashes (`api/collection/hash.rs`).
//!
//! Such a write is like an `HDEL`, except that it never deletes its key, and that it leaves the
//! siblings which a client may yet ask for. It may come in a round whose requests only read, or
//! have no reply yet. So a round that may make one must have read a majority first
//! (`leader/serve.rs`).

use super::version;
use super::workspace::{Workspace, effects_of};
use crate::api::Command;
use crate::api::collection::hash::{Summary, has_due_fields};
use crate::api::collection::paged::PageSource;
use crate::hash::Key;
use crate::redis::eval::{Stop, hashes};

/// Whether the reply to a command may depend on the fields of a hash. A snapshot shows the past.
pub(crate) fn shows_fields(command: &Command) -> bool {
    matches!(
        command,
        Command::Transaction(_)
            | Command::Get { .. }
            | Command::GetMany { .. }
            | Command::GetContents { .. }
            | Command::GetSearchable { .. }
            | Command::GetPart(_)
    )
}

/// Removes the fields of a key that are due, if it has any. After an error nothing has changed.
#[inline]
pub(crate) fn expire_fields(
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    key: &Key,
) -> Result<(), Stop> {
    let is_due = |entry| has_due_fields(entry, workspace.unix_ms);
    if workspace.value(key).is_some_and(is_due) && !key.bucket.is_internal() {
        remove_expired(workspace, store, key)?;
    }
    Ok(())
}

/// Deletes some stale fields, if a key has any. Returns whether it has written the key, or `None`
/// if it waits for pages.
pub(crate) fn drop_stale_fields(
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    key: &Key,
) -> Option<bool> {
    if !workspace.value(key).and_then(Summary::of).is_some_and(|it| it.has_stale_fields()) {
        return Some(false);
    }
    let result = remove_expired(workspace, store, key);
    (result != Err(Stop::Cold)).then_some(result.is_ok())
}

#[cold]
fn remove_expired(
    workspace: &mut Workspace,
    store: &mut PageSource<'_>,
    key: &Key,
) -> Result<(), Stop> {
    let winner = workspace.value(key).expect("the caller has found a hash");
    let (winner_dot, is_news) = (winner.dot, has_due_fields(winner, workspace.unix_ms));
    let mut others = workspace.object(key).unexpired(workspace.unix_ms);
    others.entries.retain(|entry| entry.dot != winner_dot && !workspace.meets_plain_writes(key));

    let source = &mut |id| workspace.page(store, id);
    let mut keyspace =
        workspace.load(workspace.environment(), [key].into_iter(), false).with_pages(source);
    let result = hashes::expire_fields(&mut keyspace, key);
    let (steps, key_events) = (keyspace.steps(), keyspace.take_events());
    let effects = result.map(|()| effects_of(keyspace));
    workspace.steps += steps;

    let written = workspace.commit_with_pages(store, effects?)?;
    if let Some(&(_, dot)) = written.first().filter(|_| !others.entries.is_empty()) {
        version::keep_siblings(workspace, key, dot, others);
    }
    if is_news {
        workspace.add_key_events(key_events);
    }
    Ok(())
}
