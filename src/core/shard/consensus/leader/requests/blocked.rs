//! The clients that wait for a key of the partition, as BLPOP and XREAD do.
//!
//! A write wakes every reader of a stream, and one consumer of each of its groups. It wakes one of
//! the others for each element that is new or that no woken client is coming for, those that have
//! waited longest first. A woken client sends its command again. It may have gone, so if no write
//! follows soon, more are woken.
//!
//! The commands arrive in any order, so woken clients keep a place in line. A command is held back
//! while a client that has waited longer for one of its keys is in line, and then runs behind it.
//! A woken client loses its place unless its command arrives within [`TURN_MS`], so nobody waits
//! long for one that has gone.
//!
//! A client at `strict` holds back the commands that do not block too, if they could change what it
//! [`Takes`]. Later commands on the key queue behind those, so that none of them starves.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::collection::Kind;
use crate::api::transaction::Arrival;
use crate::causality::NodeId;
use crate::hash::Token;
use crate::limits::{BLOCKED_KEYS_MAX, BLOCKED_RENEWAL_MS};
use crate::planted::{Bug, planted};
use crate::redis::blocking::Takes;
use crate::shard::protocol::CallId;
use crate::shard::protocol::consensus::Registration;
use crate::time::Mono;

/// How long woken clients have to take what they were woken for, in milliseconds.
const RESPONSE_MS: u64 = 25;
/// The factor by which the number of woken clients grows each time that none responds.
const ESCALATION: usize = 4;
/// How long a woken client keeps its place in line, in milliseconds.
const TURN_MS: u64 = 100;

/// Registrations are ordered by key, with readers first, and then by age. The next attempt of a
/// command replaces its registration.
type Place = (Token, Role, Arrival, NodeId);
/// A place in the line of a key.
pub(crate) type Turn = (Token, Arrival, NodeId);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Reader,
    /// A consumer of the group whose name has this hash.
    Consumer(u64),
    ListTaker,
    MemberTaker,
}

#[derive(Clone, Copy, Debug)]
struct Sleeper {
    /// The call that wakes the client.
    call: CallId,
    /// The end of the blocked client's lease.
    until: Mono,
    is_ordered: bool,
    takes: Option<Takes>,
}

/// Clients that each take a part `T` of a key, with the times when they lose their places.
#[derive(Debug)]
struct Line<T> {
    ends: BTreeMap<Turn, (Mono, Option<T>)>,
    by_end: BTreeSet<(Mono, Turn)>,
    /// How many of the clients take each part of a key.
    takers: BTreeMap<(Token, T), usize>,
}

/// Keys whose elements have not been taken.
#[derive(Debug, Default)]
struct Unclaimed {
    keys: BTreeMap<(Token, Role), Reminder>,
    by_due: BTreeSet<(Mono, (Token, Role))>,
}

/// When to wake more clients for a key, and how many.
#[derive(Clone, Copy, Debug)]
struct Reminder {
    due: Mono,
    count: usize,
    /// What the last write has left.
    elements: usize,
}

#[derive(Debug, Default)]
pub(crate) struct BlockedClients {
    /// How much longer a woken client may take because it is in another site, in milliseconds.
    pub(crate) round_trip_ms: u64,
    registrations: BTreeMap<Place, Sleeper>,
    /// The clients that were woken or are held back, if their order matters.
    line: Line<Takes>,
    /// The takers that were woken and have yet to run.
    coming: Line<()>,
    unclaimed: Unclaimed,
    next_sweep: Mono,
    /// The wake-ups that are still to be sent.
    woken: Vec<(NodeId, CallId)>,
    /// Of the clients at `strict` that the current request has woken, the last for each key.
    pub(crate) just_woken: Vec<Turn>,
}

impl BlockedClients {
    pub(crate) fn is_empty(&self) -> bool {
        self.registrations.is_empty()
    }

    /// Whether no client is registered, in line or yet to be woken.
    #[inline(always)]
    pub(crate) fn is_idle(&self) -> bool {
        self.is_empty()
            && self.woken.is_empty()
            && self.unclaimed.keys.is_empty()
            && self.coming.ends.is_empty()
            && self.line.ends.is_empty()
    }

    /// Registers a client of `node` that has just found nothing.
    pub(crate) fn register(&mut self, node: NodeId, registration: &Registration, now: Mono) {
        let Registration { call, since, is_ordered, takes, .. } = *registration;
        let until = now.plus_ms(registration.lease_ms.into());
        let sleeper = Sleeper { call, until, is_ordered, takes };
        for &token in &registration.tokens {
            self.unclaimed.remove((token, Role::of(registration)));
            if self.registrations.len() < BLOCKED_KEYS_MAX {
                self.registrations.insert((token, Role::of(registration), since, node), sleeper);
            }
        }
    }

    /// The command of a client of `node` has arrived. If the client is in line, it stays there
    /// until the command runs or its `deadline` passes, however long the log takes.
    pub(super) fn on_arrival(&mut self, node: NodeId, registration: &Registration, deadline: Mono) {
        for &token in &registration.tokens {
            let turn = (token, registration.since, node);
            if self.line.ends.contains_key(&turn) {
                self.line.set(turn, Some((deadline, registration.takes)));
            }
            if self.coming.ends.contains_key(&turn) {
                self.coming.set(turn, Some((deadline, Some(()))));
            }
        }
    }

    /// The command of a client of `node` is about to run.
    pub(super) fn on_run(&mut self, node: NodeId, registration: &Registration) {
        for &token in &registration.tokens {
            self.coming.set((token, registration.since, node), None);
        }
    }

    /// Returns whether a blocking command may run now. If not, the client stays in line until a
    /// later call says so. Either way its earlier registrations end.
    pub(super) fn takes_turn(
        &mut self,
        node: NodeId,
        registration: &Registration,
        deadline: Mono,
    ) -> bool {
        let Registration { since, tokens, is_ordered, .. } = registration;
        let is_behind = |&token: &Token| {
            let ahead = (token, Arrival::FIRST, NodeId([0; 16]))..(token, *since, node);
            self.line.ends.range(ahead).next().is_some()
        };
        let must_wait = *is_ordered && tokens.iter().any(is_behind);
        for &token in tokens {
            self.registrations.remove(&(token, Role::of(registration), *since, node));
        }
        self.set_turn(node, registration, must_wait.then_some(deadline));
        !must_wait
    }

    /// Keeps a client in line until `end`, or takes it out.
    pub(super) fn set_turn(
        &mut self,
        node: NodeId,
        registration: &Registration,
        end: Option<Mono>,
    ) {
        if registration.is_ordered {
            for &token in &registration.tokens {
                let place = end.map(|end| (end, registration.takes));
                self.line.set((token, registration.since, node), place);
            }
        }
    }

    /// What the clients in line take from a key, as far as other commands must wait for them.
    pub(crate) fn takers(&self, token: Token) -> impl Iterator<Item = Takes> {
        let all = (token, Takes::Head)..=(token, Takes::Members);
        self.line.takers.range(all).map(|(&(_, takes), _)| takes)
    }

    pub(super) fn is_in_line(&self, turn: &Turn) -> bool {
        self.line.ends.contains_key(turn)
    }

    /// Whether the client that a write would wake first takes this part of a key.
    pub(crate) fn is_awaited(&self, (token, takes): (Token, Takes), now: Mono) -> bool {
        let role = match takes {
            Takes::Entries => Role::Consumer(0),
            Takes::Head | Takes::Tail => Role::ListTaker,
            Takes::Members => Role::MemberTaker,
        };
        let first = (token, role, Arrival::FIRST, NodeId([0; 16]));
        let mut all = self.registrations.range(first..).take_while(|(place, _)| place.0 == token);
        all.find(|(_, sleeper)| sleeper.until > now).is_some_and(|(_, it)| it.takes == Some(takes))
    }

    /// How long a woken client keeps its place, in milliseconds.
    pub(crate) fn turn_ms(&self) -> u64 {
        TURN_MS + self.round_trip_ms
    }

    /// Wakes a client of `node` that is not registered.
    pub(crate) fn wake_now(&mut self, node: NodeId, registration: &Registration) {
        self.woken.push((node, registration.call));
    }

    /// Takes the clients whose time is up out of the line.
    pub(super) fn end_turns(&mut self, now: Mono) {
        self.line.end_turns(now);
        self.coming.end_turns(now);
    }

    /// Handles a write that may leave a list or a sorted set with so many elements.
    pub(crate) fn on_write(&mut self, token: Token, left: Option<(Kind, usize)>, now: Mono) {
        if planted(Bug::WriteWakesNobody) {
            return;
        }
        self.wake(token, Role::Reader, usize::MAX, now);
        let mut role = Role::Reader;
        while let Some(group) = self.group_after(token, role) {
            // A consumer's read is a write too, which wakes the next consumer for the rest.
            self.wake_for((token, group), 1, ESCALATION, 0, now);
            role = group;
        }
        for (kind, role) in [(Kind::List, Role::ListTaker), (Kind::SortedSet, Role::MemberTaker)] {
            let before = self.unclaimed.remove((token, role)).map_or(0, |it| it.elements);
            if let Some((_, elements)) = left.filter(|left| left.0 == kind) {
                let coming = self.coming.takers.get(&(token, ())).copied().unwrap_or(0);
                let count = elements.saturating_sub(before.min(coming));
                self.wake_for((token, role), count, ESCALATION, elements, now);
            }
        }
    }

    fn group_after(&self, token: Token, role: Role) -> Option<Role> {
        let later = (token, role, Arrival::LAST, NodeId([u8::MAX; 16]))
            ..(token, Role::ListTaker, Arrival::FIRST, NodeId([0; 16]));
        self.registrations.range(later).map(|(place, _)| place.1).find(|next| *next > role)
    }

    pub(crate) fn wake_all(&mut self) {
        let registrations = std::mem::take(&mut self.registrations).into_iter();
        self.woken.extend(registrations.map(|((.., node), sleeper)| (node, sleeper.call)));
    }

    /// Does what is due, and returns the clients to wake.
    pub(super) fn advance(&mut self, now: Mono) -> Vec<(NodeId, CallId)> {
        while let Some(&(_, to)) = self.unclaimed.by_due.first().filter(|(due, _)| *due <= now) {
            let Reminder { count, elements, .. } = self.unclaimed.keys[&to];
            self.wake_for(to, count, count.saturating_mul(ESCALATION), elements, now);
        }
        self.just_woken.clear();
        if now >= self.next_sweep {
            self.next_sweep = now.plus_ms(BLOCKED_RENEWAL_MS.into());
            self.registrations.retain(|_, sleeper| sleeper.until > now);
        }
        std::mem::take(&mut self.woken)
    }

    #[inline]
    pub(crate) fn deadline(&self) -> Option<Mono> {
        if self.is_idle() {
            return None;
        }
        let sweep = (!self.is_empty()).then_some(self.next_sweep);
        let turn_ends = [self.line.by_end.first(), self.coming.by_end.first()];
        let turn_ends = turn_ends.into_iter().flatten().map(|(end, _)| *end);
        let reminder = self.unclaimed.by_due.first().map(|(due, _)| *due);
        turn_ends.chain(sweep).chain(reminder).min()
    }

    /// Wakes `count` clients, and plans to wake `next` more unless there are too few.
    fn wake_for(
        &mut self,
        to: (Token, Role),
        count: usize,
        next: usize,
        elements: usize,
        now: Mono,
    ) {
        self.unclaimed.remove(to);
        if self.wake(to.0, to.1, count, now) == count {
            let due = now.plus_ms(RESPONSE_MS + self.round_trip_ms);
            self.unclaimed.keys.insert(to, Reminder { due, count: next, elements });
            self.unclaimed.by_due.insert((due, to));
        }
    }

    /// Wakes up to `count` clients, and returns how many it found.
    fn wake(&mut self, token: Token, role: Role, count: usize, now: Mono) -> usize {
        let places = (token, role, Arrival::FIRST, NodeId([0; 16]))
            ..=(token, role, Arrival::LAST, NodeId([u8::MAX; 16]));
        let (before, end, mut last) = (self.woken.len(), now.plus_ms(self.turn_ms()), None);
        let live = self
            .registrations
            .extract_if(places, |_, _| true)
            .filter(|(_, sleeper)| sleeper.until > now);
        for ((.., since, node), sleeper) in live.take(count) {
            self.woken.push((node, sleeper.call));
            if role >= Role::ListTaker {
                self.coming.set((token, since, node), Some((end, Some(()))));
            }
            if sleeper.is_ordered {
                self.line.set((token, since, node), Some((end, sleeper.takes)));
                last = sleeper.takes.map(|_| (token, since, node)).or(last);
            }
        }
        self.just_woken.extend(last);
        self.woken.len() - before
    }
}

impl Unclaimed {
    fn remove(&mut self, key: (Token, Role)) -> Option<Reminder> {
        let reminder = self.keys.remove(&key)?;
        self.by_due.remove(&(reminder.due, key));
        Some(reminder)
    }
}

impl<T> Default for Line<T> {
    fn default() -> Self {
        Self { ends: BTreeMap::new(), by_end: BTreeSet::new(), takers: BTreeMap::new() }
    }
}

impl<T: Copy + Ord> Line<T> {
    fn end_turns(&mut self, now: Mono) {
        while let Some(&(_, turn)) = self.by_end.first().filter(|(end, _)| *end <= now) {
            self.set(turn, None);
        }
    }

    /// Keeps a place until `end`, or gives it up.
    fn set(&mut self, turn: Turn, place: Option<(Mono, Option<T>)>) {
        if let Some((end, takes)) = self.ends.remove(&turn) {
            self.by_end.remove(&(end, turn));
            if let Some(part) = takes.map(|takes| (turn.0, takes))
                && let Some(count @ 2..) = self.takers.remove(&part)
            {
                self.takers.insert(part, count - 1);
            }
        }
        if let Some((end, takes)) = place {
            self.ends.insert(turn, (end, takes));
            self.by_end.insert((end, turn));
            if let Some(takes) = takes {
                *self.takers.entry((turn.0, takes)).or_default() += 1;
            }
        }
    }
}

impl Role {
    fn of(registration: &Registration) -> Self {
        if registration.kind == Kind::Stream {
            registration.group.map_or(Self::Reader, Self::Consumer)
        } else if registration.kind == Kind::SortedSet {
            Self::MemberTaker
        } else {
            Self::ListTaker
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Hlc;

    const KEY: Token = Token(7);
    const NODE: NodeId = NodeId([1; 16]);
    const DEADLINE: Mono = Mono(5_000_000);

    /// Clients that began to wait at these times, each of which is its call id too.
    fn waiting(times: impl IntoIterator<Item = u64>, is_reader: bool) -> BlockedClients {
        let mut clients = BlockedClients::default();
        let kind = if is_reader { Kind::Stream } else { Kind::List };
        for time in times {
            clients.register(NODE, &Registration { kind, ..client(time) }, Mono(0));
        }
        clients
    }

    fn list(elements: usize) -> Option<(Kind, usize)> {
        (elements > 0).then_some((Kind::List, elements))
    }

    fn client(time: u64) -> Registration {
        // Neighbours share a timestamp, as clients of different shards can.
        let since = Arrival { time: Hlc(time / 2), serial: time };
        let (call, tokens) = (CallId(time), vec![KEY]);
        Registration {
            call,
            since,
            lease_ms: 1_000,
            tokens,
            kind: Kind::List,
            has_waited: false,
            is_ordered: true,
            takes: Some(Takes::Head),
            group: None,
        }
    }

    fn woken(clients: &mut BlockedClients, ms: u64) -> Vec<u64> {
        clients.advance(Mono(0).plus_ms(ms)).iter().map(|(_, call)| call.0).collect()
    }

    #[test]
    fn a_write_wakes_one_client_for_each_element_in_the_order_of_arrival() {
        let mut clients = waiting([30, 10, 20], false);
        clients.on_write(Token(8), list(5), Mono(0));
        clients.on_write(KEY, list(2), Mono(0));
        assert_eq!(woken(&mut clients, 0), [10, 20]);
        clients.on_write(KEY, list(0), Mono(0));
        assert!(woken(&mut clients, 500).is_empty(), "the elements were taken");
    }

    #[test]
    fn a_burst_of_pushes_and_pops_wakes_one_client_for_each_element() {
        let mut clients = waiting(0..9_000, false);
        (1..=500).for_each(|length| clients.on_write(KEY, list(length), Mono(0)));
        assert_eq!(woken(&mut clients, 0), (0..500).collect::<Vec<_>>());
        assert_eq!(woken(&mut clients, RESPONSE_MS).len(), ESCALATION, "they are only slow");
        for (time, length) in (0..).zip((0..500).rev()) {
            clients.on_run(NODE, &client(time));
            clients.on_write(KEY, list(length), Mono(0).plus_ms(RESPONSE_MS));
        }
        assert!(woken(&mut clients, 500).is_empty());
    }

    #[test]
    fn steady_writes_do_not_keep_elements_for_clients_that_have_gone() {
        let mut clients = waiting(0..9, false);
        clients.on_write(KEY, list(3), Mono(0));
        assert_eq!(woken(&mut clients, 0), [0, 1, 2]);
        for (ms, expected) in [(TURN_MS - 1, 0), (TURN_MS, 3)] {
            clients.end_turns(Mono(0).plus_ms(ms));
            clients.on_write(KEY, list(3), Mono(0).plus_ms(ms));
            assert_eq!(woken(&mut clients, ms).len(), expected);
        }
    }

    #[test]
    fn a_write_wakes_one_consumer_of_each_group_until_one_finds_nothing() {
        let consumer =
            |time, group| Registration { kind: Kind::Stream, group: Some(group), ..client(time) };
        let mut clients = waiting([5], true);
        for (time, group) in [(10, 1), (20, 1), (30, 2), (40, 2)] {
            clients.register(NODE, &consumer(time, group), Mono(0));
        }
        clients.on_write(KEY, list(0), Mono(0));
        assert_eq!(woken(&mut clients, 0), [5, 10, 30]);
        clients.register(NODE, &consumer(10, 1), Mono(0));
        assert_eq!(woken(&mut clients, RESPONSE_MS), [40]);
    }

    #[test]
    fn clients_that_do_not_come_are_passed_over_ever_faster() {
        let mut clients = waiting(1..=30, false);
        clients.on_write(KEY, list(1), Mono(0));
        let counts = [0, 1, 2, 3, 4].map(|step| woken(&mut clients, step * RESPONSE_MS).len());
        assert_eq!(counts, [1, 4, 16, 9, 0]);
        clients.end_turns(Mono(0).plus_ms(3 * RESPONSE_MS + TURN_MS));
        assert_eq!(clients.deadline(), None);
    }

    #[test]
    fn a_command_waits_for_older_woken_clients_but_not_for_long() {
        let mut clients = waiting([10, 20, 30], false);
        clients.on_write(KEY, list(3), Mono(0));
        let may_run = |clients: &mut BlockedClients, times: [u64; 3]| {
            times.map(|time| clients.takes_turn(NODE, &client(time), DEADLINE))
        };
        assert_eq!(may_run(&mut clients, [40, 30, 10]), [false, false, true]);
        assert!(clients.takes_turn(
            NODE,
            &Registration { is_ordered: false, ..client(50) },
            DEADLINE
        ));
        assert!(clients.takes_turn(
            NODE,
            &Registration { tokens: vec![Token(8)], ..client(60) },
            DEADLINE
        ));
        clients.end_turns(Mono(0).plus_ms(TURN_MS));
        assert_eq!(may_run(&mut clients, [40, 30, 40]), [false, true, true], "20 has gone");
    }

    #[test]
    fn a_command_that_waits_for_a_slow_log_keeps_its_place() {
        let mut clients = waiting([10, 20], false);
        clients.on_write(KEY, list(2), Mono(0));
        clients.on_arrival(NODE, &client(10), DEADLINE);
        clients.end_turns(Mono(0).plus_ms(10 * TURN_MS));
        assert!(!clients.takes_turn(NODE, &client(20), DEADLINE));
        clients.end_turns(DEADLINE);
        assert!(clients.takes_turn(NODE, &client(20), DEADLINE));
    }

    #[test]
    fn a_command_that_waits_for_pages_keeps_its_place() {
        let mut clients = BlockedClients::default();
        clients.set_turn(NODE, &client(10), Some(DEADLINE));
        assert!(!clients.takes_turn(NODE, &client(20), DEADLINE));
        assert!(clients.takes_turn(NODE, &client(10), DEADLINE));
        assert!(clients.takes_turn(NODE, &client(20), DEADLINE));
        assert_eq!(clients.deadline(), None);
    }

    #[test]
    fn a_client_that_was_served_waits_for_none_of_its_other_keys() {
        let mut clients = BlockedClients::default();
        let both = Registration { tokens: vec![KEY, Token(8)], ..client(1) };
        clients.register(NODE, &both, Mono(0));
        clients.on_write(KEY, list(1), Mono(0));
        assert!(clients.takes_turn(NODE, &both, DEADLINE) && clients.is_empty());
    }

    #[test]
    fn every_write_wakes_all_readers_whose_lease_lasts() {
        for (ms, expected) in [(999, 3), (1_000, 0)] {
            let mut clients = waiting(1..=3, true);
            clients.on_write(KEY, list(0), Mono(0).plus_ms(ms));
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
