//! Oracles: invariant checkers that use the simulator's global view, which no node has.
//!
//! Each oracle has its own file. It runs on an event or at the end of the run, reads the hosts and
//! the `GroundTruth`, and reports the id and name of a violated invariant to the history.

pub(super) mod availability;
pub(super) mod catch_up;
pub(super) mod cluster;
pub(super) mod converged;
pub(super) mod durable_output;
mod hints;
mod history;
pub(super) mod ledger;
pub(super) mod linearizability;
pub(super) mod liveness;
pub(super) mod order;
pub(super) mod pages;
pub(super) mod pending_calls;
pub(super) mod quorums;
pub(super) mod recovery;
mod truth;
pub(super) mod write_observer;

pub(super) use cluster::layouts::Layouts;
pub(super) use cluster::paxos::Promises;

pub(super) use durable_output::{Acks, Statement};
pub use history::{Claim, Fate, History, Mint, Reader, Scan, Seen, Violation, Witnessed, WriteId};
pub(super) use history::{Reach, Read};
pub(super) use truth::GroundTruth;

// The released name.
#[doc(hidden)]
pub use history::Scan as Walk;
