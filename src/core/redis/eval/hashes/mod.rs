//! The commands on hashes.

mod access;
mod options;
pub(in crate::redis) mod ttls;

use bytes::Bytes;

use super::collections::{look, pick, pick_count};
use super::ranks::bulks;
use super::scans::scan;
use super::strings::sum_of_floats;
use super::{Keyspace, Outcome, decimal};
use crate::api::Rejection;
use crate::api::collection::Kind::Hash;
use crate::api::convergent::Edit;
use crate::planted::{Bug, planted};
use crate::redis::commands::{Command, read, removal, write};
use crate::redis::numbers::increment;
use crate::redis::{Arguments, Refusal, Value, error, syntax_error, wrong_number};
pub(crate) use ttls::expire_fields;

pub(in crate::redis) const COMMANDS: &[Command] = &[
    removal("hdel", -3, remove)
        .merges(|it| Ok(Edit::Remove { kind: Hash, names: it.bytes_from(2).collect() }))
        .says("key field [field ...]", "deletes fields; returns how many existed"),
    read("hexists", 3, contains).says("key field", "returns whether a field exists"),
    read("hget", 3, get).says("key field", "returns the value of a field, or null"),
    read("hgetall", 2, get_all).says("key", "returns all fields with their values"),
    write("hincrby", 4, add)
        .merges(|it| Ok(Edit::IncrementField(it.bytes(2), it.integer(3)?)))
        .says("key field increment", "adds to a field; returns its new value"),
    write("hincrbyfloat", 4, add_float)
        .says("key field increment", "adds a floating-point number to a field"),
    read("hkeys", 2, names).says("key", "returns all fields"),
    read("hlen", 2, count).says("key", "returns the number of fields"),
    read("hmget", -3, get_many).says("key field [field ...]", "returns the values of fields"),
    write("hmset", -4, |keyspace, it| set(keyspace, it, "hmset").map(|_| Value::ok()))
        .merges(|it| insertion(it, "hmset"))
        .says("key field value [field value ...]", "like HSET, but returns OK"),
    read("hrandfield", -2, random_fields).says("key [count [WITHVALUES]]", "returns random fields"),
    read("hscan", -3, |keyspace, it| scan(keyspace, it, Hash)).says(
        "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
        "returns a page of matching fields",
    ),
    write("hset", -4, |keyspace, it| set(keyspace, it, "hset").map(Value::count))
        .merges(|it| insertion(it, "hset"))
        .says("key field value [field value ...]", "writes fields; returns how many are new"),
    write("hsetnx", 4, set_if_absent).says("key field value", "writes a field that does not exist"),
    read("hstrlen", 3, length).says("key field", "returns the length of a field's value"),
    read("hvals", 2, values).says("key", "returns the values of all fields"),
];

fn get(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(field(keyspace, arguments)?.map_or(Value::Null, Value::Bulk))
}

fn get_many(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| {
        let get = |at| Ok(hash.member(arguments.at(at))?.map_or(Value::Null, Value::Bulk));
        (2..arguments.len()).map(get).collect::<Result<_, _>>().map(Value::Array)
    })
}

fn get_all(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let pair = |(name, value)| (Value::Bulk(name), Value::Bulk(value));
    look(keyspace, (arguments, Hash), |hash| {
        Ok(Value::Map(hash.fields()?.into_iter().map(pair).collect()))
    })
}

fn names(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| {
        Ok(bulks(hash.fields()?.into_iter().map(|(name, _)| name)))
    })
}

fn values(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| {
        Ok(bulks(hash.fields()?.into_iter().map(|(_, value)| value)))
    })
}

fn count(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| hash.field_count().map(Value::count))
}

fn remove(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| {
        let mut removed = 0;
        for index in 2..arguments.len() {
            removed += usize::from(hash.remove_field(arguments.at(index))?.is_some());
        }
        Ok(Value::count(removed))
    })
}

fn contains(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(Value::flag(field(keyspace, arguments)?.is_some()))
}

fn length(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    look(keyspace, (arguments, Hash), |hash| {
        Ok(Value::count(hash.member(arguments.at(2))?.map_or(0, |value| value.len())))
    })
}

fn random_fields(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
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
fn set(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    name: &str,
) -> Result<usize, Refusal> {
    if !arguments.len().is_multiple_of(2) {
        return Err(wrong_number(name));
    }
    keyspace.open(&keyspace.key_of(arguments)?, Hash, |hash| {
        let mut added = 0;
        for at in (2..arguments.len()).step_by(2) {
            let is_new = hash.set_field(arguments.at(at), arguments.at(at + 1), 0)?;
            added += usize::from(is_new != planted(Bug::HashWriteMiscounted));
        }
        Ok(added)
    })
}

fn insertion(arguments: Arguments<'_>, name: &str) -> Result<Edit, Refusal> {
    if !arguments.len().is_multiple_of(2) {
        return Err(wrong_number(name));
    }
    let pair = |at| (arguments.bytes(at), arguments.bytes(at + 1));
    let pairs = (2..arguments.len()).step_by(2).map(pair).collect();
    Ok(Edit::Insert { kind: Hash, pairs, is_counted: name == "hset" })
}

fn set_if_absent(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let is_absent = field(keyspace, arguments)?.is_none();
    if is_absent {
        set_field(keyspace, arguments, arguments.at(3))?;
    }
    Ok(Value::flag(is_absent))
}

fn add(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let by = arguments.integer(3)?;
    let sum = match increment(field(keyspace, arguments)?.as_deref(), by) {
        Err(Rejection::NotAnInteger) => return Err(error("hash value is not an integer")),
        sum => sum?,
    };
    set_field(keyspace, arguments, &decimal(sum))?;
    Ok(Value::Integer(sum))
}

fn add_float(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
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
    set_field(keyspace, arguments, &sum)?;
    Ok(Value::Bulk(sum))
}

/// The value of the field that the second argument names.
fn field(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Result<Option<Bytes>, Refusal> {
    keyspace.open(&keyspace.key_of(arguments)?, Hash, |hash| Ok(hash.member(arguments.at(2))?))
}

/// Writes that field, and keeps its TTL.
fn set_field(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    value: &[u8],
) -> Result<(), Refusal> {
    keyspace.open(&keyspace.key_of(arguments)?, Hash, |hash| {
        let expiry_ms = hash.kept_expiry_ms(arguments.at(2))?;
        Ok(hash.set_field(arguments.at(2), value, expiry_ms).map(drop)?)
    })
}
