//! The commands on keys of any type.

pub(in crate::redis) mod dumps;
pub(in crate::redis) mod inspection;
pub(in crate::redis) mod listing;
pub(in crate::redis) mod moves;
pub(in crate::redis) mod sort;

use super::{Keyspace, Outcome};
use crate::api::{Expiry, OnlyIf};
use crate::hash::Key;
use crate::redis::commands::{Command, Shortcut, read, removal, write};
use crate::redis::options::{self, Moment};
use crate::redis::{Arguments, Value, error};

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("copy", -3, moves::copy).keys(1, 2, 1).says(
        "source destination [DB number] [REPLACE]",
        "copies a key with its TTL; returns whether it did",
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
    write("move", 3, moves::move_key)
        .says("key db", "moves a key to another database, unless it exists there"),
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
    write("rename", 3, rename).keys(1, 2, 1).says("key newkey", "renames a key"),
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
