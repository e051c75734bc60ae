//! Segment scanning for recovery: finds the valid records and tells a torn tail from corruption.
//!
//! Records are counted by LSN in a hot segment and by position in a cold one, so a gap in the count
//! is a lost record even if its bytes are zeros. A gap is a *torn tail* if no later record proves
//! that its group was fsynced. That group and everything after it were never acknowledged, and are
//! discarded. Any other gap is *corruption*: it is left in place and reported, and a Commit that
//! lists a lost record identifies it. The Commit is the last record of its group, so a one-record
//! gap just before a group start has lost only a Commit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::codec::{to_u64, to_usize};
use super::commit::{Name, decode_commit};
use super::record::{HEADER_BYTES, Header, Kind, LSN_MAX, Seed, is_of_newer_format, verify};
use super::segment::{SEGMENT_HEADER_BYTES, Segment};
use crate::planted::{Bug, planted};

/// Most of the newest segment is zeros and every startup reads it, so zeros are skipped a block at
/// a time.
const ZEROS: [u8; 4_096] = [0; 4_096];

/// A record with a valid checksum.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct Found {
    pub(in crate::store) offset: u64,
    pub(in crate::store) header: Header,
}

/// The range of records that a segment must hold, as known from MANIFEST or other segments.
#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct Expected {
    /// The count of the first record; `None` = accept any.
    pub(in crate::store) first: Option<u64>,
    /// The count after the last record; `None` = accept any.
    pub(in crate::store) next: Option<u64>,
    /// Whether this is the newest hot segment, the only one that may end in a torn tail.
    pub(in crate::store) newest: bool,
}

/// The result of scanning a segment.
#[derive(Debug, Default)]
pub(in crate::store) struct Contents {
    /// Its records, in order, Commits and Noops included.
    pub(in crate::store) records: Vec<Found>,
    /// Lost records that a Commit identifies.
    pub(in crate::store) lost: Vec<Name>,
    /// Whether records were lost that no Commit identifies.
    pub(in crate::store) unnamed: bool,
    /// Corrupt byte ranges.
    pub(in crate::store) regions: Vec<Range<u64>>,
    /// The end offset of the last record.
    pub(in crate::store) end: u64,
    /// The count after its last record.
    pub(in crate::store) next: Option<u64>,
    /// The torn tail after `end`: an incomplete group, or part of one.
    pub(in crate::store) torn: Option<Range<u64>>,
    /// Whether records can be appended at its end.
    pub(in crate::store) appendable: bool,
}

impl Contents {
    /// The byte ranges that may not be on stable storage: the last group written after all earlier
    /// ones were fsynced, plus any unsynced groups after it. Corrupt ranges are excluded, because
    /// they are never overwritten.
    pub(in crate::store) fn unsynced(&self) -> Vec<Range<u64>> {
        let last = self.records.iter().rfind(|found| found.header.after_sync);
        let first = last.and_then(|last| {
            self.records.iter().find(|found| found.header.lsn >= last.header.group())
        });
        let mut at = first.map_or(to_u64(SEGMENT_HEADER_BYTES), |first| first.offset);
        let mut unsynced = Vec::new();
        for region in &self.regions {
            unsynced.push(at..region.start);
            at = at.max(region.end);
        }
        unsynced.push(at..self.end);
        unsynced.retain(|range| !range.is_empty());
        unsynced
    }
}

/// Returns every record of a segment file whose checksum is valid at its offset, in order.
pub(in crate::store) fn find(bytes: &[u8], seed: Seed) -> Vec<Found> {
    let mut found = Vec::new();
    let mut at = SEGMENT_HEADER_BYTES;
    while at + HEADER_BYTES <= bytes.len() {
        let offset = to_u64(at);
        if let Some(header) = verify(&bytes[at..], seed, offset)
            && header.lsn <= LSN_MAX
        {
            at += header.bytes();
            found.push(Found { offset, header });
        } else if bytes[at..].starts_with(&ZEROS) {
            // No record starts with eight zeros, because they include its length.
            at += ZEROS.len();
        } else {
            at += 8;
        }
    }
    found
}

/// Whether a record of a newer format lies at the start of the file or behind one that was found.
pub(in crate::store) fn has_newer_record(bytes: &[u8], seed: Seed, found: &[Found]) -> bool {
    let mut ends =
        std::iter::once(to_u64(SEGMENT_HEADER_BYTES)).chain(found.iter().map(Found::end));
    ends.any(|offset| {
        is_of_newer_format(bytes.get(to_usize(offset)..).unwrap_or_default(), seed, offset)
    })
}

/// Whether re-reading the file might find more records: it has a gap or an invalid tail.
pub(in crate::store) fn is_suspicious(bytes: &[u8], found: &[Found]) -> bool {
    let mut end = to_u64(SEGMENT_HEADER_BYTES);
    for record in found {
        if record.offset != end {
            return true;
        }
        end = record.end();
    }
    tail(bytes, end).is_some()
}

impl Found {
    /// The offset of the next record.
    pub(in crate::store) fn end(&self) -> u64 {
        self.offset + u64::from(self.header.length)
    }

    /// The record's count: its position in a cold segment, its LSN in a hot one.
    fn count(&self, cold: bool) -> u64 {
        if cold { u64::from(self.header.index) } else { self.header.lsn }
    }
}

/// Works out which records a segment holds and which it lost.
pub(in crate::store) fn resolve(
    segment: &Segment,
    bytes: &Bytes,
    found: Vec<Found>,
    expected: Expected,
) -> Contents {
    let cold = segment.cold;
    let mut records = in_order(found, cold);
    let first = expected.first.or_else(|| records.first().map(|record| record.count(cold)));
    let cut = if expected.newest { torn_from(&records, first) } else { expected.next };
    if let Some(cut) = cut {
        records.retain(|record| record.count(cold) < cut);
    }
    let last = records.last().map(|record| record.count(cold) + 1);
    let next = cut.or(last).or(first);
    let mut contents = Contents { next, ..Contents::default() };
    if let (Some(first), Some(next)) = (first, next) {
        let missing = missing(&records, cold, first..next);
        name_missing(&mut contents, &records, cold, bytes, &missing, next);
    }
    contents.end = records.last().map_or(to_u64(SEGMENT_HEADER_BYTES), Found::end);
    contents.regions = holes(&records);
    // Records missing at the end lie somewhere after the last valid one.
    let lost_tail = last.or(first) < next;
    if lost_tail {
        // The file may end within its header.
        let length = to_u64(bytes.len());
        contents.regions.push(contents.end.min(length)..length);
    }
    contents.appendable = expected.newest && !lost_tail;
    // An incomplete group right after corruption is the evidence that the corruption is not a torn
    // tail. So it is kept, and nothing is appended to this segment.
    contents.torn = if contents.appendable { tail(bytes, contents.end) } else { None };
    contents.records = records;
    contents
}

/// The offset of the first bad bytes in what would be discarded as a torn tail.
pub(in crate::store) fn first_torn(found: &[Found], contents: &Contents) -> Option<u64> {
    let mut at = contents.torn.as_ref()?.start;
    for record in found.iter().skip_while(|record| record.offset < contents.end) {
        if record.offset != at {
            break;
        }
        at = record.end();
    }
    Some(at)
}

/// The offset of a gap that reaches from a synced group into one that may be torn. It counts as
/// corruption, unless the synced part can be repaired.
pub(in crate::store) fn hides_torn_start(contents: &Contents) -> Option<u64> {
    let (gap, proof) =
        (contents.regions.last()?, contents.records.iter().rfind(|it| it.header.after_sync)?);
    let next = contents.records.iter().find(|record| record.offset == gap.end)?.header;
    (!next.starts_group && next.group() >= proof.header.group()).then_some(gap.start)
}

/// Drops records whose count does not increase, since they cannot belong where they are.
fn in_order(mut found: Vec<Found>, cold: bool) -> Vec<Found> {
    let mut last = None;
    found.retain(|record| {
        let count = record.count(cold);
        let grows = last.is_none_or(|last| count > last);
        if grows {
            last = Some(count);
        }
        grows
    });
    found
}

/// The count of the first record of the torn tail, if there is one.
fn torn_from(records: &[Found], first: Option<u64>) -> Option<u64> {
    let synced_before = records
        .iter()
        .filter(|record| record.header.after_sync)
        .map(|record| record.header.group())
        .max()
        .unwrap_or(0);
    let mut expected = first?;
    let mut group = expected;
    for record in records {
        let lsn = record.header.lsn;
        // Leftovers of an older group can continue where a newer one ends, with matching LSN and
        // offset, so check the group too.
        let follows = lsn == expected && record.header.group() == group;
        if !follows && (group >= synced_before || planted(Bug::DamageTakenForTornTail)) {
            return Some(group);
        }
        expected = lsn + 1;
        group = match record.header.kind {
            Kind::Commit => expected,
            Kind::Write
            | Kind::Forget
            | Kind::ClockAdopt
            | Kind::Control
            | Kind::Stamp
            | Kind::Votes
            | Kind::Value
            | Kind::Noop => record.header.group(),
        };
    }
    (group != expected).then_some(group)
}

/// The ranges of counts for which no record was found.
fn missing(records: &[Found], cold: bool, all: Range<u64>) -> Vec<Range<u64>> {
    let mut missing = Vec::new();
    let mut expected = all.start;
    for count in records.iter().map(|record| record.count(cold)) {
        if count > expected {
            missing.push(expected..count);
        }
        expected = count + 1;
    }
    if expected < all.end {
        missing.push(expected..all.end);
    }
    missing
}

/// Identifies the missing records from the Commits that list them.
fn name_missing(
    contents: &mut Contents,
    records: &[Found],
    cold: bool,
    bytes: &Bytes,
    missing: &[Range<u64>],
    next: u64,
) {
    if missing.is_empty() {
        return;
    }
    let mut starts = BTreeSet::from([next]);
    let mut names = BTreeMap::new();
    for record in records {
        let count = record.count(cold);
        if record.header.starts_group {
            starts.insert(count);
        }
        if record.header.kind == Kind::Commit {
            let whole = bytes.slice(to_usize(record.offset)..to_usize(record.end()));
            let Some(commit) = decode_commit(&record.header, &whole) else { continue };
            let start = count.saturating_sub(to_u64(commit.names.len()));
            starts.insert(start);
            let touched = missing.iter().any(|run| run.start < count && start < run.end);
            if touched {
                names.extend((start..).zip(commit.names));
            }
        }
    }
    for run in missing {
        let (lost, is_all) = names_in(run, &mut names, &starts);
        contents.lost.extend(lost);
        contents.unnamed |= !is_all;
    }
}

/// Takes the Commit entries for a run of missing records. Also returns whether every other missing
/// record is a Commit, directly before a group start. The run is not iterated, because a corrupt
/// LSN can make it arbitrarily long.
fn names_in<N>(
    run: &Range<u64>,
    names: &mut BTreeMap<u64, N>,
    starts: &BTreeSet<u64>,
) -> (Vec<N>, bool) {
    let named: Vec<u64> = names.range(run.clone()).map(|(count, _)| *count).collect();
    let is_commit = |start: &&u64| !names.contains_key(&(**start - 1));
    let commits = starts.range(run.start + 1..=run.end).filter(is_commit).count();
    let is_all = to_u64(named.len() + commits) == run.end - run.start;
    (named.iter().filter_map(|count| names.remove(count)).collect(), is_all)
}

/// The byte ranges between valid records.
fn holes(records: &[Found]) -> Vec<Range<u64>> {
    let mut end = to_u64(SEGMENT_HEADER_BYTES);
    let mut holes = Vec::new();
    for record in records {
        if record.offset > end {
            holes.push(end..record.offset);
        }
        end = record.end();
    }
    holes
}

/// Bytes from `end` to the last one that is not zero.
fn tail(bytes: &[u8], end: u64) -> Option<Range<u64>> {
    let rest = bytes.get(to_usize(end)..)?;
    let blank = |block: &&[u8]| ZEROS.starts_with(block);
    let zeros: usize = rest.rchunks(ZEROS.len()).take_while(blank).map(<[u8]>::len).sum();
    let last = rest[..rest.len() - zeros].iter().rposition(|&byte| byte != 0)?;
    Some(end..end + to_u64(last) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_commit_is_not_an_unidentified_record() {
        let mut names = BTreeMap::from([(5, 'a'), (6, 'b'), (9, 'c')]);
        let starts = BTreeSet::from([8, 10]);
        assert_eq!(names_in(&(5..8), &mut names, &starts), (vec!['a', 'b'], true));
        assert_eq!(names_in(&(8..10), &mut names, &starts), (vec!['c'], false));
    }

    /// Regression: with the planted bug `crc-not-over-length`, a corrupt LSN went undetected and
    /// recovery counted up to it, which would have taken years.
    #[test]
    fn a_corrupt_lsn_is_not_used_as_a_loop_bound() {
        let end = 1 << 60;
        let mut names = BTreeMap::from([(end - 1, 'z')]);
        assert_eq!(names_in(&(5..end), &mut names, &BTreeSet::new()), (vec!['z'], false));
    }
}
