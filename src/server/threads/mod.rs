//! The threads of a node (shards, control plane, log, cold readers) and their mailboxes.

pub(super) mod control;
pub(super) mod handoff;
pub(super) mod inline_fsync;
pub(super) mod local;
pub(super) mod log;
pub(super) mod log_driver;
pub(super) mod mailbox;
mod operator;
pub(super) mod readers;
pub(super) mod shard;
