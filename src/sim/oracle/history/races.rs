//! Races that the documentation allows between writes that a client sent one after the other.

use peerage_core::causality::Dot;
use peerage_core::hash::Key;

use super::{History, Minted};
use crate::oracle::clocks::Clocks;
use crate::trace::excuses::Cause;

impl History {
    /// The wrong clock during which a key got two concurrent versions, of which the later one has
    /// the lower timestamp.
    pub(crate) fn inversion(&self, key: &Key, clocks: &Clocks) -> Option<Cause> {
        let facts = self.keys.get(key)?;
        let event = |dot: &Dot| Some((*dot, self.events.get(&(facts.home?, *dot))?));
        let versions: Vec<(Dot, &Minted)> = facts.entries.keys().filter_map(event).collect();
        let rank = |dot: Dot| (facts.entries[&dot].hlc, dot);
        versions.iter().find_map(|&(first, earlier)| {
            let mut inverted = versions.iter().filter(|&&(second, later)| {
                first != second
                    && earlier.at_us <= later.at_us
                    && !later.past.contains(&first)
                    && !earlier.past.contains(&second)
                    && earlier.value != later.value
                    && rank(second) < rank(first)
            });
            inverted.find_map(|(_, later)| clocks.wall_wrong_during(earlier.at_us..=later.at_us))
        })
    }
}
