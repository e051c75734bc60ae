//! The deterministic simulator, in which time, network, disks and crashes all derive from one seed.
//!
//! It is the second shell around the pure core, and runs the production control plane, shards, log
//! and codecs unchanged. A [`Scenario`] describes the cluster ([`Options`]), the faults and the
//! client requests. [`run()`] executes it from cluster bootstrap to the final checks and returns an
//! [`Outcome`]. The same scenario always produces the same run, event by event.
//!
//! ```
//! use peerage_sim::{Options, Scenario};
//!
//! let calm = Options { duration_us: 2_000_000, ..Options::calm(7) };
//! let outcome = peerage_sim::run(Scenario::of("two calm seconds", calm), false);
//! assert!(outcome.violations.is_empty());
//! assert!(outcome.acknowledged > 0);
//! ```
//!
//! [`Scenario::random`] generates a scenario from a seed, with each kind of fault enabled in about
//! half of all seeds (swarm testing). [`Scenario::from_toml`] reads a scenario file
//! (docs/simulations.md), and [`shrink()`] minimises a failing scenario. To test your own program,
//! see [`application`].
//!
//! Times are virtual, in microseconds. Nodes are indexed from 0 (their "place") and are named n1,
//! n2 and so on in output.
//!
//! This crate has no stable interface. Programs use `peerage::sim::application`.
//!
//! # Layers
//!
//! Each module uses only those below it, which `tests/tidy/sim_layers.rs` enforces.
//!
//! ```text
//! application, rehearsal/, shrink, strength, testbed     the ways to use runs
//! report/      timelines, diagrams and summaries of an outcome
//! run/         the phases of one run, and its outcome
//! workloads/   the clients of each feature, with their models and oracles
//! checks/      the oracles that drive the cluster after the workload
//! world/       the event loop; it draws and injects the faults
//! clients/     connections, the newline-JSON client, and the trait of workloads
//! oracle/      what really happened, and the oracles that only watch
//! machines/    hosts, processes, disks, the network and virtual time
//! trace/       the record of a run: events, requests and counters
//! scenario/    the input of a run, as plain data and as a file
//! text         durations and line numbers in messages
//! ```

#![allow(missing_docs, reason = "some items are public only for the command line")]

pub mod application;
mod checks;
mod clients;
mod machines;
mod oracle;
pub mod rehearsal;
pub mod report;
mod run;
mod scenario;
mod shrink;
pub mod strength;
pub mod testbed;
#[cfg(test)]
mod tests;
mod text;
mod trace;
mod workloads;
mod world;

pub use oracle::Violation;
pub use run::{Outcome, run};
pub use scenario::faults::{
    Area, BadWrite, CATALOGUE, ClientFault, CrashKind, Death, DirectoryOps, DiskFault, Fault, Kind,
    LinkFault, NodeFault, Part, RingStep, RotTarget, Shape, Unsynced,
};
pub use scenario::file::ParseError;
pub use scenario::hardware::{DiskFaults, NetworkFaults};
pub use scenario::options::Options;
pub use scenario::ordered::{Conditional, Verb};
pub use scenario::strict::{CommandKinds, Strict};
pub use scenario::{
    Action, Answered, Context, Expectation, Forgery, ONLY_IF, Operation, Place, Request, Scenario,
    Step,
};
pub use shrink::{Progress, Shrunk, shrink};
pub use trace::account::{Account, Checks, Injections};
pub use trace::excuses::{Cause, Excuses, Harm, Reason};
pub use trace::payload::{Facts, Parcel, Told};
pub use trace::tally::Tally;
pub use trace::{EventId, Lane, MARK_EVENTS, Trace, TraceEvent};
