//! Requests that wait for pages from the disk, or for their repair. Other requests pass them.
//!
//! Each level of a tree costs a request one round. The leader keeps the last pages that were
//! loaded, so that on a slow disk a retry gets further than the attempt that timed out.

use std::collections::BTreeMap;

use super::Leader;
use super::replies::{Waiter, too_slow};
use crate::api::Fault;
use crate::limits::{ANSWER_BYTES_MAX, LOG_QUEUE_BYTES_MAX};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::pages::{ColdPages, Pages};
use crate::shard::protocol::consensus::Done;

/// The most that one request may load.
const LOADED_BYTES_MAX: usize = ANSWER_BYTES_MAX + ANSWER_BYTES_MAX / 4;

impl Leader {
    /// Sets a request aside that has found pages cold.
    pub(super) fn await_pages(&mut self, mut waiter: Waiter) {
        if waiter.pages.bytes == 0 {
            waiter.pages.share(&self.kept_pages);
        }
        self.set_turn(&waiter, Some(waiter.caller.deadline));
        self.cold.push(waiter);
    }

    /// Loads pages, oldest request first, and queues the requests that have all of theirs.
    pub(super) fn load_cold_pages(&mut self, env: &mut Env<'_, '_>) {
        let (mut reads, mut bytes, mut ready) = (0, 0, Vec::new());
        for mut waiter in std::mem::take(&mut self.cold) {
            let bytes_max = if self.cold.is_empty() {
                LOADED_BYTES_MAX
            } else {
                LOG_QUEUE_BYTES_MAX.saturating_sub(bytes)
            };
            waiter.pages.load(env, &mut reads, bytes_max);
            self.kept_pages.keep(&waiter.pages);
            bytes += waiter.pages.bytes;
            if let Some(fault) = refusal(env, &waiter) {
                self.set_turn(&waiter, None);
                waiter.caller.answer(env, Done::Refused(fault));
            } else if waiter.pages.is_waiting() {
                self.cold.push(waiter);
            } else {
                ready.push(waiter);
            }
        }
        if self.cold.is_empty() && ready.is_empty() && self.queue.is_empty() {
            self.paused = None;
        }
        self.requeue(ready);
    }

    /// Keeps the pages that requests hold equal to those of the newest entry.
    pub(super) fn on_pages_written(&mut self, written: &Pages) {
        if !written.is_empty() {
            self.kept_pages.on_written(written);
            let waiters = self.cold.iter_mut().chain(&mut self.held).chain(&mut self.queue);
            waiters.for_each(|waiter| waiter.pages.on_written(written));
        }
    }

    /// Drops those pages, because a new ballot may continue from another entry. Every request that
    /// was set aside returns to the queue.
    pub(super) fn forget_pages(&mut self) {
        let aside = self.cold.drain(..).chain(self.held.drain(..)).collect();
        self.requeue(aside);
        self.kept_pages = ColdPages::default();
        self.paused = None;
        self.queue.iter_mut().for_each(|waiter| waiter.pages = ColdPages::default());
    }
}

fn refusal(env: &Env<'_, '_>, waiter: &Waiter) -> Option<Fault> {
    if waiter.pages.bytes > LOADED_BYTES_MAX {
        let text = format!(
            "the request would read more than {LOADED_BYTES_MAX} bytes of pages; nothing was \
             applied; work in parts, with HSCAN, SSCAN, ZSCAN, or a short LRANGE or XRANGE"
        );
        Some(Fault::BadRequest { text })
    } else if waiter.caller.deadline > env.now() {
        None
    } else if waiter.pages.awaits_repair {
        Some(Fault::Damaged { damaged: 1 })
    } else {
        Some(too_slow(env, &BTreeMap::new()))
    }
}
