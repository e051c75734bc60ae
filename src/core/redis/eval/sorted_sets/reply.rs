//! Members and scores in replies.

use crate::api::Fault;
use crate::api::collection::Score;
use crate::api::collection::sorted_set::Member;
use crate::api::scored::Scored;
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
    let mut scored = Scored::with_capacity(members.len());
    for Member { name, score } in members {
        meter.spend(double::printing_steps(score.number()) as u64)?;
        scored.push(name, |out| double::put_score(out, score));
    }
    Ok(Value::Scored(Box::new(scored)))
}
