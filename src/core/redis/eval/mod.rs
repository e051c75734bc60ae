//! The evaluator: runs commands on a [`Keyspace`], the keys of one transaction in memory.
//!
//! A command that fails as it would in Redis has an error as its result, and the others still run.
//! A command that passes a limit ends the whole transaction, and the caller drops the keyspace.
//! So does a command that needs keys or pages which were not loaded; the caller loads them and runs
//! the transaction again.
//!
//! Direct calls, MULTI, Lua and newline-JSON share this evaluator. Most commands travel as a
//! `Transaction`, whose fields and result are private. `GET`, `SET`, `DEL`, `EXPIRE` and the
//! counters have requests of their own: some of them work without a majority, and a retry must be
//! the same request through every protocol.

pub(super) mod bits;
mod bulk;
mod collections;
mod cursor;
#[cfg(test)]
mod dump_tests;
#[cfg(test)]
mod fuzz;
pub(crate) mod hashes;
pub(super) mod hyperloglog;
pub(super) mod increx;
pub(super) mod json;
pub(super) mod keyless;
pub(super) mod keys;
mod keyspace;
pub(super) mod lcs;
pub(super) mod lists;
mod ranks;
pub(crate) mod relocation;
pub(super) mod scans;
pub(super) mod sets;
pub(super) mod sorted_sets;
pub(crate) mod streams;
pub(super) mod strings;
#[cfg(test)]
mod tests;
pub(crate) mod typed;
pub(crate) mod upload;

use bytes::Bytes;

use super::commands::{self, Command, Control};
use super::receivers::Audience;
use super::{Arguments, Refusal, Value, aborted, blocking, functions};
use crate::api::collection::Kind;
use crate::api::collection::paged::Miss;
use crate::api::transaction::{Impact, Transaction};
use crate::api::{Fault, Read, Rejection, Rerun};
use crate::hash::Key;
use crate::limits::{
    ANSWER_BYTES_MAX, BATCH_KEYS_MAX, LARGE_SCRIPT_KEY_STEPS, RUN_BYTES_MAX,
    TRANSACTION_OUTPUT_BYTES_MAX, TURN_STEPS,
};
use crate::time::Now;
pub(crate) use bulk::BulkBudget;
use cursor::Cursor;
pub(crate) use keyspace::footprint::Access;
pub(crate) use keyspace::meter::Meter;
pub(crate) use keyspace::stored::{Effect, Stored};
pub(crate) use keyspace::{Environment, Keyspace};

/// The steps that a command costs, besides those for its bytes.
const COMMAND_STEPS: u64 = 100;

pub(super) type Outcome = Result<Value, Refusal>;
/// Runs a command whose number of arguments has been checked.
pub(super) type Handler = fn(&mut Keyspace<'_>, Arguments<'_>) -> Outcome;

/// Why a transaction has no result. Its changes must be dropped.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    Aborted(Fault),
    /// It needs the first of these keys, and probably the others too.
    Missing(Vec<Key>),
    /// It needs the listing of its bucket.
    Unlisted,
    /// It needs pages that are not in memory, or more than its [`BulkBudget`] admits yet.
    Cold,
}

impl From<Miss> for Stop {
    fn from(miss: Miss) -> Self {
        match miss {
            Miss::Damaged => Self::Aborted(Fault::Damaged { damaged: 1 }),
            Miss::Cold | Miss::Limit => Self::Cold,
        }
    }
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Aborted(fault)
    }
}

/// Runs the commands of a transaction, and returns its result.
pub(crate) fn run(keyspace: &mut Keyspace<'_>, transaction: &Transaction) -> Result<Value, Stop> {
    keyspace.listed.listing.clone_from(&transaction.listing);
    keyspace.scope = transaction.scope.as_deref().cloned();
    if transaction.is_traced {
        keyspace.trace = Some(Box::default());
    }
    if let Some(known) = &transaction.receivers {
        keyspace.set_receivers(known);
    }
    let result = if transaction.has_script && transaction.is_run() {
        let result = keyspace.meter().within(TURN_STEPS, || run_statements(keyspace, transaction));
        result.unwrap_or_else(|| Err(Rerun::RunTooLong.into_fault()))
    } else {
        run_statements(keyspace, transaction)
    };
    match keyspace.take_stop() {
        // Every command of the run would be repeated for each such key.
        Some(Stop::Missing(_)) if transaction.is_run() && !keyspace.allows_reruns => {
            Err(aborted(String::from("a script used a key that it did not declare")).into())
        }
        Some(Stop::Missing(mut keys)) => {
            keys::listing::guess_more(keyspace, &mut keys);
            // A key outside the scope is never loaded, so every use of one ends here.
            if let Some(scope) = &keyspace.scope {
                scope.check_key(&keys[0])?;
                keys.retain(|key| scope.has_key(key));
            }
            Err(Stop::Missing(keys))
        }
        Some(stop) => Err(stop),
        None if keyspace.listed.is_missed => Err(Stop::Unlisted),
        None => {
            keyspace.audience.as_deref().map_or(Ok(()), Audience::check)?;
            Ok(result?)
        }
    }
}

/// The keys that a batch must read first, found by running it on absent keys.
pub(crate) fn keys_to_read(transaction: &Transaction, unix_ms: u64) -> Result<Vec<Key>, Fault> {
    let environment = Environment::new(transaction, unix_ms, 0);
    let mut keyspace = Keyspace::new(environment, transaction.keys.iter().map(|key| (key, None)));
    if let Err(Stop::Aborted(fault)) = run(&mut keyspace, transaction) {
        return Err(fault);
    }
    Ok(keyspace.dependencies().cloned().collect())
}

/// Runs a transaction without writes or scripts on one read for each of its keys, in their order.
pub(crate) fn run_on_reads(
    transaction: &Transaction,
    reads: &[&Read],
    now: Now,
) -> Result<Value, Stop> {
    let environment = Environment::new(transaction, now.unix_ms, now.mono.0);
    let values = reads.iter().map(|read| Stored::of(&read.siblings, read.merge));
    let mut keyspace = Keyspace::new(environment, transaction.keys.iter().zip(values));
    run(&mut keyspace, transaction)
}

fn run_statements(keyspace: &mut Keyspace<'_>, transaction: &Transaction) -> Result<Value, Fault> {
    if let Some(relocation) = &transaction.relocation {
        return relocation::run(keyspace, &transaction.keys, &relocation.action);
    }
    // The result of a write may be stored for retries.
    let most = match transaction.impact {
        _ if transaction.is_run() => RUN_BYTES_MAX,
        Impact::Reads => ANSWER_BYTES_MAX,
        Impact::Removes | Impact::Adds => TRANSACTION_OUTPUT_BYTES_MAX,
    };
    let (mut results, mut bytes) = (Vec::with_capacity(transaction.statements.len()), 0);
    for statement in &transaction.statements {
        let arguments = Arguments::of(statement, transaction.bucket);
        let command = commands::find(arguments.at(0)).ok_or_else(|| unknown(arguments))?;
        keyspace.statement = results.len();
        keyspace.cached_script.clone_from(&statement.script);
        let has_waited = transaction.wait.is_some_and(|wait| wait.began.is_some());
        let result = if has_waited && blocking::stays_blocked(keyspace, command, arguments) {
            Ok(Value::Null)
        } else if bulk::is_bulk(command, transaction) {
            keyspace.run_in_bulk(|keyspace| run_command(keyspace, command, arguments))
        } else {
            run_command(keyspace, command, arguments)
        };
        let mut result = result.map_err(|it| with_advice(it, command))?;
        if transaction.wait.is_some() && matches!(result, Value::Null | Value::NullArray) {
            result = blocking::blocked(keyspace, arguments);
        }
        bytes += result.bytes();
        if bytes > most {
            let fault = aborted(format!("the reply would be longer than {most} bytes"));
            return Err(with_advice(fault, command));
        }
        results.push(result);
        if results.len() > BATCH_KEYS_MAX {
            keyspace.meter().refund(LARGE_SCRIPT_KEY_STEPS);
        }
    }
    keyspace.check_size()?;
    Ok(if transaction.is_block || transaction.is_run() {
        Value::Array(results)
    } else {
        results.pop().unwrap_or(Value::Null)
    })
}

/// Runs one command. Its number of arguments has been checked.
pub(super) fn run_command(
    keyspace: &mut Keyspace<'_>,
    command: &Command,
    arguments: Arguments<'_>,
) -> Result<Value, Fault> {
    let handler: Handler = match command.script_handler() {
        Some(handler) => handler,
        // Its row has none, because it cannot share a transaction with other commands.
        None if command.is(Control::Function) => functions::run,
        None => return Err(unknown(arguments)),
    };
    let meter = keyspace.meter();
    meter.spend(COMMAND_STEPS + 8 * arguments.len() as u64)?;
    let result = match handler(keyspace, arguments) {
        Ok(value) => value,
        Err(refusal) => Value::Error(refusal.into_line()?),
    };
    keyspace.end_command(command.name, Some(arguments));
    meter.spend_on(arguments.frame.len() + 4 * result.bytes())?;
    Ok(result)
}

/// Adds to the fault of a command on a collection how to do less at a time.
fn with_advice(fault: Fault, command: &Command) -> Fault {
    let families = [
        (hashes::COMMANDS, Kind::Hash),
        (sets::COMMANDS, Kind::Set),
        (lists::COMMANDS, Kind::List),
        (sorted_sets::COMMANDS, Kind::SortedSet),
        (streams::COMMANDS, Kind::Stream),
    ];
    let family = families.iter().find(|(rows, _)| rows.iter().any(|row| row.name == command.name));
    if let (Some((_, kind)), Fault::Rejected(Rejection::Aborted { reason })) = (family, &fault)
        && !reason.contains(kind.ranged_command())
    {
        return aborted(format!("{reason}; work in parts, with {}", kind.ranged_command()));
    }
    fault
}

/// A statement names no command that has a handler.
fn unknown(arguments: Arguments<'_>) -> Fault {
    aborted(format!("the leader of the partition does not know '{}'", arguments.shown(0, 32)))
}

fn decimal(number: impl itoa::Integer) -> Bytes {
    Box::<[u8]>::from(itoa::Buffer::new().format(number).as_bytes()).into()
}
