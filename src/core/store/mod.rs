//! The log-structured storage engine: the WAL is the data, and an in-memory index points into it.
//!
//! It has two halves. One [`Store`] per shard serves reads and accepts puts in memory, without
//! blocking; it implements [`crate::shard::Table`]. One [`Wal`] per node makes the puts of all
//! shards and the control plane's records durable by group commit, with one fsync for all writers.
//! The halves share no state and exchange only messages. Both are pure state machines over [`Disk`]
//! and never block, so the server and the simulator drive the same code.
//!
//! A node has one append-only log, so there is no second copy of the data to keep consistent.
//!
//! # How a shell drives the WAL
//!
//! ```text
//! let mut wal = Wal::new(config);
//! loop {
//!     wal.pump(now, &mut disk);                     // submits operations
//!     for (id, result) in disk.completions() {      // in any order
//!         wal.on_io(now, id, result);
//!     }
//!     for event in wal.take_events() { match event {
//!         Recovered(found)        => start shards and control plane with it
//!         Note { shard, note }    => to that shard, in order: store.on_notification(note)
//!         ControlDurable { upto } => step the control plane with Durable { upto }
//!         Stored { lsn } => step the control plane with Stored { records: lsn }
//!         Notice(line)            => to the operator
//!         Fatal(error)            => end the process; acknowledge nothing more
//!     } }
//!     wait for a completion, something to hand over, or wal.deadline(); then
//!     wal.submit(shard, batch); wal.submit_control(seq, record);
//! }
//! ```
//!
//! Call `pump` again after every completion and every hand-over. At most two operations are in
//! flight. One is on the clients' critical path: a `Write` or `Sync` of a [`FileName::Segment`].
//! The other is maintenance (segment preallocation, compaction, MANIFEST), which can be slow and
//! should run on another thread. To shut down, stop handing over batches and drive the WAL until
//! [`Wal::is_idle`].
//!
//! # How a worker drives its table
//!
//! After a turn's inputs, send `store.take_batch()` to the WAL and each of `store.take_reads()` to
//! a reader. Pass a read's result to `store.on_read(id, result)`, and step the token it returns as
//! `Input::Fetched` in the same turn or the next. Pass the WAL's notifications to
//! `store.on_notification` in order, and step its result as `Input::Durable`. Either call can queue
//! work for the WAL or a reader even when it returns nothing, so run a turn after each.

pub mod disk;
mod format;
pub mod inspect;
mod messages;
mod recovery;
mod table;
#[cfg(test)]
mod tests;
mod wal;

pub use disk::{Disk, DiskDone, DiskError, DiskOp, FileName, IoId};
pub use messages::{
    CorruptRegion, Corruption, Event, ReadId, ReadRequest, Recovered, RecoveredShard, WalBatch,
    WalConfig, WalError, WalNotification, WalStatus,
};
pub use table::Store;
pub use table::budget::{Holdings, OtherShards};
pub(crate) use table::invariants::StoreCheck;
pub use wal::Wal;
pub use wal::invariants::WalCheck;
pub use wal::reserve_bytes;
