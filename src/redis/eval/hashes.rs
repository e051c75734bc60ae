//! The commands on hashes.

use bytes::Bytes;

use super::collections::{look, pick, pick_count, remove, scan};
use super::strings::sum_of_floats;
use super::{Keyspace, Outcome, decimal};
use crate::api::Rejection;
use crate::api::collection::Kind::Hash;
use crate::redis::commands::{Command, read, removal, write};
use crate::redis::numbers::increment;
use crate::redis::{Arguments, Refusal, Value, error, syntax_error, wrong_number};

pub(in crate::redis) const COMMANDS: &[Command] = &[
    removal("hdel", -3, |keyspace, it| remove(keyspace, it, Hash))
        .says("key field [field ...]", "deletes fields; returns how many existed"),
    read("hexists", 3, contains).says("key field", "returns whether a field exists"),
    read("hget", 3, get).says("key field", "returns the value of a field, or null"),
    read("hgetall", 2, get_all).says("key", "returns all fields with their values"),
    write("hincrby", 4, add).says("key field increment", "adds to a field; returns its new value"),
    write("hincrbyfloat", 4, add_float)
        .says("key field increment", "adds a floating-point number to a field"),
    read("hkeys", 2, names).says("key", "returns all fields"),
    read("hlen", 2, count).says("key", "returns the number of fields"),
    read("hmget", -3, get_many).says("key field [field ...]", "returns the values of fields"),
    write("hmset", -4, |keyspace, it| set(keyspace, it, "hmset").map(|_| Value::ok()))
        .says("key field value [field value ...]", "like HSET, but returns OK"),
    read("hrandfield", -2, random_fields).says("key [count [WITHVALUES]]", "returns random fields"),
    read("hscan", -3, |keyspace, it| scan(keyspace, it, Hash)).says(
        "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
        "returns all matching fields in one page",
    ),
    write("hset", -4, |keyspace, it| set(keyspace, it, "hset").map(Value::count))
        .says("key field value [field value ...]", "writes fields; returns how many are new"),
    write("hsetnx", 4, set_if_absent).says("key field value", "writes a field that does not exist"),
    read("hstrlen", 3, length).says("key field", "returns the length of a field's value"),
    read("hvals", 2, values).says("key", "returns the values of all fields"),
];

fn get(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| Value::optional(hash.get(arguments.at(2))))
}

fn get_many(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| {
        Value::Array(arguments.bytes_from(2).map(|name| Value::optional(hash.get(&name))).collect())
    })
}

fn get_all(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let pair = |(name, value): (&Bytes, &Bytes)| (Value::bulk(name), Value::bulk(value));
    look(keyspace, (arguments, Hash), |hash| Value::Map(hash.iter().map(pair).collect()))
}

fn names(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| Value::Array(hash.names().map(Value::bulk).collect()))
}

fn values(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| {
        Value::Array(hash.iter().map(|(_, value)| Value::bulk(value)).collect())
    })
}

fn count(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| Value::count(hash.len()))
}

fn contains(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| Value::flag(hash.contains(arguments.at(2))))
}

fn length(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| {
        Value::count(hash.get(arguments.at(2)).map_or(0, Bytes::len))
    })
}

fn random_fields(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let key = arguments.key(1)?;
    if arguments.len() == 2 {
        return Ok(Value::optional(pick(keyspace, (&key, Hash), 1)?.first().map(|(name, _)| name)));
    }
    let count = pick_count(arguments)?;
    let has_values = arguments.len() == 4 && arguments.is(3, "withvalues");
    if arguments.len() > 3 && !has_values {
        return Err(syntax_error());
    }
    if has_values && count.checked_mul(2).is_none_or(|doubled| doubled == i64::MIN) {
        return Err(error("value is out of range"));
    }
    let picked = pick(keyspace, (&key, Hash), count)?.into_iter();
    Ok(if has_values {
        Value::Pairs(picked.map(|(name, value)| (Value::Bulk(name), Value::Bulk(value))).collect())
    } else {
        Value::Array(picked.map(|(name, _)| Value::Bulk(name)).collect())
    })
}

/// Sets fields, and returns how many of them are new.
fn set(keyspace: &mut Keyspace, arguments: Arguments<'_>, name: &str) -> Result<usize, Refusal> {
    if !arguments.len().is_multiple_of(2) {
        return Err(wrong_number(name));
    }
    let mut added = 0;
    keyspace.update(&arguments.key(1)?, Hash, |hash| {
        let is_new = |&at: &usize| hash.insert(arguments.bytes(at), arguments.bytes(at + 1));
        added = (2..arguments.len()).step_by(2).filter(is_new).count();
        true
    })?;
    Ok(added)
}

fn set_if_absent(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let is_absent = field(keyspace, arguments)?.is_none();
    if is_absent {
        set_field(keyspace, arguments, arguments.bytes(3))?;
    }
    Ok(Value::flag(is_absent))
}

fn add(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let by = arguments.integer(3)?;
    let sum = match increment(field(keyspace, arguments)?.as_deref(), by) {
        Err(Rejection::NotAnInteger) => return Err(error("hash value is not an integer")),
        sum => sum?,
    };
    set_field(keyspace, arguments, decimal(sum))?;
    Ok(Value::Integer(sum))
}

fn add_float(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let by = arguments.at(3);
    // Redis checks the amount before it looks at the key.
    match sum_of_floats(keyspace, b"0", by)? {
        Err(Rejection::NotFinite) => return Err(error("value is NaN or Infinity")),
        checked => checked?,
    };
    let old = field(keyspace, arguments)?;
    let sum = match sum_of_floats(keyspace, old.as_deref().unwrap_or(b"0"), by)? {
        Err(Rejection::NotAFloat) => return Err(error("hash value is not a float")),
        sum => sum?,
    };
    set_field(keyspace, arguments, sum.clone())?;
    Ok(Value::Bulk(sum))
}

/// The value of the field that the second argument names.
fn field(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Result<Option<Bytes>, Refusal> {
    let hash = keyspace.collection(&arguments.key(1)?, Hash)?;
    Ok(hash.and_then(|hash| hash.get(arguments.at(2))).cloned())
}

fn set_field(
    keyspace: &mut Keyspace,
    arguments: Arguments<'_>,
    value: Bytes,
) -> Result<(), Refusal> {
    keyspace.update(&arguments.key(1)?, Hash, |hash| {
        hash.insert(arguments.bytes(2), value);
        true
    })
}
