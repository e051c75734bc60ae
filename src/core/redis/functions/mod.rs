//! The stored libraries of Redis functions, and the command FUNCTION, which manages them.
//!
//! All libraries are one string in the bucket `redis.functions`, which exists without being
//! created. So replication, repair and backups need nothing new, and the consensus log of that key
//! orders the changes. The coordinator of an FCALL attaches the library to the command
//! (`shard/features/redis/functions.rs`), and `script/function.rs` runs it.

mod libraries;

use bytes::Bytes;

use super::eval::Keyspace;
use super::rdb::dump;
use super::script::function::{self, FLAGS, Function};
use super::{Arguments, Glob, Refusal, Value, error};
pub(crate) use libraries::Libraries;
use libraries::Library;

/// The key that holds the libraries.
pub(crate) const KEY: Bytes = Bytes::from_static(LIBRARIES_KEY);
/// The same, for programs that read it like any other key.
pub const LIBRARIES_KEY: &[u8] = b"libraries";

/// Whether loading `source` would replace a different library, given the value of that key.
pub fn replaces_library(stored: &[u8], source: &[u8]) -> bool {
    Libraries::decode(stored).is_ok_and(|libraries| libraries.has_other_version(source))
}
/// The subcommand by which a shard reads the stored value, unless that still has the given version.
/// The command table lacks it, so no client can send it.
pub(crate) const FETCH: &[u8] = b"(fetch)";
/// Stands for the FLUSH of a client that may only read. It succeeds if there is nothing to delete.
pub(crate) const FLUSH_NOTHING: &[u8] = b"(flush)";
/// Attached to a command that its client sends to every master. All of them share the libraries, so
/// finding the change already made is no error.
pub(crate) const IDEMPOTENT: Bytes = Bytes::from_static(b"idempotent");
const MAY_NOT_FLUSH: &str = "NOPERM deleting functions needs the write role; nothing was applied";

/// Whether a FUNCTION command may add libraries.
pub(crate) fn adds(arguments: Arguments<'_>) -> bool {
    arguments.is(1, "load") || arguments.is(1, "restore")
}

/// Whether a FUNCTION command may change the libraries.
pub(crate) fn writes(arguments: Arguments<'_>) -> bool {
    adds(arguments) || arguments.is(1, "delete") || arguments.is(1, "flush")
}

/// Runs FUNCTION in the bucket of the libraries. Its subcommand has been checked.
pub(super) fn run(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Result<Value, Refusal> {
    let key = arguments.bucket.key(KEY);
    if arguments.is(1, "flush") {
        check_length(arguments, 3)?;
        if arguments.len() == 3 && !arguments.is(2, "sync") && !arguments.is(2, "async") {
            return Err(error("FUNCTION FLUSH only supports SYNC|ASYNC option"));
        }
        keyspace.take(&key);
        return Ok(Value::ok());
    }
    let stored = keyspace.string(&key)?.unwrap_or_default();
    if arguments.at(1) == FETCH {
        let is_known = Libraries::version(&stored) == arguments.at(2);
        return Ok(if is_known { Value::Null } else { Value::Bulk(stored) });
    }
    keyspace.meter().spend(stored.len() as u64 / 2)?;
    let mut libraries = Libraries::decode(&stored)?;
    let is_idempotent = keyspace.cached_script == Some(IDEMPOTENT);
    let reply = match &arguments.at(1).to_ascii_lowercase()[..] {
        b"load" => load(keyspace, arguments, &mut libraries, is_idempotent)?,
        b"restore" => restore(keyspace, arguments, &mut libraries, is_idempotent)?,
        b"delete" if libraries.remove(arguments.at(2)) || is_idempotent => Value::ok(),
        b"delete" => return Err(error("Library not found")),
        b"dump" => {
            return Ok(Value::Bulk(dump::of_libraries(libraries.iter().map(Library::source))));
        }
        FLUSH_NOTHING if stored.is_empty() => return Ok(Value::ok()),
        FLUSH_NOTHING => return Err(Refusal::Text(MAY_NOT_FLUSH.to_owned())),
        b"list" => return list(keyspace, arguments, &libraries),
        _ => return Ok(statistics(&libraries)),
    };
    let encoded = libraries.encode()?;
    if encoded.is_empty() {
        keyspace.take(&key);
    } else if encoded != stored {
        keyspace.set_string(&key, encoded, 0)?;
    }
    Ok(reply)
}

fn load(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    libraries: &mut Libraries,
    is_idempotent: bool,
) -> Result<Value, Refusal> {
    let last = arguments.len() - 1;
    if let Some(index) = (2..last).find(|&index| !arguments.is(index, "replace")) {
        return Err(error(&format!("Unknown option given: {}", arguments.shown(index, 128))));
    }
    let name = function::library_name(arguments.at(last))?;
    if is_idempotent && libraries.contains(arguments.at(last)) {
        return Ok(Value::Bulk(name.into()));
    }
    if libraries.remove(name.as_bytes()) && last == 2 {
        return Err(error(&format!("Library '{name}' already exists")));
    }
    libraries.push(Library::compile(keyspace, arguments.at(last))?);
    Ok(Value::Bulk(name.into()))
}

fn restore(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
    libraries: &mut Libraries,
    is_idempotent: bool,
) -> Result<Value, Refusal> {
    check_length(arguments, 4)?;
    let replaces = arguments.is(3, "replace");
    if arguments.is(3, "flush") {
        *libraries = Libraries::default();
    } else if arguments.len() == 4 && !replaces && !arguments.is(3, "append") {
        let text = "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
        return Err(error(text));
    }
    dump::read_libraries(arguments.at(2), &keyspace.meter(), &mut |source| {
        let replaces = replaces || is_idempotent && libraries.contains(source);
        let library = Library::compile(keyspace, source)?;
        if libraries.remove(library.name.as_bytes()) && !replaces {
            return Err(error(&format!("Library {} already exists", library.name)));
        }
        libraries.push(library);
        Ok(())
    })?;
    Ok(Value::ok())
}

fn list(
    keyspace: &Keyspace<'_>,
    arguments: Arguments<'_>,
    libraries: &Libraries,
) -> Result<Value, Refusal> {
    let (mut has_code, mut pattern, mut indexes) = (false, None, 2..arguments.len());
    while let Some(index) = indexes.next() {
        if !has_code && arguments.is(index, "withcode") {
            has_code = true;
        } else if pattern.is_none() && arguments.is(index, "libraryname") {
            let at = indexes.next().ok_or_else(|| error("library name argument was not given"))?;
            pattern = Some(arguments.key(at)?.bytes.to_ascii_lowercase());
        } else {
            return Err(error(&format!("Unknown argument {}", arguments.shown(index, 128))));
        }
    }
    let pattern = pattern.as_deref().unwrap_or(b"*");
    let (glob, mut listed) = (Glob::new(pattern), Vec::new());
    for library in libraries.iter() {
        keyspace.meter().spend_on(4 * pattern.len() * library.name.len())?;
        if glob.matches(library.name.to_ascii_lowercase().as_bytes()) {
            let mut fields = vec![
                ("library_name", text(&library.name)),
                ("engine", text("LUA")),
                ("functions", Value::Array(library.functions.iter().map(describe).collect())),
            ];
            fields.extend(has_code.then(|| ("library_code", text(library.source()))));
            listed.push(map(fields));
        }
    }
    Ok(Value::Array(listed))
}

fn describe(function: &Function) -> Value {
    let flags = FLAGS.into_iter().zip(function.flags).filter(|(_, is_set)| *is_set);
    map(vec![
        ("name", text(&function.name)),
        ("description", Value::optional(function.description.as_ref())),
        ("flags", Value::Set(flags.map(|(flag, _)| Value::Simple(flag.to_owned())).collect())),
    ])
}

/// No command can see a function while it runs.
fn statistics(libraries: &Libraries) -> Value {
    let counts = map(vec![
        ("libraries_count", Value::count(libraries.iter().count())),
        ("functions_count", Value::count(libraries.iter().map(|it| it.functions.len()).sum())),
    ]);
    map(vec![("running_script", Value::Null), ("engines", map(vec![("LUA", counts)]))])
}

fn check_length(arguments: Arguments<'_>, most: usize) -> Result<(), Refusal> {
    if arguments.len() <= most {
        return Ok(());
    }
    Err(error(&format!(
        "unknown subcommand or wrong number of arguments for '{}'. Try FUNCTION HELP.",
        arguments.shown(1, 128)
    )))
}

fn map(fields: Vec<(&str, Value)>) -> Value {
    Value::Map(fields.into_iter().map(|(name, value)| (text(name), value)).collect())
}

fn text(bytes: impl AsRef<[u8]>) -> Value {
    Value::Bulk(Bytes::copy_from_slice(bytes.as_ref()))
}
