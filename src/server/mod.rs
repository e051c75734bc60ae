//! The shell of production: sockets, files, threads and clocks around the pure parts.
//!
//! A [`Node`] is one member of a cluster. It owns its threads (shards, log, readers, control) and
//! its data directory; several of them can live in one process. The shell carries bytes and values
//! and holds no protocol decisions.

mod client;
mod data_dir;
mod exposure;
mod extras;
mod fault_injection;
mod memory;
mod metrics;
mod node;
mod os;
mod panic;
mod peer;
mod shared;
#[cfg(test)]
mod tests;
mod threads;

pub use data_dir::DirectoryError;
pub use data_dir::identity::IdentityError;
pub(crate) use extras::Extras;
pub use metrics::{Counter, Metrics};
pub use node::{Failure, Node, NodeOptions, StartError};
pub use peer::link_control::LinkControl;
