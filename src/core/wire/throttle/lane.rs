//! The requests of one class that are in flight, and the senders that wait to add to them.
//!
//! A request starts if the window is not full yet, and light and heavy senders may each use a
//! quarter of it whatever the other kind holds. At least half of a large write must fit beside
//! other heavy requests, and it may need a lease from the node (`overdraft.rs`).
//!
//! A request that takes several times the target latency is *stuck*, as behind a dead peer. Stuck
//! requests count fully against further ones of their routes, but take at most half of the window
//! from the others once a later request has been quick. Until then the cause may be load, and only
//! single requests try other routes. Once stuck requests time out, those that would wait behind
//! them are refused. But if transactions outlast the default timeout, they are waiting in line for
//! keys of other partitions. Single requests may then try their routes too.

use std::collections::{BTreeMap, VecDeque};

use super::Waiter;
use super::demand::{Class, Demand, Kind, LaneId, Route};
use super::lines::Lines;
use super::overdraft::{Claim, LEASE_MS};
use super::window::{Sample, Window};
use crate::api::{Fault, Reply};
use crate::limits::{SPANNING_TIMEOUT_MS, STARTED_BYTES_MAX, WRITE_TIMEOUT_MS};
use crate::time::{Mono, Now};

/// A request is stuck after this many times the target latency, within the next two bounds.
const STUCK_TARGETS: u64 = 8;
const STUCK_US_MIN: u64 = 200_000;
const STUCK_US_MAX: u64 = 1_000_000;
/// How long a timeout is taken as a sign of more, in milliseconds.
const OUTAGE_MS: u64 = 2_500;
/// A request that has not timed out after this many milliseconds is waiting in line.
const IN_LINE_MS: u64 = 3_000;
/// A window that has been empty for this many milliseconds starts afresh.
const IDLE_MS: u64 = 2_000;

#[derive(Debug)]
pub(super) struct Lane {
    id: LaneId,
    window: Window,
    /// The shards of the node.
    shards: u64,
    pub(super) claim: Claim,
    light: Senders,
    heavy: Senders,
    /// The requests that are not stuck, the oldest first; `None` = answered.
    started: VecDeque<Option<Started>>,
    /// The number of the first of `started`.
    first: u32,
    /// The number of the next request.
    next: u32,
    stuck: BTreeMap<u32, Started>,
    /// How many of those each route has.
    stuck_routes: BTreeMap<Route, usize>,
    /// When the window starts afresh, unless another reply comes.
    idle_at: Option<Mono>,
    last_success: Mono,
    /// The latest start of a request that got stuck, and of one that succeeded within the target.
    latest_stuck: Mono,
    latest_quick: Mono,
    /// When the last request that timed out had started, and when it ended.
    last_timeout: Option<(Mono, Mono)>,
    /// Until when stuck scripts are taken to wait for keys.
    contended_until: Mono,
}

/// The senders of one kind.
#[derive(Debug, Default)]
struct Senders {
    queue: VecDeque<Waiter>,
    moving: Load,
    stuck: Load,
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    units: u64,
    bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Started {
    demand: Demand,
    at: Mono,
    /// The units in flight, with its own.
    load: u64,
}

impl Lane {
    pub(super) fn new(id: LaneId, shards: u64) -> Self {
        Self {
            id,
            window: Window::new(id),
            shards,
            claim: Claim::default(),
            light: Senders::default(),
            heavy: Senders::default(),
            started: VecDeque::new(),
            first: 0,
            next: 0,
            stuck: BTreeMap::new(),
            stuck_routes: BTreeMap::new(),
            idle_at: None,
            last_success: Mono(0),
            latest_stuck: Mono(0),
            latest_quick: Mono(0),
            last_timeout: None,
            contended_until: Mono(0),
        }
    }

    /// The largest run that would not take the load far beyond the window.
    pub(super) fn run_units_max(&self, now: Mono) -> u64 {
        let limit = self.window.limit(now);
        let stuck = self.light.stuck.plus(self.heavy.stuck);
        limit.saturating_sub(self.moving().plus(stuck).units).max(limit / 4)
    }

    pub(super) fn queue(&mut self, kind: Kind) -> &mut VecDeque<Waiter> {
        &mut self.senders(kind).queue
    }

    /// Whether a new sender of this kind would pass one that is to be served first.
    pub(super) fn has_waiter_before(&self, kind: Kind) -> bool {
        !self.light.queue.is_empty() || kind == Kind::Heavy && !self.heavy.queue.is_empty()
    }

    #[inline(always)]
    pub(super) fn has_room_for(&self, demand: &Demand, now: Mono) -> bool {
        let is_stuck = self.stuck_routes.contains_key(&demand.route) && !self.is_contended(now);
        self.has_room(demand.kind, is_stuck, now)
    }

    /// Whether the stuck requests seem to wait in line for keys.
    fn is_contended(&self, now: Mono) -> bool {
        let waits = |it: &Started| !it.demand.is_large() && now.ms_since(it.at) > IN_LINE_MS;
        now < self.contended_until
            || matches!(self.id.class, Class::Log | Class::Script | Class::Spanning)
                && self.stuck.values().next().is_some_and(waits)
    }

    pub(super) fn has_room(&self, kind: Kind, is_route_stuck: bool, now: Mono) -> bool {
        let limit = self.window.limit(now);
        let own = if kind == Kind::Light { &self.light } else { &self.heavy };
        let stuck = self.light.stuck.plus(self.heavy.stuck);
        let (stuck, own) = if is_route_stuck {
            (stuck, own.moving.plus(own.stuck))
        } else if self.latest_quick <= self.latest_stuck {
            if own.moving.units == 0 {
                return true;
            }
            (stuck, own.moving.plus(own.stuck))
        } else {
            let bytes = stuck.bytes.min(STARTED_BYTES_MAX / 2);
            (Load { units: stuck.units.min(limit / 2), bytes }, own.moving)
        };
        self.moving().plus(stuck).is_below(limit, STARTED_BYTES_MAX)
            || own.is_below((limit / 4).max(self.window.quiet_units()), STARTED_BYTES_MAX / 4)
    }

    /// Whether its size lets a request start. If not, it keeps its place in the queue.
    #[inline]
    pub(super) fn fits(&self, demand: &Demand, now: Mono) -> bool {
        !demand.is_large()
            || self.fits_window(demand, now)
                && (self.claim.is_granted || !self.overdraws(demand, now))
    }

    /// Whether the next heavy sender needs the overdraft, and could start with it.
    pub(super) fn wants_overdraft(&self, now: Mono) -> bool {
        self.heavy.queue.front().is_some_and(|Waiter { demand, .. }| {
            self.overdraws(demand, now)
                && self.fits_window(demand, now)
                && self.has_room_for(demand, now)
        })
    }

    fn fits_window(&self, demand: &Demand, now: Mono) -> bool {
        // A large write is too costly for finding out whether load has made the others stuck.
        let may_be_load =
            self.latest_quick <= self.latest_stuck && now < self.latest_stuck.plus_ms(LEASE_MS);
        let units = self.heavy.moving.units + if may_be_load { self.heavy.stuck.units } else { 0 };
        units == 0 || units + demand.units() / 2 <= self.large_units_max(now)
    }

    fn overdraws(&self, demand: &Demand, now: Mono) -> bool {
        let limit = || self.proven_limit(now).unwrap_or_else(|| self.window.first_units());
        self.shards > 1 && demand.is_large() && demand.units() * self.shards > limit()
    }

    /// The first size of a window is a guess for the whole node.
    fn large_units_max(&self, now: Mono) -> u64 {
        self.proven_limit(now).unwrap_or_else(|| self.window.first_units() / self.shards)
    }

    fn proven_limit(&self, now: Mono) -> Option<u64> {
        let is_proven = self.window.is_measured() && self.idle_at.is_none_or(|at| now < at);
        is_proven.then(|| self.window.limit(now))
    }

    /// Whether a request would only wait for others to time out, and then time out itself.
    pub(super) fn is_hopeless(&self, demand: &Demand, now: Mono) -> bool {
        self.last_timeout.is_some_and(|(started, ended)| {
            let is_all_stuck = self.last_success <= started && !self.stuck.is_empty();
            now < ended.plus_ms(OUTAGE_MS)
                && (is_all_stuck || self.stuck_routes.contains_key(&demand.route))
                && !self.has_room_for(demand, now)
        })
    }

    /// Returns the number of the request.
    #[inline(always)]
    pub(super) fn start(&mut self, demand: Demand, now: Mono) -> u32 {
        if self.idle_at.take().is_some_and(|at| now >= at) {
            self.window = Window::new(self.id);
        }
        self.senders(demand.kind).moving.add(&demand);
        self.started.push_back(Some(Started { demand, at: now, load: self.moving().units }));
        let number = self.next;
        self.next = number.wrapping_add(1);
        if self.claim.is_granted && demand.is_large() {
            self.claim.take_lease(number);
        }
        number
    }

    pub(super) fn finish(&mut self, number: u32, now: Mono, reply: &Reply) {
        let load_before = self.moving().units;
        let Started { demand, at, load } = self.remove(number);
        if self.started.is_empty() && self.stuck.is_empty() {
            self.idle_at = Some(now.plus_ms(IDLE_MS));
        }
        let mut latency_us = now.0.saturating_sub(at.0);
        let is_success = !matches!(reply, Reply::Fault(_));
        self.claim.on_reply(number, is_success);
        if is_success {
            self.last_success = now;
            if latency_us <= self.window.target_us() {
                self.latest_quick = self.latest_quick.max(at);
            } else if matches!(self.id.class, Class::Script | Class::Spanning)
                && now.ms_since(at) > u64::from(WRITE_TIMEOUT_MS)
            {
                self.contended_until = now.plus_ms(SPANNING_TIMEOUT_MS);
            }
        } else if latency_us <= self.window.target_us() {
            // A quick refusal says nothing about the time that work takes.
            return self.set_aside_stuck(now);
        } else if latency_us >= STUCK_US_MIN && is_timeout(reply) {
            (self.last_timeout, self.contended_until) = (Some((at, now)), now);
            latency_us = latency_us.min(self.stuck_us());
        }
        let sample = Sample { started: at, latency_us, units: demand.units(), load, is_success };
        if self.window.record(sample, load_before) {
            self.set_aside_stuck(now);
        }
    }

    /// Finds stuck requests, and moves the senders that should not wait here any longer to `shed`.
    pub(super) fn review(&mut self, now: Now, lines: &Lines, shed: &mut VecDeque<Waiter>) {
        if !self.has_waiter_before(Kind::Heavy) {
            return;
        }
        self.set_aside_stuck(now.mono);
        self.window.probe_if_due(now);
        for kind in Kind::ALL {
            let mut queue = std::mem::take(self.queue(kind));
            queue.retain(|it| {
                let is_shed = it.is_expired(now.mono)
                    || self.is_hopeless(&it.demand, now.mono)
                    || it.line.is_some_and(|token| !lines.has(token));
                if is_shed {
                    shed.push_back(*it);
                }
                !is_shed
            });
            *self.queue(kind) = queue;
        }
    }

    fn senders(&mut self, kind: Kind) -> &mut Senders {
        if kind == Kind::Light { &mut self.light } else { &mut self.heavy }
    }

    fn moving(&self) -> Load {
        self.light.moving.plus(self.heavy.moving)
    }

    fn stuck_us(&self) -> u64 {
        if !self.window.is_measured() {
            return STUCK_US_MAX;
        }
        (STUCK_TARGETS * self.window.target_us()).clamp(STUCK_US_MIN, STUCK_US_MAX)
    }

    #[inline(always)]
    fn remove(&mut self, number: u32) -> Started {
        let index = usize::try_from(number.wrapping_sub(self.first)).unwrap_or(usize::MAX);
        if let Some(request) = self.started.get_mut(index).and_then(Option::take) {
            self.senders(request.demand.kind).moving.subtract(&request.demand);
            while self.started.pop_front_if(|it| it.is_none()).is_some() {
                self.first = self.first.wrapping_add(1);
            }
            return request;
        }
        let request = self.stuck.remove(&number).expect("a permit is returned once");
        self.senders(request.demand.kind).stuck.subtract(&request.demand);
        let route = request.demand.route;
        let count = self.stuck_routes.get_mut(&route).expect("a stuck request is counted");
        *count -= 1;
        if *count == 0 {
            self.stuck_routes.remove(&route);
        }
        request
    }

    fn set_aside_stuck(&mut self, now: Mono) {
        while let Some(&Some(request)) = self.started.front()
            && now.0.saturating_sub(request.at.0) >= self.stuck_us()
        {
            let number = self.first;
            self.remove(number);
            self.latest_stuck = request.at;
            self.stuck.insert(number, request);
            self.senders(request.demand.kind).stuck.add(&request.demand);
            *self.stuck_routes.entry(request.demand.route).or_default() += 1;
        }
    }
}

impl Load {
    fn add(&mut self, demand: &Demand) {
        self.units += demand.units();
        self.bytes += demand.bytes();
    }

    fn subtract(&mut self, demand: &Demand) {
        self.units -= demand.units();
        self.bytes -= demand.bytes();
    }

    fn plus(self, other: Self) -> Self {
        Self { units: self.units + other.units, bytes: self.bytes + other.bytes }
    }

    fn is_below(self, units: u64, bytes: u64) -> bool {
        self.units < units && self.bytes < bytes
    }
}

fn is_timeout(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Fault(fault) if fault.is_unavailable()
            || matches!(fault, Fault::TimedOut | Fault::OutcomeUnknown { .. })
    )
}
