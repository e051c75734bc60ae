//! Passes subscriptions from a thread's connections to its shard, and messages back.
//!
//! The subscribers of a thread share one copy of a message. A publisher waits for other nodes, but
//! never for a subscriber. One that falls too far behind, or whose node has missed messages, is
//! disconnected, so that it knows of the gap.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::rc::Rc;

use peerage_core::limits::SUBSCRIBER_BYTES_MAX;
use peerage_core::ordering::OrderBy;
use peerage_core::redis::pubsub::{Change, Delivery, Publishing, Subscriber};
use peerage_core::time::Mono;
use peerage_core::turn::Worker;

use super::Client;
use super::output::Body;
use super::socket::ClientSocket;
use crate::peer::publications;
use crate::threads::shard::Shell;

/// A shorter message is copied for each subscriber, which costs about as much as sharing it.
const SHARED_BYTES_MIN: usize = 64;

/// The subscriptions of a thread that its shard or the other nodes do not know yet.
#[derive(Debug, Default)]
pub(crate) struct NewSubscriptions {
    changes: Vec<(Subscriber, Change)>,
    /// The number of subscriptions so far.
    count: u64,
    /// The number and slot of those for which a connection waits, the oldest first.
    awaited: VecDeque<(u64, u32)>,
}

impl Shell {
    /// Records the subscriptions that a connection has just made or ended.
    pub(super) fn record_subscriptions(&self, slot: u32, client: &mut Client) {
        let changes = client.codec.take_subscription_changes();
        if changes.is_empty() {
            return;
        }
        let new = &mut *self.subscriptions.borrow_mut();
        let count = changes.iter().filter(|it| matches!(it, Change::Subscribe(_))).count();
        new.changes.extend(changes.into_iter().map(|change| (Subscriber(slot), change)));
        if count > 0 {
            new.count += count as u64;
            new.awaited.push_back((new.count, slot));
            client.unannounced = Some(new.count);
            self.shared.shards[usize::from(self.id.0)].ring();
        }
    }

    pub(super) fn end_subscriptions(&self, slot: u32) {
        self.subscriptions.borrow_mut().changes.push((Subscriber(slot), Change::Leave));
    }

    /// Sends the confirmations of the subscriptions that the other nodes now know.
    fn confirm_subscriptions(&self, worker: &Worker, touched: &mut Vec<u32>) {
        let awaited = &mut self.subscriptions.borrow_mut().awaited;
        while let Some((number, slot)) =
            awaited.pop_front_if(|it| it.0 <= worker.announced_subscriptions())
        {
            let Some(socket) = self.socket(slot) else { continue };
            let mut client = socket.client.borrow_mut();
            if client.unannounced.take_if(|last| *last == number).is_some() {
                // At once, or its next subscription would hold them back again.
                self.flush(&socket, &mut client);
                socket.mark_touched(slot, touched);
            }
        }
    }

    /// Tells the shard of the changes. This runs before every step, so a subscription gets every
    /// later message, and a reused slot none of its predecessor's.
    pub(crate) fn pass_subscriptions(&self, worker: &mut Worker) {
        for (subscriber, change) in std::mem::take(&mut self.subscriptions.borrow_mut().changes) {
            worker.change_subscription(subscriber, change);
        }
    }

    /// Queues the published messages of a turn, and lists their subscribers in `touched`. Returns
    /// the publications that other nodes should get.
    pub(crate) fn deliver_messages(
        &self,
        worker: &mut Worker,
        touched: &mut Vec<u32>,
    ) -> Publishing {
        self.confirm_subscriptions(worker, touched);
        // A message has one delivery for its channel, and one for each pattern that matches.
        let is_same = |one: &Delivery, next: &Delivery| {
            std::ptr::eq(&raw const one.message[..], &raw const next.message[..])
        };
        for deliveries in worker.take_deliveries().chunk_by(is_same) {
            self.deliver_message(worker, deliveries, touched);
        }
        let missed = worker.take_disconnected().into_iter().filter_map(|it| self.subscriber(it));
        self.disconnect_for_gap(missed);
        let mut publishing = worker.take_publishing();
        if publishing.has_dropped {
            publications::report_gap(&self.shared, 0);
            publishing.count += 1;
        }
        publishing
    }

    fn deliver_message(&self, worker: &Worker, deliveries: &[Delivery], touched: &mut Vec<u32>) {
        let message = &deliveries[0].message;
        let body = (message.len() >= SHARED_BYTES_MIN).then(|| Body::new(message, &self.kept));
        let (view, gauges) = (self.view.borrow(), &self.shared.stats.gauges);
        let tokens = self.shared.security.tokens();
        let mut has_memory = true;
        for delivery in deliveries {
            for &subscriber in &delivery.subscribers {
                let Some(socket) = self.subscriber(subscriber) else { continue };
                if !self.apply_tokens(&socket, tokens.as_ref())
                    || !socket.client.borrow().codec.is_authenticated()
                {
                    // It could give another token, and not know of the gap.
                    self.disconnect(&socket);
                    continue;
                }
                if socket.client.borrow().codec.hears_elsewhere(delivery, &view, gauges) {
                    continue;
                }
                has_memory = !self.is_full(0) || has_memory && self.free_memory(worker);
                if has_memory && socket.client.borrow_mut().on_message(delivery, body.as_ref()) {
                    self.update_client_memory(&socket);
                    socket.mark_touched(subscriber.0, touched);
                } else if !socket.broken.get() {
                    self.disconnect_for_memory(&socket);
                }
            }
        }
    }

    /// Disconnects the subscribers that are furthest behind. Returns whether that made room.
    fn free_memory(&self, worker: &Worker) -> bool {
        let unread = |socket: &Rc<ClientSocket>| socket.client.borrow().outgoing.len();
        let mut behind: Vec<_> = self.subscribers(worker).filter(|it| unread(it) > 0).collect();
        behind.order_by_key(|socket| Reverse(unread(socket)));
        for socket in behind.iter().take_while(|_| self.is_full(0)) {
            self.disconnect_for_memory(socket);
        }
        !self.is_full(0)
    }

    /// Disconnects the subscribers whose connections were open at this time.
    pub(crate) fn on_messages_missed(&self, worker: &mut Worker, at: Mono) {
        self.pass_subscriptions(worker);
        self.disconnect_for_gap(self.subscribers(worker).filter(|it| it.opened <= at));
    }

    fn disconnect_for_gap(&self, sockets: impl Iterator<Item = Rc<ClientSocket>>) {
        let affected: Vec<_> = sockets.collect();
        for socket in &affected {
            self.disconnect(socket);
        }
        if !affected.is_empty() {
            tracing::warn!(node = %self.shared.name, count = affected.len(),
                "disconnected subscribers, because published messages may not have reached them"
            );
        }
    }

    fn subscribers(&self, worker: &Worker) -> impl Iterator<Item = Rc<ClientSocket>> {
        worker.subscribers().into_iter().filter_map(|subscriber| self.subscriber(subscriber))
    }

    fn subscriber(&self, Subscriber(slot): Subscriber) -> Option<Rc<ClientSocket>> {
        self.socket(slot).filter(|socket| !socket.broken.get())
    }

    pub(super) fn disconnect_for_memory(&self, socket: &ClientSocket) {
        tracing::warn!(node = %self.shared.name,
            "disconnected a subscriber, because too many messages were waiting to be read"
        );
        self.shared.stats.metrics.connections_pressed_out.increment();
        self.disconnect(socket);
    }

    pub(super) fn disconnect(&self, socket: &ClientSocket) {
        socket.client.borrow_mut().close();
        socket.client.borrow_mut().outgoing.abandon();
        self.update_client_memory(socket);
        socket.broken.set(true);
        socket.wakeup.notify_one();
    }
}

impl ClientSocket {
    /// Its own memory, and the shared messages that it has not sent yet.
    pub(super) fn pinned_bytes(&self) -> usize {
        self.kept.get() + self.client.borrow().outgoing.shared_bytes()
    }
}

impl Client {
    /// Whether its output and its later requests wait for other nodes to learn of a subscription.
    #[inline]
    pub(super) fn is_subscribing(&self) -> bool {
        self.unannounced.is_some() || self.codec.has_new_subscription()
    }

    /// Queues a published message. Returns `false` if the client is too far behind for that.
    pub(super) fn on_message(&mut self, delivery: &Delivery, body: Option<&Rc<Body>>) -> bool {
        let has_room = self.outgoing.len() + delivery.message.len() <= SUBSCRIBER_BYTES_MAX;
        if has_room
            && !self.closing
            && let Some(end) = self.codec.put_message_head(delivery, self.outgoing.edit())
        {
            match body {
                Some(body) => self.outgoing.share(body),
                None => self.outgoing.edit().extend_from_slice(&delivery.message),
            }
            self.outgoing.edit().extend_from_slice(end);
        }
        has_room
    }
}
