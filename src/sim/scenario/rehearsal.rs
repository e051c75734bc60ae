//! The parts of a scenario that only a file gives: its lines and warnings, and the buckets, zones
//! and traffic of a rehearsal, which is a run with a user's Redis commands.

use std::fmt;

use super::file::ParseError;
use super::{Action, Place, Scenario, Step};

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
#[derive(Clone, Debug, Default, PartialEq)]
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

impl Scenario {
    /// Whether its clients send Redis commands.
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
        let mut steps = self.steps.iter();
        self.lines.steps.retain(|_| steps.next().is_some_and(is_fault));
        self.steps.retain(is_fault);
        let options = &mut self.options;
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
