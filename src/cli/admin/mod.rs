//! Commands that inspect and administer a cluster.

pub(super) mod bucket;
mod bucket_fields;
mod bucket_removal;
pub(super) mod cluster;
mod conversion;
mod ledgers;
pub(super) mod policy;
mod ring_shares;
pub(super) mod status;
pub(super) mod top;
mod usage;
pub(super) mod verify;
mod verify_trees;
