//! Hands a request straight to the leader, where this shard has the only replica of its partition.

use super::Submission;
use crate::api::{Command, RequestId};
use crate::causality::NodeId;
use crate::hash::PartitionId;
use crate::limits::COLLECTION_PAGE_BYTES;
use crate::shard::calls::Context;
use crate::shard::calls::log_requests::{Continuation, LogRequest};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::{AtOnce, Caller, Waiter};
use crate::shard::consensus::{Consensus, absent, log_quorums};
use crate::shard::protocol::consensus::Task;
use crate::shard::protocol::{Late, Origin};
use crate::shard::replication::AntiEntropy;

/// Who waits for a request, if its reply needs no further work.
fn plain_origin(request: &LogRequest) -> Option<Origin> {
    let (Continuation::Answer { origin, seen: None }, Task::Run(command)) =
        (&request.continuation, &request.job.task)
    else {
        return None;
    };
    (command.is_write() || matches!(command, Command::Transaction(_))).then_some(*origin)
}

impl Consensus {
    /// Starts the requests that a client's request has submitted. `has_id` says that the client
    /// named an id, which it may send again.
    #[inline]
    pub(crate) fn start(
        &mut self,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        has_id: bool,
    ) {
        while let Some(request) = cx.submitted.pop_front() {
            if !has_id
                && cx.view.replicas(request.partition).len() == 1
                && let Some((origin, me)) = plain_origin(&request).zip(cx.view.me())
            {
                self.start_alone(cx, anti_entropy, request, origin, me);
            } else {
                Submission::new(request).attempt(cx, &mut self.client);
            }
        }
    }

    fn start_alone(
        &mut self,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        mut request: LogRequest,
        origin: Origin,
        me: NodeId,
    ) {
        let LogRequest { partition, deadline, .. } = request;
        let (call, id) = (cx.operations.call(request.id, 0), request.job.id.take());
        let caller = Caller { node: me, call, arrived: cx.now.mono, waited_ms: 0, deadline };
        let mut waiter = Waiter::new(caller, request.job);
        let result = self.run_at_once(cx, anti_entropy, partition, &mut waiter);
        request.job = waiter.job;
        match result {
            None | Some(AtOnce::Declined) => {
                request.job.id = id;
                Submission::new(request).attempt(cx, &mut self.client);
            }
            Some(AtOnce::Answered(mut reply)) => {
                let owned = cx.partitions.owned(partition).expect("it has run here");
                let late =
                    if reply.has_written() { Late::Unknown(RequestId(0)) } else { Late::TimedOut };
                absent::complete_reply(&mut reply, &request.job.task, cx.view, partition);
                cx.answer_by(origin, owned.newest(), reply, deadline, late);
            }
            Some(AtOnce::Proposed) => {
                let mut submission = Submission::new(request);
                submission.open.push((0, me, cx.now.mono));
                submission.attempts = 1;
                submission.wait_until(cx, &mut self.client, None);
            }
        }
    }

    fn run_at_once(
        &mut self,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        partition: PartitionId,
        waiter: &mut Waiter,
    ) -> Option<AtOnce> {
        let log = self.logs.get_mut(partition).filter(|_| !self.due.contains(partition))?;
        let (quorums, me) = (log_quorums(cx, partition)?, waiter.caller.node);
        self.client.collector.on_news();
        let mut env = Env {
            index: cx.partitions.index(partition),
            cx,
            anti_entropy,
            client: &mut self.client,
            snapshots: &mut self.snapshots,
            page_cache: &mut self.page_cache,
            other_result_bytes: self.result_bytes - log.result_bytes(),
            other_recent_bytes: self.recent_bytes - log.recent_bytes(),
            page_bytes: self.page_bytes.unwrap_or(COLLECTION_PAGE_BYTES),
            partition,
            quorums,
            me,
            is_stalled: false,
        };
        let (result, has_more) = log.run_at_once(&mut env, waiter);
        self.result_bytes = env.other_result_bytes + log.result_bytes();
        if self.result_limit.is_exceeded(cx) {
            self.limit_results(cx);
        }
        self.due.extend(has_more.then_some(partition));
        Some(result)
    }
}
