//! The turn: one event-loop iteration of a shard, identical in production and in simulation.

pub use super::adapters::turn::{Turn, Worker};
