//! The production shell: sockets, files, threads and clocks around the pure core.
//!
//! A [`Node`] is one member of a cluster. It owns its threads (shards, log, readers, control) and
//! its data directory, and several nodes can run in one process. The shell only moves bytes and
//! messages; it makes no protocol decisions.

mod client;
mod data_dir;
mod exposure;
mod extras;
mod fault_injection;
mod health;
mod http;
pub(crate) mod logging;
mod memory;
mod metrics;
mod node;
mod os;
mod panic;
mod peer;
mod search;
mod shared;
#[cfg(test)]
mod tests;
mod threads;
mod tls;
mod usage;

pub(crate) use crate::redis::notifications::EventFlags;
pub use data_dir::DirectoryError;
pub use data_dir::identity::IdentityError;
pub(crate) use data_dir::may_belong_to;
pub(crate) use extras::Extras;
pub(crate) use memory::tune_allocator;
pub use metrics::{Counter, Metrics};
pub use node::{Failure, Node, NodeOptions, StartError};
pub(crate) use node::{check_settings, memory_budget, shard_count};
pub use peer::link_control::LinkControl;
pub(crate) use search::default_model_dir;
pub(crate) use tls::{TlsMode, TlsOptions};
