//! The table `cmsgpack`. Like the library in Redis, it knows neither binary nor extension types.
//! Source: the specification at msgpack.org, and the README of lua-cmsgpack 0.4.

use rmp::Marker;
use rmp::encode::{self, ByteBuf};

use super::{Call, Native, Output, push_result};
use crate::limits::SCRIPT_NESTING_MAX;
use crate::redis::script::guard::{Checked, Failure, Guard};
use crate::redis::script::vm::{Object, Results, Table};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("pack", pack),
    ("unpack", |call| unpack(call, 0, 0)),
    ("unpack_one", |call| unpack(call, 1, call.integer_or(2, 0)?)),
    ("unpack_limit", |call| unpack(call, call.integer(2)?, call.integer_or(3, 0)?)),
];

/// Tables below this depth are packed as nil, which also ends cycles.
const PACKED_DEPTH_MAX: usize = 16;

struct Unpacker<'g, 'a> {
    guard: &'g Guard<'a>,
    rest: &'g [u8],
}

fn pack<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    if call.arguments.is_empty() {
        return Err(Failure::argument(0, "MessagePack pack needs input."));
    }
    let mut output = call.output();
    call.arguments.iter().try_for_each(|&value| put_value(&mut output, value, 0))?;
    output.finish()
}

fn put_value<'a>(output: &mut Output<'_, 'a>, value: Object<'a>, depth: usize) -> Checked {
    const INTEGERS: std::ops::Range<f64> = i64::MIN as f64..i64::MAX as f64;
    match value {
        Object::Boolean(is_true) => put(output, |out| encode::write_bool(out, is_true)),
        Object::Number(number) if INTEGERS.contains(&number) && number.fract() == 0.0 => {
            put(output, |out| encode::write_sint(out, number as i64))
        }
        Object::Number(number) if f64::from(number as f32) == number => {
            put(output, |out| encode::write_f32(out, number as f32))
        }
        Object::Number(number) => put(output, |out| encode::write_f64(out, number)),
        Object::Text(text) => {
            put(output, |out| encode::write_str_len(out, text.bytes().len() as u32))?;
            output.put(text.bytes())
        }
        Object::Table(table) if depth < PACKED_DEPTH_MAX => put_table(output, table, depth + 1),
        Object::Nil | Object::Table(_) | Object::Function(_) | Object::Userdata(_) => {
            put(output, encode::write_nil)
        }
    }
}

/// A table is an array if its keys are 1 to n.
fn put_table<'a>(output: &mut Output<'_, 'a>, table: Table<'a>, depth: usize) -> Checked {
    let mut pairs = output.guard.pairs(table)?;
    let count = pairs.clone().count();
    if pairs.clone().all(|(key, _)| key.index().is_some_and(|index| index <= count)) {
        put(output, |out| encode::write_array_len(out, count as u32))?;
        return (1..=count)
            .try_for_each(|index| put_value(output, output.guard.item(table, index)?, depth));
    }
    put(output, |out| encode::write_map_len(out, count as u32))?;
    pairs.try_for_each(|(key, value)| {
        put_value(output, key, depth).and_then(|()| put_value(output, value, depth))
    })
}

fn put<T, E>(
    output: &mut Output<'_, '_>,
    write: impl FnOnce(&mut ByteBuf) -> Result<T, E>,
) -> Checked {
    let mut buffer = ByteBuf::new();
    assert!(write(&mut buffer).is_ok(), "writing into memory succeeds");
    output.guard.spend(2)?;
    output.put(buffer.as_slice())
}

/// Unpacks up to `limit` values from `offset` on, after the offset of the next one or -1. If both
/// are 0, it unpacks all values and returns no offset.
fn unpack<'a>(call: &Call<'_, 'a, '_>, limit: i64, offset: i64) -> Checked<Results<'a>> {
    let (packed, is_all) = (call.bytes(1)?, limit == 0 && offset == 0);
    if offset < 0 || limit < 0 {
        return Err(Failure::Message(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}."
        )));
    }
    let length = packed.len();
    let rest = packed.get(offset as usize..).ok_or_else(|| {
        Failure::Message(format!("Start offset {offset} greater than input length {length}."))
    })?;
    let (mut unpacker, mut results) = (Unpacker { guard: call.guard, rest }, Results::new());
    while !unpacker.rest.is_empty() && (is_all || (results.len() as i64) < limit) {
        push_result(&mut results, unpacker.value(0)?)?;
    }
    if !is_all {
        let left = unpacker.rest.len();
        results.insert(0, Object::integer(if left == 0 { -1 } else { (length - left) as i64 }));
    }
    Ok(results)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other markers are refused")]
impl<'g, 'a> Unpacker<'g, 'a> {
    fn value(&mut self, depth: usize) -> Checked<Object<'a>> {
        self.guard.spend(4)?;
        let marker = Marker::from_u8(self.take(1)?[0]);
        let size = match marker {
            Marker::U8 | Marker::I8 | Marker::Str8 => 1,
            Marker::U16 | Marker::I16 | Marker::Str16 | Marker::Array16 | Marker::Map16 => 2,
            Marker::U32
            | Marker::I32
            | Marker::F32
            | Marker::Str32
            | Marker::Array32
            | Marker::Map32 => 4,
            Marker::U64 | Marker::I64 | Marker::F64 => 8,
            _ => 0,
        };
        let bits = self.take(size)?.iter().fold(0, |bits, &byte| bits << 8 | u64::from(byte));
        Ok(match marker {
            Marker::Null => Object::Nil,
            Marker::True | Marker::False => Object::Boolean(marker == Marker::True),
            Marker::FixPos(number) => Object::integer(number.into()),
            Marker::FixNeg(number) => Object::integer(number.into()),
            Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => Object::Number(bits as f64),
            Marker::I8 | Marker::I16 | Marker::I32 | Marker::I64 => {
                Object::integer((bits << (64 - 8 * size)).cast_signed() >> (64 - 8 * size))
            }
            Marker::F32 => Object::Number(f32::from_bits(bits as u32).into()),
            Marker::F64 => Object::Number(f64::from_bits(bits)),
            Marker::FixStr(length) => self.guard.string(self.take(length.into())?)?,
            Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                self.guard.string(self.take(bits as usize)?)?
            }
            Marker::FixArray(count) => self.table(count.into(), false, depth)?,
            Marker::Array16 | Marker::Array32 => self.table(bits, false, depth)?,
            Marker::FixMap(count) => self.table(count.into(), true, depth)?,
            Marker::Map16 | Marker::Map32 => self.table(bits, true, depth)?,
            _ => return Err(Failure::message("Bad data format in input.")),
        })
    }

    /// The count is not trusted: the table grows with the entries that are there.
    fn table(&mut self, count: u64, has_keys: bool, depth: usize) -> Checked<Object<'a>> {
        if depth == SCRIPT_NESTING_MAX {
            return Err(Failure::message("stack overflow (the input is nested too deeply)"));
        }
        let table = self.guard.table(0)?;
        for index in 1..=count {
            let key = if has_keys { self.value(depth + 1)? } else { Object::Number(index as f64) };
            self.guard.set(table, key, self.value(depth + 1)?)?;
        }
        Ok(Object::Table(table))
    }

    fn take(&mut self, length: usize) -> Checked<&'g [u8]> {
        self.rest.split_off(..length).ok_or_else(|| Failure::message("Missing bytes in input."))
    }
}
