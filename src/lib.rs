//! Peerage: a masterless, Dynamo-style key-value store. ARCHITECTURE.md is the map of the crate.
//!
//! Applications use [`client`], and [`sim::application`] to test themselves against a simulated
//! cluster. The modules `cli`, `load`, `marks`, `planted`, `shard`, `store`, `turn` and `wire` are
//! internals and are hidden from this documentation; their paths still resolve.

pub mod api;
pub mod causality;
#[doc(hidden)]
pub mod cli;
pub mod client;
pub mod cluster;
pub mod config;
mod encoding;
#[cfg(test)]
mod fuzz;
pub mod hash;
pub mod limits;
#[doc(hidden)]
pub mod load;
#[doc(hidden)]
pub mod marks;
#[doc(hidden)]
pub mod planted;
mod prefetch;
mod redis;
mod search;
mod seq;
pub mod server;
#[doc(hidden)]
pub mod shard;
pub mod sim;
#[doc(hidden)]
pub mod store;
pub mod time;
mod tls;
#[doc(hidden)]
pub mod turn;
#[doc(hidden)]
pub mod wire;

/// Whether measuring tests run their long form.
#[cfg(test)]
fn is_full() -> bool {
    std::env::var_os("PEERAGE_FULL").is_some_and(|value| value == "1")
}
