//! Hands a request straight to the leader, where this shard has the only replica of its partition.

use super::Submission;
use crate::api::{Command, RequestId};
use crate::limits::COLLECTION_PAGE_BYTES;
use crate::shard::calls::Context;
use crate::shard::calls::log_requests::Continuation;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::{AtOnce, Caller, Waiter};
use crate::shard::consensus::{Consensus, absent, log_quorums};
use crate::shard::protocol::consensus::{Job, Task};
use crate::shard::protocol::{Late, Origin};
use crate::shard::replication::AntiEntropy;

impl Submission {
    /// Who waits for this request, if its reply needs no further work.
    fn plain_origin(&self) -> Option<Origin> {
        let (Continuation::Answer { origin, seen: None }, Task::Run(command)) =
            (&self.continuation, &self.job.task)
        else {
            return None;
        };
        (command.is_write() || matches!(command, Command::Transaction(_))).then_some(*origin)
    }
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
        while let Some(mut submission) = cx.submitted.pop_front().map(Submission::new) {
            let is_alone = !has_id && cx.view.replicas(submission.partition).len() == 1;
            let origin = is_alone.then(|| submission.plain_origin()).flatten();
            match origin.and_then(|origin| {
                Some((origin, self.run_at_once(cx, anti_entropy, &mut submission)?))
            }) {
                None | Some((_, AtOnce::Declined)) => submission.attempt(cx, &mut self.client),
                Some((origin, AtOnce::Answered(mut reply))) => {
                    let owned = cx.partitions.owned(submission.partition).expect("it has run here");
                    let late = if reply.has_written() {
                        Late::Unknown(RequestId(0))
                    } else {
                        Late::TimedOut
                    };
                    let task = &submission.job.task;
                    absent::complete_reply(&mut reply, task, cx.view, submission.partition);
                    cx.answer_by(origin, owned.newest(), reply, submission.deadline, late);
                }
                Some((_, AtOnce::Proposed)) => {
                    submission.open.extend(cx.view.me().map(|me| (0, me, cx.now.mono)));
                    (submission.attempts, submission.job.id) = (1, None);
                    submission.wait_until(cx, &mut self.client, None);
                }
            }
        }
    }

    fn run_at_once(
        &mut self,
        cx: &mut Context<'_>,
        anti_entropy: &mut AntiEntropy,
        submission: &mut Submission,
    ) -> Option<AtOnce> {
        let partition = submission.partition;
        let log = self.logs.get_mut(partition).filter(|_| !self.due.contains(partition))?;
        let (quorums, me) = log_quorums(cx, partition).zip(cx.view.me())?;
        let caller = Caller {
            node: me,
            call: cx.operations.call(submission.id, 0),
            arrived: cx.now.mono,
            waited_ms: 0,
            deadline: submission.deadline,
        };
        let task = std::mem::replace(&mut submission.job.task, Task::Barrier);
        let mut waiter = Waiter::new(caller, Job { task, id: None, ..submission.job });
        self.client.collector.on_news();
        let mut env = Env {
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
        let (result, has_more) = log.run_at_once(&mut env, &mut waiter);
        self.result_bytes = env.other_result_bytes + log.result_bytes();
        self.due.extend(has_more.then_some(partition));
        submission.job.task = waiter.job.task;
        Some(result)
    }
}
