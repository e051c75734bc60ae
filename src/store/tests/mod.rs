//! Tests of the whole store: tables, log and a disk that loses unsynced data.

mod compaction;
mod disk;
mod failed_sync;
mod faults;
mod formats;
mod model;
mod names;
mod node;
mod pace;
mod reads;
mod requests;
mod rot;
mod sidecars;
mod wal_every_offset;
