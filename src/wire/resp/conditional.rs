//! The commands that read a key and write it in one step: `SET NX|XX`, `SETNX`, `GETSET`, the
//! counters and `APPEND`. Replies and errors are those of Redis 7.

use super::answer::Body;
use super::arguments::Arguments;
use super::plan::{Refusal, not_an_integer, request, syntax_error};
use crate::api::{Command, Condition, Expiry, Op, Request, Session, WriteContext};
use crate::wire::check;

/// The `NX` or `XX` of a `SET`. As in Redis, one may be repeated, and both are a syntax error.
#[derive(Debug, Default)]
pub(super) struct SetCondition(pub(super) Option<Condition>);

impl SetCondition {
    /// Takes the option at `index` if it is a condition, and returns whether it was.
    pub(super) fn take(&mut self, arguments: Arguments<'_>, index: usize) -> Result<bool, Refusal> {
        let condition = if arguments.is(index, "nx") {
            Condition::Absent
        } else if arguments.is(index, "xx") {
            Condition::Present
        } else {
            return Ok(false);
        };
        if self.0.as_ref().is_some_and(|earlier| *earlier != condition) {
            return Err(syntax_error());
        }
        self.0 = Some(condition);
        Ok(true)
    }
}

/// Plans a `SET` with a condition. `previous` is its `GET` option.
pub(super) fn set(
    arguments: Arguments<'_>,
    (condition, expiry, previous): (Condition, Expiry, bool),
    value_bytes_max: usize,
    session: &mut Session,
) -> Result<(Request, Body), Refusal> {
    let key = arguments.key(1)?;
    let value = check::value(arguments.bytes(2), value_bytes_max)?;
    let op = Op::Conditional(Box::new(Command::Set { key, value, expiry, condition }));
    Ok((write(op, previous, session), if previous { Body::Previous } else { Body::DoneOrNull }))
}

/// Plans the command of this name, whose verb is `Verb::Conditional`.
pub(super) fn plan(
    name: &str,
    arguments: Arguments<'_>,
    value_bytes_max: usize,
    session: &mut Session,
) -> Result<(Request, Body), Refusal> {
    let key = arguments.key(1)?;
    let value = || check::value(arguments.bytes(2), value_bytes_max);
    let amount = || arguments.number::<i64>(2).ok_or_else(not_an_integer);
    let expiry = Expiry::Never;
    let (command, body) = match name {
        // The shard decides whether it needs the log, as for `SET ... GET`.
        "getset" => {
            let op = Op::Put { key, value: value()?, context: WriteContext::Known, expiry };
            return Ok((write(op, true, session), Body::Previous));
        }
        "setnx" => {
            let condition = Condition::Absent;
            (Command::Set { key, value: value()?, expiry, condition }, Body::Changed)
        }
        "incr" => (Command::Increment { key, by: 1 }, Body::Result),
        "decr" => (Command::Increment { key, by: -1 }, Body::Result),
        "incrby" => (Command::Increment { key, by: amount()? }, Body::Result),
        "decrby" => {
            let overflow = || Refusal::Text(String::from("ERR decrement would overflow"));
            let by = amount()?.checked_neg().ok_or_else(overflow)?;
            (Command::Increment { key, by }, Body::Result)
        }
        "incrbyfloat" => (Command::IncrementFloat { key, by: value()? }, Body::Previous),
        "append" => {
            let bytes_max = check::length(value_bytes_max);
            (Command::Append { key, suffix: value()?, bytes_max }, Body::Result)
        }
        _ => unreachable!("the command table gives this verb to no other name"),
    };
    Ok((write(Op::Conditional(Box::new(command)), false, session), body))
}

fn write(op: Op, previous: bool, session: &mut Session) -> Request {
    check::note_written(session, &op);
    Request { previous, context: false, ..request(op, session) }
}
