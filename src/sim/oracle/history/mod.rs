//! The history checker: the exact causal history of every key, and the values that must therefore
//! survive.
//!
//! Nodes use compact clocks and contexts; this oracle keeps the explicit sets that those stand for.
//! It learns of a write when the coordinating replica (leader) mints its dot, and when the client
//! gets the outcome. Invariants: D1 (no acknowledged write is lost), D2 (siblings are exact), D3 (a
//! dot identifies one write), T1 (no deleted value returns), and that a refused write is never
//! applied.

mod batches;
mod causal_past;
mod deferred;
mod deletions;
mod dots;
mod exemptions;
mod expiry;
mod forged;
mod lying_disk;
mod overwritten;
mod previous;
mod quorum_writes;
mod races;
mod reach;
mod retries;
mod scans;
mod sessions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use peerage_core::api::RequestId;
use peerage_core::causality::{Dot, Entry, VersionVector};
use peerage_core::hash::{Key, PartitionId};

use crate::scenario::Place;
use crate::scenario::sites::SITES_MAX;
use crate::trace::excuses::{Cause, Excuses};
use crate::trace::reasons::FORGED_CONTEXT;
pub(crate) use batches::Hidden;
use causal_past::join_shown;
use deferred::Deferred;
pub(crate) use deferred::Held;
use dots::Dots;
pub(crate) use reach::{Reach, Read};
pub(crate) use scans::Scan;
pub(crate) use sessions::Witnessed;

/// Identifies a client write; all attempts of a write share one id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct WriteId(pub u64);

/// The outcome of a write, as reported to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// No reply yet, or the outcome is unknown.
    Open,
    /// The write is durable on the requested number of replicas.
    Acknowledged,
    /// The write was not applied and never will be.
    Refused,
}

/// The causal context that a writer claimed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// No context: everything that the coordinating replica held.
    Known,
    /// A context token: the values that the writer read, and everything that they superseded.
    Seen(Seen),
    /// A forged token, which covers these present or future events. The writer is to blame for any
    /// resulting loss in this key; other keys must lose nothing.
    Forged(VersionVector),
}

/// The causal knowledge of a client that has read some values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    /// Events that the client certainly saw: those of values that were written only once.
    pub(crate) surely: Dots,
    /// Upper bound: those events, all copies of values that retries duplicated (the client saw one
    /// of each), and everything that they superseded.
    pub(crate) at_most: Dots,
    /// The deferred writes among them, which may get their events later.
    pub(crate) deferred: BTreeSet<WriteId>,
}

/// A read that returned all siblings of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader {
    /// When the read began.
    pub(crate) began_us: u64,
    /// Whether it was a quorum read.
    pub(crate) majority: bool,
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's id and name.
    pub invariant: &'static str,
    /// The affected key.
    pub key: Key,
    /// A description of the violation.
    pub text: String,
    /// When it was detected, in virtual microseconds.
    pub at_us: u64,
}

/// All writes of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// If set, the ids of the only invariants that still apply.
    pub(crate) checked_only: Option<&'static [&'static str]>,
    writes: BTreeMap<WriteId, Write>,
    events: BTreeMap<Event, Minted>,
    keys: BTreeMap<Key, Facts>,
    violations: Vec<Violation>,
    /// Violations that count only once the run has ended.
    deferred: Vec<Violation>,
    pub(crate) rollbacks: super::rollbacks::Rollbacks,
    /// The current virtual time.
    pub(crate) now_us: u64,
    /// Events that a disk acknowledged without storing, which no node could detect.
    unstored: BTreeMap<Event, Cause>,
    /// Nodes that have lost records, and possibly request ids with them, until their repair.
    forgetful: BTreeMap<Place, Cause>,
    pub(crate) excuses: Excuses,
    /// Events that have yet to expire, by expiry time.
    ends: BTreeMap<u64, Vec<Event>>,
    /// The period in which some wall clock was too slow to judge the dates of request ids.
    slow_clock: Option<Cause>,
    /// The highest time that half of the wall clocks have reached at once, and when that was.
    highest_median: (u64, u64),
    /// The most advanced wall clock of any node.
    unix_ms: u64,
    /// The highest time that any wall clock has shown.
    pub(crate) highest_unix_ms: u64,
    /// Whether every replica set has one member, so that batches are isolated from the first read
    /// on.
    pub(crate) has_single_replicas: bool,
    /// Writes with a request id, under which they may be retried.
    named: BTreeMap<WriteId, RequestId>,
    /// Writes that only change an expiry, by request id, since their value does not identify them.
    renewals: BTreeMap<(Key, RequestId), WriteId>,
    deferrals: BTreeMap<WriteId, Deferred>,
}

/// Dots are minted per partition.
type Event = (PartitionId, Dot);

/// The history of one key.
#[derive(Clone, Debug, Default)]
struct Facts {
    dots: Dots,
    by_value: BTreeMap<Bytes, Dots>,
    /// The events whose values a slot has dropped, each with the writes that it may have executed.
    overwritten: BTreeMap<Dot, BTreeMap<Bytes, WriteId>>,
    /// The writes that nodes have deferred, by value.
    deferred: BTreeMap<Bytes, WriteId>,
    writes: Vec<WriteId>,
    /// The deletes. A coordinator's record does not say which of them it executes.
    deletes: Vec<WriteId>,
    /// The key's partition.
    home: Option<PartitionId>,
    /// The union of the causal pasts of the key's events.
    replaced: Dots,
    /// Every event that some delete of the key may have seen.
    deleted: Dots,
    /// `deleted` as of the last real delete: mere expiry does not remove other attempts.
    named: Dots,
    /// Every sibling that a replica has put.
    entries: BTreeMap<Dot, Entry>,
    /// Every retry marker that a replica has put.
    notes: VersionVector,
    /// The same, each with the time of its first put.
    notes_us: Vec<(Dot, u64)>,
    /// Whether the key has reached the limit on retry markers.
    was_crowded: bool,
    /// Events that have expired by some node's clock.
    over: Dots,
    /// When a strict read first left out each of those.
    seen_expired_us: BTreeMap<Dot, u64>,
    /// Requests that a coordinator turned into a delete, with the most advanced clock at that time.
    valueless: BTreeMap<RequestId, u64>,
    /// The events that forged tokens for this key cover.
    forged: VersionVector,
}

#[derive(Clone, Debug)]
struct Write {
    key: Key,
    claim: Claim,
    /// When the client sent the first attempt.
    began_us: u64,
    fate: Fate,
    /// When enough replicas acknowledged it that every quorum read must see it.
    firm_since_us: Option<u64>,
    /// The same for the reads at `local` in each site.
    in_site_since_us: [Option<u64>; SITES_MAX],
    /// What all of its attempts so far have reached.
    attempted: Option<Reach>,
    /// Whether one of them asked for less than `quorum`.
    is_weak: bool,
    /// With a single replica: when another write of its batch was read, making this one visible
    /// too.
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
    /// Expiry time in milliseconds since the Unix epoch; 0 means never.
    expiry_ms: u64,
    /// The causal past: every event of this key that the writer knew of.
    past: Dots,
    /// The part of the past that only the writer saw superseded and that its token does not cover.
    /// The coordinator may keep these as siblings until it syncs with a replica that knows better.
    hearsay: Dots,
    /// Other events that the writer may have known of. They are allowed to be gone, but not
    /// required to be.
    perhaps: Dots,
    /// Retry duplicates of events in the past. Retries write one value several times, and a
    /// reader's token covers the copies that it saw.
    copies: Dots,
    write: Option<WriteId>,
    at_us: u64,
    /// Whether some disk has stored it.
    stored: bool,
    /// Nodes that hold the event on disk and have not lost track of it.
    holders: BTreeSet<Place>,
    /// Nodes whose disks have stored the value.
    copied: BTreeSet<Place>,
    /// Whether all nodes that knew this event's past have forgotten it. A surviving copy of its
    /// value may then spread again as a sibling of the values that it superseded.
    past_is_forgotten: bool,
    /// The fault after which some of those nodes have. They replicate the event without its past
    /// until they sync with a node that knows it.
    disputed_by: Option<Cause>,
    /// The request that it carried out.
    request: Option<RequestId>,
    /// Whether a replica that held its value has stored the removal of it.
    is_removed: bool,
    /// Set if it may be an item of a batch whose value no record shows.
    hidden: Option<Hidden>,
}

/// A new event, as created by the replica that coordinated its write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mint<'a> {
    /// The coordinating node.
    pub(crate) place: Place,
    /// The key's partition.
    pub(crate) partition: PartitionId,
    /// The dot that identifies the event.
    pub(crate) dot: Dot,
    /// The key written.
    pub(crate) key: &'a Key,
    /// The value written; `None` for a delete.
    pub(crate) value: Option<&'a Bytes>,
    /// Expiry time in milliseconds since the Unix epoch; 0 means never.
    pub(crate) expiry_ms: u64,
    /// The siblings that the event superseded.
    pub(crate) replaced: &'a [Dot],
    /// The request id, if the client sent one.
    pub(crate) request: Option<RequestId>,
    /// The client write that it executes, if the value identifies one.
    pub(crate) write: Option<WriteId>,
}

impl History {
    /// Records that a client is about to send a write.
    pub(crate) fn begin(&mut self, id: WriteId, key: Key, mut claim: Claim, deletes: bool) {
        self.complete_claim(&key, &mut claim);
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
            in_site_since_us: [None; SITES_MAX],
            attempted: None,
            is_weak: false,
            due_since_us: None,
            batch: Vec::new(),
            dots: Dots::default(),
        };
        self.writes.insert(id, write);
    }

    /// Records that these writes form a batch that is isolated unless it is refused.
    pub(crate) fn batch(&mut self, ids: &[WriteId]) {
        for id in ids {
            if let Some(write) = self.writes.get_mut(id) {
                write.batch = ids.to_vec();
            }
        }
    }

    /// Records and checks a newly minted event.
    pub(crate) fn minted(&mut self, mint: Mint<'_>) {
        let mint = self.by_renewal(mint);
        let Mint { partition, dot, key, .. } = mint;
        self.check_once(&mint);
        if let Some(earlier) = self.events.get(&(partition, dot)) {
            let text = format!("{dot} was issued twice, first for {}", show(&earlier.key));
            return self.violate("D3 a dot names one write", key, text);
        }
        let mut past = self.past_of(partition, key, mint.replaced, dot);
        let mut copies = self.copies_of(partition, mint.replaced, &past);
        let mut perhaps = Dots::default();
        if mint.value.is_none() {
            perhaps = self.claimed_by_deletes(key);
            perhaps.join(&self.claimed_by_expired(&mint));
        }
        // Any writer may replace an event that is already superseded, even if its coordinator does
        // not know that yet: a token covers the event through its successors.
        let is_gone = |dot: &Dot| self.is_gone(partition, key, *dot);
        let gone: Dots = mint.replaced.iter().copied().filter(is_gone).collect();
        let nothing = Dots::default();
        let forged = self.keys.get(key).map(|facts| facts.forged.clone()).unwrap_or_default();
        let has_unseen = |seen: &Dots| {
            mint.replaced.iter().any(|dot| !seen.contains(dot) && !gone.contains(dot))
        };
        if let Some(write) = mint.write.and_then(|id| self.writes.get_mut(&id)) {
            write.dots.insert(dot);
            let at_most = match &write.claim {
                Claim::Known => None,
                Claim::Forged(_) => Some(&nothing),
                Claim::Seen(Seen { surely, at_most, .. }) => {
                    join_shown(&mut past, surely, |dot| self.events.get(&(partition, dot)));
                    copies.extend(at_most.difference(&past));
                    Some(at_most)
                }
            };
            if let Some(at_most) = at_most {
                perhaps.extend(at_most);
                let is_seen = |it| at_most.contains(it) || gone.contains(it) || forged.covers(*it);
                if let Some(&unseen) = mint.replaced.iter().find(|&dot| !is_seen(dot)) {
                    self.on_unseen_dropped(&mint, unseen);
                } else if has_unseen(at_most) {
                    let cause = Cause::new("a forged context", write.began_us..=self.now_us);
                    self.excuse(FORGED_CONTEXT, key, Some(cause));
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
        self.keep_event(&mint, past, perhaps, copies);
        self.on_handed_over(&mint);
    }

    fn keep_event(&mut self, mint: &Mint<'_>, past: Dots, perhaps: Dots, copies: Dots) {
        let &Mint { partition, dot, key, .. } = mint;
        let minted = Minted {
            key: key.clone(),
            value: mint.value.cloned(),
            expiry_ms: mint.expiry_ms,
            hearsay: self.hearsay_of(mint, &past),
            past,
            perhaps,
            copies,
            write: mint.write,
            at_us: self.now_us,
            stored: false,
            holders: BTreeSet::new(),
            copied: BTreeSet::new(),
            past_is_forgotten: false,
            disputed_by: None,
            request: mint.request,
            is_removed: false,
            hidden: None,
        };
        self.events.insert((partition, dot), minted);
        if let Some(request) = mint.request.filter(|_| mint.value.is_none()) {
            self.expire_at_once(mint.key, dot, request);
        }
        self.expire_retry((partition, dot), mint.request);
    }

    fn on_unseen_dropped(&mut self, mint: &Mint<'_>, unseen: Dot) {
        let text = format!("{} replaced {unseen}, which its writer had not seen", mint.dot);
        let written_us = self.minted_us(mint.partition, unseen);
        self.violate_write("D2 no concurrent write is dropped", mint.key, written_us, text);
    }

    /// Takes back an event that no disk has stored, because its dot is about to name another.
    pub(crate) fn void(&mut self, event: Event) {
        let Some(minted) = self.events.remove(&event) else { return };
        let Some(facts) = self.keys.get_mut(&minted.key) else { return };
        facts.entries.remove(&event.1);
        facts.seen_expired_us.remove(&event.1);
        let Facts { dots, replaced, deleted, named, over, by_value, .. } = facts;
        let sets = [dots, replaced, deleted, named, over].into_iter().chain(by_value.values_mut());
        for dots in sets.chain(
            self.writes.values_mut().filter(|it| it.key == minted.key).map(|it| &mut it.dots),
        ) {
            dots.retain(|&dot| dot != event.1);
        }
        self.ends.values_mut().for_each(|events| events.retain(|&other| other != event));
    }

    /// Records that a disk has stored this event.
    pub(crate) fn stored(&mut self, place: Place, partition: PartitionId, dot: Dot) {
        if let Some(event) = self.events.get_mut(&(partition, dot)) {
            event.stored = true;
            event.holders.insert(place);
        }
    }

    /// Records that a disk has stored the value of this event.
    pub(crate) fn copied(&mut self, place: Place, partition: PartitionId, dot: Dot) {
        if let Some(event) = self.events.get_mut(&(partition, dot)) {
            event.copied.insert(place);
        }
    }

    /// The events that a write produced.
    pub(crate) fn dots_of(&self, id: WriteId) -> impl Iterator<Item = Dot> + '_ {
        self.writes.get(&id).into_iter().flat_map(|write| write.dots.iter().copied())
    }

    /// Whether this event is known to have written something other than `value`.
    pub(crate) fn is_other_value(&self, partition: PartitionId, dot: Dot, value: &Bytes) -> bool {
        let event = self.events.get(&(partition, dot));
        event.is_some_and(|event| event.value.as_ref() != Some(value))
    }

    /// Records the outcome reported to the client. `at_quorum` means that every later quorum read
    /// must see the write.
    pub(crate) fn told(&mut self, id: WriteId, fate: Fate, at_us: u64, at_quorum: bool) {
        if let Some(write) = self.writes.get_mut(&id) {
            write.fate = fate;
            let since_us = write.firm_since_us.unwrap_or(at_us);
            write.firm_since_us = (at_quorum && fate == Fate::Acknowledged).then_some(since_us);
        }
    }

    /// The causal knowledge of a client that has read these values of a key.
    pub(crate) fn seen_by(&self, partition: PartitionId, key: &Key, values: &[Bytes]) -> Seen {
        let (mut seen, nothing) = (Seen::default(), Dots::default());
        let Some(facts) = self.keys.get(key) else { return seen };
        for value in values {
            // The reader may have seen a deferred write on its node, where it has no dot.
            let deferred = facts.deferred.get(value);
            if let Some(&id) = deferred {
                self.see_deferred(&mut seen, id);
            }
            let copies = facts.by_value.get(value).unwrap_or(&nothing);
            for dot in copies {
                let event = self.events.get(&(partition, *dot));
                let past = event.map_or(&nothing, |event| &event.past);
                if copies.len() == 1 && deferred.is_none() {
                    seen.surely.insert(*dot);
                }
                seen.at_most.join(past);
                seen.at_most.insert(*dot);
                seen.at_most.extend(event.into_iter().flat_map(|event| &event.copies));
            }
        }
        seen
    }

    /// Whether a client has begun a write of this key.
    pub(crate) fn has_key(&self, key: &Key) -> bool {
        self.keys.contains_key(key)
    }

    /// Every event of a key.
    pub(crate) fn events_of(&self, key: &Key) -> Vec<Dot> {
        self.keys.get(key).map(|facts| facts.dots.iter().copied().collect()).unwrap_or_default()
    }

    /// Checks a read that returned these siblings: each must have been written to the key. A quorum
    /// read must also reflect every write that a quorum acknowledged before it began (Q1, a regular
    /// register). With a single replica, it must reflect every write of a batch from which any
    /// other write had been read by then (B1). `reader` is `None` for reads that return only one
    /// sibling.
    ///
    /// Exactness of the siblings is checked only after convergence. A token names the values read
    /// but not those that they superseded, so a coordinator may keep the latter until it learns of
    /// that.
    pub(crate) fn shown(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        reader: Option<Reader>,
    ) {
        self.check_read(partition, key, values, reader.map(Read::from));
    }

    /// [`History::shown`] for a read at any level.
    pub(crate) fn check_read(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        reader: Option<Read>,
    ) {
        self.reveal_overwritten(key, values);
        let facts = self.keys.entry(key.clone()).or_default();
        let is_written = |it| facts.by_value.contains_key(it) || facts.deferred.contains_key(it);
        let strange = values.iter().filter(|&value| !is_written(value));
        let strange: Vec<Bytes> = strange.cloned().collect();
        for value in strange {
            let text = format!("{} was returned but never written", value.escape_ascii());
            self.violate_write("W3 no wrong value is returned", key, 0, text);
        }
        let missed = reader.and_then(|reader| self.missed(partition, key, values, reader));
        if let Some((id, dots)) = missed
            && !self.excuses(partition, key, &dots)
        {
            let is_alone = self.writes.get(&id).is_none_or(|write| write.batch.is_empty());
            let (promise, when) = if is_alone {
                ("Q1 reads see acknowledged writes", "acknowledged")
            } else {
                (
                    "B1 batches are isolated",
                    "part of a batch that was acknowledged or partly visible",
                )
            };
            let text = format!("a read missed write {} ({dots:?}), {when} before it began", id.0);
            self.violate_write(promise, key, self.began_us(id), text);
        }
        if let Some(reader) = reader {
            self.check_deletions(partition, key, values, reader);
        }
        if self.has_single_replicas {
            self.is_due(partition, key, values);
        }
    }

    /// Requires all later reads to see the other writes of these values' batches.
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

    /// A write that had to be visible when the read began, but that neither the returned values nor
    /// any delete descend from.
    fn missed(
        &self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        read: Read,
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
                || self.went_with_retry(partition, facts, *dot, &shown)
        };
        // A degraded read that shows only deferred writes need not have reached the replica.
        let is_of_replica = read.reach != Reach::default()
            || values.is_empty()
            || values.iter().any(|value| !facts.deferred.contains_key(value));
        let is_due = |at_us| is_of_replica && at_us < read.began_us;
        let must_be_seen =
            |write: &Write| write.is_owed_to(read) || write.due_since_us.is_some_and(is_due);
        let writes = facts.writes.iter().filter_map(|id| Some((*id, self.writes.get(id)?)));
        let mut seen = writes.filter(|(_, write)| !write.dots.is_empty() && must_be_seen(write));
        let (id, write) = seen.rfind(|(_, write)| !write.dots.iter().any(is_known))?;
        Some((id, write.dots.clone()))
    }

    /// Checks a key's values after convergence. They must be exactly the surviving events that no
    /// other surviving event supersedes.
    pub(crate) fn settled(&mut self, partition: PartitionId, key: &Key, values: &[Bytes]) {
        let Some(facts) = self.keys.get(key) else { return };
        let known = self.known_of(partition, facts);
        let replacers = |dot: Dot| {
            // A token names the values read, not those that they superseded.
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
        let (mut found, mut excused) = (Vec::new(), Vec::new());
        for &dot in &facts.dots {
            let Some(event) = self.events.get(&(partition, dot)) else { continue };
            let write = event.write.and_then(|id| self.writes.get(&id));
            let fate = write.map_or(Fate::Open, |write| write.fate);
            if live.contains(&dot) {
                // A retry or an expiry change writes a value twice, and one copy may have been
                // superseded.
                let copies = event.value.as_ref().and_then(|value| facts.by_value.get(value));
                let copies = copies.into_iter().flatten().copied();
                // Of a silently lost write, only its dot may survive, or its value in a later
                // record. Neither says what it superseded.
                let is_lost = |it: &Dot| self.is_lost((partition, *it));
                let replacer = |copy| replacers(copy).find(|it| !is_lost(it));
                if copies.clone().all(|copy| replacer(copy).is_some()) {
                    let by = replacer(dot).map(|it| format!(" by {it}")).unwrap_or_default();
                    let text = format!("{dot} was replaced{by} but has reappeared");
                    found.push(("T1 no replaced value reappears", text, dot, Dots::default()));
                } else if copies.clone().all(|copy| facts.replaced.contains(&copy)) {
                    excused.extend(self.loss_of(key, |_, later| later.past.contains(&dot)));
                }
                if fate == Fate::Refused {
                    let text = format!("{dot} was refused but is present");
                    found.push(("V1 a refused write is never applied", text, dot, Dots::default()));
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
                if dots.iter().any(|&copy| self.is_forfeit(partition, facts, copy)) {
                    let cause = Cause::new("a forged context", event.at_us..=self.now_us);
                    excused.push((FORGED_CONTEXT, cause));
                    continue;
                }
                let text =
                    format!("{dot} was acknowledged, but no surviving version descends from it");
                found.push(("D1 no acknowledged write is lost", text, dot, dots));
            }
        }
        for (reason, cause) in excused {
            self.excuse(reason, key, Some(cause));
        }
        for (invariant, text, dot, lost) in found {
            if self.has_copy(partition, &lost) || !self.excuses(partition, key, &lost) {
                self.violate_write(invariant, key, self.minted_us(partition, dot), text);
            }
        }
    }

    /// Every key that clients wrote to.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> + '_ {
        self.keys.keys()
    }

    /// Number of acknowledged writes.
    pub(crate) fn acknowledged(&self) -> usize {
        self.writes.values().filter(|write| write.fate == Fate::Acknowledged).count()
    }

    /// Number of keys that more than one write competed for.
    pub(crate) fn contended(&self) -> usize {
        self.keys.values().filter(|facts| facts.dots.len() > 1).count()
    }

    /// The violations, in order of detection.
    pub(crate) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Records a violation that another oracle found.
    pub(crate) fn violate(&mut self, invariant: &'static str, key: &Key, text: String) {
        self.violate_write(invariant, key, self.now_us, text);
    }

    /// When an event was minted; 0 if the history does not know it.
    pub(crate) fn minted_us(&self, partition: PartitionId, dot: Dot) -> u64 {
        self.events.get(&(partition, dot)).map_or(0, |event| event.at_us)
    }

    pub(crate) fn began_us(&self, id: WriteId) -> u64 {
        self.writes.get(&id).map_or(self.now_us, |write| write.began_us)
    }

    /// Records a violation that concerns a write of an earlier time, or with 0 an unknown write.
    pub(crate) fn violate_write(
        &mut self,
        invariant: &'static str,
        key: &Key,
        written_us: u64,
        text: String,
    ) {
        if self.checked_only.is_some_and(|ids| !ids.iter().any(|id| invariant.starts_with(id))) {
            return;
        }
        let at_us = self.now_us;
        if let Some((reason, cause)) = self.rollbacks.explain(invariant, key, written_us, at_us) {
            self.excuse(reason, key, Some(cause));
            return;
        }
        self.violations.push(Violation { invariant, key: key.clone(), text, at_us });
    }

    /// Keeps the first violation of an invariant for the end of the run. Some oracles skip a run
    /// that has failed, so reporting it now would hide their findings.
    pub(crate) fn defer(&mut self, invariant: &'static str, text: String) {
        if self.deferred.iter().all(|earlier| earlier.invariant != invariant) {
            let (key, at_us) = (Key::plain(""), self.now_us);
            self.deferred.push(Violation { invariant, key, text, at_us });
        }
    }

    pub(crate) fn report_deferred(&mut self) {
        self.violations.append(&mut self.deferred);
    }

    /// Whether an event was superseded, or has expired by some node's clock.
    fn is_gone(&self, partition: PartitionId, key: &Key, dot: Dot) -> bool {
        self.keys.get(key).is_some_and(|facts| {
            facts.replaced.contains(&dot)
                || facts.over.contains(&dot)
                || facts.entries.get(&dot).is_some_and(Entry::is_renewal)
                    && self.void_renewals(partition, facts).any(|&void| void == dot)
        })
    }

    /// The events of a key whose causal past some node still knows.
    fn known_of(&self, partition: PartitionId, facts: &Facts) -> Vec<(Dot, &Minted)> {
        let events = facts.dots.iter().filter_map(|&dot| {
            let event = self.events.get(&(partition, dot))?;
            Some((dot, event))
        });
        let is_known = |event: &Minted| !event.holders.is_empty() && !event.past_is_forgotten;
        events.filter(|(_, event)| is_known(event)).collect()
    }

    /// Whether an acknowledged event may be absent: an event that superseded it is live, is a
    /// delete, or was superseded in turn. An event lost with its coordinator's memory excuses
    /// nothing.
    fn is_excused(&self, partition: PartitionId, facts: &Facts, dot: Dot, live: &Dots) -> bool {
        let knows = |other: &Dot| {
            self.events.get(&(partition, *other)).is_some_and(|event| event.may_know(dot))
        };
        self.is_deleted(partition, facts, dot)
            || live.iter().any(knows)
            || self.went_with_retry(partition, facts, dot, live)
    }
}

impl Write {
    /// Whether it was made at a weak level, and no majority has acknowledged it.
    fn is_of_minority(&self) -> bool {
        self.is_weak && self.firm_since_us.is_none() && self.in_site_since_us == [None; SITES_MAX]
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
