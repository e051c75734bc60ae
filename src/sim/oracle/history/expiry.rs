//! Expiry oracle. E1: no value is returned after its expiry time, by the answering node's cluster
//! time. A strict read is judged by the lowest cluster time while it ran, since any node may
//! decide.
//! E2: a value that a replica has removed as expired does not come back to that replica.
//! E3: a value that a strict read has found expired is returned by no later strict read.
//!
//! A value that has expired by any node's clock or cluster time may be gone, because a node that
//! has compared no clocks yet uses its own. From the first instant at which any of them says so,
//! and only if it was written by then, the value counts as deleted, along with everything that it
//! superseded.

use bytes::Bytes;
use peerage_core::api::RequestId;
use peerage_core::causality::{Dot, Entry};
use peerage_core::hash::{Key, PartitionId};

use super::dots::Dots;
use super::{Event, History, Read, Reader};

const E1: &str = "E1 no expired value is returned";
const E3: &str = "E3 a value that was seen to expire stays away";

impl History {
    /// Sets the time to the most advanced wall clock of any node, and expires values accordingly.
    pub(crate) fn note_time(&mut self, unix_ms: u64) {
        self.unix_ms = unix_ms;
        self.highest_unix_ms = self.highest_unix_ms.max(unix_ms);
        while let Some(entry) = self.ends.first_entry().filter(|entry| *entry.key() <= unix_ms) {
            for event in entry.remove() {
                self.end(event);
            }
        }
    }

    /// Notes a time that one node has reached.
    pub(crate) fn note_reached(&mut self, unix_ms: u64) {
        self.note_time(self.unix_ms.max(unix_ms));
    }

    /// Checks the values that a strict read has returned in a cluster. If they are `all` of the
    /// key, it has also reported the expiry of the others.
    pub(crate) fn check_stays_expired(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        all: bool,
        reader: Read,
    ) {
        let Some(facts) = self.keys.get_mut(key) else { return };
        let is_gone = |dot| facts.seen_expired_us.get(dot).is_some_and(|&at| at < reader.began_us);
        let mut shown = values.iter().filter_map(|it| Some((it, facts.by_value.get(it)?)));
        let back = shown.find(|(_, dots)| !dots.is_empty() && dots.iter().all(is_gone));
        let back = back.map(|(value, dots)| (value.clone(), dots.clone()));
        for &dot in facts.over.iter().filter(|_| all) {
            let Some(event) = self.events.get(&(partition, dot)) else { continue };
            let write = event.write.and_then(|id| self.writes.get(&id));
            // Of a value with several events, the read need not have met each.
            let is_only = |value| facts.by_value.get(value).is_some_and(|dots| dots.len() == 1);
            if write.is_some_and(|write| write.is_owed_to(reader))
                && event.value.as_ref().is_some_and(|it| is_only(it) && !values.contains(it))
            {
                facts.seen_expired_us.entry(dot).or_insert(self.now_us);
            }
        }
        if let Some((value, dots)) = back
            && !self.excuses(partition, key, &dots)
        {
            self.violate(E3, key, format!("{} was returned again", value.escape_ascii()));
        }
    }

    /// Whether any value was written with a TTL.
    pub(crate) fn has_ttls(&self) -> bool {
        !self.ends.is_empty() || self.keys.values().any(|facts| !facts.over.is_empty())
    }

    /// Marks an event and its duplicates as expired. A value that was written twice has two expiry
    /// times, one by each coordinator's clock, and may expire at either: a read returns the later
    /// of two attempts. The same holds if a retry goes through a coordinator that has missed a
    /// change of the value's expiry; that change superseded the earlier expiry.
    fn end(&mut self, (partition, dot): Event) {
        for dot in self.others_of((partition, dot)).into_iter().chain([dot]) {
            let Some(minted) = self.events.get(&(partition, dot)) else { continue };
            let facts = self.keys.entry(minted.key.clone()).or_default();
            facts.over.insert(dot);
            facts.deleted.insert(dot);
            facts.deleted.extend(minted.past.iter().chain(&minted.copies).chain(&minted.perhaps));
        }
    }

    /// Treats a value from the log as expired once it loses against a concurrent overwrite, which
    /// is ordered after it. A plain loser expires with the overwrite. `new` may be either one.
    pub(super) fn expire_overwritten(&mut self, key: &Key, new: &Entry) {
        let Some((facts, home)) = self.keys.get(key).and_then(|it| Some((it, it.home?))) else {
            return;
        };
        let pairs = facts.entries.values().flat_map(|other| [(new, other), (other, new)]);
        let is_concurrent = |winner: &Entry, loser: &Entry| {
            self.events.get(&(home, winner.dot)).is_some_and(|it| !it.past.contains(&loser.dot))
        };
        let losers: Vec<(Dot, u64)> = pairs
            .filter(|(winner, loser)| winner.outlasts(loser) && is_concurrent(winner, loser))
            .map(|(winner, loser)| {
                (loser.dot, if winner.overwrites(loser) { 0 } else { winner.expiry_ms })
            })
            .collect();
        for (dot, at_ms) in losers {
            if at_ms <= self.unix_ms {
                self.end((home, dot));
            } else {
                self.ends.entry(at_ms).or_default().push((home, dot));
            }
        }
    }

    /// The events that wrote the same value as this one and do not have it in their past.
    fn others_of(&self, (partition, dot): Event) -> Vec<Dot> {
        let Some(minted) = self.events.get(&(partition, dot)) else { return Vec::new() };
        let facts = self.keys.get(&minted.key);
        let copies = facts.zip(minted.value.as_ref()).and_then(|(f, value)| f.by_value.get(value));
        let knows = |other: &Dot| {
            let event = self.events.get(&(partition, *other));
            event.is_some_and(|event| event.past.contains(&dot))
        };
        copies.into_iter().flatten().copied().filter(|other| !knows(other)).collect()
    }

    /// Schedules a new event's expiry. It is expired at once if a copy of its value that its
    /// coordinator did not know has expired, or if an earlier attempt expired on arrival and became
    /// a delete.
    pub(super) fn expire_retry(&mut self, event: Event, request: Option<RequestId>) {
        let Some(minted) = self.events.get(&event) else { return };
        if minted.expiry_ms != 0 {
            self.ends.entry(minted.expiry_ms).or_default().push(event);
        }
        let facts = self.keys.get(&minted.key);
        let copies = facts.zip(minted.value.as_ref()).and_then(|(f, value)| f.by_value.get(value));
        let is_expired = |dot: &Dot| facts.is_some_and(|facts| facts.over.contains(dot));
        let mut unknown = copies.into_iter().flatten().filter(|dot| !minted.past.contains(dot));
        let tried_ms = facts.zip(request).and_then(|(facts, id)| facts.valueless.get(&id));
        let was_over = tried_ms.is_some_and(|&ms| (1..=ms).contains(&minted.expiry_ms));
        if was_over || unknown.any(is_expired) {
            self.end(event);
        }
    }

    /// Records an attempt whose value had expired on arrival at its coordinator, and so became a
    /// delete.
    pub(super) fn expire_at_once(&mut self, key: &Key, dot: Dot, request: RequestId) {
        let Some(facts) = self.keys.get_mut(key) else { return };
        facts.valueless.insert(request, self.unix_ms);
        for id in &facts.writes {
            let Some(write) = self.writes.get_mut(id) else { continue };
            // A client may reuse an id for another write. Without an expiry, that has not expired.
            let event = |dot: &Dot| self.events.get(&(facts.home?, *dot));
            let expires = write.dots.iter().filter_map(event).any(|event| event.expiry_ms != 0);
            if self.named.get(id) == Some(&request) && expires {
                facts.deleted.extend(&write.dots);
                write.dots.insert(dot);
                facts.over.insert(dot);
            }
        }
    }

    /// Whether an event has expired by any node's clock.
    pub(crate) fn is_expired(&self, key: &Key, dot: Dot) -> bool {
        self.keys.get(key).is_some_and(|facts| facts.over.contains(&dot))
    }

    /// Checks the values returned by a node whose clock read `unix_ms`. Each must come from an
    /// event that had not expired by that clock, and that was not superseded by an expiry change
    /// which the reader must have seen.
    pub(crate) fn check_unexpired(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        unix_ms: u64,
        reader: Option<Reader>,
    ) {
        self.check_expiry(partition, key, values, unix_ms, reader.map(Read::from));
    }

    /// [`History::check_unexpired`] for a read at any level.
    pub(crate) fn check_expiry(
        &mut self,
        partition: PartitionId,
        key: &Key,
        values: &[Bytes],
        unix_ms: u64,
        reader: Option<Read>,
    ) {
        let Some(facts) = self.keys.get(key) else { return };
        let is_expired = |dot: &Dot| {
            let event = self.events.get(&(partition, *dot));
            event.is_some_and(|event| event.expiry_ms != 0 && event.expiry_ms <= unix_ms)
        };
        let over = values.iter().find_map(|value| {
            let dots = facts.by_value.get(value)?;
            let is_past =
                |dot: &Dot| is_expired(dot) || self.has_other_expiry(partition, *dot, dots, reader);
            (!dots.is_empty() && dots.iter().all(is_past)).then(|| (value.clone(), dots.clone()))
        });
        if let Some((value, dots)) = over
            && !self.excuses(partition, key, &dots)
        {
            let text = format!(
                "{} was returned at {unix_ms} ms, after it had expired",
                value.escape_ascii()
            );
            self.violate(E1, key, text);
        }
    }

    /// Whether one of these copies of a value superseded `dot` only to change its expiry, and the
    /// reader must have seen that.
    fn has_other_expiry(
        &self,
        partition: PartitionId,
        dot: Dot,
        copies: &Dots,
        reader: Option<Read>,
    ) -> bool {
        let Some(reader) = reader else { return false };
        copies.iter().filter_map(|copy| self.events.get(&(partition, *copy))).any(|event| {
            let write = event.write.and_then(|id| self.writes.get(&id));
            event.past.contains(&dot) && write.is_some_and(|write| write.is_owed_to(reader))
        })
    }
}

#[cfg(test)]
mod tests {
    use peerage_core::causality::Actor;

    use super::{E1, E3};
    use crate::oracle::history::*;

    const HOME: PartitionId = PartitionId(0);

    /// A value without a TTL, superseded by one that expires at 100; both are acknowledged.
    fn history() -> (History, Key, [Bytes; 2]) {
        let key = Key::plain("k");
        let mut history = History::default();
        let dots = [1, 2].map(|seq| Dot { actor: Actor(1), seq });
        let values = [Bytes::from_static(b"first"), Bytes::from_static(b"second")];
        for (index, (dot, value)) in dots.into_iter().zip(&values).enumerate() {
            let id = WriteId(dot.seq);
            history.begin(id, key.clone(), Claim::Known, false);
            history.minted(Mint {
                place: 0,
                partition: HOME,
                dot,
                key: &key,
                value: Some(value),
                expiry_ms: if index == 0 { 0 } else { 100 },
                replaced: &dots[..index],
                request: None,
                write: Some(id),
            });
            history.stored(0, HOME, dot);
            history.told(id, Fate::Acknowledged, 10, true);
        }
        (history, key, values)
    }

    fn found(history: &History) -> Vec<&'static str> {
        history.violations().iter().map(|violation| violation.invariant).collect()
    }

    #[test]
    fn an_expired_value_may_vanish_with_the_values_that_it_replaced() {
        let (mut history, key, _) = history();
        history.note_time(99);
        history.settled(HOME, &key, &[]);
        assert_eq!(found(&history), ["D1 no acknowledged write is lost"; 2]);
        let (mut history, key, values) = self::history();
        history.note_time(100);
        history.settled(HOME, &key, &[]);
        history.shown(HOME, &key, &[], Some(Reader { began_us: 11, majority: true }));
        assert_eq!(found(&history), [""; 0]);
        history.settled(HOME, &key, &values[..1]);
        assert_eq!(found(&history), ["T1 no replaced value reappears"]);
    }

    #[test]
    fn a_write_applied_twice_may_expire_at_either_time() {
        let (mut history, key, values) = history();
        history.note_time(100);
        let dot = Dot { actor: Actor(2), seq: 1 };
        history.minted(Mint {
            place: 0,
            partition: HOME,
            dot,
            key: &key,
            value: Some(&values[1]),
            expiry_ms: 900,
            replaced: &[],
            request: None,
            write: Some(WriteId(2)),
        });
        history.stored(0, HOME, dot);
        assert!(history.is_expired(&key, dot));
        history.check_unexpired(HOME, &key, &values[1..], 100, None);
        assert_eq!(found(&history), [""; 0], "one of its tries lives on");
        history.check_unexpired(HOME, &key, &values[1..], 900, None);
        assert_eq!(found(&history), [E1]);
    }

    /// The first attempt's coordinator had a fast clock, which was correct again when another node
    /// wrote the value. The first attempt's delete removed it.
    #[test]
    fn a_retry_counts_as_expired_if_an_earlier_attempt_had_expired() {
        for (expiry_ms, request, is_expired) in
            [(500, 9, true), (501, 9, false), (0, 9, false), (500, 8, false)]
        {
            let (mut history, key, values) = history();
            let delete = Mint {
                place: 0,
                partition: HOME,
                dot: Dot { actor: Actor(2), seq: 1 },
                key: &key,
                value: None,
                expiry_ms: 0,
                replaced: &[],
                request: Some(RequestId(9)),
                write: None,
            };
            let (dot, request) = (Dot { actor: Actor(3), seq: 1 }, Some(RequestId(request)));
            let again = Mint { dot, value: Some(&values[0]), expiry_ms, request, ..delete };
            history.note_time(500);
            history.minted(delete);
            history.note_time(200);
            history.minted(again);
            assert_eq!(history.is_expired(&key, dot), is_expired, "{expiry_ms} {request:?}");
        }
    }

    /// An expired batch was replayed under an id that its client had reused.
    #[test]
    fn an_expired_attempt_is_credited_only_to_a_write_that_expires() {
        for (write, dots) in [(WriteId(1), 1), (WriteId(2), 2)] {
            let (mut history, key, _) = history();
            history.named(&[write], RequestId(9));
            history.expire_at_once(&key, Dot { actor: Actor(2), seq: 1 }, RequestId(9));
            assert_eq!(history.dots_of(write).count(), dots, "{write:?}");
        }
    }

    #[test]
    fn a_value_may_not_return_after_a_strict_read_has_missed_it() {
        let (mut history, key, values) = history();
        let reader = |began_us| Read::from(Reader { began_us, majority: true });
        history.note_time(100);
        history.check_stays_expired(HOME, &key, &values[1..], true, reader(11));
        history.now_us = 20;
        history.check_stays_expired(HOME, &key, &[], true, reader(12));
        history.check_stays_expired(HOME, &key, &values[1..], false, reader(19));
        assert_eq!(found(&history), [""; 0], "the reads overlap");
        history.check_stays_expired(HOME, &key, &values[1..], false, reader(21));
        assert_eq!(found(&history), [E3]);
    }

    #[test]
    fn returning_an_expired_value_is_a_violation() {
        let (mut history, key, values) = history();
        history.check_unexpired(HOME, &key, &values, 99, None);
        history.check_unexpired(HOME, &key, &values[..1], 100, None);
        assert_eq!(found(&history), [""; 0]);
        history.check_unexpired(HOME, &key, &values, 100, None);
        assert_eq!(found(&history), [E1]);
    }
}
