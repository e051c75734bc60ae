//! Holds back the blocking commands that arrive before those of clients that have waited longer.
//! `blocked` decides whose turn it is.

use super::Leader;
use super::blocked::BlockedClients;
use super::replies::Waiter;
use crate::causality::NodeId;
use crate::marks::sometimes;
use crate::shard::protocol::consensus::{Registration, Task};
use crate::time::Mono;

impl Leader {
    /// Keeps the place in line of a request that is about to be queued.
    pub(super) fn keep_turn(&mut self, waiter: &Waiter) {
        if let Some((node, registration)) = client(waiter) {
            self.blocked.on_arrival(node, registration, waiter.caller.deadline);
        }
    }

    /// Keeps the place in line of a request that has begun to run until `end`, or gives it up.
    pub(super) fn set_turn(&mut self, waiter: &Waiter, end: Option<Mono>) {
        if let Some((node, registration)) = client(waiter) {
            self.blocked.set_turn(node, registration, end);
        }
    }

    /// Gives back a request that may be evaluated now, and keeps one that is out of turn.
    pub(super) fn unless_held(&mut self, waiter: Waiter, now: Mono) -> Option<Waiter> {
        if takes_turn(&mut self.blocked, &waiter, now) {
            return Some(waiter);
        }
        sometimes!("a blocking command waited for its turn");
        self.held.push(waiter);
        None
    }

    /// Puts the requests whose turn has come at the front of the queue, the oldest first.
    pub(super) fn release_held(&mut self, now: Mono) {
        self.blocked.end_turns(now);
        // The requests of a round that has begun would pass them.
        if self.held.is_empty() || self.round.is_some() {
            return;
        }
        self.held.sort_by_key(|waiter| client(waiter).map(|(node, it)| (it.since, node)));
        let released =
            self.held.extract_if(.., |it| takes_turn(&mut self.blocked, it, now)).collect();
        self.requeue(released);
    }
}

/// A request whose time is up is not held, so that it is refused at once.
fn takes_turn(blocked: &mut BlockedClients, waiter: &Waiter, now: Mono) -> bool {
    let deadline = waiter.caller.deadline;
    deadline <= now
        || client(waiter).is_none_or(|(node, it)| blocked.takes_turn(node, it, deadline))
}

/// The client of a blocking command.
fn client(waiter: &Waiter) -> Option<(NodeId, &Registration)> {
    let Task::RunOrRegister(_, registration) = &waiter.job.task else { return None };
    Some((waiter.caller.node, registration))
}
