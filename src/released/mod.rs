//! The released Rust interface: one file for each module of `peerage`.
//!
//! Items are exported by name, so that what the inner crates make public for each other stays out.
//! `tests/released/public_items.txt` lists the result.

mod adapters;
pub mod api;
pub mod causality;
pub mod client;
pub mod cluster;
pub mod config;
pub mod hash;
pub mod limits;
pub mod marks;
pub mod planted;
pub mod server;
pub mod shard;
pub mod sim;
pub mod store;
pub mod time;
pub mod turn;
pub mod wire;
