//! A delete of a key that a majority agrees is absent, which is only a read.
//!
//! Such a delete would store only the context that the leader has read, and a majority has that
//! context already. The context covers no write that only the other replicas have seen, so such a
//! write outlives the delete either way. An older vote cannot bring the key back, because the round
//! follows a decided entry that outranks it, and the round confirms its ballot like any read.
//!
//! The delete is still written if it has more to do:
//!
//! * The key has an expired value, a marker to flag or a corrupt record, or only a minority knows
//!   that it was deleted.
//! * The request needs more replicas than a majority, or those of a site.
//! * Its result must be stored, because it has a client's request id or may have another attempt.
//! * Its client has a session, which needs a dot to keep later reads from a stale replica.
//! * A replica is short of space. It may still hold the key, and it refuses anti-entropy.
//!
//! The leader answers `Unchanged`, so retries treat it like any request that wrote nothing. The
//! coordinator then builds the usual reply to a delete.

use crate::api::{Command, Condition, Reply};
use crate::causality::{Object, VersionVector, encode_context};
use crate::hash::PartitionId;
use crate::planted::{Bug, planted};
use crate::shard::protocol::Copies;
use crate::shard::protocol::consensus::{Job, Task};
use crate::shard::replication::write;
use crate::shard::view::ShardView;

/// The leader's reply.
pub(super) const REPLY: Reply = Reply::Unchanged { existed: false, shown: None };

/// Whether a job is a delete that need not be written if its keys are absent.
pub(super) fn may_be_read(job: &Job) -> bool {
    let mut needs_one_copy = matches!(job.copies, Copies::Any(..=1));
    if planted(Bug::AbsentDeleteNeverWritten) {
        needs_one_copy = true;
    }
    is_delete(&job.task)
        && needs_one_copy
        && (job.id.is_none() || job.has_node_id())
        && !job.is_retry
        && !job.has_session
}

/// Whether a delete would leave an object as it is.
pub(super) fn has_nothing_to_delete(object: &Object) -> bool {
    object.entries.is_empty() && !object.ctx.has_retry_markers()
}

/// Turns [`REPLY`] to a delete into the reply that clients expect. Its context covers nothing.
pub(super) fn complete_reply(
    reply: &mut Reply,
    task: &Task,
    view: &ShardView,
    partition: PartitionId,
) {
    if !matches!(reply, Reply::Unchanged { .. }) || !is_delete(task) {
        return;
    }
    *reply = if matches!(task, Task::Run(Command::DeleteMany { .. })) {
        Reply::BatchWritten { count: 0, isolated: true, events: Vec::new() }
    } else {
        let context = encode_context(partition, &VersionVector::new()).into();
        write::absent::reply(view.replicas(partition).len() / 2 + 1, context)
    };
}

fn is_delete(task: &Task) -> bool {
    let Task::Run(command) = task else { return false };
    matches!(
        command,
        Command::Delete { condition: Condition::Always, .. } | Command::DeleteMany { .. }
    )
}
