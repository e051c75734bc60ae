//! One run of a script: the Lua state, its limits, and the functions that reach out of it.
//!
//! `prelude.lua` builds the script's view from these functions. The garbage collector is off, so
//! the memory limit bounds all that a script ever allocates, and with it the time spent on that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::LazyLock;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, VmState,
};

use super::{convert, json, patterns, sha1_hex};
use crate::api::Fault;
use crate::api::transaction::Statement;
use crate::hash::BucketId;
use crate::limits::SCRIPT_MEMORY_BYTES_MAX;
use crate::redis::commands::{self, Group};
use crate::redis::eval::{self, Keyspace, Meter};
use crate::redis::{Arguments, Refusal, Value, aborted, error};

/// The steps for creating a Lua state.
const START_STEPS: u64 = 10_000;
/// Instructions between two checks of the limit.
const HOOK_INSTRUCTIONS: u32 = 100;
/// Joining or comparing two strings is one instruction, and need not allocate. So a script that has
/// such an operator pays one more step per instruction for so many bytes of its longest string.
const SCANNED_BYTES: usize = 4 * 1024;
/// Longest part of a key that an error quotes, in bytes.
const SHOWN_BYTES_MAX: usize = 128;

/// The prelude, compiled once.
static PRELUDE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::default()).expect("Lua starts");
    let chunk = lua.load(include_str!("prelude.lua")).set_name("=sandbox");
    chunk.into_function().expect("the prelude compiles").dump(false)
});

/// A script with its inputs.
pub(super) struct Script<'a> {
    pub(super) source: &'a [u8],
    pub(super) keys: &'a [Bytes],
    pub(super) arguments: &'a [Bytes],
    pub(super) bucket: BucketId,
    pub(super) may_write: bool,
}

/// Holds a script to its limits.
pub(super) struct Guard {
    meter: Meter,
    /// Why the script is being aborted. Once set, every way of going on fails.
    fault: RefCell<Option<Fault>>,
    scans_strings: bool,
    longest_string: Cell<usize>,
    /// The memory in use at the last check.
    memory_bytes: Cell<usize>,
}

/// Fails unless the source compiles.
pub(super) fn check(source: &[u8]) -> Result<(), Refusal> {
    let compiled = new_state(StdLib::NONE).and_then(|lua| compile(&lua, source).map(drop));
    compiled.map_err(|failure| refusal(&failure))
}

impl Script<'_> {
    pub(super) fn run(&self, keyspace: &mut Keyspace) -> Result<Value, Refusal> {
        let meter = keyspace.meter();
        meter.spend(START_STEPS + 4 * self.source.len() as u64)?;
        let guard = Rc::new(Guard {
            meter,
            fault: RefCell::new(None),
            scans_strings: self
                .source
                .windows(2)
                .any(|pair| matches!(pair, b".." | [b'<' | b'>', _])),
            longest_string: Cell::new(self.arguments.iter().map(Bytes::len).max().unwrap_or(0)),
            memory_bytes: Cell::new(0),
        });
        let result = self.run_guarded(keyspace, &guard);
        match guard.fault.take() {
            Some(fault) => Err(fault.into()),
            None => result.map_err(|failure| refusal(&failure)),
        }
    }

    fn run_guarded(&self, keyspace: &mut Keyspace, guard: &Rc<Guard>) -> mlua::Result<Value> {
        let lua = new_state(StdLib::TABLE | StdLib::STRING | StdLib::MATH)?;
        let script = compile(&lua, self.source)?;
        let host = host_functions(&lua, guard)?;
        host.raw_set("seed", 1 + keyspace.random_below((1 << 31) - 2))?;
        host.raw_set("keys", convert::strings(&lua, self.keys)?)?;
        host.raw_set("arguments", convert::strings(&lua, self.arguments)?)?;
        let declared: BTreeSet<&[u8]> = self.keys.iter().map(AsRef::as_ref).collect();
        let (is_ok, result): (bool, mlua::Value) = lua.scope(|scope| {
            let command = scope.create_function_mut(|lua, words: MultiValue| {
                let reply = match convert::statement(&words) {
                    Ok(statement) => guard.check(self.command(keyspace, &declared, &statement))?,
                    Err(text) => Value::Error(format!("ERR {text}")),
                };
                convert::to_lua(lua, guard, &reply)
            })?;
            host.raw_set("command", command)?;
            let prelude = lua.load(PRELUDE.as_slice()).set_mode(ChunkMode::Binary);
            let run: Function = prelude.call(&host)?;
            guard.memory_bytes.set(lua.used_memory());
            let hooked = Rc::clone(guard);
            let triggers = HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS);
            lua.set_hook(triggers, move |lua, _| hooked.on_instructions(lua))?;
            run.call(script)
        })?;
        if is_ok {
            return convert::from_lua(guard, &result);
        }
        Ok(Value::Error(format!("{} script: {}", convert::error(&result), sha1_hex(self.source))))
    }

    /// Runs a command for `redis.call`.
    fn command(
        &self,
        keyspace: &mut Keyspace,
        declared: &BTreeSet<&[u8]>,
        statement: &Statement,
    ) -> Result<Value, Fault> {
        let arguments = Arguments::of(statement, self.bucket);
        let refuse = |text: &str| Ok(Value::Error(format!("ERR {text}")));
        keyspace.meter().spend_on(statement.frame.len())?;
        let Some(command) = commands::find(arguments.at(0)) else {
            return refuse("Unknown Redis command called from script");
        };
        // It would work in Redis, so what the script did so far is not what its author meant.
        if !eval::supports(command.name) {
            let name = command.name.to_ascii_uppercase();
            return Err(aborted(format!("{name} is not supported in a script")));
        }
        if !command.takes(arguments.len()) {
            return refuse("Wrong number of args calling Redis command from script");
        }
        if !self.may_write && matches!(command.group, Group::Write | Group::Removal) {
            return refuse("Write commands are not allowed from read-only scripts.");
        }
        let is_undeclared = |&index: &usize| !declared.contains(arguments.at(index));
        if let Some(index) = command.key_indexes(arguments).find(is_undeclared) {
            let key = arguments.shown(index, SHOWN_BYTES_MAX);
            return Err(aborted(format!(
                "the script used the key '{key}', which it did not declare; pass every key in KEYS"
            )));
        }
        eval::run_command(keyspace, command.name, arguments)
    }
}

impl Guard {
    /// Turns a fault into the Lua error that aborts the script.
    pub(super) fn check<T>(&self, result: Result<T, Fault>) -> mlua::Result<T> {
        let mut fault = self.fault.borrow_mut();
        match result {
            Ok(value) if fault.is_none() => return Ok(value),
            Ok(_) => {}
            Err(new) => drop(fault.get_or_insert(new)),
        }
        Err(mlua::Error::runtime("the script is aborted"))
    }

    pub(super) fn spend(&self, steps: u64) -> mlua::Result<()> {
        self.check(self.meter.spend(steps))
    }

    /// Counts the work on a string, which Lua's library does byte by byte.
    pub(super) fn spend_on_string(&self, bytes: usize) -> mlua::Result<()> {
        self.longest_string.set(self.longest_string.get().max(bytes));
        self.spend(bytes as u64 / 4)
    }

    fn on_instructions(&self, lua: &Lua) -> mlua::Result<VmState> {
        // A table at most doubles its memory at once. Faster growth comes from joining strings.
        let (before, now) = (self.memory_bytes.replace(lua.used_memory()), lua.used_memory());
        if now > 3 * before {
            self.longest_string.set(self.longest_string.get().max(now / 2));
        }
        let surcharge =
            if self.scans_strings { self.longest_string.get() / SCANNED_BYTES } else { 0 };
        self.spend(u64::from(HOOK_INSTRUCTIONS) * (1 + surcharge as u64))?;
        Ok(VmState::Continue)
    }
}

/// The functions that the prelude needs, except for the one that runs commands.
fn host_functions(lua: &Lua, guard: &Rc<Guard>) -> mlua::Result<Table> {
    let host = lua.create_table()?;
    let it = Rc::clone(guard);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates, and makes a negative cost 0"
    )]
    host.raw_set("spend", lua.create_function(move |_, steps: f64| it.spend(steps as u64))?)?;
    let it = Rc::clone(guard);
    let spend_on_string = lua.create_function(move |_, bytes: usize| it.spend_on_string(bytes))?;
    host.raw_set("spend_on_string", spend_on_string)?;
    let it = Rc::clone(guard);
    let spend_on_pattern =
        move |_: &Lua, (mode, text, pattern, start): (LuaString, LuaString, LuaString, i64)| {
            let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
            let search = patterns::Search::new(&mode.as_bytes(), (&text, &pattern), &it.meter);
            it.check(search.count_matches(start))
        };
    host.raw_set("spend_on_pattern", lua.create_function(spend_on_pattern)?)?;
    let it = Rc::clone(guard);
    let rethrow_abort = move |_: &Lua, caught: mlua::Value| {
        let is_out_of_memory = if let mlua::Value::Error(failure) = &caught {
            is_out_of_memory(failure)
        } else {
            caught.as_string().is_some_and(|text| *text == "not enough memory")
        };
        it.check(if is_out_of_memory { Err(out_of_memory()) } else { Ok(()) })?;
        // Raising and catching an error takes about this long.
        it.spend(500)
    };
    host.raw_set("rethrow_abort", lua.create_function(rethrow_abort)?)?;
    let it = Rc::clone(guard);
    let sha1hex = move |_: &Lua, text: LuaString| {
        it.spend(100 + text.as_bytes().len() as u64).map(|()| sha1_hex(&text.as_bytes()))
    };
    host.raw_set("sha1hex", lua.create_function(sha1hex)?)?;
    let it = Rc::clone(guard);
    let encode = move |lua: &Lua, value: mlua::Value| json::encode(lua, &it, &value);
    host.raw_set("encode_json", lua.create_function(encode)?)?;
    let it = Rc::clone(guard);
    let decode = move |lua: &Lua, text: LuaString| json::decode(lua, &it, &text.as_bytes());
    host.raw_set("decode_json", lua.create_function(decode)?)?;
    host.raw_set("null", mlua::Value::NULL)?;
    Ok(host)
}

fn new_state(libraries: StdLib) -> mlua::Result<Lua> {
    let lua = Lua::new_with(libraries, LuaOptions::default())?;
    lua.set_memory_limit(SCRIPT_MEMORY_BYTES_MAX)?;
    lua.gc_stop();
    Ok(lua)
}

/// Compiles source text. Lua does not verify bytecode, so that is refused.
fn compile(lua: &Lua, source: &[u8]) -> mlua::Result<Function> {
    if source.starts_with(b"\x1b") {
        let message = String::from("user_script: bytecode is not accepted");
        return Err(mlua::Error::SyntaxError { message, incomplete_input: false });
    }
    // A first line such as `#!lua flags=no-writes` holds hints for Redis; it becomes a comment.
    let prefix: &[u8] = if source.starts_with(b"#!") { b"--" } else { b"" };
    let source = [prefix, source].concat();
    lua.load(source).set_name("@user_script").set_mode(ChunkMode::Text).into_function()
}

fn refusal(failure: &mlua::Error) -> Refusal {
    if let mlua::Error::SyntaxError { message, .. } = failure {
        return error(&format!("Error compiling script (new function): {message}"));
    }
    if is_out_of_memory(failure) {
        return out_of_memory().into();
    }
    aborted(format!("the script failed: {}", convert::first_line(failure))).into()
}

fn is_out_of_memory(failure: &mlua::Error) -> bool {
    if let mlua::Error::CallbackError { cause, .. } = failure {
        return is_out_of_memory(cause);
    }
    matches!(failure, mlua::Error::MemoryError(_))
}

fn out_of_memory() -> Fault {
    aborted(format!("the script allocated more than {SCRIPT_MEMORY_BYTES_MAX} bytes of memory"))
}
