//! The commands on strings.

use bytes::Bytes;

use super::{Handler, Keyspace, Outcome, decimal};
use crate::api::{Condition, Expiry, Fault, Rejection};
use crate::hash::Key;
use crate::redis::numbers::{add_floats, increment};
use crate::redis::options::{self, ExpiryOption, SetOptions};
use crate::redis::{Arguments, Refusal, Value, error, wrong_number};

pub(super) fn handler(name: &str) -> Option<Handler> {
    Some(match name {
        "get" => |keyspace, it| Ok(Value::optional(keyspace.string(&it.key(1)?)?.as_ref())),
        "strlen" => |keyspace, it| {
            Ok(Value::count(keyspace.string(&it.key(1)?)?.map_or(0, |value| value.len())))
        },
        "getrange" | "substr" => getrange,
        "getdel" => getdel,
        "getex" => getex,
        "mget" => mget,
        "set" => |keyspace, it| set(keyspace, (it.key(1)?, it.bytes(2)), SetOptions::parse(it)?),
        "setex" | "psetex" => |keyspace, it| {
            let options = SetOptions { expiry: options::of_setex(it)?, ..SetOptions::default() };
            set(keyspace, (it.key(1)?, it.bytes(3)), options)
        },
        "setnx" => |keyspace, it| {
            let options =
                SetOptions { condition: Some(Condition::Absent), ..SetOptions::default() };
            Ok(Value::flag(set(keyspace, (it.key(1)?, it.bytes(2)), options)? != Value::Null))
        },
        "getset" => |keyspace, it| {
            let options = SetOptions { previous: true, ..SetOptions::default() };
            set(keyspace, (it.key(1)?, it.bytes(2)), options)
        },
        "mset" => |keyspace, it| set_all(keyspace, pairs(it, "mset")?).map(|()| Value::ok()),
        "msetnx" => msetnx,
        "append" => append,
        "setrange" => setrange,
        "incr" | "decr" | "incrby" | "decrby" => add,
        "incrbyfloat" => add_float,
        _ => return None,
    })
}

fn getrange(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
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

fn getdel(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let key = arguments.key(1)?;
    let value = keyspace.string(&key)?;
    keyspace.take(&key);
    Ok(Value::optional(value.as_ref()))
}

fn getex(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let (key, option) = (arguments.key(1)?, ExpiryOption::in_getex(arguments)?);
    let Some(value) = keyspace.string(&key)? else { return Ok(Value::Null) };
    if let Some(change) = option.of_getex(arguments)? {
        super::keys::change_expiry(keyspace, &key, change);
    }
    Ok(Value::Bulk(value))
}

fn mget(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let value = |key| Value::optional(keyspace.string(&key).unwrap_or_default().as_ref());
    Ok(Value::Array(arguments.keys_from(1)?.into_iter().map(value).collect()))
}

fn set(keyspace: &mut Keyspace, (key, value): (Key, Bytes), options: SetOptions) -> Outcome {
    let SetOptions { condition, expiry, previous } = options;
    let old = if previous { keyspace.string(&key)? } else { None };
    let holds = condition.is_none_or(|it| keyspace.exists(&key) == (it == Condition::Present));
    if holds {
        let expiry_ms = if expiry == Expiry::Kept {
            keyspace.expiry_ms(&key)
        } else {
            expiry.at_leader(keyspace.unix_ms(), None)
        };
        keyspace.set_string(&key, value, expiry_ms)?;
    }
    Ok(if holds && !previous { Value::ok() } else { Value::optional(old.as_ref()) })
}

fn msetnx(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let pairs = pairs(arguments, "msetnx")?;
    let is_free = pairs.iter().all(|(key, _)| !keyspace.exists(key));
    if is_free {
        set_all(keyspace, pairs)?;
    }
    Ok(Value::flag(is_free))
}

fn pairs(arguments: Arguments<'_>, name: &str) -> Result<Vec<(Key, Bytes)>, Refusal> {
    if arguments.len().is_multiple_of(2) {
        return Err(wrong_number(name));
    }
    let pair = |index| Ok((arguments.key(index)?, arguments.bytes(index + 1)));
    (1..arguments.len()).step_by(2).map(pair).collect()
}

fn set_all(keyspace: &mut Keyspace, pairs: Vec<(Key, Bytes)>) -> Result<(), Refusal> {
    pairs.into_iter().try_for_each(|(key, value)| Ok(keyspace.set_string(&key, value, 0)?))
}

fn append(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let key = arguments.key(1)?;
    let value = [&keyspace.string(&key)?.unwrap_or_default(), arguments.at(2)].concat();
    let length = value.len();
    replace(keyspace, &key, value.into())?;
    Ok(Value::count(length))
}

fn setrange(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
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

fn add(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let (key, by) = (arguments.key(1)?, options::of_increment(arguments)?);
    let sum = increment(keyspace.string(&key)?.as_deref(), by)?;
    replace(keyspace, &key, decimal(sum))?;
    Ok(Value::Integer(sum))
}

fn add_float(keyspace: &mut Keyspace, arguments: Arguments<'_>) -> Outcome {
    let key = arguments.key(1)?;
    let old = keyspace.string(&key)?;
    let sum = sum_of_floats(keyspace, old.as_deref().unwrap_or(b"0"), arguments.at(2))??;
    replace(keyspace, &key, sum.clone())?;
    Ok(Value::Bulk(sum))
}

/// Adds two floats. The arithmetic is exact, so its cost grows with the square of their digits.
pub(super) fn sum_of_floats(
    keyspace: &Keyspace,
    old: &[u8],
    by: &[u8],
) -> Result<Result<Bytes, Rejection>, Fault> {
    let has_exponent = old.iter().chain(by).any(|byte| b"eEpP".contains(byte));
    let digits = if has_exponent { 1_000 } else { 0 } + (old.len() + by.len()).min(1_000) as u64;
    keyspace.meter().spend(1_000 + digits * digits / 8)?;
    Ok(add_floats(old, by).map(Bytes::from))
}

/// Replaces a value, and keeps its expiry.
fn replace(keyspace: &mut Keyspace, key: &Key, value: Bytes) -> Result<(), Refusal> {
    let expiry_ms = keyspace.expiry_ms(key);
    Ok(keyspace.set_string(key, value, expiry_ms)?)
}
