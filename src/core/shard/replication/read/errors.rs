//! Errors for failed reads, which name each replica at fault.

use super::{Answer, ReadOp};
use crate::api::Fault;
use crate::marks::sometimes;
use crate::shard::calls::Context;
use crate::shard::protocol::{Nack, byte, describe_refusal, unavailable};
use crate::shard::view::ShardView;

impl ReadOp {
    /// Fails a read that has too few answers, saying which are missing and why.
    pub(super) fn fail(&mut self, cx: &mut Context<'_>) {
        let answered = self.count(|answer| {
            matches!(answer, Answer::Object(_) | Answer::Digest(_) | Answer::Repaired)
        });
        let needed = self.quorum(cx.view).size();
        let waiting = self.count(|answer| matches!(answer, Answer::Waiting));
        let damaged = self.count(|answer| matches!(answer, Answer::Unknown(_)));
        let overloaded = self.count(|answer| matches!(answer, Answer::Refused(Nack::Overloaded)));
        // Report the cause without which the read would have succeeded.
        let fault = if self.behind_ms > 0 {
            self.stale(cx.view)
        } else if damaged > 0 && answered + waiting + damaged >= needed {
            sometimes!("a read failed because a record is corrupt");
            Fault::Damaged { damaged: byte(damaged) }
        } else if overloaded > 0 && answered + waiting + overloaded >= needed {
            cx.view.fault_of(Nack::Overloaded)
        } else {
            unavailable(needed, answered, &self.problems(cx.view))
        };
        match self.pending_write.take() {
            Some(pending_write) => {
                pending_write.on_failed(cx, self.routing(), self.deadline, fault);
            }
            None => cx.fail(self.origin, fault),
        }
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
        let asked = self.asked.iter();
        let asked = asked.filter_map(|asked| problem(&asked.answer).map(|why| (asked.node, why)));
        let others = self.quorum(view).members().filter(|&node| {
            !view.reaches(node) && self.asked.iter().all(|asked| asked.node != node)
        });
        let others = others.map(|node| (node, "cannot be reached"));
        asked.chain(others).map(|(node, why)| format!("{} {why}", view.name(node))).collect()
    }
}

/// Why an answer does not count, as a phrase to follow a node name.
fn problem(answer: &Answer) -> Option<&'static str> {
    match answer {
        Answer::Waiting | Answer::Repairing => Some("did not answer in time"),
        Answer::Lost => Some("cannot be reached"),
        Answer::Unknown(_) => Some("has a corrupt record"),
        Answer::Refused(why) => Some(describe_refusal(*why)),
        Answer::Object(_) | Answer::Digest(_) | Answer::Repaired => None,
    }
}
