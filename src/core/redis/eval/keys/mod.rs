//! The commands on keys of any type.

pub(in crate::redis) mod inspection;
pub(in crate::redis) mod listing;
pub(in crate::redis) mod sort;

use super::{Keyspace, Outcome};
use crate::api::{Expiry, Fault, OnlyIf, databases};
use crate::hash::Key;
use crate::redis::commands::{Command, Shortcut, read, removal, write};
use crate::redis::options::{self, Moment};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("copy", -3, copy).keys(1, 2, 1).since(3).says(
        "source destination [DB number] [REPLACE]",
        "copies a key with its TTL within its partition; returns whether it did",
    ),
    removal("del", -2, delete)
        .keys(1, -1, 1)
        .shortcut(Shortcut::Del)
        .says("key [key ...]", "deletes keys with all their siblings; returns how many existed"),
    read("exists", -2, exists)
        .ignoring_values()
        .keys(1, -1, 1)
        .says("key [key ...]", "returns how many of the keys exist"),
    write("expire", -3, expire).shortcut(Shortcut::Expire).says(
        "key seconds [option]",
        "sets a key's TTL in seconds; a time in the past deletes the key",
    ),
    write("expireat", -3, expire)
        .shortcut(Shortcut::Expire)
        .says("key unix-time-seconds [option]", "sets a key's expiry time as a Unix timestamp"),
    read("expiretime", 2, expiry)
        .ignoring_values()
        .says("key", "returns a key's expiry time as a Unix timestamp"),
    write("persist", 2, expire)
        .shortcut(Shortcut::Expire)
        .says("key", "removes a key's expiry time"),
    write("pexpire", -3, expire)
        .shortcut(Shortcut::Expire)
        .says("key milliseconds [option]", "like EXPIRE, in milliseconds"),
    write("pexpireat", -3, expire)
        .shortcut(Shortcut::Expire)
        .says("key unix-time-milliseconds [option]", "like EXPIREAT, in milliseconds"),
    read("pexpiretime", 2, expiry)
        .ignoring_values()
        .says("key", "like EXPIRETIME, in milliseconds"),
    read("pttl", 2, expiry).ignoring_values().says("key", "like TTL, in milliseconds"),
    write("rename", 3, rename)
        .keys(1, 2, 1)
        .says("key newkey", "renames a key within its partition"),
    write("renamenx", 3, rename)
        .keys(1, 2, 1)
        .says("key newkey", "like RENAME, unless the new key exists"),
    read("touch", -2, exists)
        .ignoring_values()
        .keys(1, -1, 1)
        .says("key [key ...]", "like EXISTS, which delays an eviction too"),
    read("ttl", 2, expiry)
        .ignoring_values()
        .says("key", "returns a key's TTL in seconds; -1 if it has none, -2 if the key is missing"),
    read("type", 2, kind)
        .ignoring_values()
        .says("key", "returns the type of a value, or none for a missing key"),
    removal("unlink", -2, delete)
        .keys(1, -1, 1)
        .shortcut(Shortcut::Del)
        .says("key [key ...]", "like DEL"),
];

fn delete(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(Value::count(arguments.keys_from(1)?.iter().filter_map(|key| keyspace.take(key)).count()))
}

fn exists(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(Value::count(arguments.keys_from(1)?.iter().filter(|key| keyspace.exists(key)).count()))
}

fn kind(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let name = keyspace.get(&arguments.key(1)?).map_or("none", |stored| stored.kind().name());
    Ok(Value::Simple(name.to_owned()))
}

fn expire(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(Value::flag(change_expiry(keyspace, &arguments.key(1)?, options::of_expire(arguments)?)))
}

fn expiry(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let moment = Moment::of(arguments).expect("these commands ask for a moment");
    let expiry_ms = keyspace.get(&arguments.key(1)?).map(|stored| stored.expiry_ms);
    Ok(Value::Integer(moment.number(expiry_ms, keyspace.unix_ms())))
}

/// Changes the expiry of a key if it exists and the condition holds, and returns whether it did.
pub(super) fn change_expiry(
    keyspace: &mut Keyspace<'_>,
    key: &Key,
    (expiry, only_if): (Expiry, OnlyIf),
) -> bool {
    let new_ms = keyspace.new_expiry_ms(key, expiry);
    let holds = keyspace.get(key).is_some_and(|stored| only_if.allows(stored.expiry_ms, new_ms));
    if holds {
        keyspace.set_expiry(key, new_ms);
    }
    holds
}

fn rename(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (from, to) = (arguments.key(1)?, arguments.key(2)?);
    let replaces = arguments.is(0, "rename");
    if !keyspace.exists(&from) {
        return Err(error("no such key"));
    }
    let moves = from != to && (replaces || !keyspace.exists(&to));
    if moves && let Some(stored) = keyspace.take(&from) {
        keyspace.set(&to, stored);
    }
    Ok(if replaces { Value::ok() } else { Value::flag(moves) })
}

fn copy(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (mut replaces, mut stays, mut indexes) = (false, true, 3..arguments.len());
    while let Some(index) = indexes.next() {
        if arguments.is(index, "replace") {
            replaces = true;
        } else {
            let number = indexes.next().filter(|_| arguments.is(index, "db"));
            stays = is_selected(arguments, number.ok_or_else(syntax_error)?)?;
        }
    }
    if !stays {
        let what = String::from("COPY to another database");
        let instead = String::from("databases are separate buckets; read the key and write it");
        return Err(Fault::NotSupported { what, instead }.into());
    }
    let (from, to) = (arguments.key(1)?, arguments.key(2)?);
    if from == to {
        return Err(error("source and destination objects are the same"));
    }
    let is_free = replaces || !keyspace.exists(&to);
    let Some(stored) = (if is_free { keyspace.duplicate(&from)? } else { None }) else {
        return Ok(Value::flag(false));
    };
    keyspace.set(&to, stored);
    Ok(Value::flag(true))
}

/// Whether an argument is the number of the selected database. A named bucket is database 0.
fn is_selected(arguments: Arguments<'_>, index: usize) -> Result<bool, Refusal> {
    let (least, most) = (i32::MIN, i32::MAX);
    let number = i32::try_from(arguments.integer(index)?).ok().ok_or_else(|| {
        error(&format!("value is out of range, value must between {least} and {most}"))
    })?;
    let number = usize::try_from(number).ok().filter(|&number| number < databases().len());
    let selected =
        databases().iter().position(|&bucket| bucket == arguments.bucket.id()).unwrap_or(0);
    Ok(number.ok_or_else(|| error("DB index is out of range"))? == selected)
}
