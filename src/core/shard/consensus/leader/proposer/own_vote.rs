//! When the leader syncs its vote for an offer.
//!
//! The two other replicas sync at the same time, and their votes are a majority. So a healthy log
//! decides after one fsync. The leader's vote follows the first of theirs, and matters only if the
//! second is late. Its fsync would keep the disk busy just when the client's next request arrives.
//! So while votes tend to come together, the leader's vote waits briefly for the next batch. This
//! changes only the timing: the vote still counts once it is durable.

use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::{Body, Envelope};
use crate::shard::protocol::{Message, Seq};
use crate::time::Mono;

/// The second vote may take longer than the first by this fraction of the first one's time.
const GRACE_DIVISOR: u64 = 4;

#[derive(Debug, Default)]
pub(crate) struct OwnVote {
    /// Until when the second vote for the last offer counts as prompt.
    second_due: Option<Mono>,
    /// When the vote is synced, unless its entry is decided by then.
    pub(super) sync_due: Option<Mono>,
    /// The put of the last vote if it has waited, and the put on which its offer depended.
    delayed: Option<(Seq, Seq)>,
}

/// What the other replicas have answered when the leader votes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Votes {
    Both,
    /// With the time at which the offer left, if that is known.
    One(Option<Mono>),
}

impl OwnVote {
    /// The put that must be durable before others hear of what the leader reads now. A delayed vote
    /// is left out: its entry is decided before the next round, so a majority has its values.
    pub(crate) fn basis_put(&self, env: &Env<'_, '_>) -> Seq {
        let newest = env.owned().newest();
        self.delayed.filter(|&(vote, _)| vote == newest).map_or(newest, |(_, earlier)| earlier)
    }

    pub(super) fn was_delayed(&self) -> bool {
        self.delayed.is_some()
    }

    /// Sends `report` to the leader once the vote that was just put is durable. The vote may wait
    /// only if it comes with the `basis_put` from before it.
    pub(super) fn report(
        &mut self,
        env: &mut Env<'_, '_>,
        report: Body,
        votes: Votes,
        basis_put: Option<Seq>,
    ) {
        let (now, vote) = (env.now(), env.owned().newest());
        let due = |sent: Mono| Mono(now.0 + now.0.saturating_sub(sent.0) / GRACE_DIVISOR);
        self.second_due = if let Votes::One(sent) = votes { sent.map(due) } else { None };
        let has_both = matches!(votes, Votes::Both);
        env.cx.latency.votes_come_together |= has_both;
        let may_wait = has_both || self.second_due.is_some() && env.cx.latency.votes_come_together;
        self.delayed = basis_put.filter(|_| may_wait).map(|earlier| (vote, earlier));
        if self.delayed.is_none() {
            return env.send_durably(env.me, report);
        }
        self.sync_due = self.second_due;
        env.cx.table.allow_delay();
        let message = Message::Consensus(Envelope::boxed(env.partition, report));
        env.cx.loopback.push_unhurried(vote, message);
    }

    /// Notes another replica's first answer to a broadcast.
    pub(super) fn on_answer(&mut self, cx: &mut Context<'_>) {
        if let Some(due) = self.second_due.take() {
            cx.latency.votes_come_together = cx.now.mono <= due;
        }
    }

    /// Starts the fsync of the vote if the second one is late.
    pub(super) fn advance(&mut self, env: &mut Env<'_, '_>, is_undecided: bool) {
        let now = env.now();
        if self.sync_due.take_if(|due| !is_undecided || *due <= now).is_some() && is_undecided {
            sometimes!("a leader synced its vote because the second one was late");
            env.cx.latency.votes_come_together = false;
            env.send_durably(env.me, Body::Wake);
        }
    }
}
