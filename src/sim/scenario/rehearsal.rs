//! The whole content of a scenario file.
//!
//! The released [`Scenario`] cannot hold commands, buckets or zones, so a [`Rehearsal`] wraps it.

use std::fmt;
use std::sync::Arc;

use super::file::ParseError;
use super::redis::workload::Workload;
use super::{Action, Place, Scenario, Step};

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

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Warning {
    pub(crate) line: Option<usize>,
    pub(crate) text: String,
}

impl Lines {
    pub(crate) fn of_step(&self, index: usize) -> Option<usize> {
        *self.steps.get(index)?
    }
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
        let is_fault = |step: &Step| matches!(step.action, Action::Fault(_));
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
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::text::at_line(self.line, &self.text))
    }
}
