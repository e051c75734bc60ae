//! What must hold in every run, checked by what the world can see and no node can.
//!
//! One file for each oracle. It looks at the world when something happens or at the end, and says
//! `history.violate` or `complain` with the number and the words of the promise that is broken.

mod converged;
mod durable_output;
mod hints;
mod history;
mod layouts;
pub(super) mod ledger;
pub(super) mod liveness;
mod paxos;
pub(super) mod pending_calls;
mod recovery;
pub(super) mod write_observer;

pub(super) use durable_output::{Acks, Statement};
pub(super) use hints::Hinted;
pub use history::{Claim, Fate, History, Mint, Reader, Seen, Violation, Walk, Witnessed, WriteId};
pub(super) use layouts::Layouts;
pub(super) use paxos::Promises;
