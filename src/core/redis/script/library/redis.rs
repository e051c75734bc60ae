//! The table `redis`.

use super::{Call, Host, Native, none, one, registration};
use crate::api::Fault;
use crate::api::transaction::Statement;
use crate::redis::commands;
use crate::redis::eval::Keyspace;
use crate::redis::script::convert::{self, Protocol};
use crate::redis::script::guard::{Checked, Failure};
use crate::redis::script::sha1_hex;
use crate::redis::script::vm::{Object, Results};
use crate::redis::{Arguments, Value, aborted, eval};

const UNKNOWN_COMMAND: &str = "Unknown Redis command called from script";

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("call", command),
    ("pcall", |call| as_result(command(call), call)),
    ("error_reply", |call| as_result(error_reply(call), call)),
    ("status_reply", |call| as_result(status_reply(call), call)),
    ("sha1hex", sha1hex),
    ("setresp", set_protocol),
    ("set_repl", set_replication),
    ("log", log),
    ("register_function", registration::register),
];

/// Returns an error line instead of raising it.
fn as_result<'a>(outcome: Checked<Results<'a>>, call: &Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let Err(Failure::Reply(line)) = outcome else { return outcome };
    one(call.guard.record("err", call.guard.string(line)?)?)
}

fn command<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    if call.host.registrations.is_some() {
        return Err(Failure::message(
            "Script attempted to access nonexistent global variable 'call'",
        ));
    }
    let reply = call.host.run(call.keyspace, &convert::statement(call.guard, &call.arguments)?)?;
    if let Value::Error(line) = reply {
        return Err(Failure::Reply(line));
    }
    if let Value::Receivers(index) = reply
        && call.guard.machine.frame().is_result_used()
    {
        return one(Object::integer(call.keyspace.receivers(index)));
    }
    one(convert::to_lua(call.guard, call.host.protocol, &reply)?)
}

impl Host {
    fn run(&self, keyspace: &mut Keyspace<'_>, statement: &Statement) -> Result<Value, Fault> {
        let arguments = Arguments::of(statement, self.bucket);
        let refuse = |text: &str| Ok(Value::Error(format!("ERR {text}")));
        let Some(command) =
            commands::find(arguments.at(0)).filter(|it| !commands::is_unknown_to_redis(it))
        else {
            return refuse(UNKNOWN_COMMAND);
        };
        // It would work in Redis, so what the script did so far is not what its author meant.
        if command.script_handler().is_none() {
            let name = command.name.to_ascii_uppercase();
            return Err(aborted(format!("{name} is not supported in a script")));
        }
        let (words, subcommand) = (arguments.len(), command.subcommand(arguments.at(1)));
        if subcommand.is_none() && words > 1 && !command.subcommands.is_empty() {
            return refuse(UNKNOWN_COMMAND);
        }
        if !command.takes(words) || subcommand.is_some_and(|it| !it.takes(words)) {
            return refuse("Wrong number of args calling Redis command from script");
        }
        if command.is_script {
            return refuse("This Redis command is not allowed from script");
        }
        if !self.may_write && command.group.is_write() {
            return refuse("Write commands are not allowed from read-only scripts.");
        }
        keyspace.trace_call(arguments);
        eval::run_command(keyspace, command, arguments)
    }
}

/// The first word becomes the kind of the error. A single word gets the kind `ERR`.
fn error_reply<'a>(call: &Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let text = only_text(call)?;
    call.guard.spend(text.len() / 8)?;
    let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let (kind, mut rest): (&[u8], _) = match text.iter().position(|&byte| byte == b' ') {
        Some(space) => (&text[..space], &text[space + 1..]),
        None => (b"ERR", text),
    };
    while let [b'\r' | b'\n', inner @ ..] | [inner @ .., b'\r' | b'\n'] = rest {
        rest = inner;
    }
    one(call.guard.record("err", call.guard.string([kind, b" ", rest].concat())?)?)
}

fn status_reply<'a>(call: &Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    one(call.guard.record("ok", call.guard.string(only_text(call)?)?)?)
}

fn only_text<'a>(call: &Call<'_, 'a, '_>) -> Checked<&'a [u8]> {
    let [Object::Text(text)] = call.arguments[..] else {
        return Err(Failure::reply("wrong number or type of arguments"));
    };
    Ok(text.bytes())
}

fn sha1hex<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let [argument] = call.arguments[..] else {
        return Err(Failure::reply("wrong number of arguments"));
    };
    let bytes = call.guard.to_bytes(argument)?.unwrap_or_default();
    call.guard.spend(50 + bytes.len() / 2)?;
    one(call.guard.string(sha1_hex(&bytes))?)
}

fn set_protocol<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    call.host.protocol = match only_integer(call, "setresp")? {
        2 => Protocol::Two,
        3 => Protocol::Three,
        _ => return Err(Failure::reply("RESP version must be 2 or 3.")),
    };
    none()
}

/// Every write is replicated, so a script that asks for less would not get what it expects.
fn set_replication<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    match only_integer(call, "set_repl")? {
        3 => none(),
        0..3 => Err(aborted(String::from("redis.set_repl supports only REPL_ALL")).into()),
        _ => Err(Failure::reply(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}

fn only_integer(call: &Call<'_, '_, '_>, name: &str) -> Checked<i64> {
    let [argument] = call.arguments[..] else {
        return Err(Failure::reply(&format!("redis.{name}() requires one argument.")));
    };
    Ok(call.guard.to_number(argument)?.unwrap_or(0.0) as i64)
}

/// Checks its arguments, and writes nothing.
fn log<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    if call.arguments.len() < 2 {
        return Err(Failure::reply("redis.log() requires two arguments or more."));
    }
    match call.guard.to_number(call.at(1))?.map(|level| level as i64) {
        Some(0..=3) => none(),
        Some(_) => Err(Failure::reply("Invalid debug level.")),
        None => Err(Failure::reply("First argument must be a number (log level).")),
    }
}
