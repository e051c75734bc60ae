//! What a node reports about itself and its cluster, in every protocol.

pub(super) mod conditions;
pub(super) mod credentials;
mod failures;
pub(super) mod fsyncs;
pub(super) mod gauges;
pub(super) mod health;
pub(super) mod outages;
pub(super) mod protocols;
pub(super) mod replication;
pub(super) mod sites;
