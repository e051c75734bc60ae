//! A small in-memory cluster of shards, and the oracles that the shard tests share.

mod census;
pub(super) mod judge;
pub(super) mod oracle;
pub(super) mod random;
pub(super) mod table;
pub(crate) mod world;
