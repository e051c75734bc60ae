//! The entry point for client requests and forwarded writes.

use super::inputs::Features;
use crate::api::size::Size;
use crate::api::transaction::{Notice, Scope};
use crate::api::{
    Broadcast, Changes, Command, Consistency, ConvergentWrite, Fault, Op, Reply, Request, Variation,
};
use crate::causality::NodeId;
use crate::cluster::RefusedRequests;
use crate::hash::PartitionId;
use crate::limits::TIMEOUT_MS_MAX;
use crate::redis::{Evaluated, Refusal, Value};
use crate::shard::calls::{Context, Queue, Waiting};
use crate::shard::consensus::routing;
use crate::shard::features::admin::buckets::DefineOp;
use crate::shard::features::admin::explain::ExplainOp;
use crate::shard::features::admin::verify_clocks::VerifyClocksOp;
use crate::shard::features::admin::{census, cut};
use crate::shard::features::eviction::levels;
use crate::shard::features::flush::FlushOp;
use crate::shard::features::{BroadcastOp, ChangesOp, SearchOp, conversion};
use crate::shard::protocol::{CallId, Nack, Origin, Seq, Ticket};
use crate::shard::replication::convergent::chunks::reading;
use crate::shard::replication::cut::{CutOp, bucket_of};
use crate::shard::replication::dedup::outcome::OutcomeOp;
use crate::shard::replication::read::count::CountOp;
use crate::shard::replication::write::pre_read::Asked;
use crate::shard::replication::write::{Admission, lead};
use crate::shard::replication::{Hints, ScanOp, batch, convergent, write};
use crate::shard::view::conversion::check_request;
use crate::shard::view::{Path, ShardView};

impl Features {
    /// Handles a client request. Every path from here produces exactly one reply.
    pub(crate) fn on_client(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        mut request: Box<Request>,
    ) {
        request.left_ms = request.left_ms.min(TIMEOUT_MS_MAX);
        if request.left_ms == 0 {
            return cx.fail(Origin::Client(ticket), Fault::TimedOut);
        }
        if cx.view.refused.is_some_and(|kind| kind == RefusedRequests::All || request.op.is_write())
        {
            return cx.fail(Origin::Client(ticket), cx.view.no_cluster());
        }
        if self.bootstrap.is_awaited {
            return self.bootstrap.wait(cx, ticket, request);
        }
        if cx.cuts.pause.delays(ticket, &request, cx.now.mono) {
            return cx.cuts.pause.push(ticket, request, cx.now.mono);
        }
        if let Op::Conditional(command) = &request.op
            && let Command::Flush(flush) = &**command
        {
            return FlushOp::begin(cx, Origin::Client(ticket), flush, &request);
        }
        if let Some(token) = cx.queues.blocking_write(&request) {
            let waiting = Waiting::Client { ticket, request };
            return cx.park_in(token, waiting, Queue::PreRead);
        }
        if request.session.is_some() && check_session(cx.view, &request).is_ok() {
            let Some(passed) = self.ring.pass_session(cx, ticket, request) else { return };
            request = passed;
        }
        let checked = settle(cx, &mut request)
            .map_err(Refusal::from)
            .and_then(|()| convergent::translate(cx.view, &mut request))
            .and_then(|()| Ok(cx.view.check_placement(&request.op)?));
        if let Err(refusal) = checked {
            let error = |line| Evaluated::of(Value::Error(line)).into_reply();
            let reply = refusal.into_line().map_or_else(Reply::Fault, error);
            return cx.answer(Origin::Client(ticket), Seq(0), reply);
        }
        if request.level == Consistency::Available && Changes::of(&request.op).is_some() {
            // A feed has no attempt to repeat, and any replica can serve it.
            request.set_consistency(Consistency::One);
        } else if request.level == Consistency::Available {
            cx.begin_available(ticket, &mut request);
        }
        self.route(cx, ticket, request);
    }

    /// Starts a checked request on its path.
    #[inline]
    fn route(&mut self, cx: &mut Context<'_>, ticket: Ticket, mut request: Box<Request>) {
        let has_id = request.request_id.is_some();
        let done = match self.consensus.plan(cx, &request) {
            Path::Plain | Path::PlainAfterLog if let Some(bucket) = bucket_of(&request) => {
                CutOp::begin(cx, Origin::Client(ticket), bucket, request)
            }
            Path::Plain => self.begin_plain(cx, ticket, request),
            path @ (Path::Log | Path::LogOrPlain | Path::PlainAfterLog) => {
                routing::begin(cx, ticket, request, path, begin_after_log)
            }
            Path::Redis if let Some(asked) = cut::asked(&request) => {
                cut::begin(cx, &mut self.consensus, &mut self.redis, Origin::Client(ticket), asked)
            }
            Path::Redis => self.redis.begin(cx, Origin::Client(ticket), *request),
            Path::Spanning => {
                self.redis.span(cx, Origin::Client(ticket), *request, Vec::new());
                Ok(())
            }
            path @ (Path::PlainOrTransaction | Path::TransactionUnlessPlain) => {
                self.redis.begin_batch(cx, Origin::Client(ticket), *request, path)
            }
            Path::ChangeFeed => self.observers.with(cx, |cx, observers| {
                ChangesOp::begin(cx, &mut observers.journal, ticket, &request)
            }),
            Path::ConvergentWrite => {
                // A client may repeat the write under the id that an unknown outcome gives it.
                request.request_id = request.request_id.or_else(|| Some(cx.new_request_id()));
                write::begin(cx, ticket, request)
            }
            Path::ConvergentRead => reading::begin(cx, Origin::Client(ticket), &request),
        };
        if let Err(fault) = done {
            cx.fail(Origin::Client(ticket), fault);
        }
        self.consensus.start(cx, &mut self.anti_entropy, has_id);
    }

    /// Starts a request that does not go through the log of a partition.
    fn begin_plain(
        &mut self,
        cx: &mut Context<'_>,
        ticket: Ticket,
        request: Box<Request>,
    ) -> Result<(), Fault> {
        match &request.op {
            _ if request.variation == Some(Variation::Deferred) => {
                Hints::begin_deferred(cx, ticket, request)
            }
            Op::Put { .. } | Op::Delete { .. } | Op::Expire { .. } => {
                write::begin(cx, ticket, request)
            }
            Op::Get { .. } => self.reads.begin(cx, ticket, request),
            Op::Batch { .. } => batch::begin(cx, Origin::Client(ticket), *request),
            Op::Scan(_) | Op::Conflicts { .. } => ScanOp::begin(cx, ticket, *request),
            Op::Count { .. } => CountOp::begin(cx, Origin::Client(ticket), &request),
            Op::Explain { .. } => ExplainOp::begin(cx, ticket, *request),
            Op::Verify { .. } => VerifyClocksOp::begin(cx, &self.anti_entropy, ticket, &request),
            Op::Outcome { .. } => OutcomeOp::begin(cx, ticket, *request),
            Op::Define(_) => DefineOp::begin(cx, ticket, *request),
            Op::Search(_) => SearchOp::begin(cx, ticket, *request),
            Op::Conditional(_) => unreachable!("a conditional write always uses the log"),
        }
    }

    /// Coordinates a write that another shard forwarded to this replica.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only writes are forwarded")]
    pub(crate) fn on_forward(
        cx: &mut Context<'_>,
        from: NodeId,
        call: CallId,
        partition: PartitionId,
        mut request: Box<Request>,
    ) {
        let origin = Origin::Peer { node: from, call };
        let admission = match &request.op {
            Op::Put { .. } | Op::Delete { .. } | Op::Expire { .. } => {
                lead_forwarded(cx, origin, partition, &mut request)
            }
            op if ConvergentWrite::of(op).is_some() => {
                lead_forwarded(cx, origin, partition, &mut request)
            }
            Op::Batch { .. } => {
                batch::on_forward(cx, origin, (*request).clone()).map(|()| Admission::Done)
            }
            _ => Err(Fault::BadRequest { text: String::from("only writes are forwarded") }),
        };
        write::park_or_fail(cx, origin, partition, request, admission);
    }

    /// Answers a broadcast that another shard has sent or passed on.
    pub(crate) fn on_broadcast(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        call: CallId,
        request: &Request,
    ) {
        let broadcast = Broadcast::of(&request.op).expect("only a broadcast becomes this message");
        let origin = Origin::Peer { node: from, call };
        let (redis, left_ms) = (&mut self.redis, request.left_ms);
        let begun = if let Some(asked) = cut::asked(request) {
            cut::begin(cx, &mut self.consensus, redis, origin, asked)
        } else if let [Notice::Census { bucket, epoch }] = broadcast.notices[..] {
            let shard = (&mut self.consensus, &self.evictor, redis.shards);
            let mut sums = census::answer(cx, shard, bucket, epoch);
            conversion::amend_census(cx, &self.hints, bucket, &mut sums);
            BroadcastOp::begin_with_sums(cx, redis, origin, broadcast, left_ms, sums)
        } else if broadcast.scope == Scope::Sequencer {
            redis.sequence(cx, origin, broadcast, left_ms)
        } else if broadcast.scope == Scope::Cluster {
            redis.broadcast(cx, origin, broadcast.clone(), request)
        } else {
            BroadcastOp::begin(cx, redis, origin, broadcast, left_ms)
        };
        if let Err(fault) = begun {
            cx.fail(origin, fault);
        }
    }
}

/// Checks a client's request against the layout, and resolves its level.
#[inline]
fn settle(cx: &Context<'_>, request: &mut Request) -> Result<(), Fault> {
    check_session(cx.view, request)?;
    let Some(layout) = cx.view.layout() else { return Ok(()) };
    check_request(layout, request)?;
    if Size::of(&request.op).exceeds_batch() {
        super::oversized::check(cx, layout, &request.op)?;
    }
    layout.buckets.apply_policy(request)?;
    cx.view.resolve_level(request);
    levels::raise_write(cx.view, request);
    Ok(())
}

/// Leads the write of one key, which its sender has placed in `partition`.
fn lead_forwarded(
    cx: &mut Context<'_>,
    origin: Origin,
    partition: PartitionId,
    request: &mut Request,
) -> Result<Admission, Fault> {
    let place = cx.view.place(write::parts(&request.op).0)?;
    if place.partition != partition {
        return Err(cx.view.fault_of(Nack::NotOwner));
    }
    lead::coordinate(cx, origin, place, request, Asked::Nothing, None)
}

/// Refuses a session token from another cluster, whose events do not exist here.
fn check_session(view: &ShardView, request: &Request) -> Result<(), Fault> {
    let Some(session) = &request.session else { return Ok(()) };
    let is_new = session.ring.partitions == 0;
    if is_new || view.layout().is_none_or(|layout| layout.ring() == session.ring) {
        return Ok(());
    }
    let text = String::from("the session token belongs to another cluster");
    Err(Fault::BadSession { text })
}

/// Starts a request that has waited for the consensus log, or that the log has refused.
fn begin_after_log(
    cx: &mut Context<'_>,
    ticket: Ticket,
    request: Box<Request>,
) -> Result<(), Fault> {
    if matches!(request.op, Op::Put { .. }) {
        write::begin(cx, ticket, request)
    } else if matches!(request.op, Op::Count { .. }) {
        CountOp::begin(cx, Origin::Client(ticket), &request)
    } else if matches!(request.op, Op::Search(_)) {
        SearchOp::begin(cx, ticket, *request)
    } else {
        ScanOp::begin(cx, ticket, *request)
    }
}
