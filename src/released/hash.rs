//! Key placement on the ring (hash slot, token, partition), and small hash helpers.

pub use peerage_core::hash::{
    BucketId, CURSOR_MARKS, DEFAULT_BUCKET, Fingerprint, Key, PartitionId, SLOTS, Token, crc16,
    digest, equal, fold, slot,
};
