//! The HyperLogLog commands, which estimate the number of distinct elements.
//!
//! A sketch is a string in the format of Redis, with the same hash function and estimator, so
//! values can be copied in both directions. Unlike in Redis, PFCOUNT never stores its result.

mod estimate;
mod sketch;
#[cfg(test)]
mod tests;

use super::strings::replace;
use super::{Keyspace, Outcome};
use crate::hash::Key;
use crate::redis::commands::{Command, read, write};
use crate::redis::{Arguments, Refusal, Value};
use sketch::{Encoded, Sketch};

/// The steps for decoding a sketch and then merging, counting or encoding it.
const SKETCH_STEPS: u64 = 1_000;

pub(in crate::redis) const COMMANDS: &[Command] = &[
    write("pfadd", -2, add)
        .says("key [element ...]", "adds elements to a HyperLogLog; returns whether it changed"),
    read("pfcount", -2, count)
        .keys(1, -1, 1)
        .says("key [key ...]", "estimates the distinct elements of HyperLogLogs together"),
    write("pfmerge", -2, merge)
        .keys(1, -1, 1)
        .says("destination [key ...]", "adds HyperLogLogs to another"),
];

fn add(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let key = arguments.key(1)?;
    let old = load(keyspace, &key)?;
    let mut is_changed = old.is_none();
    let mut sketch = old.map_or_else(|| Ok(Sketch::new()), |old| old.decode())?;
    for index in 2..arguments.len() {
        is_changed |= sketch.add(arguments.at(index));
    }
    if is_changed {
        replace(keyspace, &key, sketch.encode())?;
    }
    Ok(Value::flag(is_changed))
}

fn count(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let keys = arguments.keys_from(1)?;
    let count = if let [key] = &keys[..] {
        load(keyspace, key)?.map_or(Ok(0), |encoded| encoded.count())?
    } else {
        union(keyspace, &keys)?.count()
    };
    Ok(Value::Integer(count))
}

fn merge(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let sketch = union(keyspace, &arguments.keys_from(1)?)?;
    replace(keyspace, &arguments.key(1)?, sketch.encode())?;
    Ok(Value::ok())
}

fn union(keyspace: &mut Keyspace<'_>, keys: &[Key]) -> Result<Sketch, Refusal> {
    let mut union = Sketch::new();
    for key in keys {
        if let Some(encoded) = load(keyspace, key)? {
            union.merge(&encoded.decode()?);
        }
    }
    Ok(union)
}

fn load(keyspace: &mut Keyspace<'_>, key: &Key) -> Result<Option<Encoded>, Refusal> {
    keyspace.meter().spend(SKETCH_STEPS)?;
    keyspace.string(key)?.map(Encoded::new).transpose()
}
