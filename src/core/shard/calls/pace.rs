//! Tells a busy node from a silent one, so that load causes no resends.
//!
//! The timeouts of `patience.rs` suit an idle cluster. When one runs out, its owner asks here
//! before it sends anything again, turns to another replica or replaces a leader.
//!
//! 1. A request is not late until it has waited twice as long as the node's slowest recent answer.
//!    Links deliver in order, so no request is late while earlier ones are still being answered.
//! 2. That delay halves every [`HALF_LIFE_MS`], so a node that stops answering soon has no excuse.
//! 3. A shard whose own timers run late excuses all nodes, because their answers may be unread.
//!    So does a run of slow answers from any nodes, until the next prompt one.
//! 4. A node that has answered no later request either is probed with a few repeats, not with all.
//! 5. While its timers run late, a shard lets only a few forwarded writes fail over. At the start
//!    of a flood no slow answer has come yet, and sending them all again would double the load.
//!
//! Prompt answers add no delay, so an idle cluster runs on the plain timeouts. Delays exclude the
//! round trip to another site.

use std::collections::BTreeMap;

use super::Context;
use crate::causality::NodeId;
use crate::time::Mono;

/// An answer within this many microseconds says nothing about load.
const PROMPT_US: u64 = 10_000;
const HALF_LIFE_MS: u64 = 500;
/// The longest delay that counts, in milliseconds. It excuses a silence of at most this long.
const DELAY_MS_MAX: u64 = 1_000;
/// The longest delay that this shard's own late timers can excuse, in milliseconds.
const OWN_DELAY_MS_MAX: u64 = 150;
/// One answer at most doubles a delay and adds this many milliseconds, because it may be an
/// outlier.
const GROWTH_MS: u64 = 25;
/// A node is sick, and not busy, if it is this many times slower than one that could replace it.
const SICK_FACTOR: u64 = 4;
/// The interval at which a postponed timer is checked again, in milliseconds.
const RECHECK_MS: u64 = 50;
/// The most repeats that a silent node is sent within `RECHECK_MS`.
const PROBES_MAX: u32 = 2;
/// The writes that a busy shard lets fail over within [`HALF_LIFE_MS`].
const FAILOVERS_MAX: u32 = 8;

/// What a node was asked for. Each kind has its own delay: a write takes longer when a message of
/// the log is lost, and that must not postpone the repeat of such messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Read,
    /// An answer to the leader of a log, which takes at most one fsync.
    Vote,
    /// A request that may involve further nodes and disks.
    Write,
    /// One partition's part of a scan or a count.
    Page,
    /// One round of a search.
    Search,
}

const KINDS: usize = Work::Search as usize + 1;

/// The recent delays of the nodes that have been slow or silent.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// By [`number`].
    nodes: BTreeMap<u128, NodePace>,
    own: Peak,
    /// The last answer of another node, for each kind of [`Work`].
    latest: [Peak; KINDS],
    /// The failovers that were asked for in the current interval, and its end.
    failovers: (u32, Mono),
}

#[derive(Debug, Default)]
struct NodePace {
    /// One for each kind of [`Work`].
    delays: [Peak; KINDS],
    /// The send time of the newest vote request that the node has answered.
    answered: Mono,
    /// The probes of the current interval, and its end.
    probes: (u32, Mono),
}

/// A maximum that decays.
#[derive(Clone, Copy, Debug, Default)]
struct Peak {
    ms: u64,
    at: Mono,
}

impl Pace {
    /// Records an answer that the distance alone would have allowed at `earliest`.
    #[inline]
    pub(super) fn on_answer(&mut self, work: Work, node: NodeId, earliest: Mono, now: Mono) {
        let latest = &mut self.latest[work as usize];
        if is_prompt(earliest, now) {
            latest.ms = 0;
        } else {
            *latest = Peak { ms: latest.limit(now.ms_since(earliest), now), at: now };
            self.raise(work, node, earliest, now);
        }
    }

    fn raise(&mut self, work: Work, node: NodeId, earliest: Mono, now: Mono) {
        let peak = &mut self.nodes.entry(number(node)).or_default().delays[work as usize];
        peak.raise(peak.limit(now.ms_since(earliest), now), now);
    }

    /// Whether one more write may turn to another leader.
    pub(super) fn spend_failover(&mut self, now: Mono) -> bool {
        if self.own.get(now) < 2 * PROMPT_US / 1_000 {
            return true;
        }
        if now >= self.failovers.1 {
            self.failovers = (0, now.plus_ms(HALF_LIFE_MS));
        }
        self.failovers.0 += 1;
        self.failovers.0 <= FAILOVERS_MAX
    }

    /// Records that a timer which was `due` runs only `now`.
    pub(crate) fn on_timer(&mut self, due: Mono, now: Mono) {
        if !is_prompt(due, now) {
            // A long turn delays both the request and its answer.
            self.own.raise((2 * now.ms_since(due)).min(OWN_DELAY_MS_MAX), now);
        }
    }
}

impl Peak {
    fn get(self, now: Mono) -> u64 {
        self.ms >> (now.ms_since(self.at) / HALF_LIFE_MS).min(63)
    }

    /// How much of a new measurement counts.
    fn limit(self, ms: u64, now: Mono) -> u64 {
        ms.min(2 * self.get(now) + GROWTH_MS).min(DELAY_MS_MAX)
    }

    fn raise(&mut self, ms: u64, now: Mono) {
        if ms >= self.get(now) {
            *self = Self { ms, at: now };
        }
    }
}

impl Context<'_> {
    /// Records the answer to a request that left at `sent`. If it left several times and the answer
    /// may be to any of them, pass the last time.
    #[inline]
    pub(crate) fn time_answer(&mut self, work: Work, node: NodeId, sent: Mono) {
        let now = self.now.mono;
        if !self.view.is_me(node) {
            let earliest =
                if is_prompt(sent, now) { now } else { self.latency.earliest_answer(node, sent) };
            self.latency.pace.on_answer(work, node, earliest, now);
        } else if !is_prompt(sent, now) {
            self.latency.pace.raise(work, node, sent, now);
        }
        if work == Work::Vote
            && let Some(pace) = self.latency.pace.nodes.get_mut(&number(node))
        {
            pace.answered = pace.answered.max(sent);
        }
    }

    /// How long a node takes for this work at present, in milliseconds; 0 if it is prompt.
    pub(crate) fn delay_ms(&self, work: Work, node: NodeId) -> u64 {
        let (pace, now) = (&self.latency.pace, self.now.mono);
        let peer = pace.nodes.get(&number(node));
        let of = |work: Work| peer.map_or(0, |peer| peer.delays[work as usize].get(now));
        let vote = || {
            if !self.view.is_me(node) {
                of(Work::Vote)
            } else if self.stalled_since().is_none() {
                of(Work::Vote).max(self.disk_wait_ms())
            } else {
                // A stalled disk does not count as busy.
                0
            }
        };
        let delay_ms = match work {
            Work::Read | Work::Page | Work::Search => of(work).max(of(Work::Read)),
            Work::Vote => vote(),
            Work::Write => of(work).max(2 * vote()).min(DELAY_MS_MAX),
        };
        delay_ms.max(self.common_delay_ms(work))
    }

    /// The delay that excuses all nodes, in milliseconds.
    pub(crate) fn common_delay_ms(&self, work: Work) -> u64 {
        let (pace, now) = (&self.latency.pace, self.now.mono);
        pace.own.get(now).max(pace.latest[work as usize].get(now))
    }

    /// Whether load explains why a node has not answered a request that left at `sent`.
    pub(crate) fn is_busy(&self, work: Work, node: NodeId, sent: Mono) -> bool {
        self.is_within(self.delay_ms(work, node), node, sent)
    }

    /// Like `is_busy`, but `false` if the `other` node, which could do the work instead, is much
    /// faster.
    pub(crate) fn is_worth_awaiting(
        &self,
        work: Work,
        node: NodeId,
        sent: Mono,
        other: Option<NodeId>,
    ) -> bool {
        let limit_ms = other.map_or(u64::MAX, |other| SICK_FACTOR * self.delay_ms(work, other));
        self.is_within(self.delay_ms(work, node).min(limit_ms), node, sent)
    }

    fn is_within(&self, delay_ms: u64, node: NodeId, sent: Mono) -> bool {
        delay_ms > 0
            && self.view.reaches(node)
            && self.now.mono < self.latency.earliest_answer(node, sent).plus_ms(2 * delay_ms)
    }

    /// Whether a request for a vote that left at `sent` may be repeated now. The request is
    /// probably lost if the node has answered a later one. Otherwise the repeat counts as a probe.
    pub(crate) fn may_repeat(&mut self, node: NodeId, sent: Mono) -> bool {
        let (pace, now) = (self.latency.pace.nodes.entry(number(node)).or_default(), self.now.mono);
        if pace.answered > sent {
            return true;
        }
        if now >= pace.probes.1 {
            pace.probes = (0, now.plus_ms(RECHECK_MS));
        }
        pace.probes.0 += 1;
        pace.probes.0 <= PROBES_MAX
    }

    /// When to look again at a timer that was postponed.
    pub(crate) fn recheck_at(&self) -> Mono {
        self.now.mono.plus_ms(RECHECK_MS)
    }
}

/// The id of a node as a number, which is quicker to compare than its bytes.
fn number(node: NodeId) -> u128 {
    u128::from_le_bytes(node.0)
}

fn is_prompt(since: Mono, now: Mono) -> bool {
    now.0.saturating_sub(since.0) < PROMPT_US
}
