//! What the driver in `mod.rs` needs from a family of clients: those that share a workload and an
//! oracle, such as racers or consumers of the feed.

use std::ops::Range;

use peerage_core::shard::Record;

use super::Clients;
use super::io::Io;
use crate::World;

/// Time limit for the last reads of a family, and the interval at which they advance.
const FINAL_READ_US: u64 = 60_000_000;
const POLL_US: u64 = 20_000;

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

/// Runs the last reads of a family on the healed cluster. `advance` takes and sends what it can,
/// and names a key that is still unread. Returns whether all were read in time.
pub(crate) fn finish_reads(
    world: &mut World,
    advance: impl Fn(&mut Clients, &mut Io<'_>) -> Option<String>,
) -> bool {
    let end_us = world.env.now_us + FINAL_READ_US;
    while let Some(key) = world.with_clients(&advance) {
        if world.env.now_us >= end_us {
            let text = format!("{key} cannot be read: {}", world.hosts.states());
            world.truth.violate("V1 a healed cluster serves reads", text);
            return false;
        }
        world.run_until(world.env.now_us + POLL_US);
    }
    true
}
