//! The leader's part of a flush: deletes keys, and spares what was written after the flush began.

use super::{Workspace, write};
use crate::api::flush::DeleteOld;
use crate::api::{Command, Fault, Reply};
use crate::causality::Entry;
use crate::hash::Key;
use crate::marks::sometimes;
use crate::redis::eval::Effect;
use crate::shard::protocol::ledger::FlushIntent;

const UNCHANGED: Reply = Reply::Unchanged { existed: true, shown: None };

/// Deletes the versions of a key that a committed flush removes. Without the values, it leaves a
/// key that has newer versions too.
pub(crate) fn delete_flushed(
    workspace: &mut Workspace,
    key: &Key,
    flush: &FlushIntent,
    has_values: bool,
) {
    let (object, is_old) = (workspace.object(key), |entry: &Entry| flush.removes(entry.dot));
    if !flush.has_key(key) || !object.entries.iter().any(is_old) {
        return;
    }
    if !object.entries.iter().all(is_old) {
        if has_values {
            workspace.retain_siblings(key, |entry| !is_old(entry));
        }
    } else if workspace.key_events.is_some() && workspace.value(key).is_some() {
        // Only the evaluator reports keyspace events.
        let delete = Command::DeleteMany { keys: vec![key.clone()] };
        write(workspace, &delete, false).expect("one delete needs no room");
    } else {
        workspace.apply(key, Effect::DELETE);
    }
}

/// Runs a delete of a sweep.
pub(super) fn delete_old(workspace: &mut Workspace, delete: &DeleteOld) -> Result<Reply, Fault> {
    let DeleteOld { keys, cutoff, reads_values } = delete;
    let mut doomed = Vec::with_capacity(keys.len());
    let mut count = 0;
    for key in keys {
        let object = workspace.object(key);
        let (entries, exists) = (&object.entries, object.live_winner(workspace.unix_ms).is_some());
        if !cutoff.covers(entries) {
            sometimes!("a flush met a key that was written after it began");
            if !reads_values {
                return Ok(UNCHANGED);
            }
            let is_ordered = workspace.meets_plain_writes(key);
            let is_spared = |entry: &Entry| cutoff.spares(entry, is_ordered);
            if cutoff.spares_key(entries, is_ordered) {
                if !entries.iter().all(is_spared) {
                    workspace.retain_siblings(key, is_spared);
                }
                continue;
            }
        }
        doomed.push(key);
        count += u32::from(exists);
    }
    if doomed.is_empty() {
        return Ok(UNCHANGED);
    }
    // Only the evaluator reports keyspace events.
    if workspace.key_events.is_some() {
        let keys = doomed.into_iter().cloned().collect();
        return write(workspace, &Command::DeleteMany { keys }, false);
    }
    let delete = |key| (workspace.partition, workspace.apply(key, Effect::DELETE));
    Ok(Reply::BatchWritten {
        count,
        isolated: true,
        events: doomed.into_iter().map(delete).collect(),
    })
}
