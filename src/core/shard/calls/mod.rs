//! Layer 4: the context of a step, and the ways to wait for replicas, the disk and timers.

mod acks;
pub(crate) mod context;
pub(crate) mod health;
pub(crate) mod latency;
pub(crate) mod loader;
pub(crate) mod log_requests;
pub(crate) mod loopback;
pub(crate) mod operations;
pub(crate) mod parked;
mod timestamps;

pub(crate) use acks::{Ack, Acks};
pub(crate) use context::Context;
pub(crate) use loader::{COLD_READS_MAX, Fetch, Reader, fetch};
pub(crate) use operations::{Event, Next, Operation, OperationId, Operations, Responder};
pub(crate) use parked::{Queue, Suspended, Waiting, refuse_message};
