//! A thread's mailbox: a multi-producer, single-consumer queue made of a mutex and a notifier.
//!
//! In benchmarks it did as well as channels and eventfd. The gain comes from draining all queued
//! messages at once.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use peerage_core::time::Mono;
use tokio::sync::Notify;

use crate::os::clock::Clock;

/// A queue with a single reader, which sleeps until it is notified.
#[derive(Debug)]
pub(crate) struct Mailbox<T> {
    waiting: Mutex<Waiting<T>>,
    wakeup: Notify,
    taken: Notify,
    /// Until when the reader asks links to post nothing; 0 = it does not.
    paused_until: AtomicU64,
}

#[derive(Debug)]
struct Waiting<T> {
    queued: Vec<T>,
    weight: usize,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        let waiting = Waiting { queued: Vec::new(), weight: 0 };
        Self {
            waiting: Mutex::new(waiting),
            wakeup: Notify::new(),
            taken: Notify::new(),
            paused_until: AtomicU64::new(0),
        }
    }
}

impl<T> Mailbox<T> {
    /// Queues a message and wakes the reader. `weight` counts against the backpressure limit, in
    /// that limit's unit.
    pub(crate) fn post(&self, item: T, weight: usize) {
        let first = {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            waiting.queued.push(item);
            waiting.weight += weight;
            waiting.queued.len() == 1
        };
        // Only the first message wakes the reader, which then takes them all.
        if first {
            self.wakeup.notify_one();
        }
    }

    /// Wakes the reader without a message.
    pub(crate) fn ring(&self) {
        self.wakeup.notify_one();
    }

    /// Waits for a wake-up, or returns at once if one arrived since the last call.
    pub(crate) async fn woken(&self) {
        self.wakeup.notified().await;
    }

    /// Moves all queued messages to the end of `queued`, in order.
    pub(crate) fn take(&self, queued: &mut Vec<T>) {
        {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            queued.append(&mut waiting.queued);
            waiting.weight = 0;
        }
        self.taken.notify_waiters();
    }

    pub(crate) fn pause_until(&self, until: Option<Mono>) {
        self.paused_until.store(until.map_or(0, |until| until.0), Ordering::Relaxed);
    }

    pub(crate) fn is_paused(&self, clock: Clock) -> bool {
        let until = self.paused_until.load(Ordering::Relaxed);
        until > 0 && clock.mono().0 < until
    }

    /// Waits until the queued messages weigh less than `bound`.
    pub(crate) async fn room(&self, bound: usize) {
        let is_full =
            || self.waiting.lock().unwrap_or_else(PoisonError::into_inner).weight >= bound;
        while is_full() {
            let mut taken = pin!(self.taken.notified());
            taken.as_mut().enable();
            if is_full() {
                taken.await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_all_messages_in_order_and_frees_capacity() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let mailbox = Mailbox::default();
            mailbox.post("a", 3);
            mailbox.post("b", 4);
            mailbox.woken().await;
            mailbox.room(8).await;
            let writer = async {
                mailbox.room(7).await;
                mailbox.post("c", 0);
            };
            let reader = async {
                let mut queued = Vec::new();
                mailbox.take(&mut queued);
                mailbox.woken().await;
                mailbox.take(&mut queued);
                queued
            };
            let ((), queued) = tokio::join!(writer, reader);
            assert_eq!(queued, ["a", "b", "c"]);
        });
    }
}
