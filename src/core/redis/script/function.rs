//! Runs a library of functions: to learn what it registers, or to call one of them with FCALL.
//!
//! Each call starts from the compiled library and runs its top level again. So a library cannot
//! keep state in its local variables, which no other node would share.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::guard::{Checked, Failure, Guard};
use super::library::Host;
use super::library::registration::{CALLBACK, Registrations};
use super::sandbox::{START_STEPS, protected_call, refusal};
use super::vm::Object;
use super::{compiler, convert, key_count, sha1_hex, shebang};
use crate::api::{Fault, PlacedBucket};
use crate::limits::FUNCTION_BYTES_MAX;
use crate::redis::eval::Keyspace;
use crate::redis::{Arguments, Refusal, Value, aborted, error};

/// Only the first has an effect. The others lift restrictions that Peerage does not have.
pub(in crate::redis) const FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];
/// The length of the digest that begins an [`attachment`].
pub(crate) const DIGEST_BYTES: usize = 41;

/// Redis has this text for the names of functions too.
pub(super) const BAD_NAME: &str = "Library names can only contain letters, numbers, or \
    underscores(_) and must be at least one character long";

/// What a library has registered. It is part of the stored form of the libraries.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::redis) struct Function {
    pub(in crate::redis) name: String,
    pub(in crate::redis) description: Option<Bytes>,
    /// Which of the [`FLAGS`] it has.
    pub(in crate::redis) flags: [bool; FLAGS.len()],
}

/// Whether a command of this name calls a function.
pub(crate) fn is_call(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"fcall") || name.eq_ignore_ascii_case(b"fcall_ro")
}

/// What an FCALL carries: a digest that no script has, and the source of its library.
pub(in crate::redis) fn attachment(source: &[u8]) -> Bytes {
    [b"#", sha1_hex(source).as_bytes(), source].concat().into()
}

/// The name in the first line of a library, such as `#!lua name=tools`.
pub(in crate::redis) fn library_name(source: &[u8]) -> Result<String, Refusal> {
    let rest = source.strip_prefix(b"#!").ok_or_else(|| error("Missing library metadata"))?;
    let line = shebang::first_line(rest).ok_or_else(|| error("Invalid library metadata"))?;
    let (engine, options) = line.split_once([' ', '\t']).unwrap_or((line.as_str(), ""));
    let mut name = None;
    for word in options.split_ascii_whitespace() {
        let pair = word.split_once('=').filter(|(option, _)| option.eq_ignore_ascii_case("name"));
        let pair = pair.ok_or_else(|| error(&format!("Invalid metadata value given: {word}")))?;
        if name.replace(pair.1.trim_matches(['"', '\''])).is_some() {
            return Err(error("Invalid metadata value, name argument was given multiple times"));
        }
    }
    let name = name.ok_or_else(|| error("Library name was not given"))?;
    if !is_name(name.as_bytes()) {
        return Err(error(BAD_NAME));
    }
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(error(&format!("Engine '{engine}' not found")));
    }
    Ok(name.to_owned())
}

pub(super) fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

pub(in crate::redis) fn too_large() -> Fault {
    aborted(format!("all libraries together may have at most {FUNCTION_BYTES_MAX} bytes"))
}

/// The functions that a library registers.
pub(in crate::redis) fn registered_by(
    keyspace: &mut Keyspace<'_>,
    source: &[u8],
) -> Result<Vec<Function>, Refusal> {
    if source.len() > FUNCTION_BYTES_MAX {
        return Err(too_large().into());
    }
    run_top_level(keyspace, source)
}

/// The same for a source of any size.
pub(super) fn run_top_level(
    keyspace: &mut Keyspace<'_>,
    source: &[u8],
) -> Result<Vec<Function>, Refusal> {
    let meter = keyspace.meter();
    meter.spend(START_STEPS)?;
    let mut host = Host::new(keyspace, PlacedBucket::default(), false);
    let loaded = compiler::with_script(&meter, source, |guard, library| {
        load(guard, (&mut host, keyspace), library, b"")
    });
    let functions = loaded.map_err(refusal)?.into_all();
    if functions.is_empty() { Err(error("No functions registered")) } else { Ok(functions) }
}

/// The handler of FCALL and its read-only form.
pub(super) fn call(
    keyspace: &mut Keyspace<'_>,
    arguments: Arguments<'_>,
) -> Result<Value, Refusal> {
    const NOT_FOUND: &str = "Function not found";
    let attachment = keyspace.cached_script.take().unwrap_or_default();
    let source = attachment.get(DIGEST_BYTES..).ok_or_else(|| error(NOT_FOUND))?;
    let keys = arguments.number(2).ok_or_else(|| error("Bad number of keys provided"))?;
    let first_value = 3 + key_count(arguments, keys)?;
    let meter = keyspace.meter();
    meter.spend(START_STEPS)?;
    let mut host = Host::new(keyspace, arguments.bucket, false);
    let result = compiler::with_script(&meter, source, |guard, library| {
        let wanted =
            load(guard, (&mut host, &mut *keyspace), library, arguments.at(1))?.into_wanted();
        let Function { name, flags: [is_read_only, ..], .. } =
            wanted.ok_or_else(|| Failure::reply(NOT_FOUND))?;
        if !is_read_only && arguments.is(0, "fcall_ro") {
            return Err(Failure::reply(super::NOT_READ_ONLY));
        }
        host.may_write = !is_read_only;
        let [keys, values] = [3..first_value, first_value..arguments.len()]
            .map(|indexes| guard.array(indexes.map(|index| guard.string(arguments.at(index)))));
        let callback = guard.machine.field(guard.machine.registry(), CALLBACK);
        match protected_call(guard, (&mut host, keyspace), &[callback, keys?, values?])? {
            Ok(result) => convert::from_lua(guard, host.protocol, result),
            Err(text) => {
                let line = guard.line.get();
                Ok(Value::Error(format!("{text} script: {name}, on @user_function:{line}.")))
            }
        }
    });
    result.map_err(refusal)
}

/// Runs the top level of a library.
fn load<'a>(
    guard: &Guard<'a>,
    (host, keyspace): (&mut Host, &mut Keyspace<'_>),
    library: Object<'a>,
    wanted: &[u8],
) -> Checked<Registrations> {
    for name in ["KEYS", "ARGV"] {
        guard.machine.set_field(guard.machine.globals(), name, Object::Nil);
    }
    host.registrations = Some(Box::new(Registrations::new(wanted)));
    protected_call(guard, (&mut *host, keyspace), &[library])?
        .map_err(|text| Failure::reply(&format!("Error registering functions: {text}")))?;
    Ok(*host.registrations.take().expect("nothing else takes them"))
}
