//! The exact causal history of every key: which write knew of which, what was promised of it, and
//! what must therefore still be there.
//!
//! Nodes reason with clocks and contexts; this oracle keeps the plain sets that those stand for.
//! It learns of a write when its leader mints it (dot, what it replaced) and when its client is
//! told the outcome. Invariants D1 (nothing acknowledged is lost), D2 (siblings are exact), D3 (a
//! dot names one write), T1 (nothing deleted returns) and the promise of REFUSED.

mod causal_past;
mod deletions;
mod dots;
mod expiry;
mod forged;
mod lying_disk;
mod previous;
mod retries;
mod scans;
mod sessions;
#[cfg(test)]
mod tests;

use dots::Dots;
pub use scans::Walk;
pub use sessions::Witnessed;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;

use crate::api::RequestId;
use crate::causality::{Dot, Entry, VersionVector};
use crate::hash::{Key, PartitionId};
use crate::shard::BATCH_LOG_BUCKET;
use crate::sim::world::network::Place;
use causal_past::join_shown;

/// One operation of a client that writes: a retry has the id of what it retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// What the client was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Nothing yet, or that the outcome is unknown.
    Open,
    /// It is durable on as many replicas as were asked for.
    Acknowledged,
    /// It was not applied and never will be.
    Refused,
}

/// What a writer said that it knew.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// Whatever its leader held.
    Known,
    /// What it was shown, with all that this had replaced: its token says so.
    Seen(Seen),
    /// The one value that it was shown, with all that this may have replaced. A leader that has
    /// not heard of the event keeps it as a sibling: no vector can name an event without its
    /// predecessors.
    Shown(Dots),
    /// Whatever its token covers, now or later, which nobody gave it: what the key loses by that
    /// is the doing of the writer. Other keys lose nothing.
    Forged(VersionVector),
}

/// What a reader knows who was shown some values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Events that it saw for certain: those of values which were written once.
    pub surely: Dots,
    /// These, all copies of values that retries made several times, for it saw one of each, and all
    /// that they had replaced.
    pub at_most: Dots,
}

/// Who was shown some values of a key with all its siblings.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    /// When it asked.
    pub began_us: u64,
    /// Whether it asked a majority.
    pub majority: bool,
}

/// A broken promise, in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which invariant.
    pub invariant: &'static str,
    /// The key that it is about.
    pub key: Key,
    /// What happened.
    pub text: String,
    /// When it came to light, in virtual microseconds.
    pub at_us: u64,
}

/// All writes of a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    writes: BTreeMap<WriteId, Write>,
    events: BTreeMap<Event, Minted>,
    keys: BTreeMap<Key, Facts>,
    violations: Vec<Violation>,
    /// What time it is.
    pub now_us: u64,
    /// Events that a disk said it had stored, and had not: no node could know of it.
    unstored: BTreeSet<Event>,
    /// Nodes that have lost records, and with them perhaps the ids of requests.
    forgetful: BTreeSet<Place>,
    /// Keys of which a promise is broken for that reason alone.
    excused: BTreeSet<Key>,
    /// Events that end, by the time at which they do, until a clock has reached it.
    ends: BTreeMap<u64, Vec<Event>>,
    /// The latest that any clock shows.
    unix_ms: u64,
    /// Whether every row has one member, so that batches are isolated from the first read on.
    pub(in crate::sim) rows_are_single: bool,
    /// Writes that have an id, under which they may come again.
    named: BTreeMap<WriteId, RequestId>,
    /// Those that only change when a value ends, by their ids: the value does not tell them.
    renewals: BTreeMap<(Key, RequestId), WriteId>,
    /// Those that are parts of a batch, and owed once it is logged.
    owed: BTreeSet<WriteId>,
}

/// Dots are minted per partition.
type Event = (PartitionId, Dot);

/// What there is to know of one key.
#[derive(Clone, Debug, Default)]
struct Facts {
    dots: Dots,
    by_value: BTreeMap<Bytes, Dots>,
    writes: Vec<WriteId>,
    /// Those that write no value. A leader's record does not tell which of them it carries out.
    deletes: Vec<WriteId>,
    /// Where its events were minted.
    home: Option<PartitionId>,
    /// Whatever some event of the key knew of.
    replaced: Dots,
    /// Whatever some delete of the key may have known of.
    deleted: Dots,
    /// The same at the last delete: what has only come to its end takes no other try away.
    named: Dots,
    /// Every sibling that a replica has put, ...
    entries: BTreeMap<Dot, Entry>,
    /// ... and every note of a retry.
    notes: VersionVector,
    /// Whether it has had as many notes of retries as a key takes.
    was_crowded: bool,
    /// Events that are over by some clock.
    over: Dots,
    /// Requests of which a leader made no value, and the latest that any clock showed then.
    valueless: BTreeMap<RequestId, u64>,
    /// What forged tokens of writes of the key cover.
    forged: VersionVector,
}

#[derive(Clone, Debug)]
struct Write {
    key: Key,
    claim: Claim,
    /// When its client sent it first.
    began_us: u64,
    fate: Fate,
    /// When it was acknowledged by so many replicas that every read of a majority must see it.
    firm_since_us: Option<u64>,
    /// When another write of its batch was shown in a row of one, so that it must be seen as well.
    due_since_us: Option<u64>,
    /// All writes of its batch, if that is isolated.
    batch: Vec<WriteId>,
    dots: Dots,
}

#[derive(Clone, Debug)]
struct Minted {
    key: Key,
    /// `None` = a delete.
    value: Option<Bytes>,
    /// When it ends, in milliseconds since the Unix epoch; 0 = never.
    expiry_ms: u64,
    /// Every event of this key that it knew of.
    past: Dots,
    /// Those of its past that only its writer had seen to be gone, beyond what a token covers: its
    /// leader may hold them beside it until it meets one who knows.
    hearsay: Dots,
    /// What it may have known of beside: enough to excuse that something is gone, not enough to
    /// say that it must be.
    perhaps: Dots,
    /// Copies of what it knew of, beside its past: retries make the value that a reader is shown
    /// several times, and its token covers those that it saw.
    copies: Dots,
    write: Option<WriteId>,
    at_us: u64,
    /// Whether some disk has stored it.
    stored: bool,
    /// Whose disks have it, and know so.
    holders: BTreeSet<Place>,
    /// Nodes whose disks have stored the value.
    copied: BTreeSet<Place>,
    /// Whether all who knew what it had replaced have forgotten it. A value of it that is left
    /// somewhere may spread again, beside what it had replaced.
    past_is_forgotten: bool,
    /// Whether some of them have. What they pass on since then does not say what it had replaced,
    /// until they meet one who knows.
    past_is_disputed: bool,
}

/// An event as its leader minted it.
#[derive(Clone, Copy, Debug)]
pub struct Mint<'a> {
    /// The node of its leader.
    pub place: Place,
    /// Where.
    pub partition: PartitionId,
    /// Its name.
    pub dot: Dot,
    /// Of which key.
    pub key: &'a Key,
    /// `None` = a delete.
    pub value: Option<&'a Bytes>,
    /// When it ends, in milliseconds since the Unix epoch; 0 = never.
    pub expiry_ms: u64,
    /// The siblings that it took away.
    pub replaced: &'a [Dot],
    /// Whether it may have taken away losers that nobody had seen, because there were too many.
    pub at_the_cap: bool,
    /// The id of the request that it carries out, if its client gave one.
    pub request: Option<RequestId>,
    /// The write that it carries out, where the value tells.
    pub write: Option<WriteId>,
}

impl History {
    /// A client is about to send a write.
    pub fn begin(&mut self, id: WriteId, key: Key, claim: Claim, deletes: bool) {
        let facts = self.keys.entry(key.clone()).or_default();
        facts.writes.push(id);
        if deletes {
            facts.deletes.push(id);
        }
        if let Claim::Forged(seen) = &claim {
            facts.forged.join(seen);
        }
        let write = Write {
            key,
            claim,
            began_us: self.now_us,
            fate: Fate::Open,
            firm_since_us: None,
            due_since_us: None,
            batch: Vec::new(),
            dots: Dots::default(),
        };
        self.writes.insert(id, write);
    }

    /// These writes are one batch, which is isolated if it is not refused.
    pub fn batch(&mut self, ids: &[WriteId]) {
        for id in ids {
            if let Some(write) = self.writes.get_mut(id) {
                write.batch = ids.to_vec();
            }
        }
    }

    /// A leader minted an event.
    pub fn minted(&mut self, mint: Mint<'_>) {
        let mint = self.by_renewal(mint);
        let Mint { partition, dot, key, .. } = mint;
        self.check_once(&mint);
        if let Some(earlier) = self.events.get(&(partition, dot)) {
            let text = format!("{dot} was minted twice, first for {}", show(&earlier.key));
            return self.violate("D3 a dot names one write", key, text);
        }
        let mut past = self.past_of(partition, key, mint.replaced, dot);
        let mut copies = self.copies_of(partition, mint.replaced, &past);
        let mut perhaps =
            if mint.value.is_none() { self.claimed_by_deletes(key) } else { Dots::default() };
        // What another event had replaced is gone for every writer, also where its leader has not
        // heard of that yet: a token covers it through the events that came after.
        let gone: Dots =
            mint.replaced.iter().filter(|other| self.is_gone(key, **other)).copied().collect();
        let nothing = Dots::default();
        let forged = self.keys.get(key).map(|facts| facts.forged.clone()).unwrap_or_default();
        if let Some(write) = mint.write.and_then(|id| self.writes.get_mut(&id)) {
            write.dots.insert(dot);
            let at_most = match &write.claim {
                Claim::Known => None,
                Claim::Forged(_) => Some(&nothing),
                Claim::Seen(Seen { surely, at_most }) => {
                    join_shown(&mut past, surely, |dot| self.events.get(&(partition, dot)));
                    copies.extend(at_most.difference(&past));
                    Some(at_most)
                }
                Claim::Shown(at_most) => Some(at_most),
            };
            if let Some(at_most) = at_most {
                perhaps.extend(at_most);
                let is_seen =
                    |dot: &Dot| at_most.contains(dot) || gone.contains(dot) || forged.covers(*dot);
                let unseen = mint.replaced.iter().find(|dot| !is_seen(dot));
                // The cap on losing values does not apply to a write with a context.
                let may_drop = mint.at_the_cap && matches!(write.claim, Claim::Shown(_));
                if let Some(unseen) = unseen.filter(|_| !may_drop) {
                    let text = format!("{dot} replaced {unseen}, which its writer had not seen");
                    self.violate("D2 no concurrent write is dropped", key, text);
                }
            }
        }
        let facts = self.keys.entry(key.clone()).or_default();
        facts.dots.insert(dot);
        facts.home = Some(partition);
        facts.replaced.join(&past);
        if let Some(value) = mint.value {
            facts.by_value.entry(value.clone()).or_default().insert(dot);
        } else {
            facts.deleted.extend(past.iter().chain(&copies).chain(&perhaps));
            facts.named.join(&facts.deleted);
        }
        let minted = Minted {
            key: key.clone(),
            value: mint.value.cloned(),
            expiry_ms: mint.expiry_ms,
            hearsay: self.hearsay_of(&mint, &past),
            past,
            perhaps,
            copies,
            write: mint.write,
            at_us: self.now_us,
            stored: false,
            holders: BTreeSet::new(),
            copied: BTreeSet::new(),
            past_is_forgotten: false,
            past_is_disputed: false,
        };
        self.events.insert((partition, dot), minted);
        if let Some(request) = mint.request.filter(|_| mint.value.is_none()) {
            self.end_at_once(mint.key, dot, request);
        }
        self.end_again((partition, dot), mint.request);
    }

    /// A disk has stored this event.
    pub fn stored(&mut self, place: Place, partition: PartitionId, dot: Dot) {
        if let Some(event) = self.events.get_mut(&(partition, dot)) {
            event.stored = true;
            event.holders.insert(place);
        }
    }

    /// A disk has stored the value of this event.
    pub fn copied(&mut self, place: Place, partition: PartitionId, dot: Dot) {
        if let Some(event) = self.events.get_mut(&(partition, dot)) {
            event.copied.insert(place);
        }
    }

    /// A node found damage: nobody may rely on what it knew to be gone, nor on those who found some
    /// before, for what they are told while they are rebuilt goes with their next start.
    pub fn forgot(&mut self, place: Place) {
        self.forgetful.insert(place);
        for event in self.events.values_mut() {
            event.copied.remove(&place);
            if event.holders.remove(&place) {
                event.past_is_disputed = true;
                event.past_is_forgotten |= event.holders.is_subset(&self.forgetful);
            }
        }
    }

    /// The events that a write became.
    pub(in crate::sim) fn dots_of(&self, id: WriteId) -> impl Iterator<Item = Dot> + '_ {
        self.writes.get(&id).into_iter().flat_map(|write| write.dots.iter().copied())
    }

    /// Whether an event is known to be the write of another value than this.
    pub(in crate::sim) fn is_other_value(
        &self,
        partition: PartitionId,
        dot: Dot,
        value: &Bytes,
    ) -> bool {
        let event = self.events.get(&(partition, dot));
        event.is_some_and(|event| event.value.as_ref() != Some(value))
    }

    /// The client was told. `firm`: every later read of a majority must see it.
    pub fn told(&mut self, id: WriteId, fate: Fate, at_us: u64, firm: bool) {
        if let Some(write) = self.writes.get_mut(&id) {
            write.fate = fate;
            let since_us = write.firm_since_us.unwrap_or(at_us);
            write.firm_since_us = (firm && fate == Fate::Acknowledged).then_some(since_us);
        }
    }

    /// Everything that a reader knows who was shown these values of a key.
    pub fn seen_by(&self, partition: PartitionId, key: &Key, values: &[Bytes]) -> Seen {
        let (mut seen, nothing) = (Seen::default(), Dots::default());
        let Some(facts) = self.keys.get(key) else { return seen };
        for copies in values.iter().filter_map(|value| facts.by_value.get(value)) {
            for dot in copies {
                let event = self.events.get(&(partition, *dot));
                let past = event.map_or(&nothing, |event| &event.past);
                if copies.len() == 1 {
                    seen.surely.insert(*dot);
                }
                seen.at_most.join(past);
                seen.at_most.insert(*dot);
                seen.at_most.extend(event.into_iter().flat_map(|event| &event.copies));
            }
        }
        seen
    }

    /// Every event of a key.
    pub(in crate::sim) fn events_of(&self, key: &Key) -> Vec<Dot> {
        self.keys.get(key).map(|facts| facts.dots.iter().copied().collect()).unwrap_or_default()
    }

    /// A reader was shown these siblings of a key: each was minted for it. A read of a majority
    /// must also know of every write that was firm when it began (Q1, a regular register), and in a
    /// row of one of every write of a batch of which anybody was shown another one by then (B1).
    /// `reader` is `None` for those that see but one sibling.
    ///
    /// That siblings are exact is judged when a key has settled: a token names what was shown and
    /// not what that had replaced, so a leader that missed the latter keeps it until it hears of
    /// it.
    pub fn shown(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        reader: Option<Reader>,
    ) {
        let facts = self.keys.entry(key.clone()).or_default();
        let strange = values.iter().filter(|value| !facts.by_value.contains_key(*value));
        let strange: Vec<Bytes> = strange.cloned().collect();
        for value in strange {
            let text = format!("{} was shown, which nobody wrote", value.escape_ascii());
            self.violate("W3 no wrong value is returned", key, text);
        }
        let missed = reader.and_then(|reader| self.missed(partition, key, values, reader));
        if let Some((id, dots)) = missed
            && !self.excuses(partition, key, &dots)
        {
            let is_alone = self.writes.get(&id).is_none_or(|write| write.batch.is_empty());
            let (promise, when) = if is_alone {
                ("Q1 reads see what was acknowledged", "acknowledged")
            } else {
                ("B1 batches are isolated", "of a batch that was acknowledged or shown in part")
            };
            let text = format!("a read missed write {} ({dots:?}), {when} before it began", id.0);
            self.violate(promise, key, text);
        }
        if let Some(reader) = reader {
            self.check_deletions(partition, key, values, reader);
        }
        if self.rows_are_single {
            self.is_due(partition, key, values);
        }
    }

    /// Whoever asks from now on must see the other writes of the batches of these values.
    fn is_due(&mut self, partition: PartitionId, key: &Key, values: &[Bytes]) {
        let Some(facts) = self.keys.get(key) else { return };
        let dots = values.iter().filter_map(|value| facts.by_value.get(value)).flatten();
        let writes = dots.filter_map(|dot| self.events.get(&(partition, *dot))?.write);
        let batches = writes.filter_map(|id| self.writes.get(&id)).flat_map(|w| w.batch.clone());
        for id in batches.collect::<Vec<_>>() {
            if let Some(write) = self.writes.get_mut(&id) {
                write.due_since_us.get_or_insert(self.now_us);
            }
        }
    }

    /// A write that was firm or due when a read began which was shown these values, and which
    /// neither they nor any delete know of.
    fn missed(
        &self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        Reader { began_us, majority }: Reader,
    ) -> Option<(WriteId, Dots)> {
        let facts = self.keys.get(key)?;
        let shown: Dots = values
            .iter()
            .filter_map(|value| facts.by_value.get(value))
            .flatten()
            .copied()
            .collect();
        let events: Vec<&Minted> =
            shown.iter().filter_map(|dot| self.events.get(&(partition, *dot))).collect();
        let is_known = |dot: &Dot| {
            shown.contains(dot)
                || events.iter().any(|event| event.knew_a_copy(*dot))
                || self.is_deleted(partition, facts, *dot)
                || self.is_forfeit(partition, facts, *dot)
        };
        let is_before = |at: Option<u64>| at.is_some_and(|at| at < began_us);
        let must_be_seen = |write: &Write| {
            majority && is_before(write.firm_since_us) || is_before(write.due_since_us)
        };
        let writes = facts.writes.iter().filter_map(|id| Some((*id, self.writes.get(id)?)));
        let mut seen = writes.filter(|(_, write)| !write.dots.is_empty() && must_be_seen(write));
        let (id, write) = seen.rfind(|(_, write)| !write.dots.iter().any(is_known))?;
        Some((id, write.dots.clone()))
    }

    /// What a key holds once everything that is left has met: exactly the events that are left and
    /// that no other event which is left knew of.
    pub fn settled(&mut self, partition: PartitionId, key: &Key, values: &[Bytes]) {
        let Some(facts) = self.keys.get(key) else { return };
        let known = self.known_of(partition, facts);
        let replacers = |dot: Dot| {
            // A token says what its reader was shown, not what that had replaced.
            let is_forgotten = self.is_past_of_forgotten(partition, facts, dot);
            let knows = move |event: &Minted| {
                event.past.contains(&dot) && !(is_forgotten && event.hearsay.contains(&dot))
            };
            let events = known.iter().filter(move |(_, event)| knows(event));
            events.map(|(replacer, _)| *replacer)
        };
        let live: Dots = values
            .iter()
            .filter_map(|value| facts.by_value.get(value))
            .flatten()
            .copied()
            .collect();
        let (mut found, mut is_excused) = (Vec::new(), false);
        for &dot in &facts.dots {
            let Some(event) = self.events.get(&(partition, dot)) else { continue };
            let write = event.write.and_then(|id| self.writes.get(&id));
            let fate = write.map_or(Fate::Open, |write| write.fate);
            if live.contains(&dot) {
                // A retry, or who changes its end, makes a value twice; one of the copies may have
                // been replaced.
                let copies = event.value.as_ref().and_then(|value| facts.by_value.get(value));
                let mut copies = copies.into_iter().flatten().copied();
                // Of a write that a disk has lost unnoticed only its event may be left, or its
                // value in a later record: neither says what it had replaced.
                let is_lost = |it: &Dot| self.unstored.contains(&(partition, *it));
                let replacer = |copy| replacers(copy).find(|it| !is_lost(it));
                if copies.clone().all(|copy| replacer(copy).is_some()) {
                    let by = replacer(dot).map(|it| format!(" by {it}")).unwrap_or_default();
                    let text = format!("{dot} was replaced{by} and is back");
                    found.push(("T1 nothing replaced returns", text, Dots::default()));
                } else if copies.all(|copy| replacers(copy).next().is_some()) {
                    is_excused = true;
                }
                if fate == Fate::Refused {
                    let text = format!("{dot} was refused and is there");
                    found.push(("V1 refused is never applied", text, Dots::default()));
                }
            } else if fate == Fate::Acknowledged
                && event.value.is_some()
                && !write.is_some_and(|write| {
                    write.dots.iter().any(|copy| {
                        live.contains(copy) || self.is_excused(partition, facts, *copy, &live)
                    })
                })
            {
                let dots = write.map_or_else(|| [dot].into(), |write| write.dots.clone());
                let text = format!("{dot} was acknowledged; nothing that is left descends from it");
                found.push(("D1 nothing acknowledged is lost", text, dots));
            }
        }
        if is_excused {
            self.excused.insert(key.clone());
        }
        for (invariant, text, lost) in found {
            if self.has_copy(partition, &lost) || !self.excuses(partition, key, &lost) {
                self.violate(invariant, key, text);
            }
        }
    }

    /// What is wrong with a batch of which some writes are stored and others are not. Where a disk
    /// said that it had stored a part, and had not, its keys are excused.
    pub fn half_done(&mut self, batch: &[WriteId]) -> Option<(Key, String)> {
        for id in batch {
            let Some((key, dots)) = self.writes.get(id).map(|w| (w.key.clone(), w.dots.clone()))
            else {
                continue;
            };
            let home = self.keys.get(&key).and_then(|facts| facts.home);
            if home.is_some_and(|home| self.excuses(home, &key, &dots)) {
                return None;
            }
        }
        let stored = |id: &&WriteId| {
            self.writes.get(id).is_some_and(|write| {
                let home = self.keys.get(&write.key).and_then(|facts| facts.home);
                let event = |dot: &Dot| self.events.get(&(home?, *dot));
                write.dots.iter().filter_map(event).any(|event| event.stored)
            })
        };
        let done = batch.iter().filter(stored).count();
        let missing = batch.iter().find(|id| !stored(id)).filter(|_| done > 0)?;
        let key = self.writes.get(missing).map_or_else(|| Key::plain(""), |w| w.key.clone());
        Some((key, format!("{done} of the {} writes of {batch:?} are stored", batch.len())))
    }

    /// Every key that clients wrote to.
    pub fn keys(&self) -> impl Iterator<Item = &Key> + '_ {
        self.keys.keys().filter(|key| key.bucket != BATCH_LOG_BUCKET)
    }

    /// Number of writes whose clients were told OK.
    pub fn acknowledged(&self) -> usize {
        self.writes.values().filter(|write| write.fate == Fate::Acknowledged).count()
    }

    /// Number of keys that more than one write competed for.
    pub fn contended(&self) -> usize {
        self.keys.values().filter(|facts| facts.dots.len() > 1).count()
    }

    /// What was found to be broken, in the order of its finding.
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Notes a broken promise that another oracle found.
    pub fn violate(&mut self, invariant: &'static str, key: &Key, text: String) {
        let at_us = self.now_us;
        self.violations.push(Violation { invariant, key: key.clone(), text, at_us });
    }

    /// Whether an event was replaced by another one, or is over by some clock.
    fn is_gone(&self, key: &Key, dot: Dot) -> bool {
        let facts = self.keys.get(key);
        facts.is_some_and(|facts| facts.replaced.contains(&dot) || facts.over.contains(&dot))
    }

    /// The events of a key of which some node still knows what they replaced.
    fn known_of(&self, partition: PartitionId, facts: &Facts) -> Vec<(Dot, &Minted)> {
        let events = facts.dots.iter().filter_map(|&dot| {
            let event = self.events.get(&(partition, dot))?;
            Some((dot, event))
        });
        let is_known = |event: &Minted| !event.holders.is_empty() && !event.past_is_forgotten;
        events.filter(|(_, event)| is_known(event)).collect()
    }

    /// Whether an acknowledged event may be gone: something that replaced it is live, or is a
    /// delete, or was replaced in its turn. An event that was lost with the memory of its leader
    /// excuses nothing.
    fn is_excused(&self, partition: PartitionId, facts: &Facts, dot: Dot, live: &Dots) -> bool {
        let knows = |other: &Dot| {
            self.events.get(&(partition, *other)).is_some_and(|event| event.may_know(dot))
        };
        self.is_deleted(partition, facts, dot)
            || self.is_forfeit(partition, facts, dot)
            || live.iter().any(knows)
    }
}

impl Minted {
    fn may_know(&self, dot: Dot) -> bool {
        self.knew_a_copy(dot) || self.perhaps.contains(&dot)
    }

    fn knew_a_copy(&self, dot: Dot) -> bool {
        self.past.contains(&dot) || self.copies.contains(&dot)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: key {}: {}", self.invariant, show(&self.key), self.text)
    }
}

fn show(key: &Key) -> String {
    key.bytes.escape_ascii().to_string()
}
