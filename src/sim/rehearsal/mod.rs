//! Runs a scenario for `peerage sim`. It may be a rehearsal, which tries a user's own cluster and
//! Redis commands under faults.
//!
//! The oracles that judge replies need keys and values of their own. A run with Redis commands
//! therefore has only those that watch disks, messages and layouts, and the file's expectations.

mod admin;
mod run;
pub mod what_if;

pub use crate::report::summary;
use crate::run::{Outcome, warnings};
use crate::scenario::Scenario;
use crate::scenario::file::ParseError;
pub use crate::scenario::redis::keys;
pub use crate::scenario::redis::reply::Verdict;
pub use crate::scenario::redis::traffic::recording::Recording;
pub use crate::scenario::rehearsal::{Traffic, Warning};
use crate::trace::journal::Journal;
pub use crate::trace::journal::{Exchange, FinalValue};
use crate::world::World;

/// The events that a run keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep<'a> {
    Nothing,
    /// Those that the reports need, also for diagrams of the requests with these numbers.
    Reports(&'a [usize]),
    Everything,
}

impl Scenario {
    /// Runs it. An error is a part of the file that the simulated cluster has refused.
    pub fn run(&self, keep: Keep<'_>) -> Result<Outcome, ParseError> {
        let mut world = self.world(keep != Keep::Nothing);
        if let Keep::Reports(wanted) = keep {
            world.env.trace.journal.wanted = wanted.to_vec();
            if self.uses_redis() {
                // All events might not fit into memory, so a first run finds those that matter.
                let mut first = self.run(Keep::Nothing)?;
                first.trace.journal.wanted = wanted.to_vec();
                world.env.trace.keep_only(crate::report::requests::windows(&first));
            }
        }
        self.execute(world)
    }

    pub(crate) fn world(&self, keeps_trace: bool) -> World {
        let mut world = self.options.in_force(|| World::new(self.clone(), keeps_trace));
        if !self.uses_redis() {
            world.env.trace.journal = Journal::of_typed_clients(self);
        }
        world.env.trace.journal.lines = self.lines.clone();
        for Warning { line, text } in &self.warnings {
            world.env.books.warn(*line, text.clone());
        }
        world
    }

    fn execute(&self, mut world: World) -> Result<Outcome, ParseError> {
        self.options.in_force(|| {
            if self.uses_redis() {
                run::run_phases(&mut world, self)?;
            } else {
                crate::run::run_phases(&mut world);
                world.env.trace.journal.note_typed_values(&world.truth.final_values);
            }
            warnings::finish(&mut world);
            let mut outcome = crate::run::into_outcome(world);
            let exchanges = &outcome.trace.journal.exchanges;
            if self.uses_redis() || !exchanges.is_empty() && !self.options.has_random_clients() {
                // Every report counts the user's requests, not those of the setup and the checks.
                let (counts, tally) = (summary::Counts::of(exchanges), &mut outcome.tally);
                [tally.operations, tally.ok, tally.refused, tally.unknown] =
                    [counts.sent, counts.ok, counts.refused, counts.unknown].map(|it| it as u64);
            }
            Ok(outcome)
        })
    }
}
