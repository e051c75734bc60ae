//! What release 7550ea5 made public beyond the earlier four, in the form of `ba1197c_paths.rs`. It
//! added no exhaustive type, so `ba1197c_types.rs` covers this release too. The list was taken from
//! that release's `public_items.txt`, and is never changed.

#![allow(unused_imports, reason = "the imports are the test")]

use peerage::shard::Table;

items! { cluster::ring: CODE_NO_ROOM }
fields! { cluster::ring::Status: shortages }
items! { shard: StoredVote }
items! { shard::message::RingMessage: ClockWithoutRoom, Content, Survey, Tracking }
items! { sim::RingStep: DiskStaysFull, MemoryStaysFull, Reload, Upgrade }

#[allow(dead_code, reason = "the test is that it compiles")]
fn table_methods<T: Table>() {
    let _ = (T::allow_delay, T::get_outline, T::has_lost_records);
    let _ = (T::put_vote, T::read_outline, T::sole_event);
}
