//! COPY and MOVE, which may write to another database.
//!
//! Only the layout says where a key of that database lies. So the destination is found when the
//! command runs, like a key that a script has not declared, and is held to the user's scope then.

use crate::api::{Fault, databases};
use crate::hash::{BucketId, Key};
use crate::redis::commands::Command;
use crate::redis::eval::{Keyspace, Outcome, Stored};
use crate::redis::{Arguments, Refusal, Value, aborted, error, syntax_error};

/// Whether a command names a database for its destination.
pub(in crate::redis) fn names_database(command: &Command, arguments: Arguments<'_>) -> bool {
    command.name == "move"
        || command.name == "copy" && (3..arguments.len()).any(|index| arguments.is(index, "db"))
}

pub(super) fn copy(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (mut replaces, mut database, mut indexes) = (false, None, 3..arguments.len());
    while let Some(index) = indexes.next() {
        if arguments.is(index, "replace") {
            replaces = true;
        } else {
            let number = indexes.next().filter(|_| arguments.is(index, "db"));
            database = other_database(arguments, number.ok_or_else(syntax_error)?)?;
        }
    }
    let from = arguments.key(1)?;
    let to = destination(keyspace, &from, arguments.key(2)?, database)?;
    let is_free = replaces || !keyspace.exists(&to);
    let Some(stored) = (if is_free { keyspace.duplicate(&from)? } else { None }) else {
        return Ok(Value::flag(false));
    };
    keyspace.set(&to, stored);
    Ok(Value::flag(true))
}

pub(super) fn move_key(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let from = arguments.key(1)?;
    let to = destination(keyspace, &from, from.clone(), other_database(arguments, 2)?)?;
    let moves = keyspace.exists(&from) && !keyspace.exists(&to);
    if moves && let Some(stored) = keyspace.take(&from) {
        keyspace.set(&to, stored);
    }
    Ok(Value::flag(moves))
}

/// The key with the name of `to` in another `database`, if that may take the value of `from`.
fn destination(
    keyspace: &mut Keyspace<'_>,
    from: &Key,
    to: Key,
    database: Option<BucketId>,
) -> Result<Key, Refusal> {
    let Some(bucket) = database else {
        let is_same = *from == to;
        return if is_same {
            Err(error("source and destination objects are the same"))
        } else {
            Ok(to)
        };
    };
    // A script without keys thereby goes on to a leader.
    let length = keyspace.get(from).filter(|it| !it.kind().has_elements()).map_or(0, Stored::bytes);
    let Some(find) = keyspace.buckets else {
        return Err(aborted(String::from("only a consensus log can reach another database")).into());
    };
    keyspace.scope.as_ref().map_or(Ok(()), |scope| scope.check_bucket(bucket))?;
    let (placed, max) = find(bucket)?;
    let (to, bytes) = (placed.key(to.bytes), length as u64);
    if bytes > max { Err(Fault::ValueTooLarge { bytes, max }.into()) } else { Ok(to) }
}

/// The database whose number is in an argument, unless it is selected. A named bucket counts as 0.
fn other_database(arguments: Arguments<'_>, index: usize) -> Result<Option<BucketId>, Refusal> {
    let (least, most) = (i32::MIN, i32::MAX);
    let number = i32::try_from(arguments.integer(index)?).ok().ok_or_else(|| {
        error(&format!("value is out of range, value must between {least} and {most}"))
    })?;
    let number = usize::try_from(number).ok().filter(|&number| number < databases().len());
    let number = number.ok_or_else(|| error("DB index is out of range"))?;
    let selected = databases().iter().position(|&bucket| bucket == arguments.bucket.id());
    Ok((number != selected.unwrap_or(0)).then(|| databases()[number]))
}
