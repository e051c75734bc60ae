//! What the commands on lists and on sorted sets have in common: indexes, ends and pops.

use std::ops::Range;

use bytes::Bytes;

use super::{Cursor, Keyspace, Outcome};
use crate::api::Fault;
use crate::api::collection::{Kind, Pair, Tree};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The pairs that a search reads at a time.
pub(super) const CHUNK_PAIRS: usize = 64;

/// The end from which a command counts. The front has the left element or the lowest score.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Front,
    Back,
}

/// The arguments of LMPOP or ZMPOP.
pub(super) struct MultiPop {
    /// The indexes of the keys.
    pub(super) keys: Range<usize>,
    pub(super) end: End,
    pub(super) count: usize,
}

impl End {
    /// Parses an argument that is the word for the front or the word for the back.
    pub(super) fn parse(
        arguments: Arguments<'_>,
        index: usize,
        [front, back]: [&str; 2],
    ) -> Result<Self, Refusal> {
        if arguments.is(index, front) {
            Ok(Self::Front)
        } else if arguments.is(index, back) {
            Ok(Self::Back)
        } else {
            Err(syntax_error())
        }
    }

    /// The part of `ranks` at these distances from this end.
    pub(super) fn part(self, ranks: Range<usize>, distances: Range<usize>) -> Range<usize> {
        let (near, far) = (distances.start.min(ranks.len()), distances.end.min(ranks.len()));
        match self {
            Self::Front => ranks.start + near..ranks.start + far,
            Self::Back => ranks.end - far..ranks.end - near,
        }
    }

    /// Orders ascending items so that the one nearest to this end comes first.
    pub(super) fn first<T>(self, mut items: Vec<T>) -> Vec<T> {
        if self == Self::Back {
            items.reverse();
        }
        items
    }

    /// Reads the pairs at these distances from this end, the nearest first.
    pub(super) fn read(
        self,
        cursor: &mut Cursor<'_>,
        tree: Tree,
        distances: Range<usize>,
    ) -> Result<Vec<Pair>, Fault> {
        Ok(self.first(cursor.range(tree, self.part(0..cursor.len(tree), distances))?))
    }
}

impl MultiPop {
    /// Parses the arguments from the number of keys on, which is at `index`.
    pub(super) fn parse(
        arguments: Arguments<'_>,
        index: usize,
        ends: [&str; 2],
    ) -> Result<Self, Refusal> {
        let positive = |index, name| {
            let number = arguments.number::<usize>(index).filter(|&number| number > 0);
            number.ok_or_else(|| error(&format!("{name} should be greater than 0")))
        };
        let keys = index + 1..positive(index, "numkeys")?.saturating_add(index + 1);
        let end = End::parse(arguments, keys.end, ends)?;
        let (mut count, mut next) = (1, keys.end + 1);
        if arguments.is(next, "count") && next + 1 < arguments.len() {
            (count, next) = (positive(next + 1, "count")?, next + 2);
        }
        if next < arguments.len() { Err(syntax_error()) } else { Ok(Self { keys, end, count }) }
    }
}

/// The ranks from one index to another, both included. Negative ones count from the back.
pub(super) fn between([start, stop]: [i64; 2], length: usize) -> Range<usize> {
    let start = of_index(start, length).unwrap_or(0).min(length);
    let end = of_index(stop, length).map_or(0, |rank| rank.saturating_add(1));
    start..end.clamp(start, length)
}

/// The rank for an index, which may be past the back; `None` if it is before the front.
pub(super) fn of_index(index: i64, length: usize) -> Option<usize> {
    if index < 0 { length.checked_sub(magnitude(index)) } else { Some(magnitude(index)) }
}

pub(super) fn magnitude(number: i64) -> usize {
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

/// The optional count of a pop from one key.
pub(super) fn pop_count(arguments: Arguments<'_>) -> Result<Option<usize>, Refusal> {
    let count = arguments.number(2);
    if count.is_none() && arguments.len() > 2 {
        return Err(error("value is out of range, must be positive"));
    }
    Ok(count)
}

/// Pops from the first of these keys that exists. The reply is that key and what `pop` returns.
pub(super) fn pop_first(
    keyspace: &mut Keyspace<'_>,
    (arguments, keys): (Arguments<'_>, Range<usize>),
    kind: Kind,
    pop: impl Fn(&mut Cursor<'_>) -> Result<Vec<Value>, Refusal>,
) -> Outcome {
    for index in keys {
        let key = arguments.key(index)?;
        if keyspace.exists(&key) {
            let mut reply = keyspace.open(&key, kind, pop)?;
            reply.insert(0, Value::Bulk(key.bytes));
            return Ok(Value::Array(reply));
        }
    }
    Ok(Value::NullArray)
}

pub(super) fn bulks(items: impl IntoIterator<Item = Bytes>) -> Value {
    Value::Array(items.into_iter().map(Value::Bulk).collect())
}
