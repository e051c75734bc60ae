//! Key placement on the ring (hash slot, token, partition), and small hash helpers.

pub use peerage_core::hash::{
    BucketId, CURSOR_MARKS, DEFAULT_BUCKET, Fingerprint, Key, PartitionId, SLOTS, Token,
    constant_time_eq as equal, crc16, digest, fold, slot,
};
