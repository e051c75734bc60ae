//! The commands without keys that a transaction may contain. Their rows are in
//! `commands/control.rs`.

#![expect(clippy::unnecessary_wraps, reason = "every handler has the same type")]

use super::{Keyspace, Outcome, decimal};
use crate::redis::{Arguments, Value, pubsub, wrong_number};

pub(in crate::redis) fn ping(_: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    match arguments.len() {
        1 => Ok(Value::Simple(String::from("PONG"))),
        2 => Ok(Value::Bulk(arguments.bytes(1))),
        _ => Err(wrong_number("ping")),
    }
}

pub(in crate::redis) fn echo(_: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(Value::Bulk(arguments.bytes(1)))
}

pub(in crate::redis) fn time(keyspace: &mut Keyspace<'_>, _: Arguments<'_>) -> Outcome {
    let parts = [keyspace.time_us() / 1_000_000, keyspace.time_us() % 1_000_000];
    Ok(Value::Array(parts.map(|part| Value::Bulk(decimal(part))).into()))
}

pub(in crate::redis) fn publish(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let channel = pubsub::channel(arguments.key(1)?.bytes, arguments.is(0, "spublish"));
    Ok(Value::Receivers(keyspace.publish(channel, arguments.bytes(2))?))
}

/// EXEC forgets the watched keys anyway.
pub(in crate::redis) fn unwatch(_: &mut Keyspace<'_>, _: Arguments<'_>) -> Outcome {
    Ok(Value::ok())
}
