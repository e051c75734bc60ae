//! The invariants of a leader's intents; see [`crate::invariants`].

use super::{Intents, Loaded};
use crate::invariants::Findings;
use crate::shard::replica::partition::invariants::check_ledger;

impl Intents {
    pub(crate) fn check(&self, findings: &mut Findings) {
        if self.loaded != Loaded::All {
            return;
        }
        check_ledger(&self.ledger, findings);
        for intent in &self.ledger.intents {
            findings.require(
                intent.writes.is_some() != self.large.contains_key(&intent.id),
                "IN2 the writes of an intent are in one place",
                intent,
            );
        }
        for id in self.large.keys() {
            findings.require(self.intent(*id).is_some(), "IN2 staged writes have an intent", id);
        }
        // Each round adds its intents at the end, and decoding all of them would be slow.
        if let Some(intent) = self.ledger.intents.last()
            && let Some(staged) = self.staged(intent.id)
        {
            findings.require(
                staged.writes.iter().all(|write| intent.has_lock(write.key.token)),
                "IN2 an intent locks every key that it writes",
                intent,
            );
        }
    }
}
