//! LPOS, LINSERT and LREM. They read the list in chunks, and stop at the last match they need.

use crate::api::Fault;
use crate::api::collection::Kind::List;
use crate::api::collection::list::{ELEMENTS, pair};
use crate::redis::eval::ranks::{CHUNK_PAIRS, End, magnitude};
use crate::redis::eval::{Cursor, Keyspace, Meter, Outcome};
use crate::redis::{Arguments, Value, error, syntax_error};

/// A search for the elements that equal `element`.
struct Search<'a> {
    element: &'a [u8],
    from: End,
    matches_max: usize,
    /// The most elements to compare.
    distance_max: usize,
}

impl<'a> Search<'a> {
    /// A search for as many matches as `count` says, from the back if that is negative; 0 = all.
    fn new(element: &'a [u8], count: i64) -> Self {
        let from = if count < 0 { End::Back } else { End::Front };
        Self { element, from, matches_max: or_all(magnitude(count)), distance_max: usize::MAX }
    }

    /// The ranks of the matches, in the order in which they are found.
    fn run(&self, list: &mut Cursor<'_>, meter: &Meter) -> Result<Vec<usize>, Fault> {
        let (length, mut ranks) = (list.len(ELEMENTS), Vec::new());
        let distance_max = self.distance_max.min(length);
        for near in (0..distance_max).step_by(CHUNK_PAIRS) {
            let distances = near..distance_max.min(near + CHUNK_PAIRS);
            let chunk = self.from.read(list, ELEMENTS, distances.clone())?;
            for (distance, (_, element)) in distances.zip(chunk) {
                meter.spend_on(element.len().min(self.element.len()))?;
                if element == self.element {
                    ranks.push(self.from.part(0..length, distance..distance + 1).start);
                    if ranks.len() == self.matches_max {
                        return Ok(ranks);
                    }
                }
            }
        }
        Ok(ranks)
    }
}

pub(super) fn positions(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (mut first_match, mut count, mut distance_max) = (1, None, 0);
    for index in (3..arguments.len()).step_by(2) {
        let not_negative = |name| {
            let number = arguments.number::<usize>(index + 1);
            number.ok_or_else(|| error(&format!("{name} can't be negative")))
        };
        if index + 1 == arguments.len() {
            return Err(syntax_error());
        } else if arguments.is(index, "rank") {
            first_match = arguments.integer(index + 1)?;
        } else if arguments.is(index, "count") {
            count = Some(not_negative("COUNT")?);
        } else if arguments.is(index, "maxlen") {
            distance_max = not_negative("MAXLEN")?;
        } else {
            return Err(syntax_error());
        }
        if first_match == 0 {
            return Err(error(
                "RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                 or use negative to start from the end of the list",
            ));
        }
    }
    let skipped = magnitude(first_match) - 1;
    let search = Search {
        matches_max: skipped.saturating_add(count.map_or(1, or_all)),
        distance_max: or_all(distance_max),
        ..Search::new(arguments.at(2), first_match)
    };
    let meter = keyspace.meter();
    let ranks =
        keyspace.open(&keyspace.key_of(arguments)?, List, |list| Ok(search.run(list, &meter)?))?;
    let mut ranks = ranks.into_iter().skip(skipped).map(Value::count);
    Ok(match count {
        None => ranks.next().unwrap_or(Value::Null),
        Some(_) => Value::Array(ranks.collect()),
    })
}

pub(super) fn insert(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let is_after = End::parse(arguments, 2, ["before", "after"])? == End::Back;
    let meter = keyspace.meter();
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| {
        let Some(pivot) = Search::new(arguments.at(3), 1).run(list, &meter)?.pop() else {
            return Ok(Value::Integer(if list.exists() { -1 } else { 0 }));
        };
        list.insert_at(ELEMENTS, pivot + usize::from(is_after), &pair(arguments.bytes(4)))?;
        Ok(Value::count(list.len(ELEMENTS)))
    })
}

pub(super) fn remove(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (search, meter) = (Search::new(arguments.at(3), arguments.integer(2)?), keyspace.meter());
    keyspace.open(&keyspace.key_of(arguments)?, List, |list| {
        let ranks = search.from.first(search.run(list, &meter)?);
        // Going backwards leaves the ranks of the other matches as they are.
        for run in ranks.chunk_by(|rank, next| rank + 1 == *next).rev() {
            list.remove_range(ELEMENTS, run[0]..run[0] + run.len())?;
        }
        Ok(Value::count(ranks.len()))
    })
}

/// A bound for which 0 means none.
fn or_all(bound: usize) -> usize {
    if bound == 0 { usize::MAX } else { bound }
}
