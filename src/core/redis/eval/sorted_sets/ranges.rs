//! The commands on a range of ranks, scores or names in a sorted set.
//!
//! Every range becomes a range of ranks in one of the two trees, so counting it or skipping a part
//! of it reads no members.

use std::ops::Range;

use super::{access, reply};
use crate::api::Fault;
use crate::api::collection::Kind::SortedSet;
use crate::api::collection::Tree;
use crate::api::collection::sorted_set::{BY_NAME, BY_SCORE, Member};
use crate::redis::eval::ranks::{self, End, magnitude};
use crate::redis::eval::{Cursor, Keyspace, Meter, Outcome};
use crate::redis::numbers::double;
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// What the bounds of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Name,
}

/// The two bounds of a range.
enum Bounds {
    Indexes([i64; 2]),
    /// The keys of a tree from the first up to the second, which is left out. `None` is above all.
    Keys(Tree, [Option<Vec<u8>>; 2]),
}

/// The arguments of ZRANGE and its relatives.
struct Query {
    bounds: Bounds,
    from: End,
    /// The part of the range that LIMIT keeps, counted from that end.
    limit: Range<usize>,
    has_scores: bool,
}

impl Bounds {
    /// Parses the arguments with these indexes as the lower and the upper bound.
    fn parse(
        arguments: Arguments<'_>,
        [low, high]: [usize; 2],
        by: By,
        meter: &Meter,
    ) -> Result<Self, Refusal> {
        let (min, max) = (arguments.at(low), arguments.at(high));
        Ok(match by {
            By::Rank => Self::Indexes([arguments.integer(low)?, arguments.integer(high)?]),
            By::Score => {
                meter.spend(double::parsing_steps(min) + double::parsing_steps(max))?;
                let keys = [score_key(min, End::Front)?, score_key(max, End::Back)?];
                Self::Keys(BY_SCORE, keys.map(Some))
            }
            // Redis returns these in the order of their scores even if those differ.
            By::Name if min == b"-" && max == b"+" => Self::Indexes([0, -1]),
            By::Name => {
                Self::Keys(BY_NAME, [name_key(min, End::Front)?, name_key(max, End::Back)?])
            }
        })
    }

    /// The tree and the ranks in it. Indexes count `from` an end.
    fn find(&self, set: &mut Cursor<'_>, from: End) -> Result<(Tree, Range<usize>), Fault> {
        match self {
            Self::Indexes(indexes) => {
                let length = set.len(BY_SCORE);
                Ok((BY_SCORE, from.part(0..length, ranks::between(*indexes, length))))
            }
            // All scores are equal, or the caller would have used `among_stale_names`.
            Self::Keys(BY_NAME, names) if set.trees.has_stale_names() => {
                let score = access::score_at(set, 0)?.ordinal().to_be_bytes();
                let keys = names.each_ref().map(|it| Some([&score[..], it.as_ref()?].concat()));
                Self::Keys(BY_SCORE, keys).find(set, from)
            }
            Self::Keys(tree, keys) => Ok((*tree, ranks_between(set, *tree, keys)?)),
        }
    }

    /// The members in a range of names that no tree holds by itself, because some names are stale
    /// and the scores differ. Redis leaves this case undefined, but a reply must not depend on how
    /// far the collector has come.
    fn among_stale_names(&self, set: &mut Cursor<'_>) -> Result<Option<Vec<Member>>, Fault> {
        let Self::Keys(BY_NAME, names) = self else { return Ok(None) };
        if !set.trees.has_stale_names() || access::has_one_score(set)? {
            return Ok(None);
        }
        let (ranks, mut members) = (ranks_between(set, BY_NAME, names)?, Vec::new());
        for pair in set.range(BY_NAME, ranks)? {
            if set.is_live(&pair.0, &pair.1)? {
                members.push(Member::from_pair(BY_NAME, pair));
            }
        }
        Ok(Some(members))
    }
}

fn ranks_between(
    set: &mut Cursor<'_>,
    tree: Tree,
    [low, high]: &[Option<Vec<u8>>; 2],
) -> Result<Range<usize>, Fault> {
    let length = set.len(tree);
    let start = low.as_ref().map_or(Ok(length), |key| set.rank(tree, key))?;
    let end = high.as_ref().map_or(Ok(length), |key| set.rank(tree, key))?;
    Ok(start..end.max(start))
}

impl Query {
    /// Parses the arguments after the key at `key_index`. `form` is what the name of the command
    /// says about the bounds and the order; without it, options say that.
    fn parse(
        arguments: Arguments<'_>,
        key_index: usize,
        form: Option<(By, End)>,
        meter: &Meter,
    ) -> Result<Self, Refusal> {
        let ((mut by, mut from), is_stored) = (form.unzip(), key_index > 1);
        let (mut offset, mut count, mut has_scores) = (0, -1, false);
        let mut index = key_index + 3;
        while index < arguments.len() {
            if !is_stored && arguments.is(index, "withscores") {
                has_scores = true;
            } else if arguments.is(index, "limit") && index + 2 < arguments.len() {
                (offset, count) = (arguments.integer(index + 1)?, arguments.integer(index + 2)?);
                index += 2;
            } else if from.is_none() && arguments.is(index, "rev") {
                from = Some(End::Back);
            } else if by.is_none() && arguments.is(index, "bylex") {
                by = Some(By::Name);
            } else if by.is_none() && arguments.is(index, "byscore") {
                by = Some(By::Score);
            } else {
                return Err(syntax_error());
            }
            index += 1;
        }
        let (by, from) = (by.unwrap_or(By::Rank), from.unwrap_or(End::Front));
        if by == By::Rank && count != -1 {
            return Err(error(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Name && has_scores {
            return Err(error("syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        let mut indexes = [key_index + 1, key_index + 2];
        if by != By::Rank && from == End::Back {
            indexes.reverse();
        }
        let limit = match (by, offset, count) {
            (By::Rank, ..) => 0..usize::MAX,
            (_, ..0, _) => 0..0,
            (_, _, ..0) => magnitude(offset)..usize::MAX,
            _ => magnitude(offset)..magnitude(offset).saturating_add(magnitude(count)),
        };
        Ok(Self { bounds: Bounds::parse(arguments, indexes, by, meter)?, from, limit, has_scores })
    }

    fn run(&self, set: &mut Cursor<'_>) -> Result<Vec<Member>, Refusal> {
        if let Some(members) = self.bounds.among_stale_names(set)? {
            let kept = self.from.part(0..members.len(), self.limit.clone());
            return Ok(self.from.first(members[kept].to_vec()));
        }
        let (tree, ranks) = self.bounds.find(set, self.from)?;
        Ok(self.from.first(access::range(set, tree, self.from.part(ranks, self.limit.clone()))?))
    }
}

pub(super) fn list(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    form: Option<(By, End)>,
) -> Outcome {
    let meter = keyspace.meter();
    let query = Query::parse(arguments, 1, form, &meter)?;
    let members = keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| query.run(set))?;
    Ok(reply::members(&meter, members, query.has_scores)?)
}

pub(super) fn store(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let query = Query::parse(arguments, 2, None, &keyspace.meter())?;
    let members = keyspace.open(&arguments.key(2)?, SortedSet, |set| query.run(set))?;
    access::replace(keyspace, &arguments.key(1)?, &members)
}

pub(super) fn count(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, by: By) -> Outcome {
    let bounds = Bounds::parse(arguments, [2, 3], by, &keyspace.meter())?;
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        Ok(Value::count(match bounds.among_stale_names(set)? {
            Some(members) => members.len(),
            None => bounds.find(set, End::Front)?.1.len(),
        }))
    })
}

pub(super) fn remove(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, by: By) -> Outcome {
    let bounds = Bounds::parse(arguments, [2, 3], by, &keyspace.meter())?;
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        if let Some(members) = bounds.among_stale_names(set)? {
            for member in &members {
                access::remove(set, member.name.clone())?;
            }
            return Ok(Value::count(members.len()));
        }
        let (tree, ranks) = bounds.find(set, End::Front)?;
        access::drop_range(set, tree, ranks.clone())?;
        Ok(Value::count(ranks.len()))
    })
}

/// The key in [`BY_SCORE`] for the bound at one end of a range, such as `1.5` or `(1.5`.
fn score_key(text: &[u8], end: End) -> Result<Vec<u8>, Refusal> {
    let excluded = text.strip_prefix(b"(");
    let score = double::parse_bound(excluded.unwrap_or(text));
    let score = score.ok_or_else(|| error("min or max is not a float"))?;
    let is_past = excluded.is_some() == (end == End::Front);
    Ok((score.ordinal() + u64::from(is_past)).to_be_bytes().into())
}

/// The key in [`BY_NAME`] for the bound at one end of a range: `[name`, `(name`, `-` or `+`.
fn name_key(text: &[u8], end: End) -> Result<Option<Vec<u8>>, Refusal> {
    match (text, end) {
        (b"-", _) => Ok(Some(Vec::new())),
        (b"+", _) => Ok(None),
        ([b'[', name @ ..], End::Front) | ([b'(', name @ ..], End::Back) => Ok(Some(name.into())),
        ([b'[' | b'(', name @ ..], _) => Ok(Some([name, b"\0"].concat())),
        _ => Err(error("min or max not valid string range item")),
    }
}
