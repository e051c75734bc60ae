//! The clients of one shard thread by number.
//!
//! A free seat remembers its next request number, so a late reply is not taken for one to whoever
//! sits there next.

use std::rc::Rc;

use crate::server::threads::shard::ClientSocket;

/// Seats, taken and free.
#[derive(Default)]
pub(in crate::server) struct Slab {
    seats: Vec<(Option<Rc<ClientSocket>>, u32)>,
    free: Vec<u32>,
}

impl Slab {
    /// How many there are, free ones too.
    pub(in crate::server) fn count(&self) -> u32 {
        u32::try_from(self.seats.len()).expect("the number of clients is bounded")
    }

    /// Who sits there.
    pub(in crate::server) fn guest(&self, seat: u32) -> Option<Rc<ClientSocket>> {
        let index = usize::try_from(seat).ok()?;
        self.seats.get(index).and_then(|(guest, _)| guest.clone())
    }

    /// A free seat, and the number of its next request.
    pub(in crate::server) fn take(&mut self) -> (u32, u32) {
        let seat = self.free.pop().unwrap_or_else(|| {
            self.seats.push((None, 0));
            self.count() - 1
        });
        (seat, self.seats[seat as usize].1)
    }

    /// Seats a client where `take` found room.
    pub(in crate::server) fn put(&mut self, seat: u32, guest: Rc<ClientSocket>) {
        self.seats[seat as usize].0 = Some(guest);
    }

    /// Frees a seat.
    pub(in crate::server) fn leave(&mut self, seat: u32, next_request: u32) {
        self.seats[seat as usize] = (None, next_request);
        self.free.push(seat);
    }
}
