//! Layer 4: the context of a step, and the ways to wait for replicas, the disk and timers.

pub(crate) mod abridger;
pub(crate) mod available;
pub(crate) mod collector;
pub(crate) mod context;
pub(crate) mod cuts;
pub(crate) mod health;
pub(crate) mod held;
pub(crate) mod latency;
pub(crate) mod loader;
pub(crate) mod log_requests;
pub(crate) mod loopback;
pub(crate) mod operations;
pub(crate) mod order;
mod own_requests;
mod pace;
pub(crate) mod parked;
mod patience;
mod timestamps;
mod walk;

pub(crate) use collector::{Call, CallState, Collector, Remedy};
pub(crate) use context::Context;
pub(crate) use loader::{COLD_READS_MAX, Fetch, Reader, fetch};
pub(crate) use operations::{Event, Next, Operation, OperationId, Operations, Responder};
pub(crate) use order::Stragglers;
pub(crate) use pace::Work;
pub(crate) use parked::{Queue, Suspended, Waiting, refuse_message};
pub(crate) use patience::{BATCH_LEADER_MS, Patience};
pub(crate) use walk::{Selection, Walk};
