//! Requests that wait for pages from the disk, or for their repair. Other requests pass them.
//!
//! Each level of a tree costs a request one round. The leader keeps the last pages that were
//! loaded, so that on a slow disk a retry gets further than the attempt that timed out.

use super::Waiter;
use super::blocked::BlockedClients;
use crate::api::Fault;
use crate::limits::{ANSWER_BYTES_MAX, LOG_QUEUE_BYTES_MAX};
use crate::shard::consensus::env::Env;
use crate::shard::consensus::leader::proposer::Term;
use crate::shard::consensus::pages::{ColdPages, Pages};
use crate::shard::protocol::consensus::Done;

/// The most bytes of pages that one request may load.
const LOADED_BYTES_MAX: usize = ANSWER_BYTES_MAX + ANSWER_BYTES_MAX / 4;

#[derive(Debug, Default)]
pub(super) struct ColdRequests {
    pub(super) waiters: Vec<Waiter>,
    kept_pages: ColdPages,
}

impl ColdRequests {
    pub(super) fn push(&mut self, mut waiter: Waiter) {
        if waiter.pages.bytes == 0 {
            waiter.pages.share(&self.kept_pages);
        }
        self.waiters.push(waiter);
    }

    /// Loads pages, oldest request first, and returns the requests that have all their pages.
    pub(super) fn load(
        &mut self,
        env: &mut Env<'_, '_>,
        blocked: &mut BlockedClients,
    ) -> Vec<Waiter> {
        let (mut reads, mut bytes, mut ready) = (0, 0, Vec::new());
        for mut waiter in std::mem::take(&mut self.waiters) {
            let bytes_max = if self.waiters.is_empty() {
                LOADED_BYTES_MAX
            } else {
                LOG_QUEUE_BYTES_MAX.saturating_sub(bytes)
            };
            waiter.pages.load(env, &mut reads, bytes_max);
            self.kept_pages.keep(&waiter.pages);
            bytes += waiter.pages.bytes;
            if let Some(fault) = refusal(env, &waiter) {
                waiter.set_turn(blocked, None);
                waiter.caller.answer(env, Done::Refused(fault));
            } else if waiter.pages.is_waiting() {
                self.waiters.push(waiter);
            } else {
                ready.push(waiter);
            }
        }
        ready
    }

    pub(super) fn on_written(&mut self, written: &Pages) {
        self.kept_pages.on_written(written);
        self.waiters.iter_mut().for_each(|waiter| waiter.pages.on_written(written));
    }
}

fn refusal(env: &Env<'_, '_>, waiter: &Waiter) -> Option<Fault> {
    if waiter.pages.bytes > LOADED_BYTES_MAX {
        let text = format!(
            "the request would read more than {LOADED_BYTES_MAX} bytes of pages; nothing was \
             applied; work in parts, with HSCAN, SSCAN, ZSCAN, or a short LRANGE or XRANGE"
        );
        Some(Fault::BadRequest { text })
    } else if !waiter.caller.deadline.has_passed(env.now()) {
        None
    } else if waiter.pages.awaits_repair {
        Some(Fault::Damaged { damaged: 1 })
    } else {
        Some(Term::default().too_slow(env))
    }
}
