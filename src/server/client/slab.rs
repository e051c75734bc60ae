//! A slab of one shard thread's client connections, indexed by slot (seat) number.
//!
//! A free slot remembers its next request number, so that a late reply is not mistaken for a reply
//! to the slot's next connection.

use std::collections::BTreeMap;
use std::rc::Rc;

use peerage_core::wire::ClientQuery;

use super::socket::ClientSocket;

/// The slots, occupied and free.
#[derive(Default)]
pub(crate) struct Slab {
    slots: Vec<(Option<Rc<ClientSocket>>, u32)>,
    free: Vec<u32>,
    /// The slot of each connection, by its id.
    by_id: BTreeMap<u64, u32>,
}

impl Slab {
    /// The number of slots, including free ones.
    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.slots.len()).expect("the number of clients is bounded")
    }

    /// The connection in a slot.
    pub(crate) fn socket(&self, slot: u32) -> Option<Rc<ClientSocket>> {
        let index = usize::try_from(slot).ok()?;
        self.slots.get(index).and_then(|(socket, _)| socket.clone())
    }

    /// The slots of the connections that a query of the connection `caller` may be about.
    pub(crate) fn candidates(&self, query: &ClientQuery, caller: u64) -> Vec<u32> {
        match query.ids(caller) {
            Some(ids) => ids.iter().filter_map(|id| self.by_id.get(id)).copied().collect(),
            None => self.by_id.values().copied().collect(),
        }
    }

    /// Reserves a free slot for a connection, and returns it with its next request number.
    pub(crate) fn take(&mut self, id: u64) -> (u32, u32) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push((None, 0));
            self.count() - 1
        });
        self.by_id.insert(id, slot);
        (slot, self.slots[slot as usize].1)
    }

    /// Puts a connection in the slot that `take` reserved.
    pub(crate) fn put(&mut self, slot: u32, socket: Rc<ClientSocket>) {
        self.slots[slot as usize].0 = Some(socket);
    }

    /// Frees the slot of a connection.
    pub(crate) fn leave(&mut self, id: u64, next_request: u32) {
        let slot = self.by_id.remove(&id).expect("the connection has taken a slot");
        self.slots[slot as usize] = (None, next_request);
        self.free.push(slot);
    }
}
