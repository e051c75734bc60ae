//! Converts the released reply of a consensus log back, by the task that it answers. `reply.rs` has
//! the encodings.

use super::decode_reply;
use crate::api::internal::Swept;
use crate::api::{InternalReply, Reply};
use crate::shard::Task;

/// A reply that was never encoded, or that cannot be read, stays as it is.
#[inline]
pub(crate) fn decode_log_reply(task: &Task, reply: &mut Reply) {
    if let Some(command) = task.command() {
        decode_reply(command, reply);
    } else if let Some(internal) = decode_internal(task, reply) {
        *reply = Reply::Internal(internal);
    }
}

fn decode_internal(task: &Task, reply: &Reply) -> Option<InternalReply> {
    match (task, reply) {
        (Task::Step(_), Reply::Unchanged { shown: Some(bytes), .. }) => {
            postcard::from_bytes(bytes).ok().map(InternalReply::Step)
        }
        (Task::Sweep(_), Reply::Unchanged { existed, shown }) => {
            Some(InternalReply::Swept(Swept { next: shown.clone(), found_garbage: *existed }))
        }
        (Task::Barrier, Reply::Count(_)) => Some(InternalReply::Ack),
        _ => None,
    }
}
