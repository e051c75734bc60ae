//! The library functions that are written in Rust. Each checks its arguments, and pays for its work
//! before it does it. Their results and messages are those of Redis 7.

mod bit;
mod json;
mod json_decoder;
mod msgpack;
mod packing;
mod random;
mod redis;
pub(super) mod registration;

use std::borrow::Cow;

use super::convert::Protocol;
use super::guard::{Checked, Failure, Guard};
use super::vm::{Machine, Object, Results};
use crate::api::PlacedBucket;
use crate::limits::SCRIPT_VALUES_MAX;
use crate::redis::eval::Keyspace;

/// The steps for getting into a function and out of it.
const CALL_STEPS: usize = 12;

type Native = for<'a> fn(&mut Call<'_, 'a, '_>) -> Checked<Results<'a>>;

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
    pub(super) may_write: bool,
    /// Set while the top level of a library runs.
    pub(super) registrations: Option<Box<registration::Registrations>>,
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

/// Adds the functions to the globals. A run must send their calls to [`dispatch`].
pub(super) fn install(machine: &Machine) {
    for (number, (name, functions)) in LIBRARIES.into_iter().enumerate() {
        let table = machine.field(machine.globals(), name).table();
        let table = table.unwrap_or_else(|| machine.table(0));
        for (index, (name, _)) in functions.iter().enumerate() {
            machine.set_field(table, name, machine.entry(index * LIBRARIES.len() + number));
        }
        if name == "cjson" {
            machine.set_field(table, "null", Object::NULL);
        }
        machine.set_field(machine.globals(), name, Object::Table(table));
    }
}

/// Runs the function with this index. A failure is left with the guard.
pub(super) fn dispatch<'a>(
    guard: &Guard<'a>,
    (host, keyspace): (&mut Host, &mut Keyspace<'_>),
    index: usize,
) -> Results<'a> {
    if guard.is_aborted() {
        return Results::new();
    }
    let (_, function) = LIBRARIES[index % LIBRARIES.len()].1[index / LIBRARIES.len()];
    let mut call = Call { guard, host, keyspace, arguments: guard.machine.frame().values() };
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
    pub(super) fn new(keyspace: &mut Keyspace<'_>, bucket: PlacedBucket, may_write: bool) -> Self {
        let random = random::Generator::new(keyspace.random_below(u64::MAX));
        Self { bucket, may_write, registrations: None, protocol: Protocol::Two, random }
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

impl<'a> Output<'_, 'a> {
    fn put(&mut self, bytes: &[u8]) -> Checked {
        self.guard.spend(1 + bytes.len() / 32)?;
        self.guard.check_memory(self.bytes.len() + bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self) -> Checked<Results<'a>> {
        one(self.guard.string(self.bytes)?)
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it ends functions that can fail")]
fn none<'a>() -> Checked<Results<'a>> {
    Ok(Results::new())
}

#[expect(clippy::unnecessary_wraps, reason = "it ends functions that can fail")]
fn one(value: Object<'_>) -> Checked<Results<'_>> {
    Ok(Results::from_buf([value]))
}

/// Adds a result. All of them must fit on the stack of a C function.
fn push_result<'a>(results: &mut Results<'a>, value: Object<'a>) -> Checked {
    if results.len() >= SCRIPT_VALUES_MAX - SCRIPT_VALUES_MAX / 16 {
        return Err(Failure::message("stack overflow (too many results)"));
    }
    results.push(value);
    Ok(())
}
