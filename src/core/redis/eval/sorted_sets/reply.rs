//! Members and scores in replies.

use bytes::Bytes;

use crate::api::Fault;
use crate::api::collection::Score;
use crate::api::collection::sorted_set::Member;
use crate::redis::eval::Meter;
use crate::redis::eval::ranks::bulks;
use crate::redis::numbers::double;
use crate::redis::{Type, Value};

/// A double in RESP3, and a string in RESP2.
pub(super) fn score(meter: &Meter, score: Score) -> Result<Value, Fault> {
    meter.spend(double::printing_steps(score.number()) as u64)?;
    Ok(Value::typed(Type::Double, Value::Bulk(double::print_score(score).into())))
}

pub(super) fn optional_score(meter: &Meter, found: Option<Score>) -> Result<Value, Fault> {
    found.map_or(Ok(Value::Null), |found| score(meter, found))
}

/// A name and its score.
pub(super) fn member(meter: &Meter, member: Member) -> Result<Vec<Value>, Fault> {
    Ok(vec![Value::Bulk(member.name), score(meter, member.score)?])
}

/// The names, or with `has_scores` the pairs of name and score.
pub(super) fn members(
    meter: &Meter,
    members: Vec<Member>,
    has_scores: bool,
) -> Result<Value, Fault> {
    if !has_scores {
        return Ok(bulks(members.into_iter().map(|member| member.name)));
    }
    // The texts of all scores share one allocation.
    let mut texts = Vec::with_capacity(8 * members.len());
    let mut lengths = Vec::with_capacity(members.len());
    for Member { score, .. } in &members {
        meter.spend(double::printing_steps(score.number()) as u64)?;
        let start = texts.len();
        double::put_score(&mut texts, *score);
        lengths.push(texts.len() - start);
    }
    let mut texts = Bytes::from(texts);
    let pair = |(member, length): (Member, usize)| {
        (Value::Bulk(member.name), Value::typed(Type::Double, Value::Bulk(texts.split_to(length))))
    };
    Ok(Value::Pairs(members.into_iter().zip(lengths).map(pair).collect()))
}
