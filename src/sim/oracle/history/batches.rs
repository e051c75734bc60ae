//! Atomicity oracle, invariant B1: all writes of a batch are stored, or none.
//!
//! A write is recognised by its value. The log can store one whose value no record ever shows, and
//! each such event stands for at most one write.

use peerage_core::causality::Dot;
use peerage_core::hash::Key;

use super::exemptions::OVERTAKEN;
use super::{Event, History, WriteId};
use crate::trace::excuses::{Cause, LOST_WRITE};

/// Why a write of the log has left no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hidden {
    /// A later write of the same slot has replaced it.
    Overwritten,
    /// A plain delete has marked its round while it was an intent, and is ordered after it.
    Overtaken,
}

impl History {
    pub(crate) fn note_hidden(&mut self, event: Event, why: Hidden) {
        if let Some(event) = self.events.get_mut(&event) {
            event.hidden = Some(why);
        }
    }

    /// Checks batch atomicity, and describes the violation if only some of the writes are stored.
    /// If a disk acknowledged a part without storing it, the keys are excused instead.
    pub(crate) fn partial_batch(&mut self, batch: &[WriteId]) -> Option<(Key, String)> {
        let stored = |id: &&WriteId| {
            self.writes.get(id).is_some_and(|write| {
                let home = self.keys.get(&write.key).and_then(|facts| facts.home);
                let event = |dot: &Dot| self.events.get(&(home?, *dot));
                write.dots.iter().filter_map(event).any(|event| event.stored)
            })
        };
        let done = batch.iter().filter(stored).count();
        let missing: Vec<&WriteId> = batch.iter().filter(|id| done > 0 && !stored(id)).collect();
        let missing = missing.into_iter().find(|&&id| !self.claim_hidden(id))?;
        let key = self.writes.get(missing).map_or_else(|| Key::plain(""), |w| w.key.clone());
        let cause = batch.iter().find_map(|id| self.loss_of_write(*id));
        let text = format!("{done} of the {} writes of {batch:?} are stored", batch.len());
        (!self.excuse(LOST_WRITE, &key, cause)).then_some((key, text))
    }

    /// Takes the first stored event without a value that can be this write, if there is one.
    fn claim_hidden(&mut self, id: WriteId) -> bool {
        let Some(write) = self.writes.get(&id) else { return false };
        let (key, began_us) = (write.key.clone(), write.began_us);
        let Some(facts) = self.keys.get(&key) else { return false };
        let first = facts.dots.iter().filter_map(|&dot| Some((facts.home?, dot))).find(|event| {
            let minted = self.events.get(event);
            minted.is_some_and(|it| it.hidden.is_some() && it.stored && it.at_us >= began_us)
        });
        let Some(event) = first.and_then(|event| self.events.get_mut(&event)) else { return false };
        let cause = Cause::new("concurrent writes", began_us..=event.at_us);
        event.hidden.take() == Some(Hidden::Overwritten)
            || self.excuse(OVERTAKEN, &key, Some(cause))
    }
}
