//! Tests of the whole store: tables, WAL and a disk that loses unsynced data.

mod compaction;
mod corruption;
mod directory_sync;
mod disk;
mod failed_sync;
mod faults;
mod formats;
mod model;
mod node;
mod reads;
mod requests;
mod sharing;
mod sidecars;
mod throttle;
mod wal_every_offset;
