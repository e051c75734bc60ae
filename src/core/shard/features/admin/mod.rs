//! Administrative requests: explain a key, verify replicas, and define buckets. Also the requests
//! that wait for a bootstrap.

pub(crate) mod bootstrap;
pub(crate) mod buckets;
pub(crate) mod census;
pub(crate) mod contents;
pub(crate) mod cut;
pub(crate) mod explain;
pub(crate) mod partitioning;
pub(crate) mod propagation;
pub(crate) mod verify_clocks;
pub(crate) mod verify_keys;
