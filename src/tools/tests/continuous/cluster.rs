//! Simulated nodes that run the production core, and a connection of the tools to them.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread;

use peerage_client::{Answer, Call, Error, Kind, Reason, Refused, Unknown};
use peerage_sim::testbed::Testbed;
use peerage_sim::{Fault, Options};

use super::model::Writer;
use crate::tools::backup::status::TIMEOUT_MS;
use crate::tools::client::{Client, Nodes};
use crate::tools::failure::Failure;
use crate::tools::host::Host;

/// The client of the testbed that the tools use. The writer has the other.
const TOOL: usize = 0;
const REPLY_TIMEOUT_US: u64 = 12_000_000;
const SLICE_US: u64 = 100_000;

type Task = Box<dyn FnOnce(&mut Simulation) + Send>;

/// A simulation cannot change threads, as a restore does, so it has a thread of its own.
#[derive(Clone, Debug)]
pub(super) struct Cluster(Sender<Task>);

pub(super) struct Simulation {
    pub(super) testbed: Testbed,
    pub(super) writer: Writer,
    /// A fault that would end by itself, and is renewed.
    pub(super) renewed: Option<Fault>,
}

/// Carries requests to the node at an address.
pub(super) trait Route: Debug + Send + Sync {
    /// Returns the replies that have arrived in time.
    fn exchange(&self, place: usize, lines: Vec<String>) -> String;
}

/// Fails over as the Rust client does.
#[derive(Clone, Debug)]
pub(super) struct Link {
    route: Arc<dyn Route>,
    count: usize,
    first: usize,
    pub(super) bucket: Option<&'static str>,
    /// Whether it ignores the tool's wish for another node.
    pub(super) is_stubborn: bool,
}

impl Cluster {
    pub(super) fn new(options: Options) -> Self {
        let (sender, tasks) = channel::<Task>();
        let run = move || {
            let writer = Writer::new(options.seed, options.nodes);
            let testbed = Testbed::new(options, 2);
            let mut simulation = Simulation { testbed, writer, renewed: None };
            for task in tasks {
                task(&mut simulation);
            }
        };
        thread::Builder::new().stack_size(16 << 20).spawn(run).unwrap();
        Self(sender)
    }

    pub(super) fn with<T: Send + 'static>(
        &self,
        task: impl FnOnce(&mut Simulation) -> T + Send + 'static,
    ) -> T {
        let (sender, result) = channel();
        self.0.send(Box::new(move |simulation| drop(sender.send(task(simulation))))).unwrap();
        result.recv().expect("the simulation has not panicked")
    }
}

impl Route for Cluster {
    fn exchange(&self, place: usize, lines: Vec<String>) -> String {
        self.with(move |simulation| simulation.exchange(place, &lines))
    }
}

impl Simulation {
    pub(super) fn run_for(&mut self, mut span_us: u64) {
        while span_us > 0 {
            if let Some(fault) = &self.renewed {
                self.testbed.inject(fault.clone());
            }
            self.writer.advance(&mut self.testbed);
            self.testbed.run_for(span_us.min(SLICE_US));
            span_us = span_us.saturating_sub(SLICE_US);
        }
    }

    pub(super) fn exchange(&mut self, place: usize, lines: &[String]) -> String {
        self.testbed.send(TOOL, place, lines.concat().into());
        let mut waited_us = 0;
        while self.testbed.is_connected(TOOL)
            && self.testbed.received_lines(TOOL) < lines.len()
            && waited_us < REPLY_TIMEOUT_US
        {
            let span_us = waited_us.clamp(1_000, SLICE_US);
            self.run_for(span_us);
            waited_us += span_us;
        }
        String::from_utf8(self.testbed.received(TOOL).into()).unwrap()
    }
}

impl Link {
    pub(super) fn new(route: Arc<dyn Route>, count: usize) -> Self {
        Self { route, count, first: 0, bucket: None, is_stubborn: false }
    }

    pub(super) fn client(self, host: &Host) -> Client {
        Client::new(Box::new(self), host.clone())
    }
}

impl Nodes for Link {
    fn call(&mut self, call: &Call) -> Result<Answer, Error> {
        let mut outcome = self.pipeline(std::slice::from_ref(call)).remove(0);
        for _ in 1..self.count {
            if may_succeed_elsewhere(&outcome) {
                outcome = self.pipeline(std::slice::from_ref(call)).remove(0);
            }
        }
        outcome
    }

    fn pipeline(&mut self, calls: &[Call]) -> Vec<Result<Answer, Error>> {
        let line = |call: &Call| {
            let call = call.clone().number("timeout_ms", TIMEOUT_MS.into());
            self.bucket.iter().fold(call, |call, name| call.text("bucket", name)).line()
        };
        let text = self.route.exchange(self.first, calls.iter().map(line).collect());
        let replies: Vec<&str> = text.lines().collect();
        let outcome =
            |(index, call): (usize, &Call)| judge(call, self.first, replies.get(index).copied());
        let outcomes: Vec<_> = calls.iter().enumerate().map(outcome).collect();
        if replies.len() < calls.len() || outcomes.iter().all(may_succeed_elsewhere) {
            self.first = (self.first + 1) % self.count;
        }
        outcomes
    }

    fn count(&self) -> usize {
        self.count
    }

    fn leave(&mut self, node: Option<&str>) {
        if !self.is_stubborn {
            self.first = (node.map_or(self.first, |name| name.parse().unwrap()) + 1) % self.count;
        }
    }

    fn fork(&self, place: usize, _: Option<u32>) -> Result<Box<dyn Nodes>, Failure> {
        Ok(Box::new(Self { first: place % self.count, ..self.clone() }))
    }

    fn session(&self) -> Option<&str> {
        None
    }

    fn keep_session(&mut self, _: Vec<String>) -> Result<(), Failure> {
        Ok(())
    }
}

fn judge(call: &Call, place: usize, reply: Option<&str>) -> Result<Answer, Error> {
    let answer: Answer = serde_json::from_str(reply.unwrap_or(r#"{"error":"no reply"}"#)).unwrap();
    if answer.is_ok() || answer.is_not_found() {
        return Ok(answer);
    }
    let (node, text) = (place.to_string(), answer.text("error").unwrap());
    let is_lost = reply.is_none() && call.kind() == Kind::Write;
    if is_lost || answer.text("outcome").as_deref() == Some("unknown") {
        return Err(Error::Unknown(Unknown { node, text }));
    }
    let reason = Reason { node, code: answer.text("code"), text, retry_after_ms: 0 };
    Err(Error::Refused(Refused::from(reason)))
}

fn may_succeed_elsewhere(outcome: &Result<Answer, Error>) -> bool {
    matches!(outcome, Err(Error::Refused(refused)) if !refused.is_final)
}
