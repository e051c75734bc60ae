//! Session guarantees for reads: read-your-writes and monotonic reads.
//!
//! Every event that the session has seen in the partition must be known to at least one responding
//! replica; the merged result then reflects it. Otherwise one more replica is asked, and then all
//! of them repeatedly until the timeout. At `local` these are the replicas of this site, so the
//! read waits for a write of another site to arrive.

use super::{Answer, ReadOp, is_usable};
use crate::causality::PartitionClock;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Next, Patience, order};
use crate::shard::protocol::Witness;

/// Initial delay before asking lagging replicas again, in milliseconds; the missing events are
/// probably in flight. It doubles each time, or answers slower than the delay would never form a
/// quorum.
const CATCH_UP_MS: u64 = 25;

impl ReadOp {
    /// Records the session clocks in a replica's answer. A replica that lost its record or is
    /// rebuilding vouches for nothing, since it may have forgotten what its surviving siblings
    /// replaced. The result may still include those siblings although no clock covers them, so the
    /// session remembers their dots.
    pub(super) fn record_session_clocks(
        &mut self,
        request_index: usize,
        witness: Option<Box<Witness>>,
    ) {
        let Some(witness) = witness else { return };
        self.known.resize_with(self.replicas.len(), PartitionClock::new);
        self.known[request_index] = witness.known;
        self.unsettled.join(&witness.unsettled);
        if let Some(Answer::Unknown(left)) = self.replicas[request_index].answer() {
            left.dots().for_each(|dot| self.unsettled.add(dot));
        }
    }

    /// Whether the responding replicas together have every event that the session has seen.
    pub(super) fn knows_enough(&self) -> bool {
        if planted(Bug::SessionIgnored) {
            return true;
        }
        let Some(seen) = &self.session else {
            return true;
        };
        let mut known = PartitionClock::new();
        let counted =
            self.replicas.iter().zip(&self.known).filter(|(call, _)| is_usable(&call.state));
        counted.for_each(|(_, clock)| known.join(clock));
        known.lacks(seen) == 0
    }

    /// Handles answers that are behind the session: asks the next replica or, if none is left,
    /// schedules a retry with all of them.
    pub(super) fn catch_up(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.behind_ms = self.behind_ms.max(CATCH_UP_MS);
        self.replicas.forgo_hedge();
        if self.replicas.is_waiting() {
            return Some(self);
        }
        let Some(index) = self.replicas.call_next(cx.now.mono) else {
            self.replicas.wait(cx, Patience::Fixed(self.behind_ms));
            return Some(self);
        };
        self.ask(cx, index, u32::MAX);
        self.replicas.wait(cx, Patience::Read(self.replicas[index].node));
        self.advance(cx)
    }

    /// Asks every reachable replica again, regardless of its earlier answer.
    pub(super) fn ask_all_again(&mut self, cx: &mut Context<'_>) {
        sometimes!("a read in a session waited until a replica had caught up");
        self.behind_ms *= 2;
        self.replicas.wait(cx, Patience::Fixed(self.behind_ms));
        for node in order::nearest(cx.view, self.quorum(cx.view)) {
            let called = self.replicas.index_of(node);
            let index = called.unwrap_or_else(|| self.replicas.call(node, cx.now.mono));
            self.ask(cx, index, u32::MAX);
        }
    }
}
