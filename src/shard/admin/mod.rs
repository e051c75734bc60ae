//! Administrative requests: explain a key, verify replicas, and define buckets.

pub(super) mod buckets;
pub(super) mod explain;
pub(super) mod verify_clocks;
pub(super) mod verify_keys;
