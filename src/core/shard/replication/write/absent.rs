//! A delete of an absent key at the key's only replica, which is a read like the one in
//! `consensus/absent.rs`.

use bytes::Bytes;

use crate::api::deadline::Deadline;
use crate::api::{Op, Reply, Request, WriteContext, Written};
use crate::causality::{Actor, Dot};
use crate::shard::calls::Context;
use crate::shard::protocol::{Late, Origin, byte};
use crate::shard::replica::is_in_index;
use crate::shard::view::KeyPlacement;

/// Answers an admitted request if it deletes an absent key at the key's only replica. Returns
/// whether the request was answered.
#[inline]
pub(super) fn answer_delete(
    cx: &mut Context<'_>,
    origin: Origin,
    place: &KeyPlacement,
    request: &Request,
) -> bool {
    let Op::Delete { key, context: WriteContext::Known } = &request.op else { return false };
    let owned = cx.partitions.owned(place.partition).expect("a leader owns the partition");
    let needs_dot = request.request_id.is_some() || request.session.is_some() || request.context;
    let is_read = place.replica_set.len() == 1
        && !needs_dot
        && !is_in_index(cx.table, key.token)
        && !owned.has_open_round(key.token)
        && cx.view.joint_replicas(place.partition).is_none()
        && !cx.view.is_convergent(key.bucket);
    if is_read {
        let deadline = Deadline::after(cx.now.mono, request.left_ms);
        cx.answer_by(origin, owned.newest(), reply(1, Bytes::new()), deadline, Late::TimedOut);
    }
    is_read
}

/// The reply to a delete that was only a read of `replicas` replicas. Its dot has the number 0,
/// which names no event.
pub(crate) fn reply(replicas: usize, context: Bytes) -> Reply {
    Reply::Written(Written {
        dot: Dot { actor: Actor::of_log(1), seq: 0 },
        existed: false,
        context,
        acks_home: byte(replicas),
        acks_fallback: 0,
        siblings: 0,
        previous: None,
    })
}
