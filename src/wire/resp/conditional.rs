//! The commands that read a key and write it in one step: `SET NX|XX`, `SETNX`, `GETSET`, the
//! counters and `APPEND`. Replies and errors are those of Redis 7.

use super::answer::Body;
use super::plan::request;
use crate::api::{Command, Condition, Expiry, Op, Request, Session, WriteContext};
use crate::redis::{Arguments, Refusal, options};
use crate::wire::check;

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

/// Plans the command of this name.
pub(super) fn plan(
    name: &str,
    arguments: Arguments<'_>,
    value_bytes_max: usize,
    session: &mut Session,
) -> Result<(Request, Body), Refusal> {
    let key = arguments.key(1)?;
    let value = || check::value(arguments.bytes(2), value_bytes_max);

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
        "incr" | "decr" | "incrby" | "decrby" => {
            (Command::Increment { key, by: options::of_increment(arguments)? }, Body::Result)
        }
        "incrbyfloat" => (Command::IncrementFloat { key, by: value()? }, Body::Previous),
        "append" => {
            let bytes_max = check::length(value_bytes_max);
            (Command::Append { key, suffix: value()?, bytes_max }, Body::Result)
        }
        _ => unreachable!("the planner passes no other name"),
    };
    Ok((write(Op::Conditional(Box::new(command)), false, session), body))
}

fn write(op: Op, previous: bool, session: &mut Session) -> Request {
    check::note_written(session, &op);
    Request { previous, context: false, ..request(op, session) }
}
