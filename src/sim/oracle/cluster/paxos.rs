//! Paxos oracle, invariant P1: an acceptor keeps its promises across restarts.
//!
//! Two layouts can be decided for one epoch only if an acceptor forgets a promise. That also needs
//! two proposers at just the wrong moment, whereas this oracle catches the forgotten promise
//! itself.

use std::collections::BTreeMap;

use peerage_core::cluster::Ballot;

use crate::scenario::Place;

/// The highest promise that each node has sent: the Paxos instance and the ballot.
#[derive(Debug, Default)]
pub(crate) struct Promises(BTreeMap<Place, (u64, Ballot)>);

impl Promises {
    /// Records a promise that a node has sent.
    pub(crate) fn told(&mut self, place: Place, decision: u64, ballot: Ballot) {
        let highest = self.0.entry(place).or_default();
        *highest = (*highest).max((decision, ballot));
    }

    /// Forgets the promises of a node whose disk was replaced.
    pub(crate) fn forget(&mut self, place: Place) {
        self.0.remove(&place);
    }

    /// Checks the promise that a restarted node has recovered, and describes any violation.
    pub(crate) fn broken(&self, place: Place, decision: u64, ballot: Ballot) -> Option<String> {
        let told = self.0.get(&place).copied().unwrap_or_default();
        (told > (decision, ballot)).then(|| {
            format!(
                "n{} promised ballot {} of epoch {} before it stopped, but recovered ballot {} of \
                 epoch {decision}",
                place + 1,
                told.1.round,
                told.0,
                ballot.round
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_may_grow_and_is_never_forgotten() {
        let ballot = |round| Ballot { round, ..Ballot::default() };
        let mut promises = Promises::default();
        assert_eq!(promises.broken(0, 1, ballot(0)), None);
        promises.told(0, 1, ballot(3));
        promises.told(0, 1, ballot(2));
        assert_eq!(promises.broken(0, 1, ballot(3)), None);
        assert_eq!(promises.broken(0, 2, ballot(0)), None, "the decision was made");
        assert!(promises.broken(0, 1, ballot(2)).is_some());
        assert_eq!(promises.broken(1, 1, ballot(0)), None, "another node promised nothing");
    }
}
