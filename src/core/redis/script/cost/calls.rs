//! The cost of the functions of Lua's own library, and the checks of their arguments.
//!
//! The hook sees every call, whether it comes from the script, from `pcall` or from a metamethod.
//! Every C function that a script can reach has a row in [`RULES`]; a test checks that.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use mlua::Lua;

use super::patterns::{Mode, Search};
use super::strings::LOOP_BYTES;
use crate::limits::SCRIPT_VALUES_MAX;
use crate::redis::script::guard::{Checked, Failure, Guard};
use crate::redis::script::vm::{self, Frame, Object, Table};

/// The most nested C calls below a `gsub`, which keeps 8 KiB on the stack of the thread.
const GSUB_DEPTH_MAX: usize = 40;

/// How some library functions are checked and priced.
struct Rule {
    /// Lua expressions for the functions, separated by spaces.
    functions: &'static str,
    /// A letter for each argument: `s` a string, `n` a number, `i` a C `int`, `p` a position in a
    /// string, `.` anything. A final `*` repeats the letter before it.
    arguments: &'static str,
    before: for<'a> fn(&Call<'_, 'a>) -> Checked,
    after: After,
}

/// What is priced when a function returns.
#[derive(Clone, Copy, PartialEq)]
enum After {
    Nothing,
    /// The strings above its arguments.
    Strings,
    /// The string that `gsub` has built.
    Replaced,
    /// The error that `pcall` has caught.
    Error,
}

/// A call that is about to run.
struct Call<'g, 'a> {
    guard: &'g Guard<'a>,
    frame: Frame<'a>,
}

const fn rule(
    functions: &'static str,
    arguments: &'static str,
    before: for<'a> fn(&Call<'_, 'a>) -> Checked,
    after: After,
) -> Rule {
    Rule { functions, arguments, before, after }
}

const FREE: for<'a> fn(&Call<'_, 'a>) -> Checked = |_| Ok(());

const MATH: &str = "math.abs math.acos math.asin math.atan math.atan2 math.ceil math.cos math.cosh \
                    math.deg math.exp math.floor math.frexp math.log math.log10 math.max math.min \
                    math.modf math.pow math.rad math.sin math.sinh math.sqrt math.tan math.tanh";

static RULES: [Rule; 31] = [
    rule(
        "getmetatable setmetatable rawequal pairs ipairs type table.setn",
        "",
        FREE,
        After::Nothing,
    ),
    rule("pcall", "", FREE, After::Error),
    rule("assert", "", assertion, After::Nothing),
    rule("error", ".i", raising, After::Nothing),
    rule("select", "i", FREE, After::Nothing),
    rule("tonumber", "ni", with_base, After::Nothing),
    rule(
        "tostring",
        "s",
        |it| it.guard.spend(8 + 4 * it.guard.costs.hidden_lookup()),
        After::Nothing,
    ),
    rule("rawget", "", |it| it.on_table(|guard, table| guard.get(table, it.at(1))), After::Nothing),
    rule("rawset", "", raw_set, After::Nothing),
    rule("next pairs({})", "", next, After::Nothing),
    rule("ipairs({})", ".i", next_item, After::Nothing),
    rule("unpack", ".nn", unpack, After::Nothing),
    rule("table.getn", "", |it| it.on_table(Guard::length), After::Nothing),
    rule("table.insert", "", insert, After::Nothing),
    rule("table.remove", ".i", remove, After::Nothing),
    rule("table.concat", ".sii", concat, After::Strings),
    // The prelude sorts a dense copy and always passes a function, whose calls are priced.
    rule("table.sort", "", FREE, After::Nothing),
    rule("string.len", "s", FREE, After::Nothing),
    rule("string.sub string.byte", "snn", FREE, After::Strings),
    rule("string.char", "i*", FREE, After::Strings),
    rule("string.lower string.upper string.reverse", "s", |it| repeat(it, 1), After::Strings),
    rule("string.rep", "si", |it| repeat(it, it.integer(1)?.unwrap_or(0)), After::Strings),
    rule("string.format", "s", format, After::Strings),
    rule("string.find", "ssp", |it| find(it, true), After::Strings),
    rule("string.match", "ssp", |it| find(it, false), After::Strings),
    rule("string.gmatch", "ss", FREE, After::Nothing),
    rule("string.gmatch('','')", "", next_match, After::Strings),
    rule("string.gsub", "ss.i", gsub, After::Replaced),
    rule(MATH, "n*", |it| it.guard.spend(2), After::Nothing),
    rule("math.fmod", "nn", remainder, After::Nothing),
    rule("math.ldexp", "ni", FREE, After::Nothing),
];

/// The rules by the addresses of their functions.
static BY_ADDRESS: LazyLock<BTreeMap<usize, &Rule>> = LazyLock::new(|| {
    let (lua, mut rules) = (Lua::new(), BTreeMap::new());
    for rule in &RULES {
        for name in rule.functions.split(' ') {
            let function = lua.load(format!("return ({name})")).eval().expect("Lua has it");
            rules.insert(vm::address_of(&function).expect("it is written in C"), rule);
        }
    }
    rules
});

/// Checks and pays for a call before it runs. Returns whether it is one of Lua's library.
pub(in crate::redis::script) fn on_call<'a>(guard: &Guard<'a>, frame: Frame<'a>) -> bool {
    let Some(rule) = rule_of(frame.function()) else { return false };
    guard.costs.arguments.set(frame.len());
    let call = Call { guard, frame };
    if !guard.is_aborted()
        && let Err(failure) = call.check(rule.arguments).and_then(|()| (rule.before)(&call))
    {
        guard.fail(failure);
    }
    true
}

/// Pays for the results of a call.
pub(in crate::redis::script) fn on_return<'a>(guard: &Guard<'a>, frame: Frame<'a>) {
    if let Some(rule) = rule_of(frame.function())
        && !guard.is_aborted()
        && let Err(failure) = spend_on_results(guard, frame, rule.after)
    {
        guard.fail(failure);
    }
}

fn rule_of(function: Object<'_>) -> Option<&'static Rule> {
    let Object::Function(function) = function else { return None };
    BY_ADDRESS.get(&function.address()?).copied()
}

/// Whether a C function is checked and priced.
#[cfg(test)]
pub(in crate::redis::script) fn has_rule(function: Object<'_>) -> bool {
    rule_of(function).is_some()
}

fn spend_on_results<'a>(guard: &Guard<'a>, frame: Frame<'a>, after: After) -> Checked {
    guard.spend(frame.len() / 4)?;
    spend_on_replacement(guard, frame, 0..frame.len())?;
    match after {
        After::Strings => (guard.costs.arguments.get()..frame.len())
            .try_for_each(|index| guard.spend_on_result(frame.at(index))),
        After::Replaced => guard.spend_on_result(frame.at(frame.len() - 2)),
        After::Error if !frame.at(0).is_true() => {
            let error = frame.at(1);
            if matches!(error, Object::Text(text) if text.bytes() == b"not enough memory") {
                return Err(Failure::out_of_memory(guard.machine.memory_limit()));
            }
            let costs = &guard.costs;
            guard.spend(costs.error_steps + frame.depth() / 8 + 16 * costs.hidden_lookup())?;
            guard.spend_on_result(error)
        }
        After::Error | After::Nothing => Ok(()),
    }
}

/// If a function returns to `gsub`, pays for appending any of these values to the output.
pub(super) fn spend_on_replacement<'a>(
    guard: &Guard<'a>,
    frame: Frame<'a>,
    values: Range<usize>,
) -> Checked {
    if rule_of(frame.caller()).is_some_and(|rule| rule.after == After::Replaced) {
        values.into_iter().try_for_each(|index| append(guard, frame.at(index)))?;
    }
    Ok(())
}

/// Pays for adding a value to the output of a library function.
fn append<'a>(guard: &Guard<'a>, value: Object<'a>) -> Checked {
    let length = guard.to_bytes(value)?.map_or(0, |bytes| bytes.len());
    guard.spend(2 + length / (2 * LOOP_BYTES))?;
    guard.spend_on_pieces(length)
}

impl<'a> Call<'_, 'a> {
    /// Pays for converting the arguments. C leaves it undefined what becomes of a number that does
    /// not fit its integer type, so that is an error.
    fn check(&self, kinds: &str) -> Checked {
        let guard = self.guard;
        guard.spend(3 + self.frame.len() / 4 + guard.costs.hidden_lookup())?;
        let (kinds, count) = match kinds.strip_suffix('*') {
            Some(kinds) => (kinds.as_bytes(), self.frame.len()),
            None => (kinds.as_bytes(), kinds.len().min(self.frame.len())),
        };
        for index in 0..count {
            match kinds[index.min(kinds.len() - 1)] {
                b's' => drop(guard.to_bytes(self.at(index))?),
                b'n' => drop(guard.to_number(self.at(index))?),
                b'i' => drop(self.integer(index)?),
                b'p' => drop(self.bounded(index, i64::MAX)?),
                _ => {}
            }
        }
        Ok(())
    }

    fn at(&self, index: usize) -> Object<'a> {
        self.frame.at(index)
    }

    /// An argument as a C `int`. The largest and smallest are refused: Lua counts beyond them.
    fn integer(&self, index: usize) -> Checked<Option<i64>> {
        self.bounded(index, i32::MAX.into())
    }

    fn bounded(&self, index: usize, bound: i64) -> Checked<Option<i64>> {
        match self.guard.to_number(self.at(index))? {
            None => Ok(None),
            Some(number) if number.abs() < bound as f64 => Ok(Some(number as i64)),
            Some(_) => Err(Failure::argument(index + 1, "number out of range")),
        }
    }

    /// The length of an argument as a string; 0 if it is none, which Lua then reports.
    fn length(&self, index: usize) -> Checked<usize> {
        Ok(self.guard.to_bytes(self.at(index))?.map_or(0, |bytes| bytes.len()))
    }

    /// Prices work on the first argument. If that is no table, Lua reports it.
    fn on_table<T>(&self, work: impl FnOnce(&Guard<'a>, Table<'a>) -> Checked<T>) -> Checked {
        let Object::Table(table) = self.at(0) else { return Ok(()) };
        work(self.guard, table).map(drop)
    }

    /// An argument that is the last index of a range, and defaults to the length of the table.
    fn last_index(&self, index: usize, table: Table<'a>) -> Checked<i64> {
        self.integer(index)?.map_or_else(|| Ok(self.guard.length(table)? as i64), Ok)
    }
}

fn assertion(call: &Call<'_, '_>) -> Checked {
    if call.at(0).is_true() { Ok(()) } else { append(call.guard, call.at(1)) }
}

fn raising(call: &Call<'_, '_>) -> Checked {
    append(call.guard, call.at(0))?;
    // Lua walks up the stack to the level.
    let level = call.integer(1)?.unwrap_or(0).max(0) as usize;
    call.guard.spend(level.min(call.frame.depth()) / 4)
}

fn with_base(call: &Call<'_, '_>) -> Checked {
    if call.at(1).is_nil() { Ok(()) } else { call.length(0).map(drop) }
}

fn raw_set(call: &Call<'_, '_>) -> Checked {
    call.on_table(|guard, table| guard.spend_on_store(table, call.at(1)))
}

fn next(call: &Call<'_, '_>) -> Checked {
    call.on_table(|guard, table| guard.spend_on_next(table, call.at(1)))
}

fn next_item(call: &Call<'_, '_>) -> Checked {
    let index = call.integer(1)?.unwrap_or(0) + 1;
    call.on_table(|guard, table| guard.get(table, Object::Number(index as f64)))
}

/// Lua computes the number of results in an `int`, and tests for its overflow too late.
fn unpack(call: &Call<'_, '_>) -> Checked {
    call.on_table(|guard, table| {
        let first = guard.to_number(call.at(1))?.unwrap_or(1.0);
        let last = guard.to_number(call.at(2))?;
        if last.is_some_and(|last| last - first >= SCRIPT_VALUES_MAX as f64) {
            return Err(Failure::message("too many results to unpack"));
        }
        let range = call.integer(1)?.unwrap_or(1)..=call.last_index(2, table)?;
        if range.end() - range.start() >= SCRIPT_VALUES_MAX as i64 {
            return Err(Failure::message("too many results to unpack"));
        }
        range.into_iter().try_for_each(|index| {
            guard.spend(1)?;
            guard.get(table, Object::Number(index as f64)).map(drop)
        })
    })
}

fn insert(call: &Call<'_, '_>) -> Checked {
    call.on_table(|guard, table| {
        let end = guard.length(table)? as i64 + 1;
        let position = if call.frame.len() == 3 { call.integer(1)? } else { None }.unwrap_or(end);
        if position < end {
            guard.spend_on_shift(table, position, end)?;
        }
        guard.spend_on_store(table, Object::Number(position.max(end) as f64))
    })
}

fn remove(call: &Call<'_, '_>) -> Checked {
    call.on_table(|guard, table| {
        let length = guard.length(table)? as i64;
        let position = call.integer(1)?.unwrap_or(length);
        if position < 1 { Ok(()) } else { guard.spend_on_shift(table, position, length) }
    })
}

fn concat(call: &Call<'_, '_>) -> Checked {
    call.on_table(|guard, table| {
        let separator = call.length(1)?;
        for index in call.integer(2)?.unwrap_or(1)..=call.last_index(3, table)? {
            let item = guard.get(table, Object::Number(index as f64))?;
            if !matches!(item, Object::Text(_) | Object::Number(_)) {
                break;
            }
            append(guard, item)?;
            guard.spend(separator / LOOP_BYTES)?;
            guard.spend_on_pieces(separator)?;
        }
        Ok(())
    })
}

/// Pays for copying the first argument so many times, byte by byte.
fn repeat(call: &Call<'_, '_>, count: i64) -> Checked {
    call.guard.spend((count.max(0) as usize).saturating_mul(call.length(0)?.max(1)) / LOOP_BYTES)
}

fn format(call: &Call<'_, '_>) -> Checked {
    let guard = call.guard;
    let pattern = guard.to_bytes(call.at(0))?.unwrap_or_default();
    guard.spend(pattern.len() / LOOP_BYTES)?;
    // A precision or a large exponent makes the C library compute with many digits.
    let precise = if pattern.contains(&b'.') { 32 } else { 0 };
    for index in 1..call.frame.len() {
        let length = call.length(index)?;
        let digits = guard.to_number(call.at(index))?.map_or(0, exponent);
        guard.spend(8 + precise + digits / 2)?;
        guard.spend_on_pieces(length)?;
    }
    Ok(())
}

/// `fmod` takes a round for each bit by which its arguments differ.
fn remainder(call: &Call<'_, '_>) -> Checked {
    let bits = |index| Ok(call.guard.to_number(call.at(index))?.map_or(0, exponent));
    call.guard.spend(2 + (0..2).map(bits).sum::<Checked<usize>>()? / 8)
}

/// The distance of a number's binary exponent from 0.
fn exponent(number: f64) -> usize {
    if number == 0.0 { 0 } else { (number.to_bits() >> 52 & 0x7ff).abs_diff(1023) as usize }
}

fn find(call: &Call<'_, '_>, may_be_plain: bool) -> Checked {
    let guard = call.guard;
    let (Some(text), Some(pattern)) = (guard.to_bytes(call.at(0))?, guard.to_bytes(call.at(1))?)
    else {
        return Ok(());
    };
    let start = call.bounded(2, i64::MAX)?.unwrap_or(1);
    let start = if start < 0 { start + text.len() as i64 } else { start - 1 };
    let mut specials = pattern.iter().take_while(|&&byte| byte != 0);
    let is_plain = may_be_plain
        && (call.at(3).is_true() || !specials.any(|byte| b"^$*+?.([%-".contains(byte)));
    let mode = if is_plain { Mode::Plain } else { Mode::Anchorable };
    let mut search = Search::new(mode, (&text, &pattern), &guard.meter)?;
    Ok(search.next_match((start.max(0) as usize).min(text.len())).map(drop)?)
}

/// The function that `gmatch` returns keeps the text, the pattern and its position as upvalues.
fn next_match(call: &Call<'_, '_>) -> Checked {
    if let Object::Function(function) = call.frame.function()
        && let [Object::Text(text), Object::Text(pattern), Object::Number(start)] =
            [0, 1, 2].map(|index| function.upvalue(index))
    {
        let inputs = (text.bytes(), pattern.bytes());
        Search::new(Mode::Floating, inputs, &call.guard.meter)?.next_match(start as usize)?;
    }
    Ok(())
}

fn gsub(call: &Call<'_, '_>) -> Checked {
    let guard = call.guard;
    if call.frame.c_depth() > GSUB_DEPTH_MAX {
        return Err(Failure::message("string.gsub is nested too deeply"));
    }
    let (Some(text), Some(pattern)) = (guard.to_bytes(call.at(0))?, guard.to_bytes(call.at(1))?)
    else {
        return Ok(());
    };
    let (replacement, template) = (call.at(2), guard.to_bytes(call.at(2))?);
    let template_bytes = template.as_ref().map_or(0, |template| template.len());
    guard.spend((text.len() + template_bytes) / LOOP_BYTES)?;
    guard.spend_on_pieces(text.len())?;
    // Each capture becomes a string once for a function or table, and once per `%` in a template.
    let uses = template.map_or(1, |template| template.split(|&byte| byte == b'%').count() - 1);
    let mut search = Search::new(Mode::Anchorable, (&text, &pattern), &guard.meter)?;
    let mut at = 0;
    for _ in 0..call.integer(3)?.unwrap_or(i64::MAX) {
        let Some(found) = search.next_match(at)? else { break };
        let output = template_bytes + uses * found.len();
        guard.spend(2 + output / LOOP_BYTES)?;
        guard.spend_on_pieces(output)?;
        for (number, capture) in search.captures(found.clone()).enumerate().filter(|_| uses > 0) {
            let before = guard.meter.steps();
            let key = match capture {
                Ok(bytes) => match guard.spend_on_new_string(bytes)? {
                    Some(text) => Object::Text(text),
                    None => guard.string(bytes)?,
                },
                Err(position) => Object::Number(position as f64),
            };
            guard.to_bytes(key)?;
            guard.spend((guard.meter.steps() - before) as usize * (uses - 1))?;
            if number == 0 && matches!(replacement, Object::Table(_)) {
                append(guard, guard.spend_on_index(replacement, key)?)?;
            }
        }
        if search.is_anchored() {
            break;
        }
        at = found.end.max(found.start + 1);
    }
    Ok(())
}
