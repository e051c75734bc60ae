//! The workloads. Each has the clients of one feature, with their model and their oracle.

pub(crate) mod availability;
pub(crate) mod buckets;
pub(crate) mod cache;
pub(crate) mod chains;
pub(crate) mod consumers;
pub(crate) mod convergent;
pub(crate) mod conversions;
pub(crate) mod disaster;
mod final_reads;
pub(crate) mod health_checks;
pub(crate) mod overload;
pub(crate) mod pipelines;
pub(crate) mod races;
pub(crate) mod rehearsed;
pub(crate) mod ring_failures;
pub(crate) mod spanning;
pub(crate) mod subscribers;
pub(crate) mod trackers;
pub(crate) mod transactions;
