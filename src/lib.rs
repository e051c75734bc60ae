//! Peerage: a masterless, Dynamo-style key-value store. ARCHITECTURE.md is the map of the code.
//!
//! Applications use [`client`], and [`sim::application`] to test themselves against a simulated
//! cluster.

#[doc(hidden)]
pub mod cli;
#[cfg(test)]
#[path = "core/fuzz.rs"]
mod fuzz;
#[doc(hidden)]
pub mod load;
mod tools;

pub use peerage_client as client;

/// The deterministic simulator, in which time, network, disks and crashes derive from one seed.
pub mod sim {
    pub use peerage_sim::application;
}
