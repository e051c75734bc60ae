//! Serves the connections of a thread that track keys or monitor commands.
//!
//! Like a subscriber, one that falls too far behind or loses its access token is disconnected.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::BytesMut;
use peerage_core::limits::{PRESSURE_READ_BYTES, SUBSCRIBER_BYTES_MAX};
use peerage_core::redis::pubsub::Subscriber;
use peerage_core::redis::tracking::{Interest, Invalidation};
use peerage_core::turn::Worker;
use peerage_core::wire::{ClientAddress, Connection, ModeEvent, Stale};
use tokio::time::{Duration, sleep};

use super::socket::ClientSocket;
use super::{Client, rdb};
use crate::panic;
use crate::threads::shard::{Mail, Shell};

/// How often a monitor gets the commands that have been queued for it.
const MONITOR_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(crate) struct Pushes {
    /// What the shard does not know yet.
    interests: RefCell<Vec<(Subscriber, Interest)>>,
    /// The slots of the connections that track keys.
    tracking: RefCell<BTreeSet<u32>>,
    /// The ids of the connections that have a task for MONITOR.
    monitors: RefCell<BTreeSet<u64>>,
}

/// Mail for one connection.
#[derive(Debug)]
pub(crate) enum Push {
    /// With the connection that has redirected them.
    Stale(ClientAddress, Stale),
    RedirectBroken(u64),
    Monitor,
    Rdb,
}

impl Shell {
    pub(super) fn address(&self, slot: u32, socket: &ClientSocket) -> ClientAddress {
        ClientAddress { id: socket.connection, shard: self.id.0, slot }
    }

    #[cold]
    pub(super) fn on_mode_events(&self, from: ClientAddress, events: Vec<ModeEvent>) {
        for event in events {
            match event {
                ModeEvent::Track(interest) => self.track(from.slot, interest),
                ModeEvent::Redirect(to, stale) => self.post_push(to, Push::Stale(from, stale)),
                ModeEvent::Monitor => self.post_push(from, Push::Monitor),
                ModeEvent::SendRdb => self.post_push(from, Push::Rdb),
            }
        }
    }

    pub(super) fn end_tracking(&self, slot: u32) {
        self.track(slot, Interest::Stop);
    }

    fn track(&self, slot: u32, interest: Interest) {
        let mut tracking = self.pushes.tracking.borrow_mut();
        if interest == Interest::Stop {
            if !tracking.remove(&slot) {
                return;
            }
            self.requests.traffic.tracking.subtract(1);
        } else if tracking.insert(slot) {
            self.requests.traffic.tracking.add(1);
        }
        let mut interests = self.pushes.interests.borrow_mut();
        if interests.is_empty() {
            self.shared.shards[usize::from(self.id.0)].ring();
        }
        interests.push((Subscriber(slot), interest));
    }

    /// Runs before every step, so that no report passes a read that has begun.
    #[inline]
    pub(crate) fn pass_interests(&self, worker: &mut Worker) {
        if !self.pushes.interests.borrow().is_empty() {
            for (subscriber, interest) in self.pushes.interests.take() {
                worker.shard_mut().change_tracking(subscriber, interest);
            }
        }
    }

    /// Queues the invalidations of a turn, and lists their connections in `touched`.
    pub(crate) fn invalidate(
        &self,
        all: BTreeMap<Subscriber, Invalidation>,
        touched: &mut Vec<u32>,
    ) {
        for (Subscriber(slot), invalidation) in all {
            let Some(socket) = self.socket(slot).filter(|it| !it.broken.get()) else { continue };
            self.push(&socket, |codec, out| codec.invalidate(invalidation, out));
            socket.mark_touched(slot, touched);
        }
    }

    pub(crate) fn on_push(self: &Rc<Self>, to: ClientAddress, push: Push, touched: &mut Vec<u32>) {
        let Some(socket) = self.socket_at(to) else {
            if let Push::Stale(from, _) = push {
                self.post_push(from, Push::RedirectBroken(to.id));
            }
            return;
        };
        match push {
            Push::Stale(_, stale) => self.push(&socket, |codec, out| codec.put_stale(&stale, out)),
            Push::RedirectBroken(id) => {
                self.push(&socket, |it, out| it.on_redirect_broken(id, out));
            }
            Push::Monitor if self.pushes.monitors.borrow_mut().insert(to.id) => {
                panic::spawn(&self.shared, "a monitor", feed_monitor(Rc::clone(self), to));
            }
            Push::Monitor => {}
            Push::Rdb => {
                panic::spawn(&self.shared, "an RDB transfer", rdb::serve(Rc::clone(self), to));
            }
        }
        socket.mark_touched(to.slot, touched);
    }

    fn post_push(&self, to: ClientAddress, push: Push) {
        self.shared.shards[usize::from(to.shard)].post(Mail::Push(to, Box::new(push)), 1);
    }

    pub(super) fn socket_at(&self, address: ClientAddress) -> Option<Rc<ClientSocket>> {
        self.socket(address.slot).filter(|it| it.connection == address.id && !it.broken.get())
    }

    /// Lets `write` append to the output of a connection.
    fn push(&self, socket: &ClientSocket, write: impl FnOnce(&mut Connection, &mut BytesMut)) {
        let unread = socket.client.borrow().outgoing.len();
        if !self.apply_tokens(socket, self.shared.security.tokens().as_ref())
            || !socket.client.borrow().codec.is_authenticated()
        {
            self.disconnect(socket);
        } else if unread > SUBSCRIBER_BYTES_MAX || unread > PRESSURE_READ_BYTES && self.is_full(0) {
            self.disconnect_for_memory(socket);
        } else {
            let Client { codec, outgoing, .. } = &mut *socket.client.borrow_mut();
            write(codec, outgoing.edit());
        }
    }
}

async fn feed_monitor(shell: Rc<Shell>, address: ClientAddress) {
    while let Some(socket) = shell.socket_at(address) {
        let mut is_intact = None;
        shell.push(&socket, |codec, out| is_intact = codec.put_monitored(out));
        match is_intact {
            Some(true) => shell.settle_all(shell.shared.clock.now(), [address.slot]),
            Some(false) => shell.disconnect(&socket),
            None => break,
        }
        sleep(MONITOR_INTERVAL).await;
    }
    shell.pushes.monitors.borrow_mut().remove(&address.id);
}
