//! The checks that drive the world after the workload: they heal or cut it, send requests, and wait
//! for a state. The header of `oracle/mod.rs` lists their invariants.

pub(crate) mod both_sides;
pub(crate) mod clock_size;
pub(crate) mod contents;
pub(crate) mod converged;
pub(crate) mod growth;
pub(crate) mod intents;
pub(crate) mod liveness;
pub(crate) mod pages;
pub(crate) mod purges;
pub(crate) mod ring_changes;
pub(crate) mod scans;
pub(crate) mod search;
pub(crate) mod sites;
