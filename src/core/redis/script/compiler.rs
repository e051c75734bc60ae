//! Compiles scripts, and keeps for each the image of a sandbox that is ready to run it.
//!
//! The cache changes only the speed. A run starts from the same bytes and pays the same for
//! compiling, whether its script was cached or not.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::guard::{Checked, Failure, Guard};
use super::vm::{Engine, Error, Image, Machine, Object};
use super::{cost, function, sandbox};
use crate::redis::eval::Meter;

/// The size at which a thread's cache is emptied, in bytes.
const CACHE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The field of the registry that holds the compiled script.
const SCRIPT: &str = "script";

thread_local! {
    static CACHE: RefCell<Cache> = RefCell::new(Cache::new());
}

struct Cache {
    engine: Engine,
    /// The sandbox without a script.
    empty: Image,
    scripts: BTreeMap<Box<[u8]>, Compiled>,
    bytes: usize,
}

struct Compiled {
    image: Image,
    /// What compiling cost.
    steps: u64,
    /// What the survey of its strings found.
    longest_chain: usize,
}

/// Gives `work` an unused sandbox, and the function of the script in it.
pub(super) fn with_script<T>(
    meter: &Meter,
    source: &[u8],
    work: impl for<'a> FnOnce(&Guard<'a>, Object<'a>) -> Checked<T>,
) -> Checked<T> {
    CACHE.with_borrow_mut(|cache| {
        if let Some(known) = cache.scripts.get(source) {
            meter.spend(known.steps)?;
            return cache.engine.run(&known.image, |machine| {
                let guard = Guard::new(machine, meter.clone(), source);
                guard.costs.longest_chain.set(known.longest_chain);
                work(&guard, machine.field(machine.registry(), SCRIPT))
            });
        }
        let (before, mut compiled) = (meter.steps(), None);
        let result = cache.engine.run(&cache.empty, |machine| {
            let script = compile(machine, meter, source)?;
            machine.set_field(machine.registry(), SCRIPT, script);
            let guard = Guard::new(machine, meter.clone(), source);
            guard.survey_strings()?;
            let (steps, longest_chain) = (meter.steps() - before, guard.costs.longest_chain.get());
            compiled = machine.save().map(|image| Compiled { image, steps, longest_chain });
            work(&guard, script)
        });
        if let Some(compiled) = compiled {
            cache.insert(source, compiled);
        }
        result
    })
}

fn compile<'a>(machine: &'a Machine, meter: &Meter, source: &[u8]) -> Checked<Object<'a>> {
    // EVAL refuses the first line of a library, so no source is cached as both.
    let is_library = function::library_name(source).is_ok();
    // The first line may hold flags. Its end stays, so that the other lines keep their numbers.
    let shebang = source.iter().take_while(|&&byte| byte != b'\n' && source.starts_with(b"#!"));
    let source = &source[shebang.count()..];
    cost::source::spend(meter, source)?;
    match machine.compile(if is_library { c"@user_function" } else { c"@user_script" }, source) {
        Err(Error::Syntax(text)) if is_library => {
            Err(Failure::reply(&format!("Error compiling function: {text}")))
        }
        compiled => Ok(compiled?),
    }
}

impl Cache {
    fn new() -> Self {
        let (engine, empty) = Engine::new(sandbox::furnish);
        Self { engine, empty, scripts: BTreeMap::new(), bytes: 0 }
    }

    fn insert(&mut self, source: &[u8], compiled: Compiled) {
        let bytes = source.len() + compiled.image.bytes();
        if bytes > CACHE_BYTES_MAX {
            return;
        }
        if self.bytes + bytes > CACHE_BYTES_MAX {
            (self.scripts, self.bytes) = (BTreeMap::new(), 0);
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
        let observed = with_script(&Meter::default(), source.as_bytes(), |guard, script| {
            let error = guard.machine.call(script, &[]).err().unwrap();
            Ok((format!("{error:?}"), guard.meter.steps(), guard.machine.used_memory()))
        });
        observed.unwrap()
    }

    fn is_cached(source: &str) -> bool {
        CACHE.with_borrow(|cache| cache.scripts.contains_key(source.as_bytes()))
    }

    #[test]
    fn a_run_cannot_tell_what_ran_before() {
        let source = "for i = 1, 50000 do math[#math + 1] = 'x' .. i end\n\
            local text = string.rep(#math, 2) string.rep = nil error(text)";
        let first = observe(source);
        assert!(first.0.contains("user_script:2: 5000050000"), "{first:?}");
        assert!(is_cached(source));
        assert_eq!(observe(source), first);
        observe("rawset(_G, 'math', nil) error()");
        assert_eq!(observe(source), first);
    }

    #[test]
    fn a_script_that_outgrows_the_arena_runs_without_being_cached() {
        let source = format!("error('length ' .. #'{}')", "x".repeat(600_000));
        let first = observe(&source);
        assert!(first.0.contains("length 600000"), "{first:?}");
        assert!(!is_cached(&source));
        assert_eq!(observe(&source), first);
    }

    #[test]
    fn the_cache_is_bounded() {
        for number in 0..100 {
            observe(&format!("missing({number}) --{}", " ".repeat(100_000)));
        }
        let held: usize = CACHE.with_borrow(|it| it.scripts.keys().map(|key| key.len()).sum());
        assert!((1..=CACHE_BYTES_MAX).contains(&held));
    }
}
