//! The context that every part of the simulator borrows: time, the event queue, random numbers,
//! the network and the trace.

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::event_queue::EventQueue;
use super::network::Network;
use super::{Family, Place, SimEvent, SimRng, Tally};
use crate::api::Mode;
use crate::sim::Options;
use crate::sim::scenario::Step;
use crate::sim::trace::payload::{Details, Facts};
use crate::sim::trace::{EventId, Lane, Trace};

#[derive(Debug)]
pub(in crate::sim) struct Env {
    pub(in crate::sim) options: Options,
    pub(in crate::sim) now_us: u64,
    /// When bootstrap completed; step times count from here.
    pub(in crate::sim) bootstrapped_us: u64,
    /// Each event, with the trace event that caused it.
    queue: EventQueue<(SimEvent, Option<EventId>)>,
    pub(in crate::sim) rng: SimRng,
    pub(in crate::sim) network: Network,
    pub(in crate::sim) trace: Trace,
    pub(in crate::sim) tally: Tally,
    /// All faults and requests so far, as steps that replay them.
    pub(in crate::sim) recorded: Vec<Step>,
}

impl Env {
    pub(super) fn new(options: &Options, keep_trace: bool) -> Self {
        let mut network = Network::default();
        network.faults.clone_from(&options.network);
        network.sites = *options.sites();
        Self {
            options: options.clone(),
            now_us: 1_000_000,
            bootstrapped_us: 0,
            queue: EventQueue::default(),
            rng: SimRng::new(options.seed),
            network,
            trace: Trace::new(keep_trace),
            tally: Tally::default(),
            recorded: Vec::new(),
        }
    }

    pub(in crate::sim) fn schedule(&mut self, delay_us: u64, event: SimEvent) {
        self.queue.plan(self.now_us + delay_us, (event, self.trace.cause()));
    }

    /// Advances the time to the next event and returns it, if it is due by `until_us`.
    pub(super) fn next_event(&mut self, until_us: u64) -> Option<SimEvent> {
        let (at_us, (event, cause)) = self.queue.take_due(until_us)?;
        self.now_us = self.now_us.max(at_us);
        self.trace.resume(cause);
        Some(event)
    }

    /// Microseconds since cluster bootstrap.
    pub(in crate::sim) fn elapsed_us(&self) -> u64 {
        self.now_us - self.bootstrapped_us
    }

    pub(in crate::sim) fn has_primary(&self) -> bool {
        self.options.log.mode == Mode::PrimarySecondary
    }

    /// The random numbers of a node or client for this instant.
    pub(in crate::sim) fn rng_now(
        &self,
        family: Family,
        index: usize,
        what: u64,
    ) -> Xoshiro256PlusPlus {
        self.rng.at(family, index, self.now_us, what)
    }

    /// Latency between a client and its node, in microseconds.
    pub(in crate::sim) fn wire_us(&self, client: usize) -> u64 {
        self.rng_now(Family::Wire, client, 0).random_range(50..200)
    }

    /// Adds an event of a node to the trace and its hash.
    pub(in crate::sim) fn note(&mut self, place: Place, kind: &'static str, payload: &[u8]) {
        let text = || payload.escape_ascii().to_string();
        self.trace.note(self.now_us, Some(place), kind, payload, text);
    }

    /// Adds an event to the kept trace without hashing it.
    pub(in crate::sim) fn keep(
        &mut self,
        lane: Lane,
        kind: &'static str,
        details: impl FnOnce() -> Details,
    ) {
        self.trace.keep(self.now_us, lane, kind, details);
    }

    /// Traces the directed links that are currently cut.
    pub(in crate::sim) fn keep_cuts(&mut self) {
        let details =
            || Details { facts: Facts::Cuts(self.network.cuts().collect()), ..Details::default() };
        self.trace.keep(self.now_us, Lane::World, "cuts", details);
    }
}
