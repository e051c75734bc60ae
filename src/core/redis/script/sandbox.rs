//! One run of a script, in a Lua state that no script has used.
//!
//! Redis has fixed several flaws in its copy of Lua 5.1 and of its libraries. Here the interpreter
//! is unchanged, and each flaw is out of a script's reach; `tests/flaws.rs` has a test for each.
//!
//! | flaws | what stops them |
//! | --- | --- |
//! | CVE-2025-49844, CVE-2024-46981: use after a collection | the collector never runs |
//! | CVE-2015-4335: crafted bytecode | only source is compiled, and scripts cannot load code |
//! | CVE-2025-46817: overflow in `unpack` | `cost/calls.rs` checks every integer argument |
//! | CVE-2025-46818: changes that reach other scripts | each run restores the whole state |
//! | CVE-2025-46819: a delimiter of 2 GiB | compiling is paid for first, which bounds the source |
//! | CVE-2014-5461: stack overflow with many parameters | the bundled Lua has the fix |
//! | CVE-2024-31449, CVE-2022-24834, CVE-2021-32626, CVE-2020-14147 | `library/` is safe Rust |

use bytes::Bytes;

use super::guard::{Checked, Failure, Guard};
use super::library::{self, Host};
use super::vm::{Machine, Object};
use super::{compiler, convert, sha1_hex};
use crate::api::PlacedBucket;
use crate::redis::eval::{Keyspace, Meter};
use crate::redis::{Refusal, Value, error};

/// The steps for restoring a Lua state.
pub(super) const START_STEPS: u64 = 10_000;

/// A script with its inputs.
pub(super) struct Script<'a> {
    pub(super) source: &'a [u8],
    pub(super) keys: &'a [Bytes],
    pub(super) arguments: &'a [Bytes],
    pub(super) bucket: PlacedBucket,
    pub(super) may_write: bool,
}

/// Fails unless the source compiles within the limits.
pub(super) fn check(source: &[u8]) -> Result<(), Refusal> {
    compiler::with_script(&Meter::default(), source, |_, _| Ok(())).map_err(refusal)
}

impl Script<'_> {
    pub(super) fn run(&self, keyspace: &mut Keyspace<'_>) -> Result<Value, Refusal> {
        let meter = keyspace.meter();
        meter.spend(START_STEPS)?;
        compiler::with_script(&meter, self.source, |guard, it| self.call(guard, it, keyspace))
            .map_err(refusal)
    }

    fn call<'a>(
        &self,
        guard: &Guard<'a>,
        script: Object<'a>,
        keyspace: &mut Keyspace<'_>,
    ) -> Checked<Value> {
        let machine = guard.machine;
        for (name, words) in [("KEYS", self.keys), ("ARGV", self.arguments)] {
            let words = guard.array(words.iter().map(|word| guard.string(word)))?;
            machine.set_field(machine.globals(), name, words);
        }
        let mut host = Host::new(keyspace, self.bucket, self.may_write);
        let text = match protected_call(guard, (&mut host, keyspace), &[script])? {
            Ok(result) => return convert::from_lua(guard, host.protocol, result),
            Err(text) => text,
        };
        let (digest, line) = (sha1_hex(self.source), guard.line.get());
        Ok(Value::Error(format!("{text} script: {digest}, on @user_script:{line}.")))
    }
}

/// Calls the first object with the others. The inner error is the line for what it has raised.
pub(super) fn protected_call<'a>(
    guard: &Guard<'a>,
    (host, keyspace): (&mut Host, &mut Keyspace<'_>),
    call: &[Object<'a>],
) -> Checked<Result<Object<'a>, String>> {
    let machine = guard.machine;
    machine.limit_memory(keyspace.budget().script_bytes());
    let dispatch = &mut |index| library::dispatch(guard, (&mut *host, &mut *keyspace), index);
    let outcome = guard.watch((machine.field(machine.registry(), "pcall"), call), dispatch);
    guard.finish()?;
    let [is_ok, result] = outcome?;
    Ok(if is_ok.is_true() { Ok(result) } else { Err(convert::error(guard, result)?) })
}

/// Makes the globals what a script may see.
pub(super) fn furnish(machine: &Machine) {
    // The prelude replaces it with one that hides the kind of an error.
    machine.set_field(machine.registry(), "pcall", machine.field(machine.globals(), "pcall"));
    library::install(machine);
    let prelude = machine.compile(c"=sandbox", include_bytes!("prelude.lua"));
    prelude.and_then(|it| machine.call(it, &[])).expect("the prelude runs");
}

pub(super) fn refusal(failure: Failure) -> Refusal {
    match failure {
        Failure::Abort(fault) => Refusal::Fault(*fault),
        Failure::Reply(line) => Refusal::Text(convert::line(line.as_bytes())),
        Failure::Message(text) | Failure::Argument(_, text) => error(&text),
    }
}
