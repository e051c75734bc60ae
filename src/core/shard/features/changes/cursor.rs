//! The cursor of a feed: a consumer's position in each partition.
//!
//! It is encoded as varints. Actors and bookmarks repeat across partitions, so each is written once
//! and then named by its number. A digest over the cluster, the bucket and the prefix ends it. The
//! digest has no secret, so decoding also bounds every number: a cursor that somebody has computed
//! can misplace only that consumer's own feed.
//!
//! Most clocks have the same actors. Each such list is written only once too, so an entry of a
//! clock costs no more than its number of events, and that of a departed member costs nothing. The
//! tag of the feed shares a number with the time at which the consumer caught up.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use crate::api::Fault;
use crate::api::changes::KeyFilter;
use crate::causality::{Actor, Dot, NodeTag, PartitionClock};
use crate::cluster::ClusterId;
use crate::encoding::{put_varint, varint};
use crate::hash::{self, Fingerprint, Token};
use crate::limits::PARTITIONS_MAX;
use crate::shard::protocol::changes::{Bookmark, Position};

const DIGEST_BYTES: usize = 12;
/// No event has a higher number. It leaves room to add up the events of a clock.
const EVENT_MAX: u64 = 1 << 48;
/// Set in a time that has the tag of a feed above its `TIME_BITS` lowest bits.
const TAGGED: u64 = 1 << 63;
const TIME_BITS: u32 = 16;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;

/// Where a consumer is in the whole feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The partition of the first position.
    pub(super) first: u16,
    pub(super) positions: Vec<Position>,
    /// The [`feed_tag`] of the request that this cursor answered, if the cursor has one.
    pub(super) feed: Option<u64>,
    /// When the cursor was issued, in milliseconds since the Unix epoch, if it had caught up then;
    /// else 0. Only the lowest bits are encoded.
    pub(super) caught_up_ms: u64,
    /// Since when the replicas of some partition have been behind the cursor; 0 if they are not.
    pub(super) stalled_ms: u64,
}

/// What precedes the positions of a cursor. [`Cursor`] explains the other fields.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Header {
    pub(super) first: u16,
    pub(super) count: usize,
    pub(super) feed: Option<u64>,
    pub(super) caught_up_ms: u64,
    pub(super) stalled_ms: u64,
    /// Every bookmark is settled at least up to this time, so consumers can share their positions.
    pub(super) settled_ms: u64,
}

/// How the clocks are encoded. It is the first byte of a cursor; 2 belongs to summaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Format {
    /// Each clock lists its actors. Like the next, it is only read: consumers store cursors.
    ListedActors = 1,
    /// Each clock has the number of a list of [`Column`]s.
    SharedActors = 3,
    /// The same, with [`Header::settled_ms`].
    #[default]
    SharedTime = 4,
}

/// An entry of a clock without its events.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Column {
    actor: Actor,
    kind: ColumnKind,
}

/// What a clock has for a column.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ColumnKind {
    /// The number of the actor's events.
    Events = 0,
    /// That number, and the events after a gap.
    EventsWithGaps = 1,
    /// The number of the events of retired actors.
    Retired = 2,
    /// Nothing, because every replica has had all events of a departed member.
    Departed = 3,
}

impl Cursor {
    pub(super) fn encode(&self, cluster: ClusterId, filter: &KeyFilter) -> Vec<u8> {
        let Self { first, ref positions, feed, caught_up_ms, stalled_ms } = *self;
        let count = positions.len();
        let header = Header { first, count, feed, caught_up_ms, stalled_ms, settled_ms: 0 };
        let mut writer = Writer::default();
        for position in positions {
            writer.position(position);
        }
        header.encode(&writer.out, cluster, filter)
    }

    pub(super) fn decode(
        bytes: &[u8],
        cluster: ClusterId,
        filter: &KeyFilter,
    ) -> Result<Self, Fault> {
        Header::decode(bytes, cluster, filter)?;
        Self::decode_unverified(bytes).ok_or_else(bad_cursor)
    }

    pub(super) fn decode_unverified(bytes: &[u8]) -> Option<Self> {
        let (rest, _) = bytes.split_last_chunk::<DIGEST_BYTES>()?;
        Reader { rest, ..Reader::default() }.cursor()
    }
}

impl Header {
    /// The cursor with these encoded positions.
    pub(super) fn encode(
        self,
        positions: &[u8],
        cluster: ClusterId,
        filter: &KeyFilter,
    ) -> Vec<u8> {
        let mut writer = Writer::default();
        let tag = self.feed.map_or(0, |feed| TAGGED | feed << TIME_BITS);
        writer.put(&[Format::SharedTime as u64, self.first.into(), self.count as u64]);
        writer.put(&[tag | self.caught_up_ms & TIME_MASK, self.stalled_ms, self.settled_ms]);
        writer.out.extend_from_slice(positions);
        let digest = digest(cluster, filter, &writer.out);
        writer.out.extend(digest);
        writer.out
    }

    /// Verifies a cursor, and returns its header and its encoded positions.
    pub(super) fn decode<'a>(
        bytes: &'a [u8],
        cluster: ClusterId,
        filter: &KeyFilter,
    ) -> Result<(Self, &'a [u8]), Fault> {
        let body =
            bytes.split_last_chunk().filter(|(body, end)| digest(cluster, filter, body) == **end);
        let mut reader = Reader { rest: body.ok_or_else(bad_cursor)?.0, ..Reader::default() };
        Ok((reader.header().ok_or_else(bad_cursor)?, reader.rest))
    }

    /// The milliseconds since the consumer caught up, if it has. The value wraps after about a
    /// minute.
    pub(super) fn idle_ms(self, unix_ms: u64) -> Option<u64> {
        let then = self.caught_up_ms;
        (then != 0).then(|| (unix_ms & TIME_MASK).abs_diff(then & TIME_MASK))
    }
}

/// Encodes positions that have only a clock and a bookmark.
pub(super) fn encode_clocks<'a>(
    places: impl Iterator<Item = (&'a PartitionClock, Bookmark)>,
) -> Vec<u8> {
    let mut writer = Writer::default();
    for (clock, bookmark) in places {
        writer.bookmark(bookmark, 0);
        writer.clock(clock);
    }
    writer.out
}

fn bad_cursor() -> Fault {
    let text = "it is damaged, or belongs to another cluster, bucket or prefix; start again \
                without a cursor";
    Fault::BadCursor { text: text.to_owned() }
}

/// Identifies the keys that a request follows, which also depend on the scope of its token.
pub(super) fn feed_tag(cluster: ClusterId, filter: &KeyFilter) -> u64 {
    let KeyFilter { bucket, prefix, allowed } = filter;
    let prefixes = if filter.matches(*bucket, prefix) {
        BTreeSet::from([prefix])
    } else {
        allowed.iter().filter(|allowed| allowed.starts_with(prefix)).collect()
    };
    let mut tag = Fingerprint::default();
    tag.add(&cluster.0);
    tag.add(&bucket.0.to_le_bytes());
    for prefix in prefixes {
        tag.add(prefix);
    }
    tag.finish() >> (TIME_BITS + 1)
}

fn digest(cluster: ClusterId, filter: &KeyFilter, body: &[u8]) -> [u8; DIGEST_BYTES] {
    let (bucket, prefix) = (filter.bucket.0.to_le_bytes(), hash::digest(&filter.prefix));
    let digest = hash::digest(&[&cluster.0[..], &bucket, &prefix, body].concat());
    *digest.first_chunk().expect("a digest has 32 bytes")
}

#[derive(Default)]
struct Writer {
    out: Vec<u8>,
    lists: BTreeMap<SmallVec<[Column; 6]>, u64>,
    actors: BTreeMap<Actor, u64>,
    bookmarks: BTreeMap<Bookmark, u64>,
}

impl Writer {
    fn position(&mut self, position: &Position) {
        let Position { reported, seen, bookmark, scan } = position;
        self.bookmark(*bookmark, u64::from(seen.is_some()) << 1 | u64::from(scan.is_some()));
        self.clock(reported);
        if let Some(seen) = seen {
            self.clock(seen);
        }
        if let Some(token) = scan {
            self.put(&[token.0]);
        }
    }

    fn bookmark(&mut self, bookmark: Bookmark, flags: u64) {
        let (number, is_new) = number_of(&mut self.bookmarks, bookmark);
        self.put(&[number << 2 | flags]);
        if is_new {
            let Bookmark { node, journal, offset, settled_ms } = bookmark;
            self.put(&[node.0.into(), journal, offset, settled_ms]);
        }
    }

    fn clock(&mut self, clock: &PartitionClock) {
        self.columns(clock);
        for ((actor, seq, above), is_departed) in clock.parts().zip(clock.departures()) {
            if !is_departed {
                self.events(Dot { actor, seq }.covered_events(), above);
            }
        }
    }

    fn columns(&mut self, clock: &PartitionClock) {
        let columns = || {
            clock.parts().zip(clock.departures()).map(|((actor, seq, above), is_departed)| {
                let kind = match above {
                    _ if is_departed => ColumnKind::Departed,
                    _ if Dot { actor, seq }.is_retirement() => ColumnKind::Retired,
                    [] => ColumnKind::Events,
                    [..] => ColumnKind::EventsWithGaps,
                };
                Column { actor, kind }
            })
        };
        let (number, is_new) = number_of(&mut self.lists, columns().collect());
        self.put(&[number]);
        if is_new {
            self.put(&[clock.actors() as u64]);
            for Column { actor, kind } in columns() {
                let (number, is_new) = number_of(&mut self.actors, actor);
                self.put(&[number << 2 | kind as u64]);
                if is_new {
                    self.put(&[actor.0]);
                }
            }
        }
    }

    fn events(&mut self, base: u64, above: &[(u64, u64)]) {
        self.put(&[base]);
        if !above.is_empty() {
            self.put(&[above.len() as u64]);
            for &(word, bits) in above {
                self.put(&[word, bits]);
            }
        }
    }

    fn put(&mut self, numbers: &[u64]) {
        for &number in numbers {
            put_varint(&mut self.out, number);
        }
    }
}

/// The number of a value in the order of first use, and whether this is that use.
fn number_of<K: Ord>(known: &mut BTreeMap<K, u64>, value: K) -> (u64, bool) {
    let next = known.len() as u64;
    let number = *known.entry(value).or_insert(next);
    (number, number == next)
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a [u8],
    format: Format,
    lists: Vec<Vec<Column>>,
    actors: Vec<Actor>,
    bookmarks: Vec<Bookmark>,
}

impl Reader<'_> {
    fn header(&mut self) -> Option<Header> {
        let formats = [Format::ListedActors, Format::SharedActors, Format::SharedTime];
        let number = self.number()?;
        self.format = formats.into_iter().find(|&format| format as u64 == number)?;
        let first = u16::try_from(self.number()?).ok()?;
        let count = usize::try_from(self.at_most(PARTITIONS_MAX.into())?).ok()?;
        let (time, stalled_ms) = (self.number()?, self.number()?);
        let settled_ms = if self.format == Format::SharedTime { self.number()? } else { 0 };
        let feed = time.checked_sub(TAGGED).map(|tagged| tagged >> TIME_BITS);
        Some(Header { first, count, feed, caught_up_ms: time & TIME_MASK, stalled_ms, settled_ms })
    }

    fn cursor(mut self) -> Option<Cursor> {
        let Header { first, count, feed, caught_up_ms, stalled_ms, settled_ms } = self.header()?;
        let mut positions: Vec<_> = (0..count).map(|_| self.position()).collect::<Option<_>>()?;
        for Position { bookmark, .. } in &mut positions {
            bookmark.settled_ms = bookmark.settled_ms.max(settled_ms);
        }
        self.rest.is_empty().then_some(Cursor { first, positions, feed, caught_up_ms, stalled_ms })
    }

    fn position(&mut self) -> Option<Position> {
        let head = self.number()?;
        let number = usize::try_from(head >> 2).ok()?;
        if number == self.bookmarks.len() {
            let node = NodeTag(u32::try_from(self.number()?).ok()?);
            let (journal, offset, settled_ms) = (self.number()?, self.number()?, self.number()?);
            self.bookmarks.push(Bookmark { node, journal, offset, settled_ms });
        }
        let (bookmark, reported) = (*self.bookmarks.get(number)?, self.clock()?);
        let seen = if head & 2 == 0 { None } else { Some(self.clock()?) };
        let scan = if head & 1 == 0 { None } else { Some(Token(self.number()?)) };
        Some(Position { reported, seen, bookmark, scan })
    }

    /// Actors and words must ascend, which keeps the work linear.
    fn clock(&mut self) -> Option<PartitionClock> {
        let (mut clock, mut last) = (PartitionClock::new(), None);
        let shared = if self.format == Format::ListedActors { None } else { Some(self.columns()?) };
        let count = shared.as_ref().map(|actors| actors.len() as u64).or_else(|| self.number())?;
        let mut shared = shared.into_iter().flatten();
        for _ in 0..count {
            let column = shared.next().or_else(|| self.column());
            let Column { actor, kind } = column.filter(|column| Some(column.actor) > last)?;
            let (base, words) = match kind {
                ColumnKind::Events => (self.at_most(EVENT_MAX)?, 0),
                ColumnKind::EventsWithGaps => (self.at_most(EVENT_MAX)?, self.number()?),
                ColumnKind::Retired => (Dot::retirement(actor, self.at_most(EVENT_MAX)?).seq, 0),
                ColumnKind::Departed => (Dot::retirement(actor, 0).seq, 0),
            };
            let word = |_| Some((self.at_most(EVENT_MAX / 64)?, self.number()?));
            let above: Vec<(u64, u64)> = (0..words).map(word).collect::<Option<_>>()?;
            if !above.is_sorted_by(|a, b| a.0 < b.0) || above.iter().any(|(_, bits)| *bits == 0) {
                return None;
            }
            clock.add_part(actor, base, &above);
            last = Some(actor);
        }
        Some(clock)
    }

    fn columns(&mut self) -> Option<Vec<Column>> {
        let number = usize::try_from(self.number()?).ok()?;
        if number == self.lists.len() {
            let columns = (0..self.number()?).map(|_| self.column()).collect::<Option<_>>()?;
            self.lists.push(columns);
        }
        self.lists.get(number).cloned()
    }

    fn column(&mut self) -> Option<Column> {
        let head = self.number()?;
        let (number, kind) = match self.format {
            Format::ListedActors => (head >> 1, head & 1),
            Format::SharedActors | Format::SharedTime => (head >> 2, head & 3),
        };
        let kind = match kind {
            0 => ColumnKind::Events,
            1 => ColumnKind::EventsWithGaps,
            2 => ColumnKind::Retired,
            _ => ColumnKind::Departed,
        };
        let number = usize::try_from(number).ok()?;
        if number == self.actors.len() {
            let actor = Actor(self.number()?);
            self.actors.push(actor);
        }
        Some(Column { actor: *self.actors.get(number)?, kind })
    }

    fn at_most(&mut self, max: u64) -> Option<u64> {
        self.number().filter(|&number| number <= max)
    }

    fn number(&mut self) -> Option<u64> {
        let (number, length) = varint(self.rest)?;
        self.rest = self.rest.get(length..)?;
        Some(number)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::hash::BucketId;

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn filter(bucket: u32, prefix: &'static str) -> KeyFilter {
        KeyFilter { bucket: BucketId(bucket), prefix: Bytes::from(prefix), allowed: Vec::new() }
    }

    fn sample() -> Cursor {
        let position = |number: u64| {
            let mut reported = PartitionClock::new();
            for seq in [1, 2, 3, 70 + number, 900] {
                reported.add(Dot { actor: Actor(u64::MAX - seq % 2), seq });
            }
            reported.retire(Dot::retirement(Actor(5), number));
            reported.add(Dot { actor: Actor(6), seq: 1 });
            reported.retire(Dot::retirement(Actor::new(NodeTag(1), 5), 0));
            let bookmark = Bookmark { journal: number % 2, offset: 9, ..Bookmark::default() };
            let seen = (number == 1).then(|| reported.clone());
            Position { reported, seen, bookmark, scan: (number == 2).then_some(Token(u64::MAX)) }
        };
        let positions = (0..4).map(position).collect();
        Cursor { first: 3, positions, feed: Some(4), caught_up_ms: 5, stalled_ms: 6 }
    }

    /// A cursor with these numbers and a correct digest.
    fn of_numbers(numbers: &[u64], filter: &KeyFilter) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.put(numbers);
        [&writer.out[..], &digest(CLUSTER, filter, &writer.out)].concat()
    }

    /// A cursor in the format [`Format::ListedActors`], and its encoding.
    fn with_listed_actors(filter: &KeyFilter) -> (Cursor, Vec<u8>) {
        let mut reported = PartitionClock::new();
        reported.add_part(Actor(5), 3, &[]);
        reported.add_part(Actor(7), 2, &[(1, 4)]);
        let bookmark = Bookmark { journal: 1, offset: 9, ..Bookmark::default() };
        let positions = vec![Position { reported, bookmark, ..Position::default() }];
        let cursor = Cursor { first: 3, positions, feed: None, caught_up_ms: 5, stalled_ms: 6 };
        let header: &[u64] = &[1, 3, 1, 5, 6];
        let numbers = [header, &[0, 0, 1, 9, 0], &[2], &[0, 5, 3], &[3, 7, 2, 1, 1, 4]].concat();
        (cursor, of_numbers(&numbers, filter))
    }

    #[test]
    fn a_cursor_is_valid_only_unchanged_and_for_its_own_feed() {
        let own = filter(1, "a");
        check_validity(&own, (sample(), sample().encode(CLUSTER, &own)));
        check_validity(&own, with_listed_actors(&own));
    }

    fn check_validity(own: &KeyFilter, (cursor, bytes): (Cursor, Vec<u8>)) {
        assert_eq!(Cursor::decode(&bytes, CLUSTER, own), Ok(cursor));
        assert!(Cursor::decode(&bytes, ClusterId([8; 16]), own).is_err());
        assert!(Cursor::decode(&bytes, CLUSTER, &filter(2, "a")).is_err());
        assert!(Cursor::decode(&bytes, CLUSTER, &filter(1, "ab")).is_err());
        for index in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[index] ^= 1;
            assert!(Cursor::decode(&changed, CLUSTER, own).is_err());
            assert!(Cursor::decode(&bytes[..index], CLUSTER, own).is_err());
        }
    }

    #[test]
    fn extreme_numbers_under_a_correct_digest_overflow_nothing() {
        let own = filter(1, "");
        check_extreme_numbers(&own, &sample().encode(CLUSTER, &own));
        check_extreme_numbers(&own, &with_listed_actors(&own).1);
    }

    fn check_extreme_numbers(own: &KeyFilter, bytes: &[u8]) {
        let mut rest = &bytes[..bytes.len() - DIGEST_BYTES];
        let mut numbers = Vec::new();
        while let Some((number, length)) = varint(rest) {
            numbers.push(number);
            rest = &rest[length..];
        }
        let mut refused = 0;
        for index in 0..numbers.len() {
            for extreme in [0, EVENT_MAX / 64, EVENT_MAX, u64::MAX - 1, u64::MAX] {
                let mut changed = numbers.clone();
                changed[index] = extreme;
                let Ok(cursor) = Cursor::decode(&of_numbers(&changed, own), CLUSTER, own) else {
                    refused += 1;
                    continue;
                };
                for clock in cursor.positions.iter().map(Position::required) {
                    assert!(clock.events() < 4 * EVENT_MAX && clock.includes(clock));
                }
            }
        }
        assert!(refused > numbers.len());
    }

    #[test]
    fn a_partition_of_three_restarted_nodes_takes_eleven_bytes() {
        let mut reported = PartitionClock::new();
        for node in (1..=3).map(NodeTag) {
            (1..=30).for_each(|epoch| reported.add_run(Actor::new(node, epoch), 1..=4));
            reported.retire(reported.retirement_before(Actor::new(node, 30)).unwrap());
        }
        let positions = vec![Position { reported, ..Position::default() }; 1_024];
        let cursor = Cursor { positions, ..Cursor::default() };
        let bytes = cursor.encode(CLUSTER, &filter(1, ""));
        assert_eq!(bytes.len() / 1_024, 11);
        assert_eq!(Cursor::decode_unverified(&bytes), Some(cursor));
    }

    #[test]
    fn departed_members_take_no_bytes_in_a_partition() {
        let (mut listed, nodes) = (PartitionClock::new(), (1..=52).map(NodeTag));
        nodes.clone().for_each(|node| listed.add_run(Actor::new(node, 7), 1..=4_000));
        let mut retired = listed.clone();
        nodes.for_each(|node| retired.retire(listed.retirement_of(node).unwrap()));
        assert_eq!(retired.events(), listed.events());
        let position = Position { reported: retired.clone(), ..Position::default() };
        let cursor = Cursor { positions: vec![position; 1_024], ..Cursor::default() };
        let bytes = cursor.encode(CLUSTER, &filter(1, ""));
        assert_eq!(bytes.len() / 1_024, 2);
        let reported = &Cursor::decode_unverified(&bytes).unwrap().positions[0].reported;
        assert_eq!(*reported, retired.without_departed_counts());
        for replica in [listed, retired] {
            assert!(replica.includes(reported) && reported.includes(&replica));
        }
    }
}
