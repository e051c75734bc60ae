//! The simulated machines: hosts with their processes, disks and clocks, the network between them,
//! and virtual time.
//!
//! A [`Process`] runs the production core and returns its effects. Nothing here routes an event or
//! judges a node.

pub(crate) mod clock;
mod cpu;
pub(crate) mod disk;
mod env;
mod event_queue;
pub(crate) mod events;
pub(crate) mod host;
mod log_driver;
pub(crate) mod network;
pub(crate) mod peer_auth;
pub(crate) mod process;
mod rng;

pub(crate) use disk::SimDisk;
pub(crate) use env::Env;
pub(crate) use events::SimEvent;
pub(crate) use host::{Host, Hosts};
pub(crate) use process::Process;
pub(crate) use rng::{Family, SimRng};
