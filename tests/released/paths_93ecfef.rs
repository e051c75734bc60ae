//! What release 93ecfef made public beyond the earlier three, in the form of `ba1197c_paths.rs`. It
//! added no exhaustive type, so `ba1197c_types.rs` covers this release too. The list was taken from
//! that release's `public_items.txt`, and is never changed.

#![allow(unused_imports, reason = "the imports are the test")]

use peerage::hash::BucketId;
use peerage::shard::{IndexEntry, Table};

items! { api: SnapshotRequest }
items! { api::Command: GetMembers, Snapshot }
fields! { cluster::Options: allow_bootstrap, redis_standalone }
fields! { cluster::ring::MemberStatus: is_catching_up }
items! { shard::message::RingMessage: Chunks, Confirm, Settled }

#[allow(dead_code, reason = "the test is that it compiles")]
fn table_methods(table: &mut impl Table, entry: &IndexEntry, bucket: BucketId) -> bool {
    table.require_sync();
    table.is_outside(entry, bucket)
}
