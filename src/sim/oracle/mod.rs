//! Oracles: invariant checkers that use the simulator's global view, which no node has.
//!
//! Each oracle has its own file. It runs on an event or at the end of the run, and calls
//! `history.violate` or `complain` with the id and name of the violated invariant.

pub(super) mod availability;
mod converged;
mod durable_output;
mod hints;
mod history;
mod layouts;
pub(super) mod ledger;
pub(super) mod linearizability;
pub(super) mod liveness;
mod paxos;
pub(super) mod pending_calls;
mod quorums;
mod recovery;
pub(super) mod write_observer;

pub(super) use durable_output::{Acks, Statement};
pub(super) use hints::Hinted;
pub use history::{Claim, Fate, History, Mint, Reader, Seen, Violation, Walk, Witnessed, WriteId};
pub(super) use layouts::Layouts;
pub(super) use paxos::Promises;
