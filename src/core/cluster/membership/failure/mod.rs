//! Failure detection: heartbeats, probes and suspicion.

pub(in crate::cluster) mod detector;
pub(in crate::cluster) mod probe;
pub(in crate::cluster) mod suspicion;
