//! The commands that describe or manage a node, its connections and its cluster.

pub(super) mod clients;
pub(super) mod cluster;
pub(super) mod config;
pub(super) mod describe;
pub(super) mod info;
pub(super) mod node;
pub(super) mod sentinel;
pub(super) mod slow_log;
