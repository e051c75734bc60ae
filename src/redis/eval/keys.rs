//! The commands on keys of any type.

use super::{Handler, Keyspace, Outcome};
use crate::api::{Expiry, OnlyIf};
use crate::hash::Key;
use crate::redis::options::{self, Moment};
use crate::redis::{Arguments, Value, error};

pub(super) fn handler(name: &str) -> Option<Handler> {
    Some(match name {
        "del" | "unlink" => |keyspace, it| {
            Ok(Value::count(it.keys_from(1)?.iter().filter_map(|key| keyspace.take(key)).count()))
        },
        "exists" | "touch" => |keyspace, it| {
            Ok(Value::count(it.keys_from(1)?.iter().filter(|key| keyspace.exists(key)).count()))
        },
        "type" => |keyspace, it| {
            let name = keyspace.get(&it.key(1)?).map_or("none", |stored| stored.kind().name());
            Ok(Value::Simple(name.to_owned()))
        },
        "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" => |keyspace, it| {
            Ok(Value::flag(change_expiry(keyspace, &it.key(1)?, options::of_expire(it)?)))
        },
        "ttl" | "pttl" | "expiretime" | "pexpiretime" => |keyspace, it| {
            let moment = Moment::of(it).expect("these commands ask for a moment");
            let expiry_ms = keyspace.get(&it.key(1)?).map(|stored| stored.expiry_ms);
            Ok(Value::Integer(moment.number(expiry_ms, keyspace.unix_ms())))
        },
        "rename" | "renamenx" => rename,
        _ => return None,
    })
}

/// Changes the expiry of a key if it exists and the condition holds, and returns whether it did.
pub(super) fn change_expiry(
    keyspace: &mut Keyspace,
    key: &Key,
    (expiry, only_if): (Expiry, OnlyIf),
) -> bool {
    let new_ms = expiry.at_leader(keyspace.unix_ms(), None);
    let holds = keyspace.get(key).is_some_and(|stored| only_if.allows(stored.expiry_ms, new_ms));
    if holds {
        keyspace.set_expiry(key, new_ms);
    }
    holds
}

fn rename(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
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
