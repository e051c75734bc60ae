//! Unions, intersections and differences of sorted sets. A plain set counts as having scores of 1.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{access, reply};
use crate::api::collection::Kind::{self, Set, SortedSet};
use crate::api::collection::Score;
use crate::api::collection::sorted_set::{self, Member};
use crate::hash::Key;
use crate::ordering::OrderBy;
use crate::redis::eval::collections::length;
use crate::redis::eval::ranks::CHUNK_PAIRS;
use crate::redis::eval::sets::Operator;
use crate::redis::eval::{Keyspace, Outcome, Stored};
use crate::redis::numbers::double;
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// What a command does with the result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    List,
    Store,
    Count,
}

/// How the scores of one member become one.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

/// One of the sets.
struct Source {
    key: Key,
    kind: Kind,
    length: usize,
    weight: Score,
}

/// The arguments of a command.
struct Combination {
    operator: Operator,
    /// At least one.
    sources: Vec<Source>,
    aggregate: Aggregate,
    has_scores: bool,
    /// The members after which an intersection may stop.
    limit: usize,
}

pub(super) fn list(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    operator: Operator,
) -> Outcome {
    let combination = Combination::parse(keyspace, arguments, operator, Output::List)?;
    let (mut members, meter) = (combination.run(keyspace)?, keyspace.meter());
    access::spend_on_sorting(&meter, &members)?;
    members.sort_by(|a, b| (a.score.ordinal(), &a.name).cmp(&(b.score.ordinal(), &b.name)));
    Ok(reply::members(&meter, members, combination.has_scores)?)
}

pub(super) fn store(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    operator: Operator,
) -> Outcome {
    let combination = Combination::parse(keyspace, arguments, operator, Output::Store)?;
    if matches!(operator, Operator::Union) {
        combination.sources.iter().try_for_each(|source| keyspace.check_copy(&source.key))?;
    }
    let members = combination.run(keyspace)?;
    access::replace(keyspace, &arguments.key(1)?, &members)
}

pub(super) fn count_intersection(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let combination =
        Combination::parse(keyspace, arguments, Operator::Intersection, Output::Count)?;
    Ok(Value::count(combination.run(keyspace)?.len().min(combination.limit)))
}

impl Combination {
    /// As in Redis, the types of the keys are checked before the options.
    fn parse(
        keyspace: &mut Keyspace<'_>,
        arguments: Arguments<'_>,
        operator: Operator,
        output: Output,
    ) -> Result<Self, Refusal> {
        let first = if output == Output::Store { 3 } else { 2 };
        let mut sources = Source::parse_all(keyspace, arguments, first)?;
        let (mut aggregate, mut has_scores, mut limit) = (Aggregate::Sum, false, usize::MAX);
        let is_difference = matches!(operator, Operator::Difference);
        let has_weights = !is_difference && output != Output::Count;
        let mut index = first + sources.len();
        while index < arguments.len() {
            let is = |word, values| arguments.is(index, word) && index + values < arguments.len();
            if has_weights && is("weights", sources.len()) {
                for source in &mut sources {
                    index += 1;
                    keyspace.meter().spend(double::parsing_steps(arguments.at(index)))?;
                    let weight = double::parse_score(arguments.at(index));
                    source.weight = weight.ok_or_else(|| error("weight value is not a float"))?;
                }
            } else if has_weights && is("aggregate", 1) {
                index += 1;
                aggregate = Aggregate::parse(arguments, index).ok_or_else(syntax_error)?;
            } else if output == Output::List && is("withscores", 0) {
                has_scores = true;
            } else if output == Output::Count && is("limit", 1) {
                index += 1;
                let most =
                    arguments.number(index).ok_or_else(|| error("LIMIT can't be negative"))?;
                limit = if most == 0 { usize::MAX } else { most };
            } else {
                return Err(syntax_error());
            }
            index += 1;
        }
        // Redis adds scores in this order, which decides how sums are rounded.
        if !is_difference {
            sources.order_by_key(|source| source.length);
        }
        Ok(Self { operator, sources, aggregate, has_scores, limit })
    }

    /// The result, in no particular order.
    fn run(&self, keyspace: &mut Keyspace<'_>) -> Result<Vec<Member>, Refusal> {
        match self.operator {
            Operator::Union => self.unite(keyspace),
            Operator::Intersection | Operator::Difference => self.filter_first(keyspace),
        }
    }

    fn unite(&self, keyspace: &mut Keyspace<'_>) -> Result<Vec<Member>, Refusal> {
        let (mut scores, meter) = (BTreeMap::<Bytes, Score>::new(), keyspace.meter());
        for source in &self.sources {
            let members = source.read(keyspace, 0, source.length)?;
            access::spend_on_sorting(&meter, &members)?;
            for Member { name, score } in members {
                let merge = |total: &mut Score| *total = self.aggregate.of(*total, Some(score));
                scores.entry(name).and_modify(merge).or_insert(score);
            }
        }
        Ok(scores.into_iter().map(|(name, score)| Member { name, score }).collect())
    }

    /// Looks the members of the first set up in the others.
    fn filter_first(&self, keyspace: &mut Keyspace<'_>) -> Result<Vec<Member>, Refusal> {
        let (first, mut result, mut start) = (&self.sources[0], Vec::new(), 0);
        while start < first.length && result.len() < self.limit {
            // Doubling keeps the chunks few, and reads little for a small limit.
            let count = start.max(CHUNK_PAIRS);
            let mut members = first.read(keyspace, start, count)?;
            for source in &self.sources[1..] {
                let scores = source.scores(keyspace, &members)?;
                let keep = |(member, found)| self.keep(member, found, source.weight);
                members = members.into_iter().zip(scores).filter_map(keep).collect();
            }
            result.append(&mut members);
            start += count;
        }
        Ok(result)
    }

    /// What remains of a member for which a further set has this score and weight.
    fn keep(&self, member: Member, found: Option<Score>, weight: Score) -> Option<Member> {
        if matches!(self.operator, Operator::Difference) {
            return found.is_none().then_some(member);
        }
        Some(Member { score: self.aggregate.of(member.score, found?.times(weight)), ..member })
    }
}

impl Aggregate {
    fn parse(arguments: Arguments<'_>, index: usize) -> Option<Self> {
        let all = [("sum", Self::Sum), ("min", Self::Min), ("max", Self::Max)];
        all.into_iter().find(|(name, _)| arguments.is(index, name)).map(|(_, it)| it)
    }

    /// `None` stands for NaN, which makes a sum zero and is neither a minimum nor a maximum.
    fn of(self, total: Score, next: Option<Score>) -> Score {
        match self {
            Self::Sum => next.and_then(|next| total.plus(next)).unwrap_or(Score::ZERO),
            Self::Min => next.filter(|&next| next < total).unwrap_or(total),
            Self::Max => next.filter(|&next| next > total).unwrap_or(total),
        }
    }
}

impl Source {
    /// The keys from the argument `first` on. The argument before it is their number.
    fn parse_all(
        keyspace: &mut Keyspace<'_>,
        arguments: Arguments<'_>,
        first: usize,
    ) -> Result<Vec<Self>, Refusal> {
        if arguments.integer(first - 1)? < 1 {
            let name = arguments.shown(0, usize::MAX).to_ascii_lowercase();
            return Err(error(&format!("at least 1 input key is needed for '{name}' command")));
        }
        let count = arguments.number::<usize>(first - 1);
        let count = count.filter(|&it| it <= arguments.len() - first).ok_or_else(syntax_error)?;
        (first..first + count).map(|index| Self::new(keyspace, arguments.key(index)?)).collect()
    }

    fn new(keyspace: &mut Keyspace<'_>, key: Key) -> Result<Self, Refusal> {
        let kind = if keyspace.get(&key).map(Stored::kind) == Some(Set) { Set } else { SortedSet };
        let length = length(keyspace, (&key, kind))?;
        Ok(Self { key, kind, length, weight: Score::ONE })
    }

    /// Up to `count` members from `start` on, with weighted scores.
    fn read(
        &self,
        keyspace: &mut Keyspace<'_>,
        start: usize,
        count: usize,
    ) -> Result<Vec<Member>, Refusal> {
        let ranks = start..start + count;
        let pairs = keyspace.open(&self.key, self.kind, |set| Ok(set.members(ranks)?))?;
        let member = |(name, value): (Bytes, Bytes)| Member {
            name,
            score: self.score(&value).times(self.weight).unwrap_or(Score::ZERO),
        };
        Ok(pairs.into_iter().map(member).collect())
    }

    /// The scores that it has for these members, without its weight.
    fn scores(
        &self,
        keyspace: &mut Keyspace<'_>,
        members: &[Member],
    ) -> Result<Vec<Option<Score>>, Refusal> {
        keyspace.meter().visit(1)?;
        keyspace.open(&self.key, self.kind, |set| {
            let score = |it: &Member| Ok(set.member(&it.name)?.map(|it| self.score(&it)));
            members.iter().map(score).collect()
        })
    }

    /// The score of a member with this stored value.
    fn score(&self, value: &[u8]) -> Score {
        if self.kind == Set { Score::ONE } else { sorted_set::score(value) }
    }
}
