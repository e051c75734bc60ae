//! What a node keeps through crashes, and what it does without memory or disk space.

mod durability;
mod eviction;
mod memory_budget;
