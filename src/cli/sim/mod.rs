//! `sim`: deterministic cluster simulations, from scenario files or random seeds.
//!
//! The simulation itself is in [`peerage_sim`]; this module handles files, threads and output. Exit
//! codes: 0 all invariants held, 1 one was violated, 2 nothing could be run.

mod account;
mod builtin;
mod campaign;
mod clients;
mod faults;
mod files;
mod init;
mod many;
mod replay;
mod run;
mod shrink;
mod source;
mod strength;
mod summary;
mod verdict;
mod what_if;

use clap::{Args, Subcommand};

use super::failure::Failure;

/// Arguments of `sim`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
A simulation runs the production code with time, network, disks and crashes all derived from one
seed. A failing run reproduces exactly, event by event, on any machine.

Examples:
  peerage sim init mine.toml                          describe a running cluster
  peerage sim what-if mine.toml                       what each failure does to its requests
  peerage sim run --seeds 200                         200 random runs
  peerage sim run --seed 17                           one of them, with a detailed verdict
  peerage sim list                                    the built-in scenarios
  peerage sim run power_loss_of_all                   one of them, or a scenario file
  peerage sim shrink --seed 17                        the smallest scenario with the same failure
  peerage sim replay --seed 17                        run twice and compare event by event
  peerage sim list-faults                             the faults that can be injected
  peerage sim strength                                how often each planted bug is found

docs/simulations.md describes scenario files.
Exit codes: 0 every invariant held, 1 an invariant was violated, 2 nothing could be run, or a
campaign was stopped.")]
pub(crate) struct Sim {
    #[command(subcommand)]
    command: SimCommand,
}

#[derive(Subcommand, Debug)]
enum SimCommand {
    /// Run a scenario file or random scenarios, and check the invariants
    Run(Box<run::Run>),
    /// Write a scenario that describes a running cluster
    Init(init::Init),
    /// Run a workload through the loss of each node, zone and site, cuts and a rolling restart
    WhatIf(what_if::WhatIf),
    /// Run a scenario twice and compare the runs event by event
    Replay(replay::Replay),
    /// Minimise a failing run and write it to a scenario file
    Shrink(shrink::Shrink),
    /// List the built-in scenarios
    List(builtin::List),
    /// List the faults that a scenario can inject
    ListFaults(faults::ListFaults),
    /// Measure how many random seeds detect each planted bug
    Strength(strength::Strength),
}

impl Sim {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.command {
            SimCommand::Run(command) => command.run(),
            SimCommand::Init(command) => command.run(),
            SimCommand::WhatIf(command) => command.run(),
            SimCommand::Replay(command) => command.run(),
            SimCommand::Shrink(command) => command.run(),
            SimCommand::List(command) => command.run(),
            SimCommand::ListFaults(command) => command.run(),
            SimCommand::Strength(command) => command.run(),
        }
    }
}
