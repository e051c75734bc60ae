//! The production shell: sockets, files, threads and clocks around the pure core.
//!
//! A [`Node`] is one member of a cluster. It owns its threads (shards, log, readers, control) and
//! its data directory, and several nodes can run in one process. The shell only moves bytes and
//! messages; it makes no protocol decisions.
//!
//! This crate has no stable interface.

#![allow(missing_docs, reason = "some items are public only for the command line")]

mod audit;
mod client;
mod data_dir;
mod exposure;
mod fault_injection;
mod health;
mod http;
pub mod logging;
mod memory;
mod memory_parts;
mod metrics;
mod node;
mod options;
mod os;
mod panic;
mod peer;
mod pool;
mod reload;
mod room;
mod search;
mod shared;
#[cfg(test)]
mod tests;
mod threads;
mod tls;
mod usage;

pub use node::{Failure, Node, StartError, check_settings, memory_budget, shard_count};
pub use peerage_core::redis::notifications::EventFlags;

pub use client::rdb::RdbWriter;
pub use data_dir::identity::IdentityError;
pub use data_dir::{DirectoryError, may_belong_to};
pub use memory::tune_allocator;
pub use options::NodeOptions;
pub use peer::link_control::LinkControl;
pub use search::default_model_dir;
pub use tls::{TlsMode, TlsOptions};
