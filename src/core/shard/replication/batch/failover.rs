//! What becomes of a batch whose leader is sick. Another replica of all its keys leads it under the
//! same request id. If there is none, it becomes a logged batch.

use super::common_replicas;
use super::logged::LoggedBatchOp;
use crate::api::{Attempt, BatchKind, Fault, Op, Request, RequestId};
use crate::causality::NodeId;
use crate::hash::Key;
use crate::marks::sometimes;
use crate::shard::calls::{BATCH_LEADER_MS, Context};
use crate::shard::protocol::Origin;
use crate::shard::replication::write::may_succeed_elsewhere;
use crate::shard::view::{Demand, KeyPlacement, Quorum, ShardView};
use crate::time::Hlc;

/// The attempt after which a batch was logged.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailedAttempt {
    pub(super) leader: NodeId,
    /// The id of the batch, if that leader was silent and may still apply it.
    pub(super) open: Option<RequestId>,
}

/// When a batch began, if its coordinator may have turned to another leader since. Its leader then
/// reads the key from a majority and uses this timestamp, so that it hides no later write.
pub(super) fn late_since(cx: &Context<'_>, id: Option<RequestId>, key: &Key) -> Option<Hlc> {
    let began_ms = id?.unix_ms_of_node()?;
    (cx.now.unix_ms >= began_ms + BATCH_LEADER_MS && cx.view.orders_writes(key))
        .then(|| Hlc::from_unix_ms(began_ms + 1))
}

/// Whether a refusal is about the refusing node, and not about the batch.
pub(crate) fn is_sickness(fault: &Fault) -> bool {
    may_succeed_elsewhere(fault)
        && !matches!(fault, Fault::RequestIdRefused { .. } | Fault::OutcomeUnknown { .. })
}

/// Whether a batch has one possible leader, and can do without it by way of a batch log.
pub(crate) fn needs_log(view: &ShardView, request: &Request, leaders: &KeyPlacement) -> bool {
    let (Op::Batch { kind: BatchKind::Any, .. }, &[leader]) =
        (&request.op, &leaders.replica_set[..])
    else {
        return false;
    };
    common_replicas(view, request).is_ok_and(|(_, sets)| {
        let mut quorums = sets.iter().map(|set| Quorum::new(view, Demand::of_write(request), set));
        quorums.all(|quorum| quorum.is_met(|node| node != leader && view.reaches(node)))
    })
}

/// Makes a batch's only possible leader treat the batch as part of a logged batch, because the
/// coordinator may turn it into one. Replicas then remember the batch for as long as it can be
/// replayed.
pub(super) fn remember_as_logged(request: &mut Request, leaders: &KeyPlacement) {
    if leaders.replica_set.len() == 1
        && request.request_id.is_some_and(|id| !id.is_given())
        && let Op::Batch { kind: kind @ BatchKind::Any, .. } = &mut request.op
    {
        *kind = BatchKind::Part;
    }
}

/// Restarts a batch as a logged batch. `may_be_applied` is set if its leader was silent.
pub(crate) fn log_instead(
    cx: &mut Context<'_>,
    origin: Origin,
    mut request: Request,
    leader: NodeId,
    may_be_applied: bool,
) {
    sometimes!("a batch was logged because its only leader was sick");
    let open = request.request_id.filter(|_| may_be_applied);
    if may_be_applied {
        request.attempt = Attempt::Again;
    }
    let failed = Some(FailedAttempt { leader, open });
    let begun = common_replicas(cx.view, &request)
        .and_then(|(_, sets)| LoggedBatchOp::begin(cx, origin, request, Vec::new(), &sets, failed));
    if let Err(fault) = begun {
        cx.fail(origin, after_attempt(open, fault));
    }
}

/// What a refusal means for the client, if an earlier attempt under this id is still `open`.
pub(super) fn after_attempt(open: Option<RequestId>, refusal: Fault) -> Fault {
    let detail = || String::from("the coordinator did not answer in time");
    open.map_or(refusal, |request_id| Fault::OutcomeUnknown { request_id, detail: detail() })
}
