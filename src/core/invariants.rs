//! How the checks of a node's own state report a broken invariant.
//!
//! Each check is in a file `invariants.rs` beside its state. The simulator runs it after a turn or
//! step that changed the state, and the server never does: a wrong check would stop all replicas at
//! once. A check only borrows the state, so it cannot change a run. It keeps its own copy of what
//! it needs to judge a transition.
//!
//! An invariant must hold under every fault, including lost disks and forced removals. Therefore no
//! check remembers anything across a restart, or compares two nodes; the oracles do that.
//!
//! | id | state |
//! | --- | --- |
//! | IN1 | the acceptor and the leader of a consensus log |
//! | IN2 | ledgers and locks |
//! | IN3 | partition clocks and the node's actor |
//! | IN4 | the table and the WAL |
//! | IN5 | the layout chain and its acceptor |

use std::fmt::Debug;

use crate::hash::PartitionId;

/// An invariant that does not hold.
#[derive(Debug)]
pub struct Broken {
    /// The invariant's id and name.
    pub invariant: &'static str,
    /// The values that break the invariant.
    pub evidence: String,
}

/// Collects broken invariants, each once.
#[derive(Debug, Default)]
pub struct Findings {
    pub broken: Vec<Broken>,
}

impl Findings {
    #[inline]
    pub(crate) fn require(&mut self, holds: bool, invariant: &'static str, evidence: &dyn Debug) {
        if !holds {
            self.add(invariant, evidence);
        }
    }

    /// Runs `check`, and names the partition in whatever it finds.
    pub(crate) fn in_partition(&mut self, id: PartitionId, check: impl FnOnce(&mut Self)) {
        let earlier = self.broken.len();
        check(self);
        for broken in &mut self.broken[earlier..] {
            broken.evidence = format!("partition {}: {}", id.0, broken.evidence);
        }
    }

    #[cold]
    fn add(&mut self, invariant: &'static str, evidence: &dyn Debug) {
        if self.broken.iter().all(|broken| broken.invariant != invariant) {
            self.broken.push(Broken { invariant, evidence: format!("{evidence:?}") });
        }
    }
}
