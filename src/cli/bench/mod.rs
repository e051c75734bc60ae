//! `bench`: throughput and durability benchmarks on the local machine.
//!
//! Results are reported with their environment: machine, durability mode, and node and shard
//! counts. When the load generator shares CPUs with the nodes, as it does on one machine, compare
//! server CPU time per operation rather than operations per second.

mod durability;
mod key_model;
mod machine;
mod nodes;
mod throughput;

use clap::{Args, Subcommand};
use tokio::time::Duration;

use super::failure::Failure;
use super::process::{self, StopSignals};

/// Arguments of `bench`.
#[derive(Args, Debug)]
#[command(after_long_help = "\
Examples:
  peerage bench throughput                            a temporary node, five sizes, all operations
  peerage bench throughput --nodes 3 --sizes 100000 --operations set --clients 16
  peerage bench throughput --addr 127.0.0.1:6379      nodes that are already running
  peerage bench durability                            three nodes, five rounds of kill -9 under load
  peerage bench durability --rounds 50 --output json

docs/benchmarks.md describes the method.")]
pub(crate) struct Bench {
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Subcommand, Debug)]
enum BenchCommand {
    /// Measure throughput, latency and server CPU time per operation
    Throughput(throughput::Throughput),
    /// Kill nodes under load and verify that no acknowledged write is lost
    Durability(durability::Durability),
}

/// Interval of progress updates and polling.
const TICK: Duration = Duration::from_millis(200);

impl Bench {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let runtime = process::runtime()?;
        runtime.block_on(async {
            // Catch signals, so that nodes and directories are cleaned up on Ctrl-C too.
            let mut signals = StopSignals::new()?;
            let bench = async {
                match &self.command {
                    BenchCommand::Throughput(command) => command.run().await,
                    BenchCommand::Durability(command) => command.run().await,
                }
            };
            tokio::select! {
                done = bench => done,
                () = signals.next() => Err(Failure::Failed(String::from("interrupted"))),
            }
        })
    }
}
