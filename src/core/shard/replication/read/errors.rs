//! Errors for failed reads, which name each replica at fault.

use super::{Answer, ReadOp, State, is_unknown, is_usable_or_repaired};
use crate::api::Fault;
use crate::marks::sometimes;
use crate::shard::calls::{Context, Next};
use crate::shard::protocol::{Nack, byte, unavailable};
use crate::shard::replication::holds::blame;
use crate::shard::view::ShardView;

impl ReadOp {
    /// Fails a read that has too few answers, saying which are missing and why.
    pub(super) fn fail(&mut self, cx: &mut Context<'_>) -> Next<Self> {
        let (answered, needed) = (self.count(is_usable_or_repaired), self.quorum(cx.view).size());
        let (waiting, damaged) = (self.replicas.waiting().count(), self.count(is_unknown));
        let overloaded = self.count(|state| matches!(state, State::Refused(Nack::Overloaded)));
        // Report the cause without which the read would have succeeded. If enough replicas could
        // still answer, the read has timed out, and they count as silent.
        let expected = if answered + waiting < needed { waiting } else { 0 };
        let fault = if self.behind_ms > 0 {
            self.stale(cx.view)
        } else if damaged > 0 && answered + expected + damaged >= needed {
            sometimes!("a read failed because a record is corrupt");
            Fault::Damaged { damaged: byte(damaged) }
        } else if overloaded > 0 && answered + waiting + overloaded >= needed {
            cx.view.fault_of(Nack::Overloaded)
        } else if let Some(locked) =
            blame::fault_of(cx, self.id).filter(|_| answered + waiting >= needed)
        {
            locked
        } else {
            unavailable(needed, answered, &self.problems(cx.view))
        };
        match self.pending_write.take() {
            Some(write) => write.on_failed(cx, self.routing(), self.replicas.deadline(), fault),
            None => cx.fail(self.origin, fault),
        }
        None
    }

    /// The fault for a session that has seen events that no responding replica has.
    fn stale(&self, view: &ShardView) -> Fault {
        sometimes!("a read was refused because every replica was behind its session");
        let problems = self.problems(view);
        let is_known = !problems.is_empty();
        let detail =
            if is_known { problems.join(", ") } else { String::from("all replicas answered") };
        Fault::Stale { detail }
    }

    /// Describes the problem with each replica that gave no usable answer.
    fn problems(&self, view: &ShardView) -> Vec<String> {
        let unusable = self.replicas.iter().filter_map(|call| {
            let why = match call.answer()? {
                Answer::Unknown(_) => "is rebuilding or has a corrupt record",
                Answer::Repairing => "did not answer in time",
                Answer::Object(_) | Answer::Digest(_) | Answer::Repaired => return None,
            };
            Some(format!("{} {why}", view.name(call.node)))
        });
        let lock = (self.was_locked && self.replicas.is_waiting())
            .then(|| String::from("an unfinished transaction had locked the key"));
        unusable.chain(self.replicas.problems_of(view, self.quorum(view))).chain(lock).collect()
    }
}
