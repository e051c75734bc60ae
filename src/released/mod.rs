//! The released Rust interface: one file for each module of `peerage`.
//!
//! Items are exported by name, so that what the inner crates make public for each other stays out.
//!
//! Some released identifiers keep older words:
//!
//! | name | standard term |
//! | --- | --- |
//! | amnesia, recall, trial | rollback detection after a restore |
//! | birth, born, unborn | bootstrap, bootstrapped, not yet joined |
//! | bulk | batch |
//! | cut | network partition |
//! | damage, damaged | corruption, corrupt |
//! | end, over | expiry time, expired |
//! | fault (`api::Fault`) | an error returned to a client |
//! | Forget | tombstone record |
//! | greeting | peer handshake |
//! | home, fallback | a replica, a node that holds a hint |
//! | life | one run of a process |
//! | mark | coverage point; also the fingerprint of a key or request id |
//! | note | retry marker; in the log, a notification to a shard |
//! | patience | timeout |
//! | pressed | under memory pressure |
//! | row | replica set |
//! | stamp | idempotency record of a request id |
//! | story | scenario |
//! | stranger | unauthenticated connection |
//! | sync | anti-entropy between replicas (`sync_bytes_per_s`); fsync in the log |
//! | try | attempt |
//! | witness | the session clock returned with a read |

mod adapters;
pub mod api;
pub mod causality;
pub mod client;
pub mod cluster;
pub mod config;
pub mod hash;
pub mod limits;
pub mod marks;
pub mod planted;
pub mod server;
pub mod shard;
pub mod sim;
pub mod store;
pub mod time;
pub mod turn;
pub mod wire;
