//! The excuses of the causal oracle that follow from what clients did, and not from a fault.

use peerage_core::hash::Key;

use super::{History, WriteId};
use crate::trace::excuses::{Cause, Reason};
use crate::trace::reasons::WEAK_RETRY;

impl History {
    /// Excuses a violation of `key` if there is a cause, and returns whether there is.
    pub(crate) fn excuse(&mut self, reason: Reason, key: &Key, cause: Option<Cause>) -> bool {
        self.excuses.grant(reason, Some(key), cause)
    }

    /// Excuses a write of a batch at a weak level that both the log and a plain leader have stored.
    /// The path of such a batch depends on which nodes are up.
    pub(crate) fn excuse_both_paths(&mut self, id: WriteId) -> bool {
        let Some(write) = self.writes.get(&id) else { return false };
        let has_dot = |is_log| self.dots_of(id).any(|dot| dot.actor.is_log() == is_log);
        let cause = (write.is_weak && has_dot(true) && has_dot(false))
            .then(|| Cause::new("a retry at a weak level", write.began_us..=self.now_us));
        self.excuses.grant(WEAK_RETRY, Some(&write.key), cause)
    }
}
