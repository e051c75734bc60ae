//! Administrative requests: explain a key, verify replicas, and define buckets. Also the requests
//! that wait for a bootstrap.

pub(super) mod bootstrap;
pub(super) mod buckets;
pub(super) mod census;
pub(super) mod contents;
pub(super) mod explain;
pub(super) mod partitioning;
pub(super) mod propagation;
pub(super) mod verify_clocks;
pub(super) mod verify_keys;
