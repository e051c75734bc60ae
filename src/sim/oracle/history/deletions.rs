//! Delete oracle: a value acknowledged before a delete began is gone once the delete is
//! acknowledged.
//!
//! A delete without a context covers every existing value, including those that its coordinator has
//! not seen yet. The other invariants consider only what the coordinator knew, and would miss this.
//!
//! A delete that saw one attempt of a request may remove the other attempts too, and must do so if
//! the request was acknowledged (see `causality/retry.rs` in the core). The limit on retry markers
//! per key excuses a value that was attempted twice, if that was below `quorum` or without an id.

use bytes::Bytes;
use peerage_core::bounds::Bound;
use peerage_core::causality::{Dot, Entry, Object, VersionVector};
use peerage_core::hash::{Key, PartitionId};

use super::dots::Dots;
use super::{Claim, Facts, History, Read, Write};
use crate::trace::excuses::Cause;
use crate::trace::reasons::MARKER_LIMIT;

const GONE: &str = "T2 deleted values stay deleted";

impl History {
    /// Checks a quorum read for deleted values.
    pub(super) fn check_deletions(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        reader: Read,
    ) {
        let Some(facts) = self.keys.get(key) else {
            return;
        };
        let deletions = facts.deletes.iter().filter_map(|id| self.writes.get(id));
        let mut over = deletions.filter(|it| it.claim == Claim::Known && it.is_owed_to(reader));
        let back = over.find_map(|deletion| {
            let is_back =
                |value: &&Bytes| self.is_older(partition, facts, value, deletion.pre_read());
            values.iter().find(is_back)
        });
        let Some((value, tries)) = back.and_then(|value| facts.by_value.get_key_value(value))
        else {
            return;
        };
        let attempts = tries.iter().filter_map(|&dot| self.events.get(&(partition, dot)));
        let written_us = attempts.clone().map(|event| event.at_us).min().unwrap_or(0);
        // Only the loss of an event that may have removed the value can bring it back.
        let loss = self.loss_of(key, |dot, event| {
            tries.iter().any(|&attempt| attempt == dot || event.may_know(attempt))
                || event.value.is_none() && event.at_us >= written_us
        });
        let weakness = attempts.filter_map(|event| event.write).find_map(|id| {
            let level = self.writes.get(&id)?.is_weak.then_some("a retry below quorum");
            level.or((!self.named.contains_key(&id)).then_some("a retry without an id"))
        });
        let crowding = weakness
            .filter(|_| facts.was_crowded && tries.len() > 1)
            .map(|name| (MARKER_LIMIT, Cause::new(name, written_us..=self.now_us)));
        if let Some((reason, cause)) = loss.or(crowding) {
            self.excuse(reason, key, Some(cause));
        } else {
            let text = format!("{} was returned after it had been deleted", value.escape_ascii());
            self.violate_write(GONE, key, written_us, text);
        }
    }

    /// Records an object that a replica has put, with any retry markers.
    pub(crate) fn put(&mut self, key: &Key, object: &Object) {
        let Some(facts) = self.keys.get_mut(key) else { return };
        facts.was_crowded |= object.ctx.retry_markers().count() >= Bound::RetryMarkers.count();
        for note in object.ctx.retry_markers() {
            if facts.notes.get(note.actor) < note.seq {
                facts.notes.raise_to(note);
                facts.notes_us.push((note, self.now_us));
            }
        }
        let is_new = |entry: &&Entry| !facts.entries.contains_key(&entry.dot);
        let new: Vec<&Entry> = object.entries.iter().filter(is_new).collect();
        facts.entries.extend(new.iter().map(|&entry| (entry.dot, entry.clone())));
        for entry in new {
            self.expire_overwritten(key, entry);
        }
    }

    /// Whether a delete may have seen this event. It also counts if a delete saw another attempt of
    /// the event or of its successor, and recorded that in a retry marker.
    pub(super) fn is_deleted(&self, partition: PartitionId, facts: &Facts, dot: Dot) -> bool {
        let knows = |other: &Dot| {
            *other == dot
                || self.events.get(&(partition, *other)).is_some_and(|it| it.may_know(dot))
        };
        let is_named = |tries: &&Dots| tries.iter().any(|one| facts.named.contains(one));
        let retried = facts.by_value.values().filter(|tries| tries.len() > 1);
        let is_marked =
            |one: &&Dot| facts.entries.get(one).is_some_and(|it| facts.notes.deletes(it));
        let mut taken = retried.filter(is_named).flatten().filter(is_marked);
        facts.deleted.contains(&dot)
            || taken.any(knows)
            || self.void_renewals(partition, facts).any(knows)
            || facts
                .entries
                .values()
                .any(|it| self.was_overtaken(partition, facts, it) && knows(&it.dot))
    }

    /// Whether a plain delete has marked a value from the log, and did so only after the value's
    /// request had begun. The delete is then ordered after that write.
    fn was_overtaken(&self, partition: PartitionId, facts: &Facts, entry: &Entry) -> bool {
        if !entry.dot.actor.is_log() || !facts.notes.deletes(entry) {
            return false;
        }
        let event = |dot: &Dot| self.events.get(&(partition, *dot));
        let Some(own) = event(&entry.dot) else { return false };
        let began_us =
            own.write.and_then(|id| self.writes.get(&id)).map_or(own.at_us, |it| it.began_us);
        let mut earlier = VersionVector::new();
        for &(note, _) in facts.notes_us.iter().take_while(|&&(_, at_us)| at_us < began_us) {
            earlier.raise_to(note);
        }
        let mut plain = facts.dots.iter().filter(|dot| !dot.actor.is_log()).filter_map(event);
        !earlier.deletes(entry) && plain.any(|it| it.value.is_none() && it.at_us >= began_us)
    }

    /// The changes of expiry whose value a delete or another value has replaced. They count as
    /// ordered before that write. An expiry counts as such a delete for a change that was made at a
    /// weak level and not acknowledged by a majority.
    pub(super) fn void_renewals<'a>(
        &'a self,
        partition: PartitionId,
        facts: &'a Facts,
    ) -> impl Iterator<Item = &'a Dot> {
        let renewals = facts.entries.values().filter(|entry| entry.is_renewal());
        let is_void = move |entry: &&Entry| {
            let copies = || facts.by_value.get(&entry.payload).into_iter().flatten();
            let own = self.events.get(&(partition, entry.dot));
            // Two renewals must not remove each other.
            let is_rival = |dot: &Dot| {
                let other = facts.entries.get(dot).filter(|it| it.is_renewal());
                let mut copies =
                    other.and_then(|it| facts.by_value.get(&it.payload)).into_iter().flatten();
                own.is_some_and(|own| copies.any(|copy| own.past.contains(copy)))
            };
            let events = facts
                .dots
                .iter()
                .filter(|it| !is_rival(it))
                .filter_map(|it| self.events.get(&(partition, *it)));
            let mut others = events.filter(|event| event.value.as_ref() != Some(&entry.payload));
            let is_of_minority = |dot: &Dot| {
                let write = self.events.get(&(partition, *dot)).and_then(|event| event.write);
                facts.entries.get(dot).is_some_and(Entry::is_renewal)
                    && write.and_then(|id| self.writes.get(&id)).is_some_and(Write::is_of_minority)
            };
            others.any(|it| !it.past.contains(&entry.dot) && copies().any(|&dot| it.may_know(dot)))
                || own.is_some_and(|own| {
                    own.past.iter().any(|dot| facts.over.contains(dot))
                        && own.past.iter().chain([&entry.dot]).any(is_of_minority)
                })
        };
        renewals.filter(is_void).map(|entry| &entry.dot)
    }

    /// Whether an event went with a retried write. Such a write is gone as a whole if one of its
    /// attempts has expired or is in the past of a `shown` value, and so is whatever any attempt
    /// had replaced. Writes that have only replaced each other excuse nothing.
    pub(super) fn went_with_retry(
        &self,
        partition: PartitionId,
        facts: &Facts,
        dot: Dot,
        shown: &Dots,
    ) -> bool {
        let is_marked = |one: &Dot| {
            facts.entries.get(one).and_then(Entry::name).is_some_and(|it| facts.notes.get(it) != 0)
        };
        let retried = facts.by_value.values().filter(|it| it.len() > 1 && it.iter().any(is_marked));
        let mut retried: Vec<&Dots> = retried.collect();
        let knows = |later: &Dots, dot: Dot| {
            later
                .iter()
                .filter_map(|it| self.events.get(&(partition, *it)))
                .any(|it| it.may_know(dot))
        };
        let mut gone = Dots::default();
        while let Some(index) = retried.iter().position(|attempts| {
            attempts.iter().any(|&it| {
                knows(shown, it)
                    || knows(&gone, it)
                    || self.is_deleted(partition, facts, it)
                    || self.is_forfeit(partition, facts, it)
            })
        }) {
            gone.join(retried.swap_remove(index));
        }
        gone.contains(&dot) || knows(&gone, dot)
    }

    /// Whether a read had to see a value, and the value was not written again since.
    fn is_older(&self, partition: PartitionId, facts: &Facts, value: &Bytes, read: Read) -> bool {
        let is_older = |dot: &Dot| {
            let event = self.events.get(&(partition, *dot)).filter(|it| it.at_us < read.began_us);
            let write = event.and_then(|event| self.writes.get(&event.write?));
            write.is_some_and(|write| write.is_owed_to(read))
        };
        facts.by_value.get(value).is_some_and(|dots| dots.iter().all(is_older))
    }
}
