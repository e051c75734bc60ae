//! The commands that name members of a sorted set or pick them at random.

use smallvec::SmallVec;

use super::{access, reply};
use crate::api::Rejection;
use crate::api::collection::Kind::SortedSet;
use crate::api::collection::Score;
use crate::api::collection::sorted_set::{BY_NAME, BY_SCORE, Member};
use crate::hash::Key;
use crate::redis::eval::collections::{self, pick_count};
use crate::redis::eval::ranks::End;
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::numbers::double;
use crate::redis::{Arguments, Refusal, Value, error, syntax_error, wrong_number};

/// The options of ZADD.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a word of the command")]
struct AddOptions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changes: bool,
    is_increment: bool,
}

impl AddOptions {
    /// Returns the options and the index of the first score.
    fn parse(arguments: Arguments<'_>, is_increment: bool) -> Result<(Self, usize), Refusal> {
        let (mut options, mut index) = (Self { is_increment, ..Self::default() }, 2);
        while let Some(option) = options.named(arguments, index) {
            (*option, index) = (true, index + 1);
        }
        let words = arguments.len() - index;
        let comparisons = [options.only_new, options.only_greater, options.only_less];
        if words == 0 || !words.is_multiple_of(2) {
            Err(syntax_error())
        } else if options.only_new && options.only_existing {
            Err(error("XX and NX options at the same time are not compatible"))
        } else if comparisons.into_iter().filter(|&is_set| is_set).count() > 1 {
            Err(error("GT, LT, and/or NX options at the same time are not compatible"))
        } else if options.is_increment && words > 2 {
            Err(error("INCR option supports a single increment-element pair"))
        } else {
            Ok((options, index))
        }
    }

    fn named(&mut self, arguments: Arguments<'_>, index: usize) -> Option<&mut bool> {
        let options = [
            ("nx", &mut self.only_new),
            ("xx", &mut self.only_existing),
            ("gt", &mut self.only_greater),
            ("lt", &mut self.only_less),
            ("ch", &mut self.counts_changes),
            ("incr", &mut self.is_increment),
        ];
        options.into_iter().find(|(name, _)| arguments.is(index, name)).map(|(_, option)| option)
    }

    /// The score that a member gets; `None` if the options rule the write out.
    fn new_score(&self, old: Option<Score>, given: Score) -> Result<Option<Score>, Refusal> {
        let Some(old) = old else { return Ok((!self.only_existing).then_some(given)) };
        if self.only_new {
            return Ok(None);
        }
        let new = if self.is_increment { old.plus(given) } else { Some(given) };
        let new = new.ok_or_else(|| error("resulting score is not a number (NaN)"))?;
        let is_ruled_out = self.only_greater && new <= old || self.only_less && new >= old;
        Ok((!is_ruled_out).then_some(new))
    }
}

/// ZADD, and with `is_increment` ZINCRBY.
pub(super) fn add(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    is_increment: bool,
) -> Outcome {
    let ((options, first), meter) = (AddOptions::parse(arguments, is_increment)?, keyspace.meter());
    let mut given = SmallVec::<[_; 2]>::new();
    for index in (first..arguments.len()).step_by(2) {
        meter.spend(double::parsing_steps(arguments.at(index)))?;
        let score = double::parse_score(arguments.at(index)).ok_or(Rejection::NotAFloat)?;
        given.push((arguments.at(index + 1), score));
    }
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        let (mut count, mut new) = (0, None);
        for &(name, score) in &given {
            let old = access::score(set, name)?;
            new = options.new_score(old, score)?;
            if let Some(score) = new.filter(|_| new != old) {
                access::insert(set, name, score)?;
                count += usize::from(old.is_none() || options.counts_changes);
            }
        }
        Ok(if options.is_increment {
            reply::optional_score(&meter, new)?
        } else {
            Value::count(count)
        })
    })
}

pub(super) fn remove(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        let mut removed = 0;
        for name in arguments.bytes_from(2) {
            removed += usize::from(access::remove(set, name)?);
        }
        Ok(Value::count(removed))
    })
}

pub(super) fn score(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let meter = keyspace.meter();
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        Ok(reply::optional_score(&meter, access::score(set, arguments.at(2))?)?)
    })
}

pub(super) fn scores(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let meter = keyspace.meter();
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        let score = |index| reply::optional_score(&meter, access::score(set, arguments.at(index))?);
        Ok(Value::Array((2..arguments.len()).map(score).collect::<Result<_, _>>()?))
    })
}

pub(super) fn rank(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>, from: End) -> Outcome {
    let has_score = match arguments.len() {
        3 => false,
        4 if arguments.is(3, "withscore") => true,
        4 => return Err(syntax_error()),
        _ => return Err(wrong_number(&String::from_utf8_lossy(arguments.at(0)).to_lowercase())),
    };
    let (meter, absent) =
        (keyspace.meter(), if has_score { Value::NullArray } else { Value::Null });
    keyspace.open(&keyspace.key_of(arguments)?, SortedSet, |set| {
        let name = arguments.bytes(2);
        let Some(score) = access::score(set, &name)? else { return Ok(absent) };
        let rank = set.rank(BY_SCORE, &Member { name, score }.pair(BY_SCORE).0)?;
        let rank = Value::count(from.part(0..set.len(BY_SCORE), rank..rank + 1).start);
        Ok(if has_score { Value::Array(vec![rank, reply::score(&meter, score)?]) } else { rank })
    })
}

pub(super) fn random(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let key = arguments.key(1)?;
    if arguments.len() == 2 {
        return Ok(Value::optional(pick(keyspace, &key, 1)?.first().map(|member| &member.name)));
    }
    let count = pick_count(arguments)?;
    let has_scores = arguments.len() == 4 && arguments.is(3, "withscores");
    if arguments.len() > 3 && !has_scores {
        return Err(syntax_error());
    }
    if has_scores && count.abs() > i64::MAX / 2 {
        return Err(error("value is out of range"));
    }
    Ok(reply::members(&keyspace.meter(), pick(keyspace, &key, count)?, has_scores)?)
}

fn pick(keyspace: &mut Keyspace<'_>, key: &Key, count: i64) -> Result<Vec<Member>, Refusal> {
    let pairs = collections::pick(keyspace, (key, SortedSet), count)?;
    Ok(pairs.iter().map(|pair| Member::of(BY_NAME, pair)).collect())
}
