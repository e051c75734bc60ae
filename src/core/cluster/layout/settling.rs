//! Settles open ballots, so that no change of the cluster stays undecided.
//!
//! A proposer that crashes or gives up leaves votes behind, which any later ballot for that epoch
//! may have to complete. To *settle* is to propose the newest layout again, unchanged, as the next
//! epoch. Paxos then either finishes the change that it finds, or decides the unchanged layout,
//! which voids every vote for that epoch, also on nodes that cannot be reached.
//!
//! A member settles in three cases:
//!
//! * It has promised a ballot, and has heard no more of it. A promise counts although it carries no
//!   value: a vote may be on one dead node alone, but a majority has promised its ballot.
//! * A command would answer without a change, or is refused. Nothing that this node knows can rule
//!   out a vote elsewhere, so the command waits until [`Link::settled_at`] has passed its arrival.
//! * Its layout needs an upgrade (`upgrade.rs`). All voters begin at once, and each gives way when
//!   it has promised the ballot of another.
//!
//! Invariant: once a command has succeeded, no command that ended before it began takes effect.
//!
//! [`Link::settled_at`]: super::chain::Link::settled_at

use super::consensus::Consensus;
use crate::cluster::ring::RingView;
use crate::planted::{Bug, planted};
use crate::time::Mono;

/// The shards' requests to settle, merged into one.
#[derive(Debug, Default)]
pub(crate) struct Settling {
    /// When the last request arrived, which is set at the next step.
    since: Option<Mono>,
    /// When the last request times out.
    until: Mono,
}

impl Settling {
    /// Asks for a layout that settles everything that has been proposed so far.
    pub(crate) fn request(&mut self, until: Mono) {
        *self = Self { since: None, until: self.until.max(until) };
    }

    pub(crate) fn on_tick(&mut self, now: Mono) {
        self.since.get_or_insert(now);
    }

    /// When this node is to propose the unchanged layout; `None` if only an input can change that.
    pub(crate) fn due(&self, view: &RingView<'_>, consensus: &Consensus) -> Option<Mono> {
        let cx = view.cx;
        let is_requested = cx.now.mono < self.until
            && self.since.is_some_and(|since| !cx.chain.is_settled_since(since));
        let due = if is_requested || view.must_upgrade() && !consensus.follows_another(cx.me) {
            cx.now.mono
        } else {
            if planted(Bug::BallotLeftOpen) {
                return None;
            }
            // A node that has lost its vote needs the proposer to recover it.
            consensus.presumed_abandoned_at(cx).filter(|_| view.may_vote())?.plus_ms(view.turn_ms())
        };
        let next_attempt = consensus.next_attempt()?;
        view.may_settle().then(|| due.max(next_attempt))
    }
}
