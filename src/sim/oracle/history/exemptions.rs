//! The allowances of the causal oracle that the account of a run counts.

use peerage_core::hash::Key;

use super::{Facts, History};
use crate::trace::excuses::{Cause, Reason};

impl History {
    /// Excuses a violation of `key` if there is a cause, and returns whether there is.
    pub(crate) fn excuse(&mut self, reason: Reason, key: &Key, cause: Option<Cause>) -> bool {
        self.excuses.grant(reason, Some(key), cause)
    }

    /// Each reason, and whether it has applied.
    pub(crate) fn exemptions(&self) -> [(&'static str, bool); 4] {
        let has_expired = self.first_loser_expiry_ms.is_some_and(|ms| ms <= self.highest_unix_ms);
        let was_overtaken = |facts: &Facts| {
            let mut entries = facts.entries.values();
            facts.home.is_some_and(|home| entries.any(|it| self.was_overtaken(home, facts, it)))
        };
        [
            ("a loser expired with its winner", has_expired),
            ("a plain delete overtook a write of the log", self.keys.values().any(was_overtaken)),
            ("the copies of an empty retry counted for its write", self.has_counted_empty_retry),
            ("a fault destroyed a hint before the reply arrived", self.has_counted_destroyed_hint),
        ]
    }
}
