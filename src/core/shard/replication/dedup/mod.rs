//! Request deduplication: a retried write takes effect once, and its outcome can be looked up.
//! `shard/PROTOCOLS.md`, part 4, describes the protocol.

pub(crate) mod late_writes;
pub(crate) mod marker_limit;
pub(crate) mod old_ids;
pub(crate) mod outcome;
pub(crate) mod outdated;
