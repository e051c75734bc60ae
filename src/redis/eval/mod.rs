//! Runs Redis commands on a [`Keyspace`], the keys of one transaction in memory.
//!
//! A command that fails as it would in Redis has an error as its result, and the others still run.
//! A command that passes a limit ends the whole transaction, and the caller drops the keyspace.
//! To add a command, give it a row in the command table and an arm in the `handler` of its family.

mod collections;
#[cfg(test)]
mod fuzz;
mod hashes;
mod keys;
mod keyspace;
mod sets;
mod strings;
#[cfg(test)]
mod tests;

use bytes::Bytes;

pub(crate) use keyspace::{Effect, Keyspace, Meter};

use super::{Arguments, Refusal, Value, aborted, commands, error, script, wrong_number};
use crate::api::Fault;
use crate::api::transaction::{Impact, Statement, Transaction};
use crate::limits::{ANSWER_BYTES_MAX, BATCH_BYTES_MAX};

/// The steps that a command costs, besides those for its bytes.
const COMMAND_STEPS: u64 = 100;

type Outcome = Result<Value, Refusal>;
type Handler = fn(&mut Keyspace, Arguments<'_>) -> Outcome;

/// Whether a transaction may contain the command of this name.
pub(crate) fn supports(name: &str) -> bool {
    handler(name).is_some() || script::is_call(name)
}

/// Runs the commands of a transaction, and returns its result.
pub(crate) fn run(keyspace: &mut Keyspace, transaction: &Transaction) -> Result<Value, Fault> {
    // The result of a write may be stored for retries.
    let most = if transaction.impact == Impact::Reads { ANSWER_BYTES_MAX } else { BATCH_BYTES_MAX };
    let (mut results, mut bytes) = (Vec::with_capacity(transaction.statements.len()), 0);
    for statement in &transaction.statements {
        let result =
            run_statement(keyspace, Arguments::of(statement, transaction.bucket), statement)?;
        bytes += result.bytes();
        if bytes > most {
            return Err(aborted(format!("the reply would be longer than {most} bytes")));
        }
        results.push(result);
    }
    keyspace.check_size()?;
    Ok(if transaction.is_block {
        Value::Array(results)
    } else {
        results.pop().unwrap_or(Value::Null)
    })
}

fn run_statement(
    keyspace: &mut Keyspace,
    arguments: Arguments<'_>,
    statement: &Statement,
) -> Result<Value, Fault> {
    let name = commands::find(arguments.at(0)).map_or("", |command| command.name);
    if script::is_call(name) {
        return as_result(script::call(keyspace, name, arguments, statement.script.as_ref()));
    }
    run_command(keyspace, name, arguments)
}

/// Runs one command that is no script. Its number of arguments has been checked.
pub(super) fn run_command(
    keyspace: &mut Keyspace,
    name: &str,
    arguments: Arguments<'_>,
) -> Result<Value, Fault> {
    let meter = keyspace.meter();
    meter.spend(COMMAND_STEPS + 8 * arguments.len() as u64)?;
    let outcome = match handler(name) {
        Some(handler) => handler(keyspace, arguments),
        None => Err(error("This Redis command is not allowed from script")),
    };
    let result = as_result(outcome)?;
    meter.spend_on(arguments.frame.len() + 4 * result.bytes())?;
    Ok(result)
}

fn as_result(outcome: Outcome) -> Result<Value, Fault> {
    match outcome {
        Ok(value) => Ok(value),
        Err(Refusal::Text(line)) => Ok(Value::Error(line)),
        Err(Refusal::Fault(fault)) => Err(fault),
    }
}

fn handler(name: &str) -> Option<Handler> {
    let families = [strings::handler, keys::handler, hashes::handler, sets::handler, keyless];
    families.iter().find_map(|family| family(name))
}

fn keyless(name: &str) -> Option<Handler> {
    Some(match name {
        "ping" => |_, arguments| match arguments.len() {
            1 => Ok(Value::Simple(String::from("PONG"))),
            2 => Ok(Value::Bulk(arguments.bytes(1))),
            _ => Err(wrong_number("ping")),
        },
        "echo" => |_, arguments| Ok(Value::Bulk(arguments.bytes(1))),
        "time" => |keyspace, _| {
            let parts = [keyspace.unix_ms() / 1_000, keyspace.unix_ms() % 1_000 * 1_000];
            Ok(Value::Array(parts.map(|part| Value::Bulk(decimal(part))).into()))
        },
        "publish" => |keyspace, arguments| {
            Ok(Value::Receivers(keyspace.publish(arguments.key(1)?.bytes, arguments.bytes(2))?))
        },
        // EXEC forgets the watched keys anyway.
        "unwatch" => |_, _| Ok(Value::ok()),
        _ => return None,
    })
}

fn decimal(number: impl Into<i128>) -> Bytes {
    number.into().to_string().into()
}
