//! Passes subscriptions from a thread's connections to its shard, and messages back.
//!
//! A publisher never waits for a subscriber. One that falls too far behind is disconnected, so that
//! it knows that it has missed messages.

use peerage_core::redis::pubsub::{Change, Delivery, Subscriber};
use peerage_core::turn::Worker;

use super::socket::ClientSocket;
use crate::log_target::log;
use crate::threads::shard::Shell;

impl Shell {
    /// Records the subscriptions that a connection has just confirmed or ended.
    pub(super) fn record_subscriptions(&self, slot: u32, changes: Vec<Change>) {
        if !changes.is_empty() {
            let changes = changes.into_iter().map(|change| (Subscriber(slot), change));
            self.subscriptions.borrow_mut().extend(changes);
        }
    }

    /// Tells the shard of them. This runs before every step, so a confirmed subscription gets every
    /// later message, and a reused slot none of its predecessor's.
    pub(crate) fn pass_subscriptions(&self, worker: &mut Worker) {
        for (subscriber, change) in self.subscriptions.take() {
            worker.change_subscription(subscriber, change);
        }
    }

    /// Queues published messages, and lists their subscribers in `touched`.
    pub(crate) fn deliver_messages(&self, deliveries: &[Delivery], touched: &mut Vec<u32>) {
        for delivery in deliveries {
            for &Subscriber(slot) in &delivery.subscribers {
                let Some(socket) = self.socket(slot).filter(|it| !it.broken.get()) else {
                    continue;
                };
                self.deliver_message(&socket, delivery);
                socket.mark_touched(slot, touched);
            }
        }
    }

    fn deliver_message(&self, socket: &ClientSocket, delivery: &Delivery) {
        let is_queued = !self.is_full(delivery.message.len())
            && socket.client.borrow_mut().on_message(delivery);
        if is_queued {
            return self.update_client_memory(socket);
        }
        log!(WARN,
            node = %self.shared.name,
            "disconnected a subscriber, because too many messages were waiting to be read"
        );
        self.shared.stats.metrics.connections_pressed_out.increment();
        socket.broken.set(true);
        socket.wakeup.notify_one();
    }
}
