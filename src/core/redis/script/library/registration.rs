//! `redis.register_function`, which works only at the top level of a library.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::{Call, none};
use crate::redis::script::function::{BAD_NAME, FLAGS, Function, is_name};
use crate::redis::script::guard::{Checked, Failure, Guard};
use crate::redis::script::vm::{Object, Results, Table};

/// The field of the registry that receives the function which is to be called.
pub(in crate::redis::script) const CALLBACK: &str = "callback";
/// The steps for one function, which stand for its memory too.
const FUNCTION_STEPS: usize = 200;

/// What a library has registered so far. Names are compared in lower case.
pub(in crate::redis::script) struct Registrations {
    wanted: Vec<u8>,
    functions: BTreeMap<Vec<u8>, Function>,
}

impl Registrations {
    pub(in crate::redis::script) fn new(wanted: &[u8]) -> Self {
        Self { wanted: wanted.to_ascii_lowercase(), functions: BTreeMap::new() }
    }

    pub(in crate::redis::script) fn into_all(self) -> Vec<Function> {
        self.functions.into_values().collect()
    }

    pub(in crate::redis::script) fn into_wanted(mut self) -> Option<Function> {
        self.functions.remove(&self.wanted)
    }
}

pub(super) fn register<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let (guard, mut function) = (call.guard, Function::default());
    let Some(registrations) = &mut call.host.registrations else {
        return Err(Failure::message("attempt to call field 'register_function' (a nil value)"));
    };
    guard.spend(FUNCTION_STEPS)?;
    let (name, callback) = match call.arguments[..] {
        [Object::Table(table)] => read_table(guard, table, &mut function)?,
        [_] => {
            return Err(Failure::reply(
                "calling redis.register_function with a single argument is only applicable to Lua \
                 table (representing named arguments).",
            ));
        }
        [name, callback] => {
            (string(guard, name, "first argument")?, callable(callback, "second argument")?)
        }
        _ => return Err(Failure::reply("wrong number of arguments to redis.register_function")),
    };
    if !is_name(&name) {
        return Err(Failure::reply(BAD_NAME));
    }
    let folded = name.to_ascii_lowercase();
    if registrations.functions.contains_key(&folded) {
        return Err(Failure::reply("Function already exists in the library"));
    }
    if folded == registrations.wanted {
        guard.machine.set_field(guard.machine.registry(), CALLBACK, callback);
    }
    function.name = String::from_utf8_lossy(&name).into_owned();
    registrations.functions.insert(folded, function);
    none()
}

/// Reads named arguments. Returns the name and the callback, and puts the others into `function`.
fn read_table<'a>(
    guard: &Guard<'a>,
    table: Table<'a>,
    function: &mut Function,
) -> Checked<(Cow<'a, [u8]>, Object<'a>)> {
    let (mut name, mut callback) = (None, None);
    for (key, value) in guard.pairs(table)? {
        let key = guard.to_bytes(key)?.ok_or_else(|| {
            Failure::reply("named argument key given to redis.register_function is not a string")
        })?;
        if key.eq_ignore_ascii_case(b"function_name") {
            name = Some(string(guard, value, "function_name argument given")?);
        } else if key.eq_ignore_ascii_case(b"callback") {
            callback = Some(callable(value, "callback argument given")?);
        } else if key.eq_ignore_ascii_case(b"description") {
            let text = string(guard, value, "description argument given")?;
            function.description = Some(text.into_owned().into());
        } else if key.eq_ignore_ascii_case(b"flags") {
            function.flags = read_flags(guard, value)?;
        } else {
            return Err(Failure::reply("unknown argument given to redis.register_function"));
        }
    }
    let missing =
        |what: &str| Failure::reply(&format!("redis.register_function must get a {what} argument"));
    let name = name.ok_or_else(|| missing("function name"))?;
    Ok((name, callback.ok_or_else(|| missing("callback"))?))
}

fn read_flags<'a>(guard: &Guard<'a>, value: Object<'a>) -> Checked<[bool; FLAGS.len()]> {
    let wanted = "table representing function flags";
    let table = value.table().ok_or_else(|| wrong_type("flags argument", wanted))?;
    let mut flags = [false; FLAGS.len()];
    for index in 1..=table.slots() {
        guard.spend(FLAGS.len())?;
        let item = guard.item(table, index)?;
        if item.is_nil() {
            break;
        }
        let word = guard.to_bytes(item)?.unwrap_or_default();
        let known = FLAGS.iter().position(|flag| word.eq_ignore_ascii_case(flag.as_bytes()));
        flags[known.ok_or_else(|| Failure::reply("unknown flag given"))?] = true;
    }
    Ok(flags)
}

fn string<'a>(guard: &Guard<'a>, value: Object<'a>, what: &str) -> Checked<Cow<'a, [u8]>> {
    let bytes = guard.to_bytes(value)?.ok_or_else(|| wrong_type(what, "string"))?;
    guard.spend(2 * bytes.len())?;
    Ok(bytes)
}

fn callable<'a>(value: Object<'a>, what: &str) -> Checked<Object<'a>> {
    if matches!(value, Object::Function(_)) { Ok(value) } else { Err(wrong_type(what, "function")) }
}

fn wrong_type(what: &str, wanted: &str) -> Failure {
    Failure::reply(&format!("{what} to redis.register_function must be a {wanted}"))
}
