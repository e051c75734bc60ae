//! The threads of a node (shards, control plane, WAL, cold readers) and their mailboxes.

pub(super) mod control;
pub(super) mod handoff;
pub(super) mod inline_fsync;
pub(super) mod local;
pub(super) mod mailbox;
mod operator;
pub(super) mod parts;
pub(crate) mod pause;
pub(super) mod readers;
pub(super) mod shard;
pub(super) mod wal;
pub(super) mod wal_driver;
