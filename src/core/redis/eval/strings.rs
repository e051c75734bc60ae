//! The commands on strings.

use bytes::Bytes;

use super::{Keyspace, Outcome, decimal};
use crate::api::{Condition, Fault, Rejection};
use crate::hash::Key;
use crate::redis::commands::{Command, Shortcut, read, removal, write};
use crate::redis::numbers::{add_floats, increment};
use crate::redis::options::{self, ExpiryOption, SetOptions};
use crate::redis::{Arguments, Refusal, Value, error, wrong_number};

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("append", 3, append)
        .shortcut(Shortcut::Append)
        .says("key value", "appends to a value; returns its new length"),
    write("decr", 2, add)
        .shortcut(Shortcut::Increment)
        .says("key", "subtracts 1 from a counter; returns its new value"),
    write("decrby", 3, add)
        .shortcut(Shortcut::Increment)
        .says("key decrement", "subtracts from a counter; returns its new value"),
    removal("delex", -2, delete_if)
        .says("key [IFEQ old] [IFNE old]", "deletes a key if it has, or has not, a value"),
    read("get", 2, get)
        .shortcut(Shortcut::Get)
        .says("key", "returns a key's value (the winner among siblings), or null"),
    removal("getdel", 2, getdel)
        .shortcut(Shortcut::Getdel)
        .says("key", "returns a key's value and deletes what was read"),
    write("getex", -2, getex)
        .shortcut(Shortcut::Getex)
        .says("key [option ...]", "returns a key's value and changes its expiry time"),
    read("getrange", 4, getrange).says("key start end", "returns a part of a value"),
    write("getset", 3, getset)
        .shortcut(Shortcut::Getset)
        .says("key value", "writes a key; returns the value that it replaced"),
    write("incr", 2, add)
        .shortcut(Shortcut::Increment)
        .says("key", "adds 1 to a counter; returns its new value"),
    write("incrby", 3, add)
        .shortcut(Shortcut::Increment)
        .says("key increment", "adds to a counter; returns its new value"),
    write("incrbyfloat", 3, add_float)
        .shortcut(Shortcut::IncrementFloat)
        .says("key increment", "adds to a floating-point number; returns its new value"),
    read("mget", -2, mget)
        .keys(1, -1, 1)
        .shortcut(Shortcut::Mget)
        .says("key [key ...]", "returns the values of keys"),
    write("mset", -3, mset)
        .keys(1, -1, 2)
        .shortcut(Shortcut::Mset)
        .says("key value [key value ...]", "writes keys, all or nothing"),
    write("msetex", -4, msetex).counted_pairs(1).says(
        "numkeys key value [key value ...] [NX|XX] \
         [EX seconds] [PX ms] [EXAT second] [PXAT ms] [KEEPTTL]",
        "writes keys with one TTL, all or nothing; returns whether it did",
    ),
    write("msetnx", -3, msetnx)
        .keys(1, -1, 2)
        .says("key value [key value ...]", "writes keys if none of them exists"),
    write("psetex", 4, setex)
        .shortcut(Shortcut::Setex)
        .says("key milliseconds value", "like SETEX, in milliseconds"),
    write("set", -3, set_with_options).shortcut(Shortcut::Set).says(
        "key value [NX] [XX] [IFEQ old] [IFNE old] [GET] \
         [EX seconds] [PX ms] [EXAT second] [PXAT ms] [KEEPTTL]",
        "writes a key, replacing its value",
    ),
    write("setex", 4, setex)
        .shortcut(Shortcut::Setex)
        .says("key seconds value", "writes a key with a TTL in seconds"),
    write("setnx", 3, setnx)
        .shortcut(Shortcut::Setnx)
        .says("key value", "writes a key that does not exist; returns whether it did"),
    write("setrange", 4, setrange)
        .says("key offset value", "overwrites a part of a value; returns its new length"),
    read("strlen", 2, length)
        .says("key", "returns a value's length in bytes, or 0 for a missing key"),
    read("substr", 4, getrange).says("key start end", "like GETRANGE"),
];

fn get(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(Value::optional(keyspace.string(&arguments.key(1)?)?.as_ref()))
}

fn length(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    Ok(Value::count(keyspace.string(&arguments.key(1)?)?.map_or(0, |value| value.len())))
}

fn set_with_options(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    set(keyspace, (arguments.key(1)?, arguments.bytes(2)), SetOptions::parse(arguments)?)
}

fn setex(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let options = SetOptions { expiry: options::of_setex(arguments)?, ..SetOptions::default() };
    set(keyspace, (arguments.key(1)?, arguments.bytes(3)), options)
}

fn setnx(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let options = SetOptions { condition: Some(Condition::Absent), ..SetOptions::default() };
    Ok(Value::flag(set(keyspace, (arguments.key(1)?, arguments.bytes(2)), options)? != Value::Null))
}

fn getset(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let options = SetOptions { previous: true, ..SetOptions::default() };
    set(keyspace, (arguments.key(1)?, arguments.bytes(2)), options)
}

fn mset(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    set_all(keyspace, pairs(arguments, "mset")?).map(|()| Value::ok())
}

fn getrange(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (start, end) = (arguments.integer(2)?, arguments.integer(3)?);
    let value = keyspace.string(&arguments.key(1)?)?.unwrap_or_default();
    let position = |index: i64| {
        let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        if index < 0 { value.len().saturating_sub(distance) } else { distance }
    };
    let range = position(start)..position(end).saturating_add(1).min(value.len());
    let is_empty = range.is_empty() || start < 0 && start > end;
    Ok(Value::Bulk(if is_empty { Bytes::new() } else { value.slice(range) }))
}

fn getdel(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let key = arguments.key(1)?;
    let value = keyspace.string(&key)?;
    keyspace.take(&key);
    Ok(Value::optional(value.as_ref()))
}

fn getex(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (key, option) = (arguments.key(1)?, ExpiryOption::in_getex(arguments)?);
    let Some(value) = keyspace.string(&key)? else { return Ok(Value::Null) };
    if let Some(change) = option.of_getex(arguments)? {
        super::keys::change_expiry(keyspace, &key, change);
    }
    Ok(Value::Bulk(value))
}

fn mget(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let value = |key| Value::optional(keyspace.string(&key).unwrap_or_default().as_ref());
    Ok(Value::Array(arguments.keys_from(1)?.into_iter().map(value).collect()))
}

fn set(keyspace: &mut Keyspace<'_>, (key, value): (Key, Bytes), options: SetOptions) -> Outcome {
    let SetOptions { condition, expiry, previous } = options;
    let old = if previous { keyspace.string(&key)? } else { None };
    let holds = holds(keyspace, &key, &condition.unwrap_or(Condition::Always))?;
    if holds {
        let expiry_ms = keyspace.new_expiry_ms(&key, expiry);
        keyspace.set_string(&key, value, expiry_ms)?;
    }
    Ok(if holds && !previous { Value::ok() } else { Value::optional(old.as_ref()) })
}

/// Whether a condition on the value of a key holds. One on its version is the caller's to check.
pub(super) fn holds(
    keyspace: &mut Keyspace<'_>,
    key: &Key,
    condition: &Condition,
) -> Result<bool, Rejection> {
    Ok(match condition {
        Condition::Always | Condition::Version(_) => true,
        Condition::Absent => !keyspace.exists(key),
        Condition::Present => keyspace.exists(key),
        Condition::Value(value) => keyspace.string(key)?.as_ref() == Some(value),
        Condition::OtherValue(value) => keyspace.string(key)?.as_ref() != Some(value),
    })
}

fn msetnx(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let pairs = pairs(arguments, "msetnx")?;
    let is_free = pairs.iter().all(|(key, _)| !keyspace.exists(key));
    if is_free {
        set_all(keyspace, pairs)?;
    }
    Ok(Value::flag(is_free))
}

fn msetex(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let count = arguments.number::<i32>(1).and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|&count| count > 0).ok_or_else(|| error("invalid numkeys value"))?;
    let end = 2 + 2 * count;
    if end > arguments.len() {
        return Err(error("wrong number of key-value pairs"));
    }
    let SetOptions { condition, expiry, .. } = SetOptions::of_msetex(arguments, end)?;
    let condition = condition.unwrap_or(Condition::Always);
    for index in (2..end).step_by(2) {
        if !holds(keyspace, &arguments.key(index)?, &condition)? {
            return Ok(Value::flag(false));
        }
    }
    for index in (2..end).step_by(2) {
        let key = arguments.key(index)?;
        let expiry_ms = keyspace.new_expiry_ms(&key, expiry);
        keyspace.set_string(&key, arguments.bytes(index + 1), expiry_ms)?;
    }
    Ok(Value::flag(true))
}

/// DELEX. As in Redis, the condition is checked only for a string that exists.
fn delete_if(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    if ![2, 4].contains(&arguments.len()) {
        return Err(wrong_number("delex"));
    }
    let key = arguments.key(1)?;
    if arguments.len() == 4 && keyspace.exists(&key) {
        if keyspace.string(&key).is_err() {
            return Err(error("Key should be of string type if conditions are specified"));
        }
        let condition = options::comparison(arguments, 2)?;
        let invalid = || error("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
        if !holds(keyspace, &key, &condition.ok_or_else(invalid)?)? {
            return Ok(Value::flag(false));
        }
    }
    Ok(Value::flag(keyspace.take(&key).is_some()))
}

fn pairs(arguments: Arguments<'_>, name: &str) -> Result<Vec<(Key, Bytes)>, Refusal> {
    if arguments.len().is_multiple_of(2) {
        return Err(wrong_number(name));
    }
    let pair = |index| Ok((arguments.key(index)?, arguments.bytes(index + 1)));
    (1..arguments.len()).step_by(2).map(pair).collect()
}

fn set_all(keyspace: &mut Keyspace<'_>, pairs: Vec<(Key, Bytes)>) -> Result<(), Refusal> {
    pairs.into_iter().try_for_each(|(key, value)| Ok(keyspace.set_string(&key, value, 0)?))
}

fn append(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    append_to(keyspace, &arguments.key(1)?, arguments.at(2)).map(Value::count)
}

/// Returns the new length.
pub(super) fn append_to(
    keyspace: &mut Keyspace<'_>,
    key: &Key,
    suffix: &[u8],
) -> Result<usize, Refusal> {
    let value = [&keyspace.string(key)?.unwrap_or_default(), suffix].concat();
    let length = value.len();
    replace(keyspace, key, value.into())?;
    Ok(length)
}

fn setrange(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let start = usize::try_from(arguments.integer(2)?).ok();
    let start = start.ok_or_else(|| error("offset is out of range"))?;
    let (key, part) = (arguments.key(1)?, arguments.at(3));
    let old = keyspace.string(&key)?.unwrap_or_default();
    if part.is_empty() {
        return Ok(Value::count(old.len()));
    }
    let end = start.saturating_add(part.len());
    let length = end.max(old.len());
    keyspace.check_length(length)?;
    let mut value = old.to_vec();
    value.resize(length, 0);
    value[start..end].copy_from_slice(part);
    replace(keyspace, &key, value.into())?;
    Ok(Value::count(length))
}

fn add(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (key, by) = (arguments.key(1)?, options::of_increment(arguments)?);
    add_to(keyspace, &key, by).map(Value::Integer)
}

/// Returns the sum.
pub(super) fn add_to(keyspace: &mut Keyspace<'_>, key: &Key, by: i64) -> Result<i64, Refusal> {
    let sum = increment(keyspace.string(key)?.as_deref(), by)?;
    replace(keyspace, key, decimal(sum))?;
    Ok(sum)
}

fn add_float(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    add_float_to(keyspace, &arguments.key(1)?, arguments.at(2)).map(Value::Bulk)
}

/// Returns the sum.
pub(super) fn add_float_to(
    keyspace: &mut Keyspace<'_>,
    key: &Key,
    by: &[u8],
) -> Result<Bytes, Refusal> {
    let old = keyspace.string(key)?;
    let sum = sum_of_floats(keyspace, old.as_deref().unwrap_or(b"0"), by)??;
    replace(keyspace, key, sum.clone())?;
    Ok(sum)
}

pub(super) fn sum_of_floats(
    keyspace: &Keyspace<'_>,
    old: &[u8],
    by: &[u8],
) -> Result<Result<Bytes, Rejection>, Fault> {
    pay_for_floats(keyspace, [old, by].into_iter())?;
    Ok(add_floats(old, by).map(Bytes::from))
}

/// Pays for adding floats. The arithmetic is exact, so its cost grows with the square of their
/// digits.
pub(super) fn pay_for_floats<'a>(
    keyspace: &Keyspace<'_>,
    texts: impl Iterator<Item = &'a [u8]> + Clone,
) -> Result<(), Fault> {
    let has_exponent = texts.clone().flatten().any(|byte| b"eEpP".contains(byte));
    let length: usize = texts.map(<[u8]>::len).sum();
    let digits = if has_exponent { 1_000 } else { 0 } + length.min(1_000) as u64;
    keyspace.meter().spend(1_000 + digits * digits / 8)
}

/// Replaces a value, and keeps its expiry.
pub(super) fn replace(keyspace: &mut Keyspace<'_>, key: &Key, value: Bytes) -> Result<(), Refusal> {
    let expiry_ms = keyspace.expiry_ms(key);
    Ok(keyspace.set_string(key, value, expiry_ms)?)
}
