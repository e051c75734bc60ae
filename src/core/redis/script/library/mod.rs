//! The library functions that are written in Rust. Each checks its arguments, and pays for its work
//! before it does it. Their results and messages are those of Redis 7.

mod bit;
mod json;
mod json_decoder;
mod msgpack;
mod packing;
mod random;
mod redis;

use mlua::{Function, MultiValue, Table, Value};
use std::borrow::Cow;

use super::convert::Protocol;
use super::guard::{Checked, Failure, Guard};
use super::sandbox::Script;
use super::vm::{Machine, Object};
use crate::api::PlacedBucket;
use crate::limits::SCRIPT_VALUES_MAX;
use crate::redis::eval::Keyspace;

/// The steps for getting into a function and out of it.
const CALL_STEPS: usize = 12;

type Native = fn(&mut Call<'_, '_, '_>) -> Checked<MultiValue>;

/// The functions of each global table.
const LIBRARIES: [(&str, &[(&str, Native)]); 6] = [
    ("redis", redis::FUNCTIONS),
    ("math", random::FUNCTIONS),
    ("cjson", json::FUNCTIONS),
    ("cmsgpack", msgpack::FUNCTIONS),
    ("struct", packing::FUNCTIONS),
    ("bit", bit::FUNCTIONS),
];

/// What the functions of one run share.
pub(super) struct Host {
    bucket: PlacedBucket,
    may_write: bool,
    pub(super) protocol: Protocol,
    random: random::Generator,
}

/// One call of a function.
struct Call<'c, 'a, 'k> {
    guard: &'c Guard<'a>,
    host: &'c mut Host,
    keyspace: &'c mut Keyspace<'k>,
    arguments: Vec<Object<'a>>,
}

/// The bytes of a result. Lua's memory limit does not see them until they become a string.
struct Output<'c, 'a> {
    guard: &'c Guard<'a>,
    bytes: Vec<u8>,
}

/// Adds the functions to the globals. Each calls `dispatcher`, which must call [`dispatch`].
pub(super) fn install(machine: &Machine, dispatcher: &Function) -> mlua::Result<()> {
    let (lua, globals) = (&machine.lua, machine.lua.globals());
    for (number, (name, functions)) in LIBRARIES.into_iter().enumerate() {
        let table = match globals.raw_get::<Option<Table>>(name)? {
            Some(table) => table,
            None => lua.create_table_with_capacity(0, functions.len())?,
        };
        for (index, (name, _)) in functions.iter().enumerate() {
            table.raw_set(*name, machine.entry(dispatcher, index * LIBRARIES.len() + number)?)?;
        }
        if name == "cjson" {
            table.raw_set("null", Value::NULL)?;
        }
        globals.raw_set(name, table)?;
    }
    Ok(())
}

/// Runs the function with this index. A failure is left with the guard.
pub(super) fn dispatch(
    guard: &Guard<'_>,
    (host, keyspace): (&mut Host, &mut Keyspace<'_>),
    index: usize,
) -> MultiValue {
    if guard.is_aborted() {
        return MultiValue::new();
    }
    let (_, function) = LIBRARIES[index % LIBRARIES.len()].1[index / LIBRARIES.len()];
    let mut call = Call { guard, host, keyspace, arguments: guard.machine.frame().caller_values() };
    let outcome = guard.spend(CALL_STEPS + call.arguments.len()).and_then(|()| function(&mut call));
    outcome.unwrap_or_else(|failure| {
        let raised = if let Failure::Reply(line) = &failure {
            guard.string(line).and_then(|line| guard.record("err", line)).and_then(one)
        } else {
            none()
        };
        guard.fail(failure);
        raised.map_err(|abort| guard.fail(abort)).unwrap_or_default()
    })
}

impl Host {
    pub(super) fn new(keyspace: &mut Keyspace<'_>, script: &Script<'_>) -> Self {
        let random = random::Generator::new(keyspace.random_below(u64::MAX));
        Self { bucket: script.bucket, may_write: script.may_write, protocol: Protocol::Two, random }
    }
}

/// Arguments count from 1, as in Lua's messages.
impl<'c, 'a> Call<'c, 'a, '_> {
    fn at(&self, number: usize) -> Object<'a> {
        self.arguments.get(number - 1).copied().unwrap_or(Object::Nil)
    }

    /// An argument that is a number, or a string that spells one.
    fn number(&self, number: usize) -> Checked<f64> {
        self.guard.to_number(self.at(number))?.ok_or_else(|| self.wrong_type(number, "number"))
    }

    /// The same without its fraction. It must be small enough to be exact.
    fn integer(&self, number: usize) -> Checked<i64> {
        let value = self.number(number)?;
        let fits = value.abs() <= (1_u64 << f64::MANTISSA_DIGITS) as f64;
        fits.then_some(value as i64).ok_or_else(|| Failure::argument(number, "number out of range"))
    }

    fn integer_or(&self, number: usize, default: i64) -> Checked<i64> {
        if self.at(number).is_nil() { Ok(default) } else { self.integer(number) }
    }

    /// An argument that is a string or a number.
    fn bytes(&self, number: usize) -> Checked<Cow<'a, [u8]>> {
        self.guard.to_bytes(self.at(number))?.ok_or_else(|| self.wrong_type(number, "string"))
    }

    fn wrong_type(&self, number: usize, wanted: &str) -> Failure {
        let got = self.arguments.get(number - 1).map_or("no value", |it| it.type_name());
        Failure::Argument(number, format!("{wanted} expected, got {got}"))
    }

    fn output(&self) -> Output<'c, 'a> {
        Output { guard: self.guard, bytes: Vec::new() }
    }
}

impl Output<'_, '_> {
    fn put(&mut self, bytes: &[u8]) -> Checked {
        self.guard.spend(1 + bytes.len() / 32)?;
        self.guard.check_memory(self.bytes.len() + bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self) -> Checked<MultiValue> {
        one(self.guard.string(self.bytes)?)
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it ends functions that can fail")]
fn none() -> Checked<MultiValue> {
    Ok(MultiValue::new())
}

#[expect(clippy::unnecessary_wraps, reason = "it ends functions that can fail")]
fn one(value: Value) -> Checked<MultiValue> {
    Ok(MultiValue::from_vec(vec![value]))
}

/// Adds a result. A margin is left for the values that `mlua` holds on the same stacks.
fn push_result(results: &mut MultiValue, value: Value) -> Checked {
    if results.len() >= SCRIPT_VALUES_MAX - SCRIPT_VALUES_MAX / 16 {
        return Err(Failure::message("stack overflow (too many results)"));
    }
    results.push_back(value);
    Ok(())
}
