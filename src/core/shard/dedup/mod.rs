//! Request deduplication: a retried write takes effect once, and its outcome can be looked up.

pub(super) mod forwards;
pub(super) mod late_writes;
pub(super) mod outcome;
pub(super) mod requests;
pub(super) mod retry_markers;
