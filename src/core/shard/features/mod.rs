//! Layer 7: the features that are built from plain and ordered reads and writes.

pub(crate) mod admin;
pub(crate) mod changes;
pub(crate) mod conversion;
pub(crate) mod eviction;
pub(crate) mod notifications;
pub(crate) mod redis;
pub(crate) mod search;
