//! HSCAN, SSCAN and ZSCAN. An inline collection is one page, as a small one is in Redis.
//!
//! A cursor is a rank plus the number of members that were ever removed. So each removal moves the
//! scan back by one, and no member that stays is missed. Its low bits hold the number of changes;
//! a page is longer by those that were made since, so that the scan also advances.

use std::ops::Range;

use bytes::Bytes;

use super::collections::{MEMBERS, look};
use super::{Cursor, Keyspace, Meter, Outcome};
use crate::api::Fault;
use crate::api::collection::Kind;
use crate::api::collection::paged::Changes;
use crate::api::collection::sorted_set::{self, BY_SCORE, Member};
use crate::api::convergent::chunks::Wanted;
use crate::redis::numbers::double;
use crate::redis::{Arguments, Glob, Refusal, Value, bad_cursor, syntax_error};

/// The steps for compiling a pattern, and for each of its bytes.
const PATTERN_STEPS: u64 = 2_000;
const PATTERN_BYTE_STEPS: u64 = 100;
/// The members that a page looks at without `COUNT`, and at most.
const COUNT_DEFAULT: usize = 100;
const COUNT_MAX: usize = 100_000;
/// The range of the low part of a cursor.
const CHANGE_COUNTS: u64 = 1 << 12;

struct Options {
    pattern: Option<Bytes>,
    count: usize,
    has_values: bool,
}

pub(super) fn scan(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, kind: Kind) -> Outcome {
    let position = arguments.cursor(2).ok_or_else(bad_cursor)?;
    // As in Redis, the options are checked only for a collection of the right type.
    if look(keyspace, (arguments, kind), |it| Ok(Value::flag(it.exists())))? == Value::flag(false) {
        return Ok(page(0, Vec::new()));
    }
    let (options, meter) = (Options::parse(arguments, kind)?, keyspace.meter());
    look(keyspace, (arguments, kind), |collection| {
        let (next, members) = read(collection, kind, (position, options.count))?;
        let glob = options.glob(&meter, members.iter().map(|(name, _)| name.len() + 1).sum())?;
        let mut items = Vec::new();
        for (name, mut value) in members {
            if glob.as_ref().is_some_and(|glob| !glob.matches(&name)) {
                continue;
            }
            if kind == Kind::SortedSet {
                let score = sorted_set::score(&value);
                meter.spend(double::printing_steps(score.number()) as u64)?;
                value = double::print_score(score).into();
            }
            items.push(Value::Bulk(name));
            items.extend(options.has_values.then_some(Value::Bulk(value)));
        }
        Ok(page(next, items))
    })
}

/// The page of a large convergent collection, whose cursor is the number of a chunk.
pub(in crate::redis) fn wanted_page(arguments: Arguments<'_>) -> Wanted {
    let from = arguments.cursor(2).and_then(|it| u16::try_from(it).ok()).unwrap_or(u16::MAX);
    Wanted::Page { from, count: Options::parse(arguments, Kind::Hash).map_or(1, |it| it.count) }
}

/// The next cursor and the members of a page.
fn read(
    collection: &mut Cursor<'_>,
    kind: Kind,
    wanted: (u64, usize),
) -> Result<(u64, Vec<(Bytes, Bytes)>), Fault> {
    match collection.changes() {
        Some(changes) => {
            let (ranks, next) = advance(changes, collection.len(MEMBERS), wanted);
            let mut members = Vec::new();
            for (name, value) in collection.range(MEMBERS, ranks)? {
                members.extend(collection.is_live(&name, &value)?.then_some((name, value)));
            }
            Ok((next, members))
        }
        None if kind == Kind::SortedSet => {
            let members = collection.all(BY_SCORE)?;
            Ok((0, members.iter().map(|it| Member::of(BY_SCORE, it).pair(MEMBERS)).collect()))
        }
        None => Ok((0, collection.all(MEMBERS)?)),
    }
}

/// The ranks of the page at a cursor, and the next cursor.
fn advance(changes: Changes, length: usize, (cursor, count): (u64, usize)) -> (Range<usize>, u64) {
    let changed = changes.added.wrapping_add(changes.removed) % CHANGE_COUNTS;
    let since = if cursor == 0 { 0 } else { changed.wrapping_sub(cursor) % CHANGE_COUNTS };
    let size = |number| usize::try_from(number).unwrap_or(usize::MAX);
    let start = size((cursor / CHANGE_COUNTS).saturating_sub(changes.removed));
    let end = start.saturating_add(size(since) + count);
    let next = changes.removed.wrapping_add(end as u64).wrapping_mul(CHANGE_COUNTS) + changed;
    (start..end, if end < length { next } else { 0 })
}

fn page(next: u64, items: Vec<Value>) -> Value {
    Value::Array(vec![Value::Bulk(next.to_string().into()), Value::Array(items)])
}

impl Options {
    fn parse(arguments: Arguments<'_>, kind: Kind) -> Result<Self, Refusal> {
        let mut options =
            Self { pattern: None, count: COUNT_DEFAULT, has_values: kind != Kind::Set };
        let mut indexes = 3..arguments.len();
        while let Some(index) = indexes.next() {
            if kind == Kind::Hash && arguments.is(index, "novalues") {
                options.has_values = false;
                continue;
            }
            let value = indexes.next().ok_or_else(syntax_error)?;
            if arguments.is(index, "match") {
                options.pattern = Some(arguments.key(value)?.bytes);
            } else if arguments.is(index, "count")
                && let Ok(count @ 1..) = usize::try_from(arguments.integer(value)?)
            {
                options.count = count.min(COUNT_MAX);
            } else {
                return Err(syntax_error());
            }
        }
        Ok(options)
    }

    /// Compiles the pattern, if there is one, and pays for matching it against so many bytes.
    fn glob(&self, meter: &Meter, bytes: usize) -> Result<Option<Glob>, Fault> {
        self.pattern.as_ref().map(|pattern| compile(meter, pattern, bytes)).transpose()
    }
}

/// Compiles a pattern, and pays for matching it against so many bytes.
pub(super) fn compile(meter: &Meter, pattern: &[u8], bytes: usize) -> Result<Glob, Fault> {
    let matching = bytes * (pattern.len() / 64 + 1);
    meter.spend(PATTERN_STEPS + PATTERN_BYTE_STEPS * pattern.len() as u64 + matching as u64)?;
    Ok(Glob::new(pattern))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn a_scan_ends_and_returns_every_member_that_stays_however_the_others_change() {
        for seed in 0..20 {
            let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
            let mut members: BTreeSet<u32> = (0..600).collect();
            let (mut changes, mut cursor, mut seen) =
                (Changes::default(), 0, BTreeSet::<u32>::new());
            for _ in 0..600 {
                let ranks;
                (ranks, cursor) = advance(changes, members.len(), (cursor, 5));
                seen.extend(members.iter().skip(ranks.start).take(ranks.len()));
                if cursor == 0 {
                    break;
                }
                for odd in (0..seed * 3).map(|_| random.random_range(0..600) | 1) {
                    let was_there = members.remove(&odd);
                    members.extend((!was_there).then_some(odd));
                    *(if was_there { &mut changes.removed } else { &mut changes.added }) += 1;
                }
            }
            assert!(cursor == 0 && (0..600).step_by(2).all(|even| seen.contains(&even)), "{seed}");
        }
    }
}
