//! What the driver in `mod.rs` needs from a family of clients: those that share a workload and an
//! oracle, such as racers or consumers of the feed.

use std::ops::Range;

use peerage_core::shard::Record;

use super::io::Io;

pub(crate) trait ClientFamily {
    fn connections(&self) -> Range<usize>;

    /// Lets a client go on, because replies have come or its timer is due. `index` counts within
    /// the family's connections.
    fn advance(&mut self, _io: &mut Io<'_>, _index: usize) {}

    /// The shared timer, which runs until the workload ends.
    fn tick(&mut self, _io: &mut Io<'_>) {}

    /// The workload ends, and the outcome of what is under way stays unknown.
    fn end(&mut self, _io: &mut Io<'_>) {}

    /// Takes the bytes that a node writes to a connection, if the family reads them itself.
    fn receive(&mut self, _io: &mut Io<'_>, _client: usize, _bytes: &[u8]) -> bool {
        false
    }

    /// Sees a record that some node puts.
    fn observe(&mut self, _record: &Record, _now_us: u64) {}

    /// The writes whose clients were told that they took effect.
    fn acknowledged(&self) -> usize {
        0
    }
}
