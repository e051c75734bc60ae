//! Atomicity oracle, invariant B1: all writes of a batch are stored, or none.
//!
//! A write is recognised by its value. The log can store one whose value no record ever shows, and
//! each such event stands for at most one write. Batches that commit as one group share an event
//! for each key, which has the value of the last.

use peerage_core::causality::Dot;
use peerage_core::hash::Key;

use super::{Event, History, Minted, WriteId};
use crate::trace::reasons::LOST_WRITE;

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
        let logged_us = batch.iter().filter_map(|&id| self.logged_us(id)).min();
        let is_missing = |&&id: &&WriteId| {
            !logged_us.is_some_and(|at_us| self.may_share_event(id, at_us))
                && !self.claim_hidden(id)
        };
        let missing = missing.into_iter().find(is_missing)?;
        let key = self.writes.get(missing).map_or_else(|| Key::plain(""), |w| w.key.clone());
        let cause = batch.iter().find_map(|id| self.loss_of_write(*id));
        let text = format!("{done} of the {} writes of {batch:?} are stored", batch.len());
        (!self.excuse(LOST_WRITE, &key, cause)).then_some((key, text))
    }

    /// When a log first stored a write.
    fn logged_us(&self, id: WriteId) -> Option<u64> {
        let home = self.keys.get(&self.writes.get(&id)?.key)?.home?;
        let dots = self.dots_of(id).filter(|dot| dot.actor.is_log());
        let events = dots.filter_map(|dot| self.events.get(&(home, dot)));
        events.filter(|event| event.stored).map(|event| event.at_us).min()
    }

    /// Whether a log has stored another write of the key that was under way together with this one,
    /// whose batch took effect at `logged_us`.
    fn may_share_event(&self, id: WriteId, logged_us: u64) -> bool {
        let facts = self.writes.get(&id).and_then(|write| self.keys.get(&write.key));
        facts.into_iter().flat_map(|facts| &facts.writes).any(|&other| {
            self.began_us(other) <= logged_us
                && self.logged_us(other).is_some_and(|at_us| at_us >= self.began_us(id))
        })
    }

    /// Takes the first stored event without a value that can be this write, if there is one.
    fn claim_hidden(&mut self, id: WriteId) -> bool {
        let Some(write) = self.writes.get(&id) else { return false };
        let Some(facts) = self.keys.get(&write.key) else { return false };
        let is_marked = |until_us| {
            let period_us = write.began_us..=until_us;
            facts.notes_us.iter().any(|(note, at)| note.is_round_marker() && period_us.contains(at))
        };
        let may_be_it = |event: &Minted| match event.hidden {
            Some(Hidden::Overwritten) => event.at_us >= write.began_us,
            Some(Hidden::Overtaken) => is_marked(event.at_us),
            None => false,
        };
        let mut events = facts.dots.iter().filter_map(|&dot| Some((facts.home?, dot)));
        let first = events
            .find(|event| self.events.get(event).is_some_and(|it| it.stored && may_be_it(it)));
        first.and_then(|event| self.events.get_mut(&event)?.hidden.take()).is_some()
    }
}
