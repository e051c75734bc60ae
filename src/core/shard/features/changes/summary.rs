//! A summary of a cursor, short enough for an HTTP header on any ring.
//!
//! It keeps the offsets in the journals, if they fit, and only a digest of the clocks of each group
//! of partitions. To resume, the coordinator asks where each partition is now. A partition goes on
//! if the same journal answers, or if the clocks of its group are unchanged; any other is reset.

use std::collections::BTreeMap;

use super::cursor::Cursor;
use crate::causality::{NodeTag, PartitionClock};
use crate::encoding::{put_varint, varint};
use crate::hash::{self, Fingerprint, Token};
use crate::limits::{EVENT_ID_BYTES_MAX, PARTITIONS_MAX};
use crate::shard::protocol::changes::{Bookmark, Position};

/// Differs from the formats of a whole cursor.
const FORMAT: u8 = 2;
const CHECKSUM_BYTES: usize = 8;
const DIGEST_BYTES: usize = 8;
/// The room for journals and digests: an id before base64, less the header and the checksum.
const ROOM_BYTES: usize = EVENT_ID_BYTES_MAX / 4 * 3 - 64;
/// The journals are left out if they leave room for fewer digests.
const DIGESTS_MIN: usize = 16;

/// What a summary says about a consumer.
#[derive(Debug, Default)]
pub(super) struct Summary {
    /// Identifies the feed; see [`Cursor::feed`].
    pub(super) feed: u64,
    pub(super) first: u16,
    pub(super) partitions: usize,
    /// The earliest of all bookmarks.
    settled_ms: u64,
    /// The node, the id and the lowest offset of each journal.
    journals: Vec<(NodeTag, u64, u64)>,
    /// For each partition, the index of its journal and whether its snapshot is under way. It is
    /// empty if the journals are left out.
    places: Vec<(usize, bool)>,
    digests: Vec<u64>,
}

/// The summary of a cursor that this node has just issued; `None` if the bytes are not a cursor.
pub fn summarize_cursor(cursor: &[u8]) -> Option<Vec<u8>> {
    Cursor::decode_unverified(cursor).map(|cursor| Summary::of(&cursor).encode())
}

/// A cursor from which any feed resets all slots, because it has no partition.
pub fn resetting_cursor() -> Vec<u8> {
    Summary::default().encode()
}

impl Summary {
    fn of(cursor: &Cursor) -> Self {
        let positions = &cursor.positions;
        let mut summary = Self {
            feed: cursor.feed.unwrap_or(0),
            first: cursor.first,
            partitions: positions.len(),
            settled_ms: positions
                .iter()
                .map(|position| position.bookmark.settled_ms)
                .min()
                .unwrap_or(0),
            ..Self::default()
        };
        let mut indexes = BTreeMap::new();
        for Position { bookmark, scan, .. } in positions {
            let index = *indexes.entry((bookmark.node, bookmark.journal)).or_insert_with(|| {
                summary.journals.push((bookmark.node, bookmark.journal, bookmark.offset));
                summary.journals.len() - 1
            });
            let (.., offset) = &mut summary.journals[index];
            *offset = bookmark.offset.min(*offset);
            summary.places.push((index, scan.is_some()));
        }
        let mut groups = ROOM_BYTES.saturating_sub(summary.encode_journals().len()) / DIGEST_BYTES;
        if groups < DIGESTS_MIN {
            (summary.journals, summary.places) = (Vec::new(), Vec::new());
            groups = ROOM_BYTES / DIGEST_BYTES;
        }
        let groups = positions.chunks(summary.group_size(groups).next_power_of_two());
        summary.digests = groups.map(|group| summary.digest(group)).collect();
        summary
    }

    /// The positions to go on from, given those of a feed that starts now. Each comes with whether
    /// its partition is reset.
    pub(super) fn resume(&self, current: &[Position]) -> Vec<(Position, bool)> {
        let size = self.group_size(self.digests.len());
        let digests: Vec<u64> = current.chunks(size).map(|group| self.digest(group)).collect();
        let resume = |(index, now): (usize, &Position)| {
            let place = self.places.get(index);
            let (node, journal, offset) =
                place.map_or((now.bookmark.node, 0, 0), |&(journal, _)| self.journals[journal]);
            let bookmark = Bookmark { node, journal, offset, settled_ms: self.settled_ms };
            let scan = place.is_some_and(|&(_, is_scanning)| is_scanning).then_some(Token(0));
            let clock = now.reported.clone();
            if digests.get(index / size) == self.digests.get(index / size) {
                (Position { reported: clock, seen: None, bookmark, scan }, false)
            } else if journal == now.bookmark.journal {
                // The consumer has seen nothing that this replica lacks.
                let reported = PartitionClock::new();
                (Position { reported, seen: Some(clock), bookmark, scan }, false)
            } else {
                (Position { scan: Some(Token(0)), ..now.clone() }, true)
            }
        };
        current.iter().enumerate().map(resume).collect()
    }

    /// The replica that answered last for the partition with this index.
    pub(super) fn node(&self, index: usize) -> Option<NodeTag> {
        self.places.get(index).map(|&(journal, _)| self.journals[journal].0)
    }

    /// `None` if the bytes are not an intact summary.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        bytes.first().filter(|&&format| format == FORMAT)?;
        let (body, _) = bytes.split_last_chunk().filter(|(body, end)| checksum(body) == **end)?;
        let mut rest = body.get(1..)?;
        let mut next = || {
            let (number, length) = varint(rest)?;
            rest = rest.get(length..)?;
            Some(number)
        };
        let count =
            |number: u64| u16::try_from(number).ok().filter(|&count| count <= PARTITIONS_MAX);
        let (feed, first, partitions) = (next()?, count(next()?)?, count(next()?)?.into());
        let mut summary = Self { feed, first, partitions, settled_ms: next()?, ..Self::default() };
        let journals = usize::from(count(next()?)?);
        for _ in 0..journals {
            summary.journals.push((NodeTag(u32::try_from(next()?).ok()?), next()?, next()?));
        }
        for _ in (0..partitions).take_while(|_| journals > 0) {
            let place = usize::try_from(next()?).ok().filter(|place| place >> 1 < journals)?;
            summary.places.push((place >> 1, place & 1 == 1));
        }
        summary.digests = rest.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        Some(summary)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        for number in [self.feed, self.first.into(), self.partitions as u64, self.settled_ms] {
            put_varint(&mut out, number);
        }
        out.extend(self.encode_journals());
        out.extend(self.digests.iter().flat_map(|digest| digest.to_le_bytes()));
        out.extend(checksum(&out));
        out
    }

    fn encode_journals(&self) -> Vec<u8> {
        let journals = self.journals.iter().flat_map(|&(node, id, at)| [node.0.into(), id, at]);
        let places = self.places.iter().map(|&(at, scans)| (at as u64) << 1 | u64::from(scans));
        let mut out = Vec::new();
        for number in [self.journals.len() as u64].into_iter().chain(journals).chain(places) {
            put_varint(&mut out, number);
        }
        out
    }

    fn group_size(&self, groups: usize) -> usize {
        self.partitions.div_ceil(groups.max(1)).max(1)
    }

    /// The digest of a group. If the group has state that a summary cannot hold, its digest matches
    /// no current group.
    fn digest(&self, group: &[Position]) -> u64 {
        let mut digest = Fingerprint::default();
        for Position { reported, seen, scan, .. } in group {
            digest.add(&reported.without_departed_counts().digest().to_le_bytes());
            digest.add(&[u8::from(seen.is_some() || scan.is_some() && self.places.is_empty())]);
        }
        digest.finish()
    }
}

fn checksum(body: &[u8]) -> [u8; CHECKSUM_BYTES] {
    *hash::digest(body).first_chunk().expect("a digest has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot};

    #[test]
    fn a_summary_fits_on_any_ring_and_resets_only_a_changed_group_in_another_journal() {
        for (partitions, journals) in [(1, 1), (1_024, 3), (1_024, 900), (4_096, 9), (16_384, 2)] {
            let position = |number: u64| {
                let mut reported = PartitionClock::new();
                reported.add_run(Actor(7), 1..=number + 1);
                let (node, journal) = (NodeTag(u32::MAX), u64::MAX - number % journals);
                let bookmark = Bookmark { node, journal, offset: u64::MAX, settled_ms: u64::MAX };
                Position { reported, bookmark, ..Position::default() }
            };
            let positions = (0..partitions).map(position).collect();
            let cursor = Cursor { positions, feed: Some(u64::MAX), ..Cursor::default() };
            let bytes = Summary::of(&cursor).encode();
            assert!(bytes.len() <= EVENT_ID_BYTES_MAX / 4 * 3, "{partitions}: {}", bytes.len());
            assert!(Summary::decode(&bytes[..bytes.len() - 1]).is_none());
            let (summary, mut now) = (Summary::decode(&bytes).unwrap(), cursor.positions);
            for position in &mut now {
                position.bookmark.journal = 1;
            }
            now[0].reported.add(Dot { actor: Actor(8), seq: 1 });
            let size = summary.group_size(summary.digests.len());
            for (index, (position, is_reset)) in summary.resume(&now).into_iter().enumerate() {
                assert_eq!((is_reset, position.scan.is_some()), (index < size, index < size));
            }
        }
    }
}
