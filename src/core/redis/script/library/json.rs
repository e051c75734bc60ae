//! The table `cjson`, and its encoder. Strings are bytes, and need not be UTF-8. Source: the manual
//! of Lua CJSON 2.1.0, with its default settings.

use super::{Call, Native, Output, json_decoder, one};
use crate::limits::SCRIPT_NESTING_MAX;
use crate::redis::script::guard::{Checked, Failure};
use crate::redis::script::numbers;
use crate::redis::script::vm::{Object, Results, Table};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[("encode", encode), ("decode", decode)];

/// A table whose largest index is above this many times its entries is too sparse for an array.
const SPARSE_RATIO: usize = 2;
/// An array up to this length may be as sparse as it likes.
const SPARSE_LENGTH: usize = 10;

fn encode<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    expect_one_argument(call)?;
    let mut output = call.output();
    put_value(&mut output, call.at(1), 0)?;
    output.finish()
}

fn decode<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    expect_one_argument(call)?;
    one(json_decoder::decode(call.guard, &call.bytes(1)?)?)
}

fn expect_one_argument(call: &Call<'_, '_, '_>) -> Checked {
    if call.arguments.len() == 1 {
        Ok(())
    } else {
        Err(Failure::argument(1, "expected 1 argument"))
    }
}

fn put_value<'a>(output: &mut Output<'_, 'a>, value: Object<'a>, depth: usize) -> Checked {
    match value {
        Object::Nil | Object::Userdata(0) => output.put(b"null"),
        Object::Boolean(true) => output.put(b"true"),
        Object::Boolean(false) => output.put(b"false"),
        Object::Number(number) if number.is_finite() => {
            output.guard.spend(numbers::printing_steps(number))?;
            output.put(numbers::as_in_lua(number).as_bytes())
        }
        Object::Number(_) => Err(cannot(value, "must not be NaN or Inf")),
        Object::Text(text) => put_string(output, text.bytes()),
        Object::Table(_) if depth == SCRIPT_NESTING_MAX => {
            Err(Failure::Message(format!("Cannot serialise, excessive nesting ({})", depth + 1)))
        }
        Object::Table(table) => put_table(output, table, depth + 1),
        Object::Function(_) | Object::Userdata(_) => Err(cannot(value, "type not supported")),
    }
}

fn put_table<'a>(output: &mut Output<'_, 'a>, table: Table<'a>, depth: usize) -> Checked {
    let pairs = output.guard.pairs(table)?;
    let extent = pairs.clone().try_fold((0, 0), |(entries, length): (usize, usize), (key, _)| {
        Some((entries + 1, length.max(key.index()?)))
    });
    if let Some((entries, length @ 1..)) = extent {
        if length > SPARSE_LENGTH && length > SPARSE_RATIO * entries {
            return Err(cannot(Object::Table(table), "excessively sparse array"));
        }
        for index in 1..=length {
            output.put(if index == 1 { b"[" } else { b"," })?;
            put_value(output, output.guard.item(table, index)?, depth)?;
        }
        return output.put(b"]");
    }
    output.put(b"{")?;
    for (index, (key, value)) in pairs.enumerate() {
        if !matches!(key, Object::Number(_) | Object::Text(_)) {
            return Err(cannot(key, "table key must be a number or string"));
        }
        let quote: &[u8] = if matches!(key, Object::Number(_)) { b"\"" } else { b"" };
        output.put(if index == 0 { b"" } else { b"," })?;
        output.put(quote)?;
        put_value(output, key, depth)?;
        output.put(quote)?;
        output.put(b":")?;
        put_value(output, value, depth)?;
    }
    output.put(b"}")
}

fn put_string(output: &mut Output<'_, '_>, bytes: &[u8]) -> Checked {
    output.guard.spend(bytes.len() / 8)?;
    output.put(b"\"")?;
    let needs_escape = |byte: &u8| matches!(byte, 0..0x20 | 0x7f | b'"' | b'\\' | b'/');
    for run in bytes.split_inclusive(needs_escape) {
        let Some((&last, plain)) = run.split_last().filter(|(last, _)| needs_escape(last)) else {
            output.put(run)?;
            continue;
        };
        output.put(plain)?;
        if let Some(&(letter, _)) = json_decoder::ESCAPES.iter().find(|(_, byte)| *byte == last) {
            output.put(&[b'\\', letter])?;
        } else {
            let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
            output.put(&[b'\\', b'u', b'0', b'0', digit(last >> 4), digit(last & 15)])?;
        }
    }
    output.put(b"\"")
}

fn cannot(value: Object<'_>, reason: &str) -> Failure {
    Failure::Message(format!("Cannot serialise {}: {reason}", value.type_name()))
}
