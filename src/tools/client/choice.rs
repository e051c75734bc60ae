//! Which of its nodes a long command uses.
//!
//! The connection below fails over only if a node is silent or refuses. A node can also answer and
//! be useless: it may be cut off from its peers, have a wrong clock or belong to another cluster.
//! So a command chooses a node by its STATUS, and leaves one that may be the cause of a failure.

use peerage_client::{Answer, Call, Error};

use super::Client;
use crate::tools::failure::Failure;

/// The errors that another node may not have. A secondary names the primary by itself.
const CODES_OF_ONE_NODE: [&str; 8] = [
    "overloaded",
    "unavailable",
    "no_cluster",
    "shutting_down",
    "timed_out",
    "outcome_unknown",
    "disk_full",
    "out_of_memory",
];

impl Client {
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.count()
    }

    /// Sends the next requests to another node, if there is one.
    pub(crate) fn change_node(&mut self) {
        self.nodes.leave(None);
    }

    /// Moves on to a node whose STATUS passes `check`, and returns that reply. It prefers a node
    /// that reaches a majority of every partition, and among those the present one.
    pub(crate) fn choose_node(
        &mut self,
        check: &mut dyn FnMut(&Answer) -> Result<(), Failure>,
    ) -> Result<Answer, Failure> {
        let (count, mut refusal) = (self.node_count(), None);
        for turn in 0..2 * count {
            let status = self.read_anywhere(&Call::read("STATUS"))?;
            match check(&status) {
                Ok(()) if count == 1 || turn >= count || reaches_majority(&status) => {
                    return Ok(status);
                }
                Ok(()) => {}
                Err(why) => refusal = Some(why),
            }
            self.change_node();
        }
        Err(refusal.expect("the second round ends at any node that passes"))
    }

    /// Sends a read to one node after another, for as long as the node may be at fault.
    pub(crate) fn read_anywhere(&mut self, call: &Call) -> Result<Answer, Failure> {
        let outcome = self.ask_in_turn(call);
        self.conclude(call, outcome)
    }

    /// The same, with the error as the last node gave it.
    pub(crate) fn ask_in_turn(&mut self, call: &Call) -> Result<Answer, Error> {
        for _ in 1..self.node_count() {
            match self.nodes.call(call) {
                Ok(answer) if self.needs_majority && answer.is_degraded() => self.change_node(),
                // The connection has tried every node.
                Err(Error::Refused(all)) if !all.is_final => return Err(Error::Refused(all)),
                Err(error) if is_of_one_node(&error) => self.nodes.leave(node_of(&error)),
                outcome => return outcome,
            }
        }
        self.nodes.call(call)
    }

    /// Leaves a node that has served nothing of a pipeline.
    pub(super) fn leave_if_useless(&mut self, outcomes: &[Result<Answer, Error>]) {
        if let Some(Err(last)) = outcomes.last()
            && outcomes.iter().all(|outcome| outcome.as_ref().is_err_and(is_of_one_node))
        {
            self.nodes.leave(node_of(last));
        }
    }
}

pub(super) fn is_of_one_node(error: &Error) -> bool {
    error.is_unauthenticated() || error.code().is_none_or(|code| CODES_OF_ONE_NODE.contains(&code))
}

fn node_of(error: &Error) -> Option<&str> {
    match error {
        Error::Refused(refused) => refused.reasons.last().map(|reason| reason.node.as_str()),
        Error::Unknown(unknown) => Some(&unknown.node),
    }
}

/// A node that has no layout yet does not tell, and refuses requests by itself.
fn reaches_majority(status: &Answer) -> bool {
    let replicas = status.number("replicas").min(status.number("owners"));
    status.number("copies").zip(replicas).is_none_or(|(copies, replicas)| copies > replicas / 2)
}
