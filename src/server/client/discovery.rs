//! Tells a thread's connections of changes in the cluster.

use super::Stall;
use crate::threads::shard::Shell;

impl Shell {
    /// Sends the events of the node's Sentinel to their subscribers.
    pub(crate) fn publish_sentinel_news(&self) {
        let now = self.shared.clock.now();
        let news =
            self.sentinel.borrow_mut().review(&self.shared.facts(now, &self.view.borrow(), 0));
        let Some(news) = news else {
            return;
        };
        for slot in 0..self.slots() {
            let Some(socket) = self.socket(slot).filter(|it| !it.broken.get()) else { continue };
            let mut client = socket.client.borrow_mut();
            let events = client.codec.on_sentinel_news(&news);
            if events.is_empty() && !client.codec.is_dismissed() {
                continue;
            }
            let is_told = client.codec.is_authenticated()
                && events.iter().all(|event| client.on_message(event, None));
            if !is_told || client.codec.is_dismissed() {
                client.close();
            }
            drop(client);
            self.settle(now, slot, &socket);
            socket.wakeup.notify_one();
        }
    }

    /// Lets the connections whose next command is held try again after this turn.
    pub(crate) fn resume_held(&self) {
        for slot in 0..self.slots() {
            let Some(socket) = self.socket(slot) else { continue };
            if socket.client.borrow().stall == Some(Stall::Held) {
                socket.mark_touched(slot, &mut self.stalled.borrow_mut());
            }
        }
    }
}
