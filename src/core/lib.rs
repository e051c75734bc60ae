//! The pure core of Peerage: no clock, global randomness, socket, file or thread. The server and
//! the simulator are two shells around it. ARCHITECTURE.md is the map.
//!
//! Both shells drive the core through the same codecs. A step is a plain function, so there is no
//! polling order or callback to get wrong.
//!
//! This crate has no stable interface. Programs use the client in the crate `peerage`.
//!
//! Without the feature `node` it has only the value types, which is all that the client needs.

#![allow(
    clippy::inline_always,
    reason = "LLVM ignores the plain hint behind a few branches; benches/counts.py shows where"
)]
#![allow(missing_docs, reason = "most items are public only for the other crates of Peerage")]
#![allow(rustdoc::private_intra_doc_links, reason = "it is documented with its private items")]
#![cfg_attr(not(feature = "node"), allow(unused, reason = "only a node uses these items"))]

pub mod api;
pub mod bounds;
pub mod causality;
pub mod encoding;
#[cfg(test)]
mod fuzz;
pub mod hash;
pub mod limits;
pub mod marks;
pub mod ordering;
pub mod planted;
pub mod prefetch;
pub mod time;

#[cfg(feature = "node")]
pub mod cluster;
#[cfg(feature = "node")]
pub mod config;
#[cfg(feature = "node")]
pub mod invariants;
#[cfg(feature = "node")]
pub mod redis;
#[cfg(feature = "node")]
pub mod search;
#[cfg(feature = "node")]
mod seq;
#[cfg(feature = "node")]
pub mod shard;
#[cfg(feature = "node")]
pub mod store;
#[cfg(feature = "node")]
pub mod turn;
#[cfg(feature = "node")]
pub mod wire;
