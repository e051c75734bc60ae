//! Idempotency oracle, for writes that clients retry under one request id.
//!
//! Invariant A1: a coordinator that remembers an id, even from before a restart, executes one
//! request under it, once. Two coordinators may each execute the request, and reads then return one
//! of the two results (docs/protocols.md#request-ids).

use peerage_core::api::RequestId;
use peerage_core::bounds::Bound;
use peerage_core::causality::{Dot, Entry};
use peerage_core::hash::{Key, PartitionId};

use super::{History, Mint, WriteId};
use crate::machines::clock::UNIX_MS_START;
use crate::trace::excuses::Cause;
use crate::trace::reasons::{SLOW_CLOCK, WEAK_RETRY};

const ONCE: &str = "A1 a leader applies a request once";
/// A node whose clock is this many milliseconds behind takes the ids of clients for misdated.
const SLOW_MS: u64 = 1_000;

impl History {
    pub(crate) fn note_slowest_clock(&mut self, unix_ms: u64, now_us: u64) {
        if unix_ms + SLOW_MS <= UNIX_MS_START + now_us / 1_000 {
            let first = self.slow_clock.unwrap_or(Cause::new("a slow clock", now_us..=now_us));
            self.slow_clock = Some(first.until(now_us));
        }
    }

    pub(crate) fn note_median_clock(&mut self, unix_ms: u64, now_us: u64) {
        self.highest_median = self.highest_median.max((unix_ms, now_us));
    }

    /// The cause, if half of the clocks have shown a time that is still over a minute away.
    pub(crate) fn fast_majority(&self, now_us: u64) -> Option<Cause> {
        let (unix_ms, at_us) = self.highest_median;
        (unix_ms > UNIX_MS_START + now_us / 1_000 + 60_000)
            .then(|| Cause::new("fast clocks", at_us..=now_us))
    }

    /// Excuses the repetition of an event whose request id was forgotten, if the leader could not
    /// tell the age of the id. A deferred write is applied at any age, because it would be lost if
    /// it had no earlier attempt.
    fn excuse_repetition(&mut self, mint: &Mint<'_>, earlier: Dot) -> bool {
        let at_us = self.events.get(&(mint.partition, earlier)).map_or(0, |event| event.at_us);
        let has_passed = at_us + Bound::RequestIdMs.get() * 1_000 <= self.now_us;
        let is_small = Bound::RequestIds.get() < Bound::RequestIds.real();
        let clock = self.slow_clock.filter(|cause| cause.until_us >= at_us);
        let deferral = mint.write.filter(|id| self.deferrals.contains_key(id));
        let deferral = deferral.map(|_| Cause::new("a write at available", at_us..=self.now_us));
        (has_passed || is_small)
            && (self.excuse(WEAK_RETRY, mint.key, deferral)
                || self.excuse(SLOW_CLOCK, mint.key, clock))
    }

    /// Records that these writes form one request with this id.
    pub(crate) fn named(&mut self, ids: &[WriteId], request: RequestId) {
        self.named.extend(ids.iter().map(|id| (*id, request)));
    }

    /// Records that this write, with this request id, only changes the expiry of the current value.
    pub(crate) fn keeps_value(&mut self, key: &Key, id: WriteId, request: RequestId) {
        self.renewals.insert((key.clone(), request), id);
        self.named.insert(id, request);
    }

    /// Whether a request only changes the expiry of this key.
    pub(crate) fn is_renewal(&self, key: &Key, request: RequestId) -> bool {
        self.renewals.contains_key(&(key.clone(), request))
    }

    /// Attributes an event to the right write. An expiry change carries another write's value, so
    /// it is identified by its request id.
    pub(super) fn by_renewal<'a>(&self, mint: Mint<'a>) -> Mint<'a> {
        let request = mint
            .request
            .filter(|request| mint.write.is_some_and(|id| self.named.get(&id) != Some(request)));
        let renewal = request.and_then(|id| self.renewals.get(&(mint.key.clone(), id)));
        Mint { write: renewal.copied().or(mint.write), ..mint }
    }

    /// Checks that a coordinator does not execute a request id twice.
    pub(super) fn check_once(&mut self, mint: &Mint<'_>) {
        let Some(id) = mint.write.filter(|id| self.named.contains_key(id)) else { return };
        let is_same = |dot: &Dot| *dot != mint.dot && self.remembers(mint, *dot);
        let earlier = self.dots_of(id).find(is_same);
        if let Some(earlier) = earlier {
            if self.excuse_repetition(mint, earlier) {
                return;
            }
            let text = format!("{} repeats the request that {earlier} already applied", mint.dot);
            return self.violate(ONCE, mint.key, text);
        }
        let others = self.keys.get(mint.key).into_iter().flat_map(|facts| &facts.writes);
        let others = others.filter(|other| self.named.get(other) == self.named.get(&id));
        let earlier = others.flat_map(|other| self.dots_of(*other)).find(is_same);
        if let Some(earlier) = earlier.filter(|&dot| !self.excuse_repetition(mint, dot)) {
            let text =
                format!("{} has the request id of {earlier}, which is a different write", mint.dot);
            self.violate(ONCE, mint.key, text);
        }
    }

    /// Whether the coordinator must remember an event that it minted earlier: either since its last
    /// start, or on a disk that has been whole since.
    fn remembers(&self, mint: &Mint<'_>, earlier: Dot) -> bool {
        let event = (mint.partition, earlier);
        let is_kept = self.events.get(&event).is_some_and(|event| {
            event.holders.contains(&mint.place)
                && self.forgetful.get(&mint.place).is_none_or(|fault| fault.until_us < event.at_us)
        });
        let is_own = earlier.actor.tag() == mint.dot.actor.tag();
        earlier.actor == mint.dot.actor || is_own && is_kept && !self.is_lost(event)
    }

    /// An event and all events that have it in their causal past.
    pub(crate) fn descendants(&self, partition: PartitionId, key: &Key, dot: Dot) -> Vec<Dot> {
        let knows = |other: &Dot| {
            let event = self.events.get(&(partition, *other));
            *other == dot || event.is_some_and(|event| event.knew_a_copy(dot))
        };
        self.events_of(key).into_iter().filter(knows).collect()
    }

    /// Records that a put removed these values from its replica.
    pub(crate) fn were_removed(&mut self, partition: PartitionId, dots: &[Dot]) {
        for &dot in dots {
            if let Some(event) = self.events.get_mut(&(partition, dot)) {
                event.is_removed = true;
            }
        }
    }

    /// The empty events that answered retries of the request behind `dot` after its value had been
    /// removed. Such a retry writes nothing, and reports the copies of its empty event.
    pub(crate) fn empty_retries(&self, partition: PartitionId, key: &Key, dot: Dot) -> Vec<Dot> {
        let first = self.events.get(&(partition, dot)).filter(|event| event.is_removed);
        let Some((first, facts)) = first.zip(self.keys.get(key)) else { return Vec::new() };
        // An id that a coordinator made is not stored, so only its marker shows such a retry.
        let name = facts.entries.get(&dot).and_then(Entry::name);
        let is_marked = name.is_some_and(|name| facts.notes.get(name) != 0);
        let is_retry = |other: &Dot| {
            self.events.get(&(partition, *other)).is_some_and(|event| {
                event.request == first.request
                    && event.value.is_none()
                    && (first.request.is_some()
                        || is_marked && event.past.is_empty() && event.at_us > first.at_us)
            })
        };
        self.events_of(key).into_iter().filter(is_retry).collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use peerage_core::causality::{Actor, NodeTag};

    use super::*;
    use crate::oracle::history::{Claim, Violation};

    /// The violations if a coordinator executes a write again after a restart, depending on whether
    /// it `stored` the first attempt and whether it `forgot` data.
    fn again_after_restart(stored: bool, forgot: bool) -> Vec<Violation> {
        let (key, value, partition) = (Key::plain("k"), Bytes::from("v"), PartitionId(0));
        let mut history = History::default();
        history.begin(WriteId(1), key.clone(), Claim::Known, false);
        history.named(&[WriteId(1)], RequestId(9));
        for epoch in [1, 2] {
            let dot = Dot { actor: Actor::new(NodeTag(7), epoch), seq: 1 };
            history.minted(Mint {
                place: 0,
                partition,
                dot,
                key: &key,
                value: Some(&value),
                expiry_ms: 0,
                replaced: &[],
                request: Some(RequestId(9)),
                write: Some(WriteId(1)),
            });
            if stored {
                history.stored(0, partition, dot);
            }
            if forgot {
                history.forgot(0);
            }
        }
        history.violations().to_vec()
    }

    #[test]
    fn a_leader_must_remember_durable_requests_after_a_restart() {
        let found = again_after_restart(true, false);
        assert_eq!(found.iter().map(|one| one.invariant).collect::<Vec<_>>(), [ONCE]);
        assert!(again_after_restart(false, false).is_empty());
        assert!(again_after_restart(true, true).is_empty());
    }
}
