//! Races that the documentation allows between writes that a client sent one after the other.

use peerage_core::causality::Dot;
use peerage_core::hash::Key;

use super::{History, Minted};

impl History {
    /// Whether a key has two concurrent versions of which the later one has the lower timestamp.
    pub(crate) fn has_race(&self, key: &Key) -> bool {
        let Some(facts) = self.keys.get(key) else { return false };
        let event = |dot: &Dot| Some((*dot, self.events.get(&(facts.home?, *dot))?));
        let versions: Vec<(Dot, &Minted)> = facts.entries.keys().filter_map(event).collect();
        let rank = |dot: Dot| (facts.entries[&dot].hlc, dot);
        versions.iter().any(|&(first, earlier)| {
            versions.iter().any(|&(second, later)| {
                first != second
                    && earlier.at_us <= later.at_us
                    && !later.past.contains(&first)
                    && !earlier.past.contains(&second)
                    && earlier.value != later.value
                    && rank(second) < rank(first)
            })
        })
    }
}
