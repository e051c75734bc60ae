//! Request deduplication: a retried write takes effect once, and its outcome can be looked up.

pub(super) mod forwards;
pub(super) mod late_writes;
pub(super) mod outcome;
pub(super) mod requests;
pub(super) mod retry_markers;

/// What a shard remembers in order to recognise repeated requests.
#[derive(Debug)]
pub(super) struct Dedup {
    pub(super) requests: requests::RequestTable,
    pub(super) forwards: forwards::Forwards,
}
