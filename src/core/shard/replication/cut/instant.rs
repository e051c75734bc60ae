//! The cluster time by which the coordinator of a count or a listing judges expiry.
//!
//! The time must lie within the period in which nothing has changed, or the result could have both
//! a key that has expired and a key that was written after that. So the time moves on after every
//! change. It stands still while replicas deal with the keys that had expired by then.
//!
//! If there are too many expired keys to delete, or new ones keep expiring, the cut only hides them
//! (`expired.rs`). Then no node may take one of them as alive afterwards. So every node that
//! responds is asked, and the cut waits until all their clocks have passed its time, like the
//! commit wait of Spanner. It also waits for any replica that may be extending a TTL (`calm.rs`).

use super::calm::Judgement;
use crate::shard::protocol::cut::ExpiryState;

/// How often a new time may find further keys to delete before they are hidden.
const DELETE_ROUNDS_MAX: u32 = 3;
/// A time is given up at this age, in milliseconds. Replicas forget which keys were alive before.
const AGE_MS_MAX: u64 = 1_000;

#[derive(Debug)]
pub(super) struct ExpiryTime {
    pub(super) unix_ms: u64,
    pub(super) hides: bool,
    /// When the command began.
    first_ms: u64,
    /// How far a new time stays behind this node's clock, so that the other clocks have passed it.
    lag_ms: u64,
    /// Whether no collect has used the time yet.
    is_new: bool,
    /// Whether a write may have followed it.
    is_outdated: bool,
    /// How far the replicas have dealt with the keys that had expired by then.
    state: ExpiryState,
    delete_rounds: u32,
}

impl ExpiryTime {
    pub(super) fn new(unix_ms: u64) -> Self {
        Self {
            unix_ms,
            hides: false,
            first_ms: unix_ms,
            lag_ms: 0,
            is_new: true,
            is_outdated: false,
            state: ExpiryState::Settled,
            delete_rounds: 0,
        }
    }

    fn is_pending(&self) -> bool {
        self.state != ExpiryState::Settled
    }

    /// Chooses the time for the next collect.
    pub(super) fn advance(&mut self, now_ms: u64) {
        let newest_ms = now_ms.saturating_sub(self.lag_ms).max(self.first_ms);
        if self.is_outdated && !self.is_pending() || newest_ms.abs_diff(self.unix_ms) > AGE_MS_MAX {
            self.unix_ms = newest_ms;
            self.is_new = true;
            self.is_outdated = false;
        }
    }

    /// Takes a collect in, whose slowest clock showed `earliest_ms`. Returns whether a cut may be
    /// at this time.
    pub(super) fn accepts(&mut self, found: &Judgement, earliest_ms: u64) -> bool {
        let early_ms = if self.hides { self.unix_ms.saturating_sub(earliest_ms) } else { 0 };
        self.lag_ms += early_ms;
        self.state = found.expiry;
        self.is_outdated |= found.has_changed && !found.obstacles.is_empty();
        self.delete_rounds += u32::from(std::mem::take(&mut self.is_new) && self.is_pending());
        self.hides |=
            found.expiry == ExpiryState::TooMany || self.delete_rounds > DELETE_ROUNDS_MAX;
        early_ms == 0 && !self.is_outdated
    }
}
