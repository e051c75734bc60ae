//! One run of a script, in a Lua state of its own.
//!
//! Redis has fixed several flaws in its copy of Lua 5.1 and of its libraries. Here the interpreter
//! is unchanged, and each flaw is out of a script's reach; `tests/flaws.rs` has a test for each.
//!
//! | flaws | what stops them |
//! | --- | --- |
//! | CVE-2025-49844, CVE-2024-46981: use after a collection | the collector never runs |
//! | CVE-2015-4335: crafted bytecode | only source is compiled, and scripts cannot load code |
//! | CVE-2025-46817: overflow in `unpack` | `cost/calls.rs` checks every integer argument |
//! | CVE-2025-46818: changes that reach other scripts | the state is used once |
//! | CVE-2025-46819: a delimiter of 2 GiB | compiling is paid for first, which bounds the source |
//! | CVE-2014-5461: stack overflow with many parameters | the bundled Lua has the fix |
//! | CVE-2024-31449, CVE-2022-24834, CVE-2021-32626, CVE-2020-14147 | `library/` is safe Rust |

use std::sync::LazyLock;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, StdLib};

use super::compiler::compile;
use super::guard::{Checked, Failure, Guard};
use super::library::{self, Host};
use super::vm::Machine;
use super::{compiler, convert, sha1_hex};
use crate::api::PlacedBucket;
use crate::redis::eval::{Keyspace, Meter};
use crate::redis::{Refusal, Value, error};

/// The steps for creating a Lua state.
const START_STEPS: u64 = 10_000;

/// The prelude, compiled once.
static PRELUDE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let machine = Machine::new(StdLib::NONE).expect("Lua starts");
    let chunk = machine.lua.load(include_str!("prelude.lua")).set_name("=sandbox");
    chunk.into_function().expect("the prelude compiles").dump(false)
});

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
    let compiled = || compile(&Machine::new(StdLib::NONE)?, &Meter::default(), source).map(drop);
    compiled().map_err(refusal)
}

impl Script<'_> {
    pub(super) fn run(&self, keyspace: &mut Keyspace<'_>) -> Result<Value, Refusal> {
        self.run_checked(keyspace).map_err(refusal)
    }

    fn run_checked(&self, keyspace: &mut Keyspace<'_>) -> Checked<Value> {
        keyspace.meter().spend(START_STEPS)?;
        let machine = Machine::new(libraries())?;
        let lua = &machine.lua;
        let script = compiler::load(&machine, &keyspace.meter(), self.source)?;
        let guard = Guard::new(&machine, keyspace.meter(), self.source)?;
        guard.survey_strings()?;
        let globals = lua.globals();
        for (name, words) in [("KEYS", self.keys), ("ARGV", self.arguments)] {
            globals.raw_set(name, guard.array(words.iter().map(|word| guard.string(word)))?)?;
        }
        let pcall: Function = globals.raw_get("pcall")?;
        let mut host = Host::new(keyspace, self);
        let outcome = lua.scope(|scope| {
            let dispatch = |_: &Lua, index| {
                Ok(machine
                    .unlimited(|| library::dispatch(&guard, (&mut host, &mut *keyspace), index)))
            };
            furnish(&machine, &scope.create_function_mut(dispatch)?)?;
            guard.watch::<(bool, mlua::Value)>(&pcall, script)
        });
        guard.finish()?;
        let (is_ok, result) = outcome?;
        if is_ok {
            return convert::from_lua(&guard, host.protocol, machine.view(&result));
        }
        let (text, line) = (convert::error(&guard, &result)?, guard.line.get());
        let digest = sha1_hex(self.source);
        Ok(Value::Error(format!("{text} script: {digest}, on @user_script:{line}.")))
    }
}

/// The parts of Lua's own library that a script gets, besides the basic functions.
pub(super) fn libraries() -> StdLib {
    StdLib::TABLE | StdLib::STRING | StdLib::MATH
}

/// Makes the globals what a script may see.
pub(super) fn furnish(machine: &Machine, dispatcher: &Function) -> mlua::Result<()> {
    library::install(machine, dispatcher)?;
    machine.lua.load(PRELUDE.as_slice()).set_mode(ChunkMode::Binary).exec()
}

fn refusal(failure: Failure) -> Refusal {
    match failure {
        Failure::Abort(fault) => Refusal::Fault(*fault),
        Failure::Reply(line) => Refusal::Text(convert::line(line.as_bytes())),
        Failure::Message(text) | Failure::Argument(_, text) => error(&text),
    }
}
