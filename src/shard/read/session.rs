//! A reader who carries a session has seen more than those who answered.
//!
//! Each event that the session has seen of the partition must be known to one of the replicas that
//! answer: what they hold is merged, and so reflects what any of them knows. Else one more is
//! asked, and then all again until the time is up.

use super::{Answer, ReadOp};
use crate::causality::PartitionClock;
use crate::marks::sometimes;
use crate::planted::{Bug, planted};
use crate::shard::message::Witness;
use crate::shard::{Shard, StepContext, Table};
use crate::time::Mono;

/// Time after which members that did not know what a session has seen are asked again, in
/// milliseconds: what they lack is most likely on its way. It doubles each time, for answers that
/// take longer than that would never meet.
const CATCH_UP_MS: u64 = 25;

impl ReadOp {
    /// What a member that has answered says to the session of the reader. One that lost its record,
    /// or is being rebuilt, vouches for nothing: it may have forgotten what the siblings that are
    /// left there had replaced. These may be shown with the others, though no clock speaks of them.
    pub(super) fn note_witness(&mut self, request_index: usize, witness: Option<Box<Witness>>) {
        let Some(witness) = witness else { return };
        let asked = &mut self.asked[request_index];
        asked.known = witness.known;
        self.unsettled.join(&witness.unsettled);
        if let Answer::Unknown(left) = &asked.answer {
            left.dots().for_each(|dot| self.unsettled.add(dot));
        }
    }

    /// Whether those who answered know together what the session of the reader has seen.
    pub(super) fn knows_enough(&self) -> bool {
        let counts = |answer: &Answer| matches!(answer, Answer::Object(_) | Answer::Digest(_));
        let Some(seen) = self.session.as_ref().filter(|_| !planted(Bug::SessionIgnored)) else {
            return true;
        };
        let mut known = PartitionClock::new();
        let counted = self.asked.iter().filter(|asked| counts(&asked.answer));
        counted.for_each(|asked| known.join(&asked.known));
        known.lacks(seen) == 0
    }

    /// The members that answered do not know all that the session has seen: asks the next one, or,
    /// where there is none, all of them again in a moment.
    pub(super) fn catch_up<T: Table>(
        mut self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) -> Option<Self> {
        self.behind_ms = self.behind_ms.max(CATCH_UP_MS);
        self.hedges = false;
        if self.count(|answer| matches!(answer, Answer::Waiting)) > 0 {
            return Some(self);
        }
        let now = step.now.mono;
        let Some(node) = self.left.pop_front() else {
            self.next_ask = now.plus_ms(self.behind_ms);
            return Some(self);
        };
        self.ask(shard, step, node, u32::MAX);
        self.next_ask = shard.latency.read_patience(node, now).max(Mono(now.0 + 1));
        self.advance(shard, step)
    }

    /// Asks every member that can be reached, whatever it has answered.
    pub(super) fn ask_all_again<T: Table>(
        &mut self,
        shard: &mut Shard,
        step: &mut StepContext<'_, T>,
    ) {
        sometimes!("a read in a session waited until a replica had caught up");
        self.behind_ms *= 2;
        self.next_ask = step.now.mono.plus_ms(self.behind_ms);
        for node in shard.members(&self.place.replica_set).collect::<Vec<_>>() {
            match self.asked.iter().position(|asked| asked.node == node) {
                Some(request_index) => self.ask_again(shard, step, request_index, u32::MAX),
                None => self.ask(shard, step, node, u32::MAX),
            }
        }
    }
}
