//! Holds back the reply to a push until the blocked clients that it has woken are served.
//!
//! Plain reads and writes bypass the leader, so it cannot queue them behind those clients. But a
//! command that is sent after the reply now finds the key as they have left it. The push is already
//! decided, so its reply is sent anyway once the clients have had their time.

use super::publication::Publication;
use super::replies::{Answers, PendingReply};
use super::requests::Requests;
use crate::causality::Dot;
use crate::shard::calls::OperationId;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::Seq;
use crate::shard::protocol::consensus::Done;
use crate::shard::replication::key_events;
use crate::time::Mono;

#[derive(Debug, Default)]
pub(super) struct Pushes {
    held: Vec<Push>,
    last_publication: Option<OperationId>,
}

#[derive(Debug)]
struct Push {
    reply: PendingReply,
    copies: usize,
    depends_on: Seq,
    since: Mono,
    /// The end of the log after the woken clients have run.
    served_by: Option<Dot>,
}

impl Pushes {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Sends a reply that is safe, or keeps it if its request has woken a client.
    #[inline]
    pub(super) fn reply(
        &mut self,
        env: &mut Env<'_, '_>,
        mut reply: PendingReply,
        copies: usize,
        depends_on: Seq,
    ) {
        if !matches!(reply.publication, Publication::Unrelated) {
            let times = (depends_on, reply.caller.deadline);
            reply.publication.begin(env.cx, &mut self.last_publication, times);
        }
        if reply.woken.is_empty() {
            return reply.send(env, copies, depends_on);
        }
        // The events of the push come before those of the pops.
        key_events::announce(env.cx, depends_on, std::mem::take(&mut reply.key_events));
        self.held.push(Push { reply, copies, depends_on, since: env.now(), served_by: None });
    }

    /// Sends the replies that need wait no longer. `last` is the end of the newest entry.
    pub(super) fn release(
        &mut self,
        env: &mut Env<'_, '_>,
        requests: &Requests,
        last: Option<Dot>,
    ) {
        let now = env.now();
        let is_due = |push: &mut Push| {
            let is_served = !push.reply.woken.iter().any(|turn| requests.is_unserved(turn));
            push.served_by = push.served_by.or(last.filter(|_| is_served));
            push.served_by.is_some_and(|dot| env.has_applied(dot))
                || push.end(requests.blocked.turn_ms()) <= now
        };
        let held = self.held.extract_if(.., is_due).collect();
        Self { held, last_publication: None }.send_all(env);
    }

    pub(super) fn send_all(self, env: &mut Env<'_, '_>) {
        for push in self.held {
            push.reply.send(env, push.copies, push.depends_on);
        }
    }

    /// What the callers are told if nothing can be sent any more.
    pub(super) fn into_answers(self) -> Answers {
        self.held.into_iter().map(|push| (push.reply.caller, Done::Unknown)).collect()
    }

    pub(super) fn deadline(&self, turn_ms: u64) -> Option<Mono> {
        self.held.iter().map(|push| push.end(turn_ms)).min()
    }
}

impl Push {
    /// When the reply is sent at the latest. It keeps half of its remaining time for the way back.
    fn end(&self, turn_ms: u64) -> Mono {
        let left_ms = self.reply.caller.deadline.left_ms(self.since);
        self.since.plus_ms(turn_ms.min(u64::from(left_ms / 2)))
    }
}
