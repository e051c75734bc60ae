//! Layer 7: the features that are built from plain and ordered reads and writes.

pub(crate) mod admin;
pub(crate) mod changes;
pub(crate) mod conversion;
pub(crate) mod eviction;
pub(crate) mod flush;
pub(crate) mod forecast;
pub(crate) mod freshness;
pub(crate) mod notifications;
pub(crate) mod redis;
pub(crate) mod search;
mod spanning;
pub(crate) mod tracking;

pub(crate) use admin::bootstrap::Bootstrap;
pub(crate) use changes::{ChangesOp, Journal};
pub(crate) use eviction::Evictor;
pub(crate) use notifications::Notifier;
pub(crate) use redis::{BroadcastOp, Redis};
pub(crate) use search::{IndexFeed, SearchOp};
pub(crate) use spanning::SpanningOp;
