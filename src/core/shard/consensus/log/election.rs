//! Failover in primary-secondary mode: when a secondary stands for election (`shard/PROTOCOLS.md`,
//! part 2).
//!
//! The pre-vote keeps a node that returns from a network partition or a restart from disturbing a
//! working primary.

use std::collections::BTreeSet;

use rand::RngExt;

use crate::causality::{Dot, NodeId};
use crate::limits::ELECTION_TIMEOUT_MS;
use crate::shard::calls::Work;
use crate::shard::consensus::env::Env;
use crate::shard::protocol::consensus::Body;
use crate::time::Mono;

/// The timeout where the primary is known to be gone, in milliseconds.
const GONE_TIMEOUT_MS: u64 = 100;
/// How long the first election waits for the node that was started with `--primary`.
const PREFERENCE_MS: u64 = 3_000;
/// How much longer a replica that is unfit to lead leaves the election to the others.
const UNFIT_DELAY_MS: u64 = 1_500;
/// The random part of a timeout, and the shortest time between two polls, in milliseconds.
const JITTER_MS: u64 = 200;

#[derive(Debug, Default)]
pub(crate) struct Election {
    /// The leader or candidate that spoke last.
    last_leader: Option<NodeId>,
    /// When that node last spoke, or when this replica started.
    heard: Mono,
    /// The replica in whose favour the last leader has stepped down, if it has.
    successor: Option<NodeId>,
    /// The last leader may be silent until then.
    pub(super) busy_until: Mono,
    jitter_ms: u64,
    next_poll: Mono,
    supporters: BTreeSet<NodeId>,
}

impl Election {
    pub(crate) fn new(env: &mut Env<'_, '_>) -> Self {
        let (now, jitter_ms) = (env.now(), draw_jitter_ms(env));
        let (last_leader, successor, supporters) = (None, None, BTreeSet::new());
        Self {
            last_leader,
            heard: now,
            successor,
            busy_until: now,
            jitter_ms,
            next_poll: now,
            supporters,
        }
    }

    /// A leader or candidate with the highest ballot has spoken.
    pub(crate) fn hear(&mut self, from: NodeId, now: Mono) {
        (self.last_leader, self.heard, self.successor) = (Some(from), now, None);
        if !self.supporters.is_empty() {
            self.supporters.clear();
        }
    }

    pub(super) fn heard(&self) -> Mono {
        self.heard.max(self.busy_until)
    }

    /// The leader with the highest ballot has stepped down.
    pub(crate) fn on_hand_off(&mut self, from: NodeId, successor: NodeId, now: Mono) {
        self.hear(from, now);
        self.successor = Some(successor);
    }

    /// The other node that leads or campaigns, as far as this replica can tell.
    pub(crate) fn live_leader(&self, env: &Env<'_, '_>) -> Option<NodeId> {
        let is_recent =
            env.now().ms_since(self.heard) < silence_ms(env) || self.is_leader_busy(env);
        self.last_leader.filter(|&node| is_recent && !self.is_gone(env, node))
    }

    pub(crate) fn on_support(&mut self, from: NodeId) {
        if !self.supporters.is_empty() {
            self.supporters.insert(from);
        }
    }

    /// Polls the others when the timeout has passed. Returns whether enough of them agree.
    /// `is_first` says that the cluster has had no election yet.
    pub(crate) fn is_won(&mut self, env: &mut Env<'_, '_>, position: Dot, is_first: bool) -> bool {
        let preferred = env.cx.view.layout().and_then(|layout| layout.extension.first_primary);
        let timeout_ms = match (self.last_leader, preferred.filter(|_| is_first)) {
            _ if env.quorums.is_single() => 0,
            (None, Some(node)) if node == env.me => 0,
            (None, Some(_)) => PREFERENCE_MS + self.jitter_ms,
            (Some(node), _) if self.is_gone(env, node) => GONE_TIMEOUT_MS + self.jitter_ms,
            (Some(_), _) if self.is_leader_busy(env) => return false,
            (Some(_) | None, _) => silence_ms(env) + self.jitter_ms,
        };
        let (now, quorums) = (env.now(), env.quorums);
        let is_unfit = env.unfit().is_some() && !quorums.is_single();
        let is_named = self.successor == Some(env.me) && !is_unfit;
        let delay_ms = if is_unfit { UNFIT_DELAY_MS } else { 0 };
        if !is_named && now.ms_since(self.heard) < timeout_ms + delay_ms {
            return false;
        }
        if is_named || quorums.count(|node| self.supporters.contains(&node)) >= quorums.promises() {
            self.jitter_ms = draw_jitter_ms(env);
            self.hear(env.me, now);
            return true;
        }
        if now >= self.next_poll {
            self.next_poll = now.plus_ms(JITTER_MS + env.round_trip_ms());
            self.supporters = BTreeSet::from([env.me]);
            for &node in quorums.current {
                if node != env.me && env.cx.view.reaches(node) {
                    env.send(node, Body::Poll { position });
                }
            }
        }
        false
    }

    /// Whether a large script or load explains the silence of the last leader.
    fn is_leader_busy(&self, env: &Env<'_, '_>) -> bool {
        env.now() < self.busy_until
            || self.last_leader.is_some_and(|node| env.cx.is_busy(Work::Write, node, self.heard))
    }

    /// Whether the last leader certainly does not lead any more, or cannot be followed from here.
    fn is_gone(&self, env: &Env<'_, '_>, node: NodeId) -> bool {
        self.successor.is_some()
            || node == env.me
            || !env.cx.view.reaches(node)
            || !env.quorums.current.contains(&node)
    }
}

/// For how long a leader may be silent, in milliseconds. Between sites, the retransmission of one
/// lost packet takes two round trips.
fn silence_ms(env: &Env<'_, '_>) -> u64 {
    ELECTION_TIMEOUT_MS + 2 * env.round_trip_ms()
}

/// Candidates must begin further apart than a poll takes, or they outbid each other.
fn draw_jitter_ms(env: &mut Env<'_, '_>) -> u64 {
    let spread_ms = JITTER_MS + 2 * env.round_trip_ms();
    env.cx.random.random_range(0..spread_ms)
}
