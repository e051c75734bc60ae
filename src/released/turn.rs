//! The turn: one event-loop iteration of a shard, identical in production and in simulation.

pub use peerage_core::turn::{Turn, Worker};
