//! The clients of one shard thread by number.
//!
//! A free seat remembers its next request number, so a late reply is not taken for one to whoever
//! sits there next.

use std::rc::Rc;

use super::socket::ClientSocket;

/// Seats, taken and free.
#[derive(Default)]
pub(in crate::server) struct Slab {
    slots: Vec<(Option<Rc<ClientSocket>>, u32)>,
    free: Vec<u32>,
}

impl Slab {
    /// How many there are, free ones too.
    pub(in crate::server) fn count(&self) -> u32 {
        u32::try_from(self.slots.len()).expect("the number of clients is bounded")
    }

    /// Who sits there.
    pub(in crate::server) fn socket(&self, slot: u32) -> Option<Rc<ClientSocket>> {
        let index = usize::try_from(slot).ok()?;
        self.slots.get(index).and_then(|(socket, _)| socket.clone())
    }

    /// A free seat, and the number of its next request.
    pub(in crate::server) fn take(&mut self) -> (u32, u32) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push((None, 0));
            self.count() - 1
        });
        (slot, self.slots[slot as usize].1)
    }

    /// Seats a client where `take` found room.
    pub(in crate::server) fn put(&mut self, slot: u32, socket: Rc<ClientSocket>) {
        self.slots[slot as usize].0 = Some(socket);
    }

    /// Frees a seat.
    pub(in crate::server) fn leave(&mut self, slot: u32, next_request: u32) {
        self.slots[slot as usize] = (None, next_request);
        self.free.push(slot);
    }
}
