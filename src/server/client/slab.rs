//! A slab of one shard thread's client connections, indexed by slot (seat) number.
//!
//! A free slot remembers its next request number, so that a late reply is not mistaken for a reply
//! to the slot's next connection.

use std::rc::Rc;

use super::socket::ClientSocket;

/// The slots, occupied and free.
#[derive(Default)]
pub(crate) struct Slab {
    slots: Vec<(Option<Rc<ClientSocket>>, u32)>,
    free: Vec<u32>,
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

    /// Reserves a free slot, and returns it with its next request number.
    pub(crate) fn take(&mut self) -> (u32, u32) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push((None, 0));
            self.count() - 1
        });
        (slot, self.slots[slot as usize].1)
    }

    /// Puts a connection in the slot that `take` reserved.
    pub(crate) fn put(&mut self, slot: u32, socket: Rc<ClientSocket>) {
        self.slots[slot as usize].0 = Some(socket);
    }

    /// Frees a slot.
    pub(crate) fn leave(&mut self, slot: u32, next_request: u32) {
        self.slots[slot as usize] = (None, next_request);
        self.free.push(slot);
    }
}
