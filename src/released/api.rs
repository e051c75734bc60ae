//! The protocol-independent request API: requests, replies and errors.

pub use peerage_core::api::{
    Access, Attempt, BUCKET_NAME_BYTES_MAX, BadTokens, BatchKind, Broadcast, Bucket, BucketChange,
    Buckets, Cause, Changes, Command, Compared, Concurrent, Condition, Conflicts, Consistency,
    ConvergentWrite, Denial, Download, ENDS, EXPIRY_MS_MAX, Expiry, Explained, Fate, Fault, Grant,
    Holding, IN_SESSION, Item, Known, Lag, Level, Merge, Mode, OnlyIf, Op, Outcome, Page, Policy,
    Read, Rejection, Replica, Replication, RequestId, Role, SEVERAL_KEYS, Scan, Search, Searched,
    Session, Settled, SnapshotRequest, Standing, TOKEN_BYTES, TTL_WORDS, Tokens, Transaction,
    Upload, VERIFIED_MAX, Verified, Version, WriteContext, Written, is_bucket_name, is_name,
    may_have_more_keys, print_of_part,
};
pub use peerage_core::legacy::{Reply, Request};

/// Collections: how they are stored, and how they are shown outside the Redis protocol.
pub mod collection {
    pub use peerage_core::api::collection::{Kind, shown};
}
