//! Rehearsals: a user's own cluster and Redis commands under faults, and what the clients saw.
//!
//! The released [`Scenario`] cannot hold commands, buckets or zones, so a [`Rehearsal`] wraps it.
//! The oracles that judge replies need keys and values of their own. A run with Redis commands
//! therefore has only those that watch disks, messages and layouts, and the file's expectations.

mod admin;
pub(crate) mod clients;
pub(crate) mod journal;
pub mod keys;
mod losses;
mod reply;
mod run;
pub mod summary;
mod traffic;
pub(crate) mod warnings;
pub mod what_if;
pub(crate) mod words;
pub(crate) mod workload;

use std::sync::Arc;

use peerage_core::planted;

use crate::{OptionsExt, Outcome, ParseError, Place, Scenario, World};
use journal::Journal;
pub use journal::{Exchange, FinalValue, Verdict};
pub use traffic::recording::Recording;
pub use warnings::Warning;
use workload::Workload;

/// Everything that a scenario file can say.
#[derive(Clone, Debug)]
pub struct Rehearsal {
    pub scenario: Scenario,
    pub traffic: Traffic,
    pub(crate) cluster: Cluster,
    /// The Redis commands, with those that stand for the typed requests of `scenario`.
    pub(crate) workload: Arc<Workload>,
    /// What in the file cannot be combined with Redis commands.
    pub(crate) obstacles: Vec<ParseError>,
    pub(crate) lines: Lines,
    /// Those that the text of the file gives cause for.
    pub(crate) warnings: Vec<Warning>,
    uses_redis: bool,
}

/// The line in the file of each step and expectation of a scenario; empty if it has no file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lines {
    /// The end of a fault with `for` has none.
    pub(crate) steps: Vec<Option<usize>>,
    pub(crate) expects: Vec<usize>,
}

impl Lines {
    pub(crate) fn of_step(&self, index: usize) -> Option<usize> {
        *self.steps.get(index)?
    }
}

/// Puts a line of the file, if it is known, before a message.
pub(crate) fn at_line(line: Option<usize>, text: &str) -> String {
    line.map_or_else(|| text.to_owned(), |line| format!("line {line}: {text}"))
}

/// The table `[traffic]`. The caller reads the files that it names.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    pub files: Vec<String>,
    pub keys_file: Option<String>,
    /// The nodes that recorded traffic goes to; empty means all.
    pub(crate) via: Vec<Place>,
}

/// What a file says about its cluster beyond [`crate::Options`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) zones: Vec<(String, Vec<Place>)>,
    /// A line, a site and its replication factor.
    pub(crate) factors: Vec<(usize, usize, u64)>,
    /// The newline-JSON commands that set up the buckets, each after its line.
    pub(crate) bucket_changes: Vec<(usize, serde_json::Value)>,
    /// The settings that `[cluster]` names.
    pub(crate) given: Vec<String>,
}

/// The events that a run keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep<'a> {
    Nothing,
    /// Those that the reports need, also for diagrams of the requests with these numbers.
    Reports(&'a [usize]),
    Everything,
}

impl From<Scenario> for Rehearsal {
    fn from(scenario: Scenario) -> Self {
        Self {
            scenario,
            traffic: Traffic::default(),
            cluster: Cluster::default(),
            workload: Arc::default(),
            obstacles: Vec::new(),
            lines: Lines::default(),
            warnings: Vec::new(),
            uses_redis: false,
        }
    }
}

impl Rehearsal {
    /// Whether its clients send Redis commands, so that `scenario` alone does not describe it.
    pub fn uses_redis(&self) -> bool {
        self.uses_redis
    }

    /// Makes all requests Redis commands. Sizes that the file leaves open become realistic; their
    /// usual defaults are tiny, to find bugs.
    pub fn use_redis(&mut self) -> Result<(), Vec<ParseError>> {
        if !self.obstacles.is_empty() {
            return Err(self.obstacles.clone());
        }
        self.uses_redis = true;
        let is_fault = |step: &crate::Step| matches!(step.action, crate::Action::Fault(_));
        let mut steps = self.scenario.steps.iter();
        self.lines.steps.retain(|_| steps.next().is_some_and(is_fault));
        self.scenario.steps.retain(is_fault);
        let options = &mut self.scenario.options;
        let is_open = |name| self.cluster.given.iter().all(|given| given != name);
        if is_open("partitions") {
            options.partitions = peerage_core::config::Config::default().partitions;
        }
        if is_open("segment_bytes") {
            options.segment_bytes = 4 << 20;
        }
        if is_open("cache_bytes") {
            options.cache_bytes = 16 << 20;
        }
        Ok(())
    }

    /// Runs it. An error is a part of the file that the simulated cluster has refused.
    pub fn run(&self, keep: Keep<'_>) -> Result<Outcome, ParseError> {
        let mut world = self.world(keep != Keep::Nothing);
        if let Keep::Reports(wanted) = keep {
            world.env.trace.journal.wanted = wanted.to_vec();
            if self.uses_redis {
                // All events might not fit into memory, so a first run finds those that matter.
                let mut first = self.run(Keep::Nothing)?;
                first.trace.journal.wanted = wanted.to_vec();
                world.env.trace.keep_only(crate::report::requests::windows(&first));
            }
        }
        self.execute(world)
    }

    fn world(&self, keeps_trace: bool) -> World {
        let mut world = World::new(self.scenario.clone(), keeps_trace);
        if !self.uses_redis {
            world.env.trace.journal = Journal::of_typed_clients(&self.scenario, &self.lines);
        }
        world.env.trace.journal.lines = self.lines.clone();
        for Warning { line, text } in &self.warnings {
            world.env.books.warn(*line, text.clone());
        }
        world
    }

    fn execute(&self, mut world: World) -> Result<Outcome, ParseError> {
        planted::with(self.scenario.options.bug(), || {
            if self.uses_redis {
                run::run_phases(&mut world, self)?;
            } else {
                crate::run::run_phases(&mut world);
                world.env.trace.journal.note_typed_values(&world.truth.final_values);
            }
            warnings::finish(&mut world);
            let mut outcome = crate::run::into_outcome(world);
            let exchanges = &outcome.trace.journal.exchanges;
            if self.uses_redis
                || !exchanges.is_empty() && !self.scenario.options.has_random_clients()
            {
                // Every report counts the user's requests, not those of the setup and the checks.
                let (counts, tally) = (summary::Counts::of(exchanges), &mut outcome.tally);
                [tally.operations, tally.ok, tally.refused, tally.unknown] =
                    [counts.sent, counts.ok, counts.refused, counts.unknown].map(|it| it as u64);
            }
            Ok(outcome)
        })
    }
}
