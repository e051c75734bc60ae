//! What the driver in `mod.rs` needs from a family of clients: those that share a workload and an
//! oracle, such as racers or consumers of the feed.

use std::any::Any;
use std::fmt::Debug;
use std::ops::Range;

use peerage_core::shard::Record;

use super::io::Io;
use crate::machines::Env;
use crate::machines::process::rounds::Contact;
use crate::scenario::Place;

pub(crate) trait ClientFamily: Any + Debug {
    fn connections(&self) -> Range<usize>;

    /// The workload begins. A family that does not use the shared timer schedules its clients.
    fn start(&self, _env: &mut Env) {}

    /// Lets a client go on, because replies have come or its timer is due. `index` counts within
    /// the family's connections.
    fn advance(&mut self, _io: &mut Io<'_>, _index: usize) {}

    /// The shared timer, which runs until the workload ends.
    fn tick(&mut self, _io: &mut Io<'_>) {}

    /// The workload ends, and the outcome of what is under way stays unknown.
    fn end(&mut self, _io: &mut Io<'_>) {}

    /// Sees the bytes that a node writes to any connection, before their client does.
    fn overhear(&self, _io: &mut Io<'_>, _client: usize, _bytes: &[u8]) {}

    /// Takes the bytes that a node writes to a connection, if the family reads them itself.
    fn receive(&mut self, _io: &mut Io<'_>, _client: usize, _bytes: &[u8]) -> bool {
        false
    }

    /// Sees a record that some node puts.
    fn observe(&mut self, _record: &Record, _now_us: u64) {}

    /// Sees all the records of one put, and the node that puts them.
    fn on_put(&mut self, _place: Place, records: &[Box<Record>], now_us: u64) {
        for record in records {
            self.observe(record, now_us);
        }
    }

    /// Sees that a node has sent or handled a message of a consensus round.
    fn on_contact(&mut self, _place: Place, _contact: Contact, _now_us: u64) {}

    /// Whether a node has a request in flight, which it finishes before it stops gracefully.
    fn awaits(&self, _place: Place) -> bool {
        false
    }

    /// The writes whose clients were told that they took effect.
    fn acknowledged(&self) -> usize {
        0
    }
}
