//! The session token: the events that a client has seen in each partition. The client carries it
//! from node to node and treats it as opaque.
//!
//! | bytes | meaning |
//! | --- | --- |
//! | 1 | format, 1 |
//! | 4 | the first bytes of the cluster id |
//! | 2 | number of partitions, little-endian |
//! | varint a | number of actors |
//! | a x 8 | actors, ascending, little-endian |
//! | varint n | number of partitions with seen events |
//! | n x part | partition, 2 bytes little-endian, ascending; varint m; m x actor |
//! | actor | varints: its index in the list above, ascending; a base; w; w x (word, bits) |
//! | 2 | CRC16/XMODEM of the preceding bytes, little-endian |
//!
//! For each actor, the session has seen every event up to the base, plus those in the words: bit b
//! of word w is event 64 w + b. The token lists only events that some replica may lack, so it stays
//! nearly empty for a client that reads data with no recent writes. The empty token starts a
//! session. Source: the session guarantees of Terry et al., PDIS 1994.
//!
//! A former replica may lack events that the token no longer lists. So the token also has the
//! newest ring epoch in which the session has read, and a node at an earlier one refuses its reads.
//! Inside a clock, that epoch is the base of `RING_ACTOR`. The encoding has it in partition 0.
//!
//! A session does not affect what a write replaces or returns, and a pipelined request is not
//! constrained by replies that have not arrived yet. A replica that lost an unknown part of its
//! disk may pass on a value without the record of what it replaced. Until the other replicas are
//! reachable, a session may then see the older value as a sibling.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::context::{take, take_varint};
use super::{Actor, Dot, PartitionClock};
use crate::encoding::put_varint;
use crate::hash::{PartitionId, Token, crc16};
use crate::limits::SESSION_ENTRIES_MAX;

const FORMAT: u8 = 1;
/// The most bitmap words that a session's writes leave for one actor of one partition.
const WRITTEN_WORDS_MAX: usize = 8;

/// The actor whose events are ring epochs. No node has its tag, and no Paxos log reaches its
/// generation.
const RING_ACTOR: Actor = Actor(0xffff_ffff);

/// Identifies the ring that a session belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ring {
    /// The first bytes of the cluster id.
    pub cluster: [u8; 4],
    /// Number of partitions; 0 in a session that has seen nothing.
    pub partitions: u16,
}

/// The events that a client has seen in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionToken {
    ring: Ring,
    seen: BTreeMap<PartitionId, PartitionClock>,
    ring_epoch: u32,
}

/// The part of a session that a single-key request needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionPart {
    /// The ring that the session belongs to.
    pub ring: Ring,
    /// The events seen in the key's partition.
    pub seen: PartitionClock,
}

impl PartitionClock {
    /// Adds a ring epoch to the events of a session.
    pub(crate) fn add_ring_epoch(&mut self, epoch: u32) {
        if epoch > 0 {
            self.add_part(RING_ACTOR, epoch.into(), &[]);
        }
    }

    /// The ring epoch among the events of a session; 0 if there is none.
    pub(crate) fn ring_epoch(&self) -> u32 {
        u32::try_from(self.base_of(RING_ACTOR)).unwrap_or(u32::MAX)
    }

    pub(crate) fn without_ring_epoch(self) -> Self {
        self.without_actor(RING_ACTOR)
    }
}

impl SessionToken {
    /// What the session has seen of each partition, as far as some replica may lack it.
    pub(crate) fn seen(&self) -> &BTreeMap<PartitionId, PartitionClock> {
        &self.seen
    }

    /// Whether the session is not yet bound to a cluster.
    pub fn is_new(&self) -> bool {
        self.ring.partitions == 0
    }

    /// Whether the token exceeds the size that nodes accept. The client must then start a new
    /// session.
    pub fn is_too_large(&self) -> bool {
        let entries = self.seen.values().flat_map(PartitionClock::parts);
        entries.map(|(_, _, above)| 1 + above.len()).sum::<usize>() > SESSION_ENTRIES_MAX
    }

    /// The part needed by a request for the key at ring token `place`; `None` if the request has no
    /// key.
    pub fn part(&self, place: Option<Token>) -> SessionPart {
        let place = place.filter(|_| !self.is_new());
        let partition = place.map(|place| place.partition(self.ring.partitions));
        let seen = partition.and_then(|partition| self.seen.get(&partition).cloned());
        let mut seen = seen.unwrap_or_default();
        seen.add_ring_epoch(self.ring_epoch);
        SessionPart { ring: self.ring, seen }
    }

    /// Records that the client has seen these events, and binds the session to `ring`.
    pub fn record(&mut self, ring: Ring, partition: PartitionId, seen: &PartitionClock) {
        self.ring = ring;
        self.ring_epoch = self.ring_epoch.max(seen.ring_epoch());
        let events = seen.clone().without_ring_epoch();
        if !events.is_empty() {
            self.seen.entry(partition).or_default().join(&events);
        }
    }

    /// Records a write of the client. Only a read removes events, so after many writes the session
    /// takes all older events of their leader instead of listing its own among them.
    pub(crate) fn record_write(&mut self, ring: Ring, partition: PartitionId, dot: Dot) {
        self.ring = ring;
        if dot.seq > 0 {
            let seen = self.seen.entry(partition).or_default();
            seen.add(dot);
            seen.fill_oldest_gaps(dot.actor, WRITTEN_WORDS_MAX);
        }
    }

    /// Updates a partition after the reply to a request that carried `sent`. Of those events and
    /// the ones just read, `unsettled` holds all that some replica may still lack.
    pub fn settle(
        &mut self,
        ring: Ring,
        partition: PartitionId,
        sent: &PartitionClock,
        unsettled: &PartitionClock,
    ) {
        if self.seen.get(&partition) == Some(&sent.clone().without_ring_epoch()) {
            self.seen.remove(&partition);
        }
        self.record(ring, partition, unsettled);
    }

    /// Merges another token of the same session. Returns `false`, and changes nothing, if that
    /// token belongs to another cluster.
    pub fn join(&mut self, other: &Self) -> bool {
        if other.is_new() {
            return true;
        }
        if !self.is_new() && self.ring != other.ring {
            return false;
        }
        self.ring = other.ring;
        self.ring_epoch = self.ring_epoch.max(other.ring_epoch);
        for (&partition, seen) in &other.seen {
            self.record(other.ring, partition, seen);
        }
        true
    }

    /// Encodes the token.
    pub fn encode(&self) -> Vec<u8> {
        if self.is_new() {
            return Vec::new();
        }
        let mut clocks = self.seen.clone();
        if self.ring_epoch > 0 {
            clocks.entry(PartitionId(0)).or_default().add_ring_epoch(self.ring_epoch);
        }
        let parts = || clocks.values().flat_map(PartitionClock::parts);
        let actors: BTreeSet<Actor> = parts().map(|(actor, ..)| actor).collect();
        let actors: Vec<Actor> = actors.into_iter().collect();
        let mut token = vec![FORMAT];
        token.extend_from_slice(&self.ring.cluster);
        token.extend_from_slice(&self.ring.partitions.to_le_bytes());
        push_length(&mut token, actors.len());
        for actor in &actors {
            token.extend_from_slice(&actor.0.to_le_bytes());
        }
        push_length(&mut token, clocks.len());
        for (partition, seen) in &clocks {
            token.extend_from_slice(&partition.0.to_le_bytes());
            push_length(&mut token, seen.actors());
            for (actor, base, above) in seen.parts() {
                let place = actors.binary_search(&actor).expect("the list has every actor");
                push_length(&mut token, place);
                put_varint(&mut token, base);
                push_length(&mut token, above.len());
                for &(word, bits) in above {
                    put_varint(&mut token, word);
                    put_varint(&mut token, bits);
                }
            }
        }
        let sum = crc16(&token);
        token.extend_from_slice(&sum.to_le_bytes());
        token
    }

    /// Decodes a token; `None` if it is corrupt, truncated or not from Peerage.
    pub fn decode(token: &[u8]) -> Option<Self> {
        if token.is_empty() {
            return Some(Self::default());
        }
        let (body, sum) = token.split_last_chunk::<2>()?;
        if crc16(body).to_le_bytes() != *sum {
            return None;
        }
        let mut rest = body;
        let [format] = *take::<1>(&mut rest).ok()?;
        let cluster = *take::<4>(&mut rest).ok()?;
        let partitions = u16::from_le_bytes(*take::<2>(&mut rest).ok()?);
        if format != FORMAT || !partitions.is_power_of_two() {
            return None;
        }
        let mut actors = Vec::new();
        for _ in 0..take_varint(&mut rest).ok()? {
            let actor = Actor(u64::from_le_bytes(*take::<8>(&mut rest).ok()?));
            push_ascending(&mut actors, actor, |actor| actor.0)?;
        }
        let ring = Ring { cluster, partitions };
        let mut session = Self { ring, ..Self::default() };
        let mut seen = BTreeMap::new();
        for _ in 0..take_varint(&mut rest).ok()? {
            let partition = PartitionId(u16::from_le_bytes(*take::<2>(&mut rest).ok()?));
            if partition.0 >= partitions {
                return None;
            }
            seen.insert(partition, take_seen(&actors, &mut rest)?);
        }
        for (partition, seen) in seen {
            session.record(ring, partition, &seen);
        }
        rest.is_empty().then_some(session)
    }
}

/// Decodes the events of one partition.
fn take_seen(actors: &[Actor], rest: &mut &[u8]) -> Option<PartitionClock> {
    let (mut seen, mut first) = (PartitionClock::new(), 0);
    for _ in 0..take_varint(rest).ok()? {
        let place = usize::try_from(take_varint(rest).ok()?).ok()?;
        let actor = *actors.get(place).filter(|_| place >= first)?;
        first = place + 1;
        let base = take_varint(rest).ok()?;
        let mut above = Vec::new();
        for _ in 0..take_varint(rest).ok()? {
            // A larger word index would overflow the event number.
            let word = take_varint(rest).ok().filter(|word| *word <= u64::MAX / 64)?;
            push_ascending(&mut above, (word, take_varint(rest).ok()?), |(word, _)| *word)?;
        }
        seen.add_part(actor, base, &above);
    }
    Some(seen)
}

/// Appends an item, or returns `None` if it is out of order, which only a forged token can cause.
/// Inserting millions of words in descending order would keep a node busy for hours.
fn push_ascending<T>(list: &mut Vec<T>, next: T, key: impl Fn(&T) -> u64) -> Option<()> {
    let ascends = list.last().is_none_or(|last| key(last) < key(&next));
    ascends.then(|| list.push(next))
}

fn push_length(token: &mut Vec<u8>, length: usize) {
    put_varint(token, u64::try_from(length).expect("a length fits 64 bits"));
}

#[cfg(test)]
mod tests {
    use super::*;

    const RING: Ring = Ring { cluster: [1, 2, 3, 4], partitions: 16 };

    fn place(partition: u64) -> Token {
        Token(partition << 60)
    }

    fn seen(dots: &[(u64, u64)]) -> PartitionClock {
        let mut clock = PartitionClock::new();
        for &(actor, seq) in dots {
            clock.add(Dot { actor: Actor(actor), seq });
        }
        clock
    }

    fn session() -> SessionToken {
        let mut session = SessionToken::default();
        session.record(RING, PartitionId(3), &seen(&[(7, 1), (9, 300)]));
        session.record(RING, PartitionId(12), &seen(&[(u64::MAX, u64::MAX)]));
        session.record(RING, PartitionId(3), &seen(&[(7, 5), (8, 1), (9, 2)]));
        session
    }

    #[test]
    fn a_session_records_the_events_seen_per_partition() {
        let session = session();
        let all = seen(&[(7, 1), (7, 5), (8, 1), (9, 2), (9, 300)]);
        assert_eq!(session.part(Some(place(3))).seen, all);
        assert_eq!(session.part(Some(place(4))), SessionPart { ring: RING, seen: seen(&[]) });
        let mut one = SessionToken::default();
        one.record(RING, PartitionId(12), &session.part(Some(place(12))).seen);
        let mut joined = SessionToken::default();
        assert!(joined.join(&one) && joined.join(&session) && joined.join(&one));
        assert_eq!(joined, session);
        let mut other = SessionToken::default();
        other.record(Ring { cluster: [9; 4], ..RING }, PartitionId(3), &seen(&[(7, 9)]));
        assert!(!joined.join(&other));
        assert_eq!(joined, session);
    }

    #[test]
    fn settling_drops_replicated_events_and_keeps_newer_ones() {
        let (mut session, three) = (session(), PartitionId(3));
        let sent = session.part(Some(place(3))).seen;
        session.settle(RING, three, &sent, &seen(&[(8, 1)]));
        assert_eq!(session.part(Some(place(3))).seen, seen(&[(8, 1)]));
        session.settle(RING, three, &sent, &seen(&[(8, 2)]));
        assert_eq!(session.part(Some(place(3))).seen, seen(&[(8, 1), (8, 2)]));
    }

    #[test]
    fn the_newest_ring_epoch_outlasts_the_events_and_reaches_every_request() {
        let at = |epoch| {
            let mut clock = PartitionClock::new();
            clock.add_ring_epoch(epoch);
            clock
        };
        let mut session = session();
        for (partition, epoch) in [(3, 8), (12, 5)] {
            let sent = session.part(Some(place(partition.into()))).seen;
            session.settle(RING, PartitionId(partition), &sent, &at(epoch));
        }
        assert!(session.seen().is_empty());
        let mut joined = SessionToken::default();
        assert!(joined.join(&SessionToken::decode(&session.encode()).unwrap()));
        assert_eq!(joined, session);
        assert_eq!([joined.part(Some(place(7))).seen, joined.part(None).seen], [at(8), at(8)]);
    }

    #[test]
    fn a_token_round_trips_and_a_forged_one_is_refused() {
        let token = session().encode();
        assert_eq!(SessionToken::decode(&token), Some(session()));
        assert_eq!(SessionToken::decode(b""), Some(SessionToken::default()));
        assert_eq!(SessionToken::default().encode(), b"");
        for index in 0..token.len() {
            let mut forged = token.clone();
            forged[index] ^= 0x10;
            assert_eq!(SessionToken::decode(&forged), None, "byte {index}");
            assert!(index == 0 || SessionToken::decode(&token[..index]).is_none());
        }
    }

    #[test]
    fn a_session_has_a_size_limit() {
        let many: Vec<(u64, u64)> =
            (1..=u64::try_from(SESSION_ENTRIES_MAX).unwrap()).map(|actor| (actor, 1)).collect();
        let mut session = SessionToken::default();
        session.record(RING, PartitionId(3), &seen(&many));
        assert!(!session.is_too_large());
        session.record(RING, PartitionId(4), &seen(&[(1, 1)]));
        assert!(session.is_too_large());
    }

    /// A checksum does not protect against deliberately crafted bytes.
    #[test]
    fn malformed_session_tokens_are_refused_or_harmless() {
        let signed = |body: &[u8]| {
            let mut token = [&[FORMAT, 1, 2, 3, 4, 16, 0][..], body].concat();
            let sum = crc16(&token).to_le_bytes();
            token.extend_from_slice(&sum);
            SessionToken::decode(&token)
        };
        let actor = [1, 7, 0, 0, 0, 0, 0, 0, 0];
        let with = |rest: &[u8]| signed(&[&actor[..], rest].concat());
        assert!(with(&[1, 3, 0, 1, 0, 9, 0]).is_some());
        assert!(with(&[1, 16, 0, 1, 0, 9, 0]).is_none(), "a partition beyond the ring");
        assert!(with(&[1, 3, 0, 1, 1, 9, 0]).is_none(), "an actor that is not listed");
        assert!(with(&[1, 3, 0, 1, 0, 9, 0, 0]).is_none(), "bytes behind the end");
        assert!(signed(&[0xff, 0xff, 0xff, 0xff, 0x0f]).is_none(), "actors that do not come");
        let last = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x03];
        let word = |word: &[u8]| with(&[&[1, 3, 0, 1, 0, 0, 1], word, &[1]].concat());
        assert!(word(&last).is_some(), "the last word");
        assert!(word(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x07]).is_none());
        assert!(with(&[1, 3, 0, 1, 0, 0, 2, 4, 1, 5, 1]).is_some());
        assert!(with(&[1, 3, 0, 1, 0, 0, 2, 5, 1, 4, 1]).is_none(), "words that descend");
        assert!(with(&[1, 3, 0, 2, 0, 9, 0, 0, 9, 0]).is_none(), "one actor twice");
        let actors = |first: u8, second: u8| {
            let [first, second] = [first, second].map(|actor| u64::from(actor).to_le_bytes());
            signed(&[&[2], &first[..], &second, &[1, 3, 0, 1, 0, 9, 0]].concat())
        };
        assert!(actors(7, 8).is_some());
        assert!(actors(8, 7).is_none(), "actors that descend");
    }

    #[test]
    fn a_session_that_only_writes_stays_small_and_covers_its_writes() {
        let (mut session, partition) = (SessionToken::default(), PartitionId(3));
        let dots = (1..=2_000).map(|number| Dot { actor: Actor(7), seq: 50 * number });
        for dot in dots.clone() {
            session.record_write(RING, partition, dot);
            assert!(session.encode().len() < 150, "after {dot}");
            let seen = &session.seen[&partition];
            assert_eq!(seen.highest_of(dot.actor), dot.seq);
            assert!(!seen.contains(Dot { seq: dot.seq - 1, ..dot }), "it may still be in flight");
        }
        assert!(dots.into_iter().all(|dot| session.seen[&partition].contains(dot)));
    }
}
