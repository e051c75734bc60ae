//! The allowances of the causal oracle that the account of a run counts.

use super::{Facts, History};

impl History {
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
