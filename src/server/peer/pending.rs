//! Admission control for connections to the cluster port that have not finished the handshake.
//!
//! Each has a few seconds for its handshake, and their number is limited. At the limit, a new one
//! evicts the oldest connection of the address that has the most. So a flood of silent connections
//! evicts its own first, and a real node, whose handshake takes milliseconds, still gets in.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use tokio::sync::Notify;

use crate::client::per_address::Origin;
use crate::os::fd_limit;

/// The pending connections, numbered in order of arrival.
#[derive(Debug, Default)]
pub(crate) struct PendingPeers {
    places: RefCell<BTreeMap<u64, Permit>>,
    next: Cell<u64>,
}

#[derive(Debug)]
struct Permit {
    origin: Origin,
    evicted: Rc<Notify>,
}

/// The permit of a pending connection, released on drop.
#[derive(Debug)]
pub(crate) struct PendingPermit {
    strangers: Rc<PendingPeers>,
    number: u64,
    evicted: Rc<Notify>,
}

impl PendingPeers {
    /// Admits a connection. Also returns whether another one was evicted to make room.
    pub(crate) fn enter(self: &Rc<Self>, origin: Origin) -> (PendingPermit, bool) {
        let mut places = self.places.borrow_mut();
        let is_full = places.len() >= fd_limit::shares().handshakes;
        if is_full {
            let oldest = oldest_of_most(&places).expect("there are as many as there may be");
            if let Some(permit) = places.remove(&oldest) {
                permit.evicted.notify_one();
            }
        }
        let number = self.next.get();
        self.next.set(number + 1);
        let evicted = Rc::new(Notify::new());
        places.insert(number, Permit { origin, evicted: Rc::clone(&evicted) });
        (PendingPermit { strangers: Rc::clone(self), number, evicted }, is_full)
    }
}

impl PendingPermit {
    /// Waits until this connection is evicted.
    pub(crate) async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for PendingPermit {
    fn drop(&mut self) {
        self.strangers.places.borrow_mut().remove(&self.number);
    }
}

/// The oldest connection of the address that has the most.
fn oldest_of_most(places: &BTreeMap<u64, Permit>) -> Option<u64> {
    let mut held: BTreeMap<Origin, usize> = BTreeMap::new();
    for permit in places.values() {
        *held.entry(permit.origin).or_default() += 1;
    }
    let most = held.values().max()?;
    places
        .iter()
        .find(|(_, permit)| held.get(&permit.origin) == Some(most))
        .map(|(number, _)| *number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(text: &str) -> Origin {
        Origin::of(text.parse().unwrap())
    }

    #[test]
    fn a_new_connection_evicts_the_oldest_of_the_busiest_address() {
        let strangers = Rc::new(PendingPeers::default());
        let (node, _) = strangers.enter(origin("10.0.0.1"));
        let flood: Vec<PendingPermit> = (1..fd_limit::shares().handshakes)
            .map(|_| strangers.enter(origin("10.0.0.2")))
            .map(|(stranger, pushed)| {
                assert!(!pushed);
                stranger
            })
            .collect();
        let (_other, pushed) = strangers.enter(origin("10.0.0.3"));
        assert!(pushed);
        let places = strangers.places.borrow();
        assert_eq!(places.len(), fd_limit::shares().handshakes);
        assert!(places.contains_key(&node.number), "the node is older, and alone at its address");
        assert!(!places.contains_key(&flood[0].number));
        assert!(places.contains_key(&flood[1].number));
    }

    #[test]
    fn a_permit_is_released_once() {
        let strangers = Rc::new(PendingPeers::default());
        for _ in 0..2 * fd_limit::shares().handshakes {
            let (_, pushed) = strangers.enter(origin("10.0.0.1"));
            assert!(!pushed);
        }
        let mut here: Vec<PendingPermit> = (0..fd_limit::shares().handshakes)
            .map(|_| strangers.enter(origin("10.0.0.1")).0)
            .collect();
        here.push(strangers.enter(origin("10.0.0.1")).0);
        // The first was already evicted.
        drop(here.remove(0));
        assert_eq!(strangers.places.borrow().len(), fd_limit::shares().handshakes);
        drop(here);
        assert!(strangers.places.borrow().is_empty());
    }
}
