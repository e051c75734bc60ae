//! Compiles scripts, and remembers the result for long ones, which queue libraries send constantly.
//!
//! The cache changes only the speed. A script of a cacheable length is always compiled in a state
//! of its own and loaded as bytecode, and always pays for compiling, so a run cannot tell whether
//! its script was cached.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Function, StdLib};

use super::cost;
use super::guard::Checked;
use super::vm::Machine;
use crate::redis::eval::Meter;

/// The lengths of the scripts that are cached. A shorter one compiles faster than a state starts.
const CACHEABLE_BYTES: RangeInclusive<usize> = 512..=128 * 1024;
/// The size at which a thread's cache is emptied, in bytes.
const CACHE_BYTES_MAX: usize = 4 * 1024 * 1024;

thread_local! {
    static CACHE: RefCell<Cache> = RefCell::default();
}

#[derive(Default)]
struct Cache {
    scripts: BTreeMap<Box<[u8]>, Rc<Compiled>>,
    bytes: usize,
}

struct Compiled {
    bytecode: Vec<u8>,
    /// What compiling cost.
    steps: u64,
}

/// The function that runs a script in `machine`.
pub(super) fn load(machine: &Machine, meter: &Meter, source: &[u8]) -> Checked<Function> {
    if !CACHEABLE_BYTES.contains(&source.len()) {
        return compile(machine, meter, source);
    }
    let compiled = if let Some(known) = CACHE.with_borrow(|it| it.scripts.get(source).cloned()) {
        meter.spend(known.steps)?;
        known
    } else {
        let (before, scratch) = (meter.steps(), Machine::new(StdLib::NONE)?);
        let bytecode = compile(&scratch, meter, source)?.dump(false);
        let compiled = Rc::new(Compiled { bytecode, steps: meter.steps() - before });
        CACHE.with_borrow_mut(|cache| cache.insert(source, Rc::clone(&compiled)));
        compiled
    };
    let chunk = machine.lua.load(compiled.bytecode.as_slice()).set_mode(ChunkMode::Binary);
    Ok(machine.limited(|| chunk.into_function())?)
}

/// Compiles source text. Lua does not verify bytecode, so a client's is refused.
pub(super) fn compile(machine: &Machine, meter: &Meter, source: &[u8]) -> Checked<Function> {
    // The first line may hold flags. Its end stays, so that the other lines keep their numbers.
    let shebang = source.iter().take_while(|&&byte| byte != b'\n' && source.starts_with(b"#!"));
    let source = &source[shebang.count()..];
    cost::source::spend(meter, source)?;
    if source.starts_with(b"\x1b") {
        let message = String::from("user_script: bytecode is not accepted");
        return Err(mlua::Error::SyntaxError { message, incomplete_input: false }.into());
    }
    let chunk = machine.lua.load(source).set_name("@user_script").set_mode(ChunkMode::Text);
    Ok(machine.limited(|| chunk.into_function())?)
}

impl Cache {
    fn insert(&mut self, source: &[u8], compiled: Rc<Compiled>) {
        let bytes = source.len() + compiled.bytecode.len();
        if self.bytes + bytes > CACHE_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes += bytes;
        self.scripts.insert(source.into(), compiled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error of a script, the steps for loading it, and the memory of its state.
    fn observe(source: &str) -> (String, u64, usize) {
        let (machine, meter) = (Machine::new(StdLib::NONE).unwrap(), Meter::default());
        let function = load(&machine, &meter, source.as_bytes()).unwrap();
        let memory = machine.lua.used_memory();
        let error = function.call::<()>(()).unwrap_err().to_string();
        (error.lines().next().unwrap().to_owned(), meter.steps(), memory)
    }

    #[test]
    fn a_run_cannot_tell_whether_its_script_was_cached() {
        let source = format!("local missing\n{}return missing.field", "-- filler\n".repeat(100));
        let first = observe(&source);
        assert!(first.0.contains("user_script:102: attempt to index local 'missing'"), "{first:?}");
        assert!(CACHE.with_borrow(|cache| cache.scripts.contains_key(source.as_bytes())));
        assert_eq!(observe(&source), first);
    }

    #[test]
    fn the_cache_is_bounded() {
        for number in 0..50 {
            observe(&format!("missing({number}) --{}", " ".repeat(100_000)));
        }
        let held: usize = CACHE.with_borrow(|it| it.scripts.keys().map(|key| key.len()).sum());
        assert!((1..=CACHE_BYTES_MAX).contains(&held));
    }
}
