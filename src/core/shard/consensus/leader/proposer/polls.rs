//! When a leader repeats its last broadcast, or a candidate its request for promises.
//!
//! A shard may lead a thousand logs, whose timers all run out when a node is short of CPU time. So
//! a poll waits while load explains the silence (`calls/pace.rs`), and backs off if nobody answers.

use smallvec::SmallVec;

use crate::causality::NodeId;
use crate::shard::calls::Work;
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::POLL_MS;
use crate::time::Mono;

/// The poll interval doubles after this many unanswered polls.
const POLLS_PER_DOUBLING: u32 = 4;
/// The most times that the poll interval doubles.
const DOUBLINGS_MAX: u32 = 2;

/// The polls since the leader last had news for the replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Polls {
    /// When the news or the last poll left.
    pub(super) sent: Mono,
    /// The polls in a row that no other replica has answered.
    unanswered: u32,
}

impl Polls {
    pub(super) fn new(now: Mono) -> Self {
        Self { sent: now, unanswered: 0 }
    }

    /// Whether an answer may also be to an earlier request than the last.
    pub(super) fn is_repeated(self) -> bool {
        self.unanswered > 0
    }

    /// Decides whether a poll that is due leaves now, and records it if so. `is_news` is set if the
    /// last broadcast left a replica out.
    pub(super) fn try_send(
        &mut self,
        env: &mut Env<'_, '_>,
        has_answered: impl Fn(NodeId) -> bool,
        is_news: bool,
    ) -> bool {
        let is_busy = |node: &NodeId| env.cx.is_busy(Work::Vote, *node, self.sent);
        if is_busy(&env.me) {
            return false;
        }
        let others =
            env.quorums.members().filter(|&node| node != env.me && env.cx.view.reaches(node));
        let (mut is_heard, mut silent) = (false, SmallVec::<[_; 4]>::new());
        for node in others {
            if has_answered(node) {
                is_heard = true;
            } else {
                silent.push(node);
            }
        }
        if !silent.is_empty() && silent.iter().all(is_busy) {
            return false;
        }
        if is_news || is_heard || silent.is_empty() {
            *self = Self::new(env.now());
            return true;
        }
        let interval_ms = POLL_MS << (self.unanswered / POLLS_PER_DOUBLING).min(DOUBLINGS_MAX);
        let may_send = env.now().ms_since(self.sent) >= interval_ms
            && silent.iter().any(|&node| {
                !env.cx.is_busy(Work::Vote, node, self.sent) && env.cx.may_repeat(node, self.sent)
            });
        if may_send {
            *self = Self { sent: env.now(), unanswered: self.unanswered + 1 };
        }
        may_send
    }
}
