//! The queue in which calls keep their order whatever their keys are.
//!
//! An ordered call (`shard/view/plan/calls.rs`) takes no locks. It starts when all earlier calls
//! have ended, and stays at the front of the queue until it has ended too. Any other call passes
//! through the queue only to wait for the ordered calls before it, and then requests its locks.
//!
//! Ordered calls would also time out one after another. So once two in a row have, the calls that
//! wait behind them are refused.

use super::locks::Chain;
use super::{Entry, Pipeline};
use crate::api::Fault;
use crate::cluster::View;
use crate::limits::READ_TIMEOUT_MS;

/// The ordered calls that may run out of time in a row.
const TIMEOUTS_MAX: u8 = 2;

impl Pipeline {
    /// Queues a new call, which starts at once if no other is open.
    pub(super) fn enqueue(&mut self, number: u64, entry: &mut Entry, view: &View) {
        if self.queue.is_empty() && self.open == 0 {
            self.runnable.push_back(number);
        } else {
            entry.awaited_locks = 1;
            // A call that nothing waits for is spared this work.
            if let Some(&front) = self.queue.front().filter(|_| self.queue.len() == 1)
                && self.peek(front).is_unsent()
            {
                let front = self.entry(front);
                front.share = front.call.share(view, front.order);
            }
        }
        self.queue.push_back(number);
    }

    /// Lets the front of the queue go on, once no call is open.
    pub(super) fn advance_queue(&mut self, refused: &mut Vec<u64>) {
        while let Some(&number) = self.queue.front() {
            let is_refused = number < self.refused_before;
            let entry = self.entry(number);
            entry.is_refused |= is_refused;
            let Some(footprint) = entry.footprint.take() else {
                if self.open == 0 {
                    self.grant(number, refused);
                }
                return;
            };
            self.queue.pop_front();
            let awaited_locks = self.lock(number, &footprint);
            self.open += 1;
            let entry = self.entry(number);
            entry.footprint = Some(footprint);
            entry.awaited_locks += awaited_locks;
            self.grant(number, refused);
        }
    }

    /// Takes note of a fault, if an ordered call has waited long for it by itself.
    #[cold]
    pub(super) fn count_timeout(&mut self, number: u64, fault: &Fault) {
        let entry = self.peek(number);
        let waited_ms = self.now.ms_since(entry.call.timeline.started_at);
        if entry.is_ordered()
            && !entry.is_in_run
            && !entry.has_timed_out
            && waited_ms >= u64::from(READ_TIMEOUT_MS / 2)
            && (fault.is_unavailable() || *fault == Fault::TimedOut)
        {
            self.entry(number).has_timed_out = true;
            self.timeouts = self.timeouts.saturating_add(1);
            if self.timeouts >= TIMEOUTS_MAX {
                self.refused_before = self.next_number();
                self.refusal = behind_timeouts;
            }
        }
    }

    /// Visits a runnable call and then, in ascending order, the calls that `fit` and wait only for
    /// the visited ones. It stops when `visit` returns `false`.
    #[inline]
    pub(super) fn visit_chain<'a>(
        &'a self,
        first: u64,
        fits: impl Fn(&Entry) -> bool,
        mut visit: impl FnMut(u64, &'a Entry) -> bool,
    ) {
        let order = self.peek(first).order;
        let fits = |it: &Entry| it.order == order && !it.is_refused && !it.is_in_run && fits(it);
        if self.peek(first).is_ordered() {
            for &number in &self.queue {
                let entry = self.peek(number);
                if !fits(entry) || !visit(number, entry) {
                    return;
                }
            }
            return;
        }
        let (mut chain, mut next) = (Chain::default(), Some(first));
        while let Some(number) = next {
            let entry = self.peek(number);
            if let Some(footprint) = &entry.footprint
                && fits(entry)
                && chain.add(&self.locks, number, footprint)
                && !visit(number, entry)
            {
                return;
            }
            next = chain.next_candidate();
        }
    }
}

fn behind_timeouts() -> Fault {
    let detail = String::from(
        "this command was not started, because earlier ones are timing out; nothing was applied; \
         retry",
    );
    Fault::Unavailable { needed: 1, answered: 0, detail }
}
