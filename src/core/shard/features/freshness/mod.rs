//! Decides which writes a search or a change feed must reflect.
//!
//! Both read one replica of each partition, which may lack a write that others have acknowledged.
//! So a request first waits for a *round*, in which a read quorum of each partition reports its
//! clock. That quorum overlaps the quorum of every acknowledged write, and a replica answers the
//! request only if it has all events of those clocks.
//!
//! Invariant: a report counts only for requests that arrived before it was asked for.
//!
//! The requests of a shard share their rounds (`rounds`), and a report holds only the clocks that
//! have changed since the one before (`reports`). So an idle round costs one small message to and
//! from each shard. Neither side looks at each partition: the replica knows which ones it has
//! touched, and the coordinator counts votes by sets (`tally`).

mod reports;
mod rounds;
mod tally;

use crate::api::Request;
use crate::causality::NodeId;
use crate::hash::{BucketId, PartitionId};
use crate::shard::calls::Context;
use crate::shard::features::Journal;
use crate::shard::protocol::freshness::{Envelope, FreshnessMessage, Question, Want};
use crate::shard::protocol::votes::Required;
use crate::shard::protocol::{CallId, Seq, ShardId};
use crate::shard::replication::AntiEntropy;
use crate::shard::replication::read::must_settle;
use crate::shard::view::{Demand, Quorum, ShardView};
pub(crate) use reports::Reporter;
pub(crate) use rounds::Rounds;

/// The most partitions whose repair one request asks for at a time.
const HASTENED_MAX: usize = 64;

#[cfg(test)]
thread_local! {
    /// How often this thread has looked at a single partition for a round or a frontier.
    pub(crate) static VISITS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

pub(super) fn count_visit() {
    #[cfg(test)]
    VISITS.set(VISITS.get() + 1);
}

/// The question of a request about a bucket.
pub(crate) fn question(request: &Request, bucket: BucketId, follows: bool) -> Question {
    Question { bucket, level: request.level, r: request.r, follows }
}

/// Whether any one replica may answer a request, whatever it lacks.
pub(crate) fn is_waived(view: &ShardView, question: Question) -> bool {
    let quorum = quorum(view, question, PartitionId(0));
    quorum.size() == 1 && !must_settle(demand(question), quorum)
}

/// Asks for a round. [`Envelope::Known`] answers the call after at most `wait_ms`.
pub(crate) fn want(cx: &mut Context<'_>, call: CallId, question: Question, wait_ms: u64) {
    cx.send_local(Seq(0), Envelope::Want(Want { call, question, wait_ms }).into());
}

/// Makes replicas for which a request waits fetch the recent writes that they lack.
pub(crate) fn hasten(cx: &mut Context<'_>, lagging: Vec<(PartitionId, NodeId)>) {
    for (id, node) in lagging.into_iter().take(HASTENED_MAX) {
        cx.send(Seq(0), node, Envelope::Lags(id).into());
    }
}

/// Why a partition has no quorum, with the replicas that have reported and those that must.
pub(crate) fn shortfall(
    view: &ShardView,
    question: Question,
    (required, id): (&Required, PartitionId),
) -> (Vec<String>, usize, usize) {
    let (quorum, votes) = (quorum(view, question, id), required.votes(id));
    let is_hopeless = !quorum.is_reachable(view);
    let reason = |node| {
        if !view.reaches(node) {
            return Some(view.unreachable(node));
        }
        (!is_hopeless).then(|| format!("{} did not report its writes in time", view.name(node)))
    };
    let silent = quorum.members().filter(|&node| votes.of(node).is_none());
    (silent.filter_map(reason).collect(), votes.all.len(), quorum.size())
}

/// Handles a message that answers no call.
pub(crate) fn on_message(
    cx: &mut Context<'_>,
    (rounds, reporter): (&mut Rounds, &mut Reporter),
    journal: &Journal,
    from: NodeId,
    message: FreshnessMessage,
) {
    match message.0 {
        _ if !cx.view.has_layout() => {}
        Envelope::Ask(ask) => {
            for shard in (0..cx.partitions.shards()).map(ShardId) {
                cx.send_local(Seq(0), Envelope::Part(shard, from, ask.clone()).into());
            }
        }
        Envelope::Part(_, asker, ask) if cx.view.is_me(from) => {
            reporter.on_ask(cx, journal, asker, ask);
        }
        Envelope::Report(report) => rounds.on_report(cx, from, report),
        Envelope::Lags(id) => AntiEntropy::ask_for_recent(cx, id),
        Envelope::Want(want) if cx.view.is_me(from) => rounds.on_want(cx.now.mono, want),
        Envelope::Part(..) | Envelope::Want(_) | Envelope::Known(..) => {}
    }
}

fn demand(question: Question) -> Demand {
    Demand::of_read_at(question.level, question.r)
}

fn quorum(view: &ShardView, question: Question, id: PartitionId) -> Quorum<'_> {
    Quorum::new(view, demand(question), view.replicas(id))
}
