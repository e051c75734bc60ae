//! The context that every part of the simulator borrows: time, the event queue, random numbers,
//! the network and the trace.

use std::collections::BTreeSet;
use std::ops::Range;

use peerage_core::api::Mode;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::event_queue::EventQueue;
use super::network::Network;
use super::{Family, SimEvent, SimRng};
use crate::scenario::hardware::Costs;
use crate::scenario::options::Options;
use crate::scenario::{Place, Step};
use crate::trace::account::Bookkeeper;
use crate::trace::payload::{Details, Facts};
use crate::trace::tally::Tally;
use crate::trace::{EventId, Lane, Trace};

#[derive(Debug)]
pub(crate) struct Env {
    pub(crate) options: Options,
    pub(crate) now_us: u64,
    /// When bootstrap completed; step times count from here.
    pub(crate) bootstrapped_us: u64,
    /// The period in which the workload stands still, once it has begun.
    pub(crate) outage_us: Range<u64>,
    /// Each event, with the trace event that caused it.
    queue: EventQueue<(SimEvent, Option<EventId>)>,
    pub(crate) rng: SimRng,
    pub(crate) network: Network,
    pub(crate) trace: Trace,
    pub(crate) tally: Tally,
    pub(crate) books: Bookkeeper,
    /// All faults and requests so far, as steps that replay them.
    pub(crate) recorded: Vec<Step>,
    /// The times of the planned faults, without the kinds that may wait: a replay has other times
    /// for those.
    pub(crate) fault_times_us: BTreeSet<u64>,
}

impl Env {
    pub(crate) fn new(options: &Options, keep_trace: bool) -> Self {
        let mut network = Network::default();
        network.faults.clone_from(&options.network);
        network.sites = *options.sites();
        Self {
            options: options.clone(),
            now_us: 1_000_000,
            bootstrapped_us: 0,
            outage_us: 0..0,
            queue: EventQueue::default(),
            rng: SimRng::new(options.seed),
            network,
            trace: Trace::new(keep_trace),
            tally: Tally::default(),
            books: Bookkeeper::default(),
            recorded: Vec::new(),
            fault_times_us: BTreeSet::new(),
        }
    }

    pub(crate) fn schedule(&mut self, delay_us: u64, event: SimEvent) {
        let waits = self.now_us < self.outage_us.end && event.is_of_workload();
        let from_us = if waits { self.outage_us.end } else { self.now_us };
        self.queue.plan(from_us + delay_us, (event, self.trace.cause()));
    }

    /// Makes the workload stand still from now on.
    pub(crate) fn begin_outage(&mut self, span_us: u64) {
        self.outage_us = self.now_us..self.now_us + span_us;
        self.queue.defer(span_us, |(event, _)| event.is_of_workload());
    }

    /// Advances the time to the next event and returns it, if it is due by `until_us`.
    pub(crate) fn next_event(&mut self, until_us: u64) -> Option<SimEvent> {
        let (at_us, (event, cause)) = self.queue.take_due(until_us)?;
        self.now_us = self.now_us.max(at_us);
        self.trace.resume(cause);
        Some(event)
    }

    /// Microseconds since cluster bootstrap, without the outage.
    pub(crate) fn elapsed_us(&self) -> u64 {
        let outage_us = self.now_us.min(self.outage_us.end) - self.outage_us.start;
        self.now_us - self.bootstrapped_us - outage_us
    }

    /// Whether the workload is running.
    pub(crate) fn is_working(&self) -> bool {
        self.bootstrapped_us > 0 && self.elapsed_us() < self.options.duration_us
    }

    /// What shards pay for their work now.
    pub(crate) fn costs(&self) -> Costs {
        if self.is_working() { self.options.costs } else { Costs::default() }
    }

    pub(crate) fn has_primary(&self) -> bool {
        self.options.mode == Mode::PrimarySecondary
    }

    /// The random numbers of a node or client for this instant.
    pub(crate) fn rng_now(&self, family: Family, index: usize, what: u64) -> Xoshiro256PlusPlus {
        self.rng.at(family, index, self.now_us, what)
    }

    /// Latency between a client and its node, in microseconds.
    pub(crate) fn wire_us(&self, client: usize) -> u64 {
        self.rng_now(Family::Wire, client, 0).random_range(50..200)
    }

    /// Adds an event of a node to the trace and its hash.
    pub(crate) fn note(&mut self, place: Place, kind: &'static str, payload: &[u8]) {
        let text = || payload.escape_ascii().to_string();
        self.trace.note(self.now_us, Some(place), kind, payload, text);
    }

    /// Adds an event to the kept trace without hashing it.
    pub(crate) fn keep(
        &mut self,
        lane: Lane,
        kind: &'static str,
        details: impl FnOnce() -> Details,
    ) {
        self.trace.keep(self.now_us, lane, kind, details);
    }

    /// Traces the directed links that are currently cut.
    pub(crate) fn keep_cuts(&mut self) {
        let details =
            || Details { facts: Facts::Cuts(self.network.cuts().collect()), ..Details::default() };
        self.trace.keep(self.now_us, Lane::World, "cuts", details);
    }
}
