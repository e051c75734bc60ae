//! Peerage: a masterless, Dynamo-style key-value store. ARCHITECTURE.md is the map of the code.
//!
//! Applications use [`client`], and [`sim::application`] to test themselves against a simulated
//! cluster. The modules `cli`, `load`, `marks`, `planted`, `shard`, `store`, `turn` and `wire` are
//! internals and are hidden from this documentation; their paths still resolve.

#[doc(hidden)]
pub mod cli;
#[cfg(test)]
#[path = "core/fuzz.rs"]
mod fuzz;
#[doc(hidden)]
pub mod load;
mod released;
mod tools;

pub use released::{api, causality, client, cluster, config, hash, limits, server, sim, time};
#[doc(hidden)]
pub use released::{marks, planted, shard, store, turn, wire};
