//! The cost of one instruction. Source of the encoding: `lopcodes.h` of Lua 5.1.5.

use super::calls;
use crate::redis::script::guard::{Checked, Guard};
use crate::redis::script::vm::{Instruction, Object};

const LOAD_NIL: u32 = 3;
const GET_GLOBAL: u32 = 5;
const GET_TABLE: u32 = 6;
const SET_GLOBAL: u32 = 7;
const SET_TABLE: u32 = 9;
const NEW_TABLE: u32 = 10;
const METHOD: u32 = 11;
const ADD: u32 = 12;
const POWER: u32 = 17;
const NEGATE: u32 = 18;
const LENGTH: u32 = 20;
const CONCAT: u32 = 21;
const EQUAL: u32 = 23;
const LESS: u32 = 24;
const LESS_OR_EQUAL: u32 = 25;
const CALL: u32 = 28;
const TAIL_CALL: u32 = 29;
const RETURN: u32 = 30;
const FOR_PREPARE: u32 = 32;
const FOR_EACH: u32 = 33;
const SET_LIST: u32 = 34;
const CLOSURE: u32 = 36;
const VARARG: u32 = 37;

/// An operand from this number on names a constant instead of a register.
const FIRST_CONSTANT: usize = 256;
/// Values that are moved on the stack in one step.
const MOVED_VALUES: usize = 8;

/// Pays for an instruction before it runs.
pub(in crate::redis::script) fn on_instruction<'a>(guard: &Guard<'a>, at: Instruction<'a>) {
    if guard.is_aborted() {
        return;
    }
    if at.line != 0 {
        guard.line.set(at.line);
    }
    if let Err(failure) = spend(guard, at) {
        guard.fail(failure);
    }
}

fn spend<'a>(guard: &Guard<'a>, at: Instruction<'a>) -> Checked {
    let (frame, operation, code) = (at.frame, at.code & 63, at.code as usize);
    let (target, left, right) = (code >> 6 & 255, code >> 23, code >> 14 & 511);
    let operand = |index: usize| match index.checked_sub(FIRST_CONSTANT) {
        Some(constant) => at.constant(constant),
        None => frame.at(index),
    };
    // With a count of 0 an instruction takes all values up to the top of the stack.
    let moved = || if left == 0 { frame.len().saturating_sub(target) } else { left } / MOVED_VALUES;
    let more = match operation {
        GET_TABLE | METHOD => guard.spend_on_index(frame.at(left), operand(right)).map(|_| 0)?,
        SET_TABLE => guard.spend_on_assignment(frame.at(target), operand(left)).map(|()| 0)?,
        GET_GLOBAL => {
            guard.spend_on_index(Object::Table(at.globals()), at.constant(code >> 14)).map(|_| 0)?
        }
        SET_GLOBAL => {
            guard.spend_on_assignment(Object::Table(at.globals()), at.constant(code >> 14))?;
            0
        }
        ADD..=POWER => {
            let power = if operation == POWER { 2 } else { 0 };
            power + as_number(guard, operand(left))? + as_number(guard, operand(right))?
        }
        NEGATE => 2 * as_number(guard, frame.at(left))?,
        FOR_PREPARE => {
            (0..3).map(|it| as_number(guard, frame.at(target + it))).sum::<Checked<_>>()?
        }
        EQUAL | LESS | LESS_OR_EQUAL => match (operand(left), operand(right)) {
            (Object::Text(one), Object::Text(other)) if operation != EQUAL => {
                guard.spend_on_ordering(one.bytes(), other.bytes()).map(|()| 0)?
            }
            (Object::Table(_), Object::Table(_)) => 4 * guard.costs.hidden_lookup(),
            _ => 0,
        },
        LENGTH => {
            if let Object::Table(table) = frame.at(left) {
                guard.length(table).map(|_| 0)?
            } else {
                0
            }
        }
        CONCAT => concatenation(guard, (left..=right).map(|index| frame.at(index)))?,
        CALL | TAIL_CALL | FOR_EACH => {
            let is_function = matches!(frame.at(target), Object::Function(_));
            let lookup = if is_function { 0 } else { guard.costs.hidden_lookup() };
            1 + lookup + if operation == FOR_EACH { right / MOVED_VALUES } else { moved() }
        }
        RETURN => {
            calls::spend_on_replacement(guard, frame, target..target + 1)?;
            // The call has filled the registers with nil.
            1 + moved() + at.registers() / (2 * MOVED_VALUES)
        }
        SET_LIST => 4 * moved(),
        VARARG => (left + at.varargs()) / MOVED_VALUES,
        LOAD_NIL => (left - target) / (2 * MOVED_VALUES),
        NEW_TABLE => 2,
        // Each upvalue is searched for among those that are open.
        CLOSURE => 2 + at.registers().pow(2) / 128,
        _ => 0,
    };
    let filled = if operation == TAIL_CALL { at.registers() / (2 * MOVED_VALUES) } else { 0 };
    guard.spend(1 + more + filled)
}

/// The steps for an operand of arithmetic, beyond those that it has spent.
fn as_number<'a>(guard: &Guard<'a>, operand: Object<'a>) -> Checked<usize> {
    if matches!(operand, Object::Number(_)) {
        return Ok(0);
    }
    guard.to_number(operand).map(|_| guard.costs.hidden_lookup())
}

fn concatenation<'a>(
    guard: &Guard<'a>,
    operands: impl Iterator<Item = Object<'a>>,
) -> Checked<usize> {
    let (mut joined, mut count, mut has_metamethod) = (Vec::new(), 0_usize, false);
    for operand in operands {
        count += 1;
        let Some(bytes) = guard.to_bytes(operand)? else {
            has_metamethod = true;
            continue;
        };
        guard.spend(1 + bytes.len() / 64)?;
        guard.check_memory(joined.len() + bytes.len())?;
        joined.extend_from_slice(&bytes);
    }
    if !has_metamethod {
        return guard.spend_on_new_string(&joined).map(|_| 0);
    }
    // What a metamethod returns is joined with the remaining operands, and may be any string.
    let joins = (count - 2) * (guard.machine.used_memory() / 128);
    Ok(joins + 4 * count * guard.costs.hidden_lookup())
}
