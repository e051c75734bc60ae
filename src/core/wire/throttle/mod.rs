//! Admission control for requests: a shard starts only as much work as it can finish in time.
//!
//! * `demand` gives each request a class and a weight.
//! * `window` sizes the work that a class may have in flight, from its latency.
//! * `lane` accounts for that work, and sets aside requests that are stuck.
//! * `lines` finds the requests that will wait for a key, which have lanes of their own.
//! * `overdraft` limits the large writes of all shards of a node together.
//! * This file queues the senders that find no room, and gives them turns.
//!
//! A sender is a connection or an HTTP request. It waits with at most one request, whose timeout
//! has not begun. Light senders go before heavy ones, and each kind is served round-robin.
//!
//! Invariants: every permit is returned once, also if its sender has gone. A sender waits for a
//! bounded time, and a request that is refused here was never started.

mod demand;
mod lane;
mod lines;
mod overdraft;
#[cfg(test)]
mod tests;
mod window;

use std::collections::{BTreeSet, VecDeque};

use crate::api::{Fault, Op, Reply};
use crate::hash::Token;
use crate::planted::{Bug, planted};
use crate::shard::ShardId;
use crate::time::{Mono, Now};
pub use demand::Demand;
use demand::{Class, Kind, LaneId};
use lane::Lane;
use lines::Lines;
pub use overdraft::Overdrafts;

/// The interval at which all waiting senders are looked at, in milliseconds.
const REVIEW_MS: u64 = 20;
/// The interval at which a shell checks whether congestion has ended, in milliseconds.
const CONGESTION_POLL_MS: u64 = 1;
/// The units that a sender may start in one turn while others wait.
const TURN_UNITS: u64 = 32;
/// The retry-after hint for a request that has waited too long, in milliseconds.
const RETRY_AFTER_MS: u32 = 1_000;

/// The admission controller of one shard.
#[derive(Debug)]
pub struct Throttle {
    lanes: [[Lane; Class::ALL.len()]; 2],
    lines: Lines,
    /// The senders in the queues of the lanes, in `parked` and in `shed`.
    waiting: BTreeSet<u64>,
    /// Senders whose routes are stuck. They stand aside until the next review.
    parked: Vec<Waiter>,
    /// Senders that have yet to hear of their refusal, or that their line has ended.
    shed: VecDeque<Waiter>,
    turn: Option<Turn>,
    next_review: Mono,
    is_congested: bool,
    /// Whether some lane holds an overdraft or waits for one.
    has_claim: bool,
    in_flight: usize,
    counts: ThrottleCounts,
}

/// The answer to a sender that wants to start a request.
#[derive(Debug)]
pub enum Verdict {
    /// The request may start.
    Start(Permit),
    /// The sender is queued, and asks again when [`Throttle::next_turn`] names it.
    Wait,
    /// The request must be answered with this refusal.
    Refuse(Box<Reply>),
}

/// The place of a started request in its window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permit(Option<(LaneId, u32)>);

/// What a throttle has done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThrottleCounts {
    /// The waits that have ended.
    pub waits: u64,
    /// Their total duration, in microseconds.
    pub waited_us: u64,
    /// The requests that were refused.
    pub refusals: u64,
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    sender: u64,
    demand: Demand,
    since: Mono,
    /// The key for which its request is in line.
    line: Option<Token>,
}

/// A sender's right to pass those that wait.
#[derive(Clone, Copy, Debug)]
struct Turn {
    sender: u64,
    kind: Kind,
    remaining_units: u64,
    /// Whether its waiting request has waited too long.
    is_expired: bool,
    /// Whether that request was in line and since when it has waited, until it starts.
    waited: Option<(bool, Mono)>,
}

impl Permit {
    /// The permit of a request that is not throttled.
    pub const NONE: Self = Self(None);
}

impl Default for Throttle {
    fn default() -> Self {
        Self::new(1)
    }
}

impl Throttle {
    /// The throttle of one of so many shards.
    pub fn new(shards: usize) -> Self {
        let shards = u64::try_from(shards).expect("a node has few shards");
        Self {
            lanes: [false, true].map(|is_in_line| {
                Class::ALL.map(|class| Lane::new(LaneId { class, is_in_line }, shards))
            }),
            lines: Lines::default(),
            has_claim: false,
            waiting: BTreeSet::new(),
            parked: Vec::new(),
            shed: VecDeque::new(),
            turn: None,
            next_review: Mono(0),
            is_congested: false,
            in_flight: 0,
            counts: ThrottleCounts::default(),
        }
    }

    /// Decides whether a sender may start a request. One without a demand always may.
    #[inline(always)]
    pub fn ask(&mut self, sender: u64, demand: Option<Demand>, op: &Op, now: Mono) -> Verdict {
        let Some(demand) = demand.filter(|_| !planted(Bug::AdmissionUnlimited)) else {
            return Verdict::Start(Permit::NONE);
        };
        if self.waiting.contains(&sender) {
            return Verdict::Wait;
        }
        let turn = self.turn.take_if(|it| it.sender == sender).filter(|it| it.kind == demand.kind);
        if turn.is_some_and(|turn| turn.is_expired) {
            let what = String::from("too many requests are waiting to start");
            return self.refuse(Fault::Overloaded { what, retry_after_ms: RETRY_AFTER_MS });
        }
        let is_held = self.is_congested && demand.adds_to_congestion();
        let line = if self.lines.is_empty() { None } else { self.lines.longest(op) };
        let id = LaneId { class: demand.class, is_in_line: line.is_some() };
        let lane = self.lane(id);
        let is_next = turn.is_some() || !lane.has_waiter_before(demand.kind);
        if is_next && !is_held && lane.has_room_for(&demand, now) && lane.fits(&demand, now) {
            let permit = Permit(Some((id, lane.start(demand, now))));
            if demand.locks_keys {
                self.lines.enter(permit, op);
            }
            self.in_flight += 1;
            if let Some(turn) = turn.filter(|turn| turn.remaining_units > demand.units()) {
                let remaining_units = turn.remaining_units - demand.units();
                self.turn = Some(Turn { remaining_units, waited: None, ..turn });
            }
            return Verdict::Start(permit);
        }
        if lane.is_hopeless(&demand, now) {
            let detail = String::from(
                "this command was not started, because earlier ones are timing out; nothing was \
                 applied; retry",
            );
            return self.refuse(Fault::Unavailable { needed: 1, answered: 0, detail });
        }
        let (queue, waiter) =
            (lane.queue(demand.kind), Waiter { sender, demand, since: now, line });
        match turn.and_then(|turn| turn.waited) {
            // A sender that enters or leaves a line keeps its age, so its wait stays bounded.
            Some((was_in_line, since)) if was_in_line || id.is_in_line => {
                let place = queue.partition_point(|other| other.since <= since);
                queue.insert(place, Waiter { since, ..waiter });
            }
            Some(_) | None => queue.push_back(waiter),
        }
        self.waiting.insert(sender);
        Verdict::Wait
    }

    /// Takes back the permit of a request that has its reply.
    #[inline]
    pub fn finish(&mut self, permit: Permit, now: Mono, reply: &Reply) {
        if let Permit(Some((id, number))) = permit {
            self.in_flight -= 1;
            self.lane(id).finish(number, now, reply);
            if !self.lines.is_empty() {
                self.lines.leave(permit);
            }
        }
    }

    /// The next sender that should ask again, which ends the turn of the previous one. Call it
    /// until it returns `None`, after replies and at the [deadline](Self::deadline).
    #[inline]
    pub fn next_turn(&mut self, now: Now) -> Option<u64> {
        self.turn = None;
        if self.waiting.is_empty() {
            return None;
        }
        if now.mono >= self.next_review {
            self.review(now);
        }
        let waiter = self.shed.pop_front().or_else(|| self.next_with_room(now.mono))?;
        let (sender, kind) = (waiter.sender, waiter.demand.kind);
        let is_expired = waiter.is_expired(now.mono);
        let waited = Some((waiter.line.is_some(), waiter.since));
        self.turn = Some(Turn { sender, kind, remaining_units: TURN_UNITS, is_expired, waited });
        self.waiting.remove(&sender);
        self.counts.waits += 1;
        self.counts.waited_us += now.mono.0.saturating_sub(waiter.since.0);
        Some(sender)
    }

    /// Whether [`Throttle::update_claims`] must be called. Ask before each [`Throttle::next_turn`].
    #[inline]
    pub fn needs_overdrafts(&self, now: Mono) -> bool {
        self.has_claim
            || !self.waiting.is_empty()
                && self.lanes.as_flattened().iter().any(|lane| lane.wants_overdraft(now))
    }

    /// Asks for the node's overdrafts, or returns them. Names the other shards whose turn has come,
    /// which would otherwise notice that only at their deadlines.
    pub fn update_claims(
        &mut self,
        node: &mut Overdrafts,
        shard: ShardId,
        now: Mono,
    ) -> Vec<ShardId> {
        let mut woken = Vec::new();
        for (lane, overdraft) in self.lanes.as_flattened_mut().iter_mut().zip(&mut node.0) {
            let is_wanted = lane.wants_overdraft(now);
            overdraft.update((shard, &mut lane.claim), is_wanted, now, &mut woken);
        }
        self.has_claim = self.lanes.as_flattened().iter().any(|lane| lane.claim.is_active());
        woken
    }

    /// When a waiting sender may get a turn although no reply has come.
    #[inline]
    pub fn deadline(&self) -> Option<Mono> {
        (!self.waiting.is_empty()).then_some(self.next_review)
    }

    /// Drops a sender that has gone from the queues.
    pub fn forget(&mut self, sender: u64) {
        self.forget_all([sender]);
    }

    /// The same for several senders, in one pass.
    pub fn forget_all(&mut self, senders: impl IntoIterator<Item = u64>) {
        let mut gone = BTreeSet::new();
        gone.extend(senders.into_iter().filter(|sender| self.waiting.remove(sender)));
        if !gone.is_empty() {
            let is_other = |waiter: &Waiter| !gone.contains(&waiter.sender);
            self.parked.retain(is_other);
            self.shed.retain(is_other);
            for lane in self.lanes.as_flattened_mut() {
                for kind in Kind::ALL {
                    lane.queue(kind).retain(is_other);
                }
            }
        }
    }

    /// Says whether a queue is full that no reply waits for, such as the link to a third replica.
    /// Heavy senders start no writes meanwhile.
    #[inline]
    pub fn set_congested(&mut self, is_congested: bool) {
        if is_congested && !self.is_congested {
            self.next_review = Mono(0);
        }
        self.is_congested = is_congested;
    }

    /// The number of senders that wait.
    #[inline]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The number of permits that are out.
    #[inline]
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// What it has done so far.
    #[inline]
    pub fn counts(&self) -> ThrottleCounts {
        self.counts
    }

    /// How many scripts may share a commit, and so a timeout.
    #[inline(always)]
    pub(super) fn scripts_max(&mut self, now: Mono) -> u64 {
        self.lane(LaneId { class: Class::Script, is_in_line: false }).run_units_max(now)
    }

    #[inline]
    fn lane(&mut self, LaneId { class, is_in_line }: LaneId) -> &mut Lane {
        let [free, in_line] = &mut self.lanes;
        let [read, write, log, rewrite, script, spanning, publish, scan] =
            if is_in_line { in_line } else { free };
        match class {
            Class::Read => read,
            Class::Write => write,
            Class::Log => log,
            Class::Rewrite => rewrite,
            Class::Script => script,
            Class::Spanning => spanning,
            Class::Publish => publish,
            Class::Scan => scan,
        }
    }

    fn refuse(&mut self, fault: Fault) -> Verdict {
        self.counts.refusals += 1;
        Verdict::Refuse(Box::new(Reply::Fault(fault)))
    }

    fn next_with_room(&mut self, now: Mono) -> Option<Waiter> {
        for kind in Kind::ALL {
            for lane in self.lanes.as_flattened_mut() {
                while let Some(&waiter) = lane.queue(kind).front()
                    && !(self.is_congested && waiter.demand.adds_to_congestion())
                    && lane.has_room(kind, false, now)
                {
                    if !lane.has_room_for(&waiter.demand, now) {
                        self.parked.extend(lane.queue(kind).pop_front());
                    } else if lane.fits(&waiter.demand, now) {
                        return lane.queue(kind).pop_front();
                    } else {
                        break;
                    }
                }
            }
        }
        None
    }

    /// Does what depends on time alone.
    fn review(&mut self, now: Now) {
        let pause_ms = if self.is_congested { CONGESTION_POLL_MS } else { REVIEW_MS };
        self.next_review = now.mono.plus_ms(pause_ms);
        while let Some(waiter) = self.parked.pop() {
            let id = LaneId { class: waiter.demand.class, is_in_line: waiter.line.is_some() };
            self.lane(id).queue(waiter.demand.kind).push_front(waiter);
        }
        for lane in self.lanes.as_flattened_mut() {
            lane.review(now, &self.lines, &mut self.shed);
        }
    }
}

impl Waiter {
    fn is_expired(&self, now: Mono) -> bool {
        now >= self.since.plus_ms(self.demand.wait_ms_max.into())
    }
}
