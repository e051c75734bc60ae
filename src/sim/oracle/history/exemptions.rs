//! The excuses of the causal oracle that follow from what clients did, and not from a fault.

use peerage_core::hash::Key;

use super::{History, WriteId};
use crate::trace::excuses::{Cause, Reason};

pub(super) const FORFEIT: Reason = Reason::loss("a forged context removed a value");
const EMPTY_RETRY: Reason = Reason::anomaly("the copies of an empty retry counted for its write");
const BOTH_PATHS: Reason = Reason::anomaly("a weak batch was a transaction, and its retry plain");

impl History {
    /// Excuses a violation of `key` if there is a cause, and returns whether there is.
    pub(crate) fn excuse(&mut self, reason: Reason, key: &Key, cause: Option<Cause>) -> bool {
        self.excuses.grant(reason, Some(key), cause)
    }

    /// Counts a write that has passed O1 or Q2 only by the event of an empty retry.
    pub(crate) fn excuse_empty_retry(&mut self, id: WriteId) {
        if let Some(write) = self.writes.get(&id) {
            let cause = Cause::new("a retry", write.began_us..=self.now_us);
            self.excuses.grant(EMPTY_RETRY, Some(&write.key), Some(cause));
        }
    }

    /// Excuses a write of a batch at a weak level that both the log and a plain leader have stored.
    /// The path of such a batch depends on which nodes are up.
    pub(crate) fn excuse_both_paths(&mut self, id: WriteId) -> bool {
        let Some(write) = self.writes.get(&id) else { return false };
        let has_dot = |is_log| self.dots_of(id).any(|dot| dot.actor.is_log() == is_log);
        let cause = (write.is_weak && has_dot(true) && has_dot(false))
            .then(|| Cause::new("a retry at a weak level", write.began_us..=self.now_us));
        self.excuses.grant(BOTH_PATHS, Some(&write.key), cause)
    }
}
