//! The clients that wait for a key of the partition, as BLPOP and XREAD do.
//!
//! A write wakes every reader of a stream, and as many of the others as there are elements, those
//! that have waited longest first. A woken client sends its command again. It may have gone, so if
//! no write follows soon, more are woken.

use std::collections::BTreeMap;

use crate::causality::NodeId;
use crate::hash::Token;
use crate::limits::{BLOCKED_KEYS_MAX, BLOCKED_RENEWAL_MS};
use crate::shard::consensus::message::Registration;
use crate::shard::message::CallId;
use crate::time::{Hlc, Mono};

/// How long woken clients have to take what they were woken for, in milliseconds.
const RESPONSE_MS: u64 = 25;
/// Each time that they do not, so many times as many are woken.
const ESCALATION: usize = 4;

/// Registrations are ordered by key, with readers first, and then by age. The next attempt of a
/// command replaces its registration.
type Place = (Token, Role, Hlc, NodeId);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Reader,
    Taker,
}

#[derive(Debug, Default)]
pub(super) struct BlockedClients {
    /// Where to wake each, and until when.
    registrations: BTreeMap<Place, (CallId, Mono)>,
    /// Keys whose elements have not been taken: when to wake more clients, and how many.
    offers: BTreeMap<Token, (Mono, usize)>,
    next_sweep: Mono,
    /// The wake-ups that are still to be sent.
    woken: Vec<(NodeId, CallId)>,
}

impl BlockedClients {
    pub(super) fn is_empty(&self) -> bool {
        self.registrations.is_empty()
    }

    /// Registers a client of `node` that has just found nothing.
    pub(super) fn register(&mut self, node: NodeId, registration: &Registration, now: Mono) {
        let role = if registration.is_reader { Role::Reader } else { Role::Taker };
        let until = now.plus_ms(registration.lease_ms.into());
        for &token in &registration.tokens {
            if self.registrations.len() < BLOCKED_KEYS_MAX {
                self.registrations
                    .insert((token, role, registration.since, node), (registration.call, until));
            }
        }
    }

    /// A key was written, and now has so many elements that clients can take.
    pub(super) fn on_write(&mut self, token: Token, elements: usize, now: Mono) {
        self.wake(token, Role::Reader, usize::MAX, now);
        self.offer(token, elements, now);
    }

    pub(super) fn wake_all(&mut self) {
        let registrations = std::mem::take(&mut self.registrations).into_iter();
        self.woken.extend(registrations.map(|((.., node), (call, _))| (node, call)));
    }

    /// Does what is due, and returns the clients to wake.
    pub(super) fn advance(&mut self, now: Mono) -> Vec<(NodeId, CallId)> {
        let due: Vec<_> = self.offers.extract_if(.., |_, (at, _)| *at <= now).collect();
        for (token, (_, count)) in due {
            self.offer(token, count, now);
        }
        if now >= self.next_sweep {
            self.next_sweep = now.plus_ms(BLOCKED_RENEWAL_MS.into());
            self.registrations.retain(|_, (_, until)| *until > now);
        }
        std::mem::take(&mut self.woken)
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        let sweep = (!self.is_empty()).then_some(self.next_sweep);
        self.offers.values().map(|(at, _)| *at).chain(sweep).min()
    }

    fn offer(&mut self, token: Token, count: usize, now: Mono) {
        if count > 0 && self.wake(token, Role::Taker, count, now) == count {
            self.offers.insert(token, (now.plus_ms(RESPONSE_MS), count.saturating_mul(ESCALATION)));
        } else {
            self.offers.remove(&token);
        }
    }

    /// Wakes up to `count` clients, and returns how many it found.
    fn wake(&mut self, token: Token, role: Role, count: usize, now: Mono) -> usize {
        let places = (token, role, Hlc(0), NodeId([0; 16]))
            ..=(token, role, Hlc(u64::MAX), NodeId([u8::MAX; 16]));
        let before = self.woken.len();
        let live = self
            .registrations
            .extract_if(places, |_, _| true)
            .filter(|(_, (_, until))| *until > now);
        self.woken.extend(live.take(count).map(|((.., node), (call, _))| (node, call)));
        self.woken.len() - before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Token = Token(7);

    /// Clients that began to wait at these times, each of which is its call id too.
    fn waiting(times: impl IntoIterator<Item = u64>, is_reader: bool) -> BlockedClients {
        let mut clients = BlockedClients::default();
        for time in times {
            let (call, since, tokens) = (CallId(time), Hlc(time), vec![KEY]);
            let registration = Registration { call, since, lease_ms: 1_000, tokens, is_reader };
            clients.register(NodeId([1; 16]), &registration, Mono(0));
        }
        clients
    }

    fn woken(clients: &mut BlockedClients, ms: u64) -> Vec<u64> {
        clients.advance(Mono(0).plus_ms(ms)).iter().map(|(_, call)| call.0).collect()
    }

    #[test]
    fn a_write_wakes_one_client_for_each_element_in_the_order_of_arrival() {
        let mut clients = waiting([30, 10, 20], false);
        clients.on_write(Token(8), 5, Mono(0));
        clients.on_write(KEY, 2, Mono(0));
        assert_eq!(woken(&mut clients, 0), [10, 20]);
        clients.on_write(KEY, 0, Mono(0));
        assert!(woken(&mut clients, 500).is_empty(), "the elements were taken");
    }

    #[test]
    fn clients_that_do_not_come_are_passed_over_ever_faster() {
        let mut clients = waiting(1..=30, false);
        clients.on_write(KEY, 1, Mono(0));
        let counts = [0, 1, 2, 3, 4].map(|step| woken(&mut clients, step * RESPONSE_MS).len());
        assert_eq!(counts, [1, 4, 16, 9, 0]);
        assert_eq!(clients.deadline(), None);
    }

    #[test]
    fn every_write_wakes_all_readers_whose_lease_lasts() {
        for (ms, expected) in [(999, 3), (1_000, 0)] {
            let mut clients = waiting(1..=3, true);
            clients.on_write(KEY, 0, Mono(0).plus_ms(ms));
            assert_eq!(woken(&mut clients, ms).len(), expected);
        }
    }

    #[test]
    fn registrations_are_bounded() {
        let mut clients = waiting(0..=BLOCKED_KEYS_MAX as u64, false);
        clients.wake_all();
        assert_eq!(woken(&mut clients, 0).len(), BLOCKED_KEYS_MAX);
    }
}
