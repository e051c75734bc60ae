//! OBJECT and MEMORY, which describe how a key is stored.

use crate::api::collection::Kind;
use crate::redis::commands::{Command, read, subcommands};
use crate::redis::eval::{Keyspace, Outcome, Stored};
use crate::redis::{Arguments, Value, error, syntax_error};

pub(in crate::redis) const COMMANDS: &[Command] = &[MEMORY, OBJECT];

const MEMORY: Command = read("memory", -2, memory)
    .keys(2, 2, 1)
    .with(subcommands::MEMORY)
    .says("subcommand [argument ...]", "returns the size of a key");
const OBJECT: Command = read("object", -2, object)
    .keys(2, 2, 1)
    .with(subcommands::OBJECT)
    .says("subcommand [argument ...]", "describes how a key is stored");

fn object(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let subcommand = OBJECT.checked_subcommand(arguments)?;
    if subcommand == "help" {
        return Ok(OBJECT.help());
    }
    let Some(stored) = keyspace.get(&arguments.key(2)?) else { return Ok(Value::Null) };
    match subcommand {
        "encoding" => Ok(Value::Bulk(encoding(stored).into())),
        "refcount" => Ok(Value::Integer(1)),
        "idletime" => Err(error("idle time is not tracked")),
        _ => Err(error("An LFU maxmemory policy is not selected, access frequency not tracked.")),
    }
}

/// The name that Redis has for the layout that is most like ours.
fn encoding(stored: &Stored) -> &'static str {
    match stored.kind() {
        Kind::String | Kind::Json => "raw",
        Kind::Hash | Kind::Set if stored.has_pages() => "hashtable",
        Kind::List if stored.has_pages() => "quicklist",
        Kind::SortedSet if stored.has_pages() => "skiplist",
        Kind::Hash | Kind::Set | Kind::List | Kind::SortedSet => "listpack",
        Kind::Stream => "stream",
    }
}

fn memory(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    if MEMORY.checked_subcommand(arguments)? == "help" {
        return Ok(MEMORY.help());
    }
    for index in (3..arguments.len()).step_by(2) {
        let is_samples = arguments.is(index, "samples") && index + 1 < arguments.len();
        if !is_samples || arguments.integer(index + 1)? < 0 {
            return Err(syntax_error());
        }
    }
    let key = arguments.key(2)?;
    Ok(keyspace.get(&key).map_or(Value::Null, |it| Value::count(key.bytes.len() + it.bytes())))
}
