//! Session guarantees for reads: read-your-writes and monotonic reads.
//!
//! Every event that the session has seen in the partition must be known to at least one responding
//! replica; the merged result then reflects it. Otherwise one more replica is asked, and then all
//! of them repeatedly until the timeout. At `local` these are the replicas of this site, so the
//! read waits for a write of another site to arrive.

use super::{Answer, ReadOp};
use crate::causality::PartitionClock;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::calls::{Context, Next};
use crate::shard::protocol::Witness;
use crate::time::Mono;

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
        let asked = &mut self.asked[request_index];
        asked.known = witness.known;
        self.unsettled.join(&witness.unsettled);
        if let Answer::Unknown(left) = &asked.answer {
            left.dots().for_each(|dot| self.unsettled.add(dot));
        }
    }

    /// Whether the responding replicas together have every event that the session has seen.
    pub(super) fn knows_enough(&self) -> bool {
        let Some(seen) = self.session.as_ref().filter(|_| !planted(Bug::SessionIgnored)) else {
            return true;
        };
        let mut known = PartitionClock::new();
        let counted = self.asked.iter().filter(|asked| asked.answer.is_usable());
        counted.for_each(|asked| known.join(&asked.known));
        known.lacks(seen) == 0
    }

    /// Handles answers that are behind the session: asks the next replica or, if none is left,
    /// schedules a retry with all of them.
    pub(super) fn catch_up(mut self: Box<Self>, cx: &mut Context<'_>) -> Next<Self> {
        self.behind_ms = self.behind_ms.max(CATCH_UP_MS);
        self.hedges = false;
        if self.count(|answer| matches!(answer, Answer::Waiting)) > 0 {
            return Some(self);
        }
        let now = cx.now.mono;
        let Some(node) = self.left.pop_front() else {
            self.next_ask = now.plus_ms(self.behind_ms);
            return Some(self);
        };
        self.ask(cx, node, u32::MAX);
        self.next_ask = cx.latency.read_timeout(node, now).max(Mono(now.0 + 1));
        self.advance(cx)
    }

    /// Asks every reachable replica again, regardless of its earlier answer.
    pub(super) fn ask_all_again(&mut self, cx: &mut Context<'_>) {
        sometimes!("a read in a session waited until a replica had caught up");
        self.behind_ms *= 2;
        self.next_ask = cx.now.mono.plus_ms(self.behind_ms);
        for node in self.quorum(cx.view).candidates(cx.view).collect::<Vec<_>>() {
            match self.asked.iter().position(|asked| asked.node == node) {
                Some(request_index) => self.ask_again(cx, request_index, u32::MAX),
                None => self.ask(cx, node, u32::MAX),
            }
        }
    }
}
