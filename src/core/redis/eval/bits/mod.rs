//! The commands on the bits of a string. Bit 0 is the most significant bit of the first byte.

mod fields;

use std::ops::Range;

use bytes::Bytes;

use super::strings::replace;
use super::{Keyspace, Outcome};
use crate::hash::Key;
use crate::redis::commands::{Command, read, write};
use crate::redis::{Arguments, Refusal, Value, error, syntax_error};

/// The bits of the longest string of Redis, which refuses larger offsets even for a read.
const OFFSETS: u64 = 1 << 32;
/// How many times longer it takes to examine a byte than to copy it.
const SCAN_COST: usize = 2;

pub(in crate::redis) const COMMANDS: &[Command] = &[
    read("bitcount", -2, count)
        .says("key [start end [BYTE|BIT]]", "returns the number of set bits in a value"),
    write("bitfield", -2, fields::run).says(
        "key [GET type offset] [SET type offset value] [INCRBY type offset increment] \
         [OVERFLOW WRAP|SAT|FAIL]",
        "reads and writes integers of any width within a value",
    ),
    read("bitfield_ro", -2, fields::run)
        .says("key [GET type offset ...]", "like BITFIELD, but only reads"),
    write("bitop", -4, combine).keys(2, -1, 1).says(
        "AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE destination key [key ...]",
        "stores a bitwise combination of values; returns its length",
    ),
    read("bitpos", -3, position)
        .says("key bit [start [end [BYTE|BIT]]]", "returns the offset of the first 0 or 1"),
    read("getbit", 3, get).says("key offset", "returns one bit of a value"),
    write("setbit", 4, set)
        .says("key offset bit", "changes one bit of a value; returns the old bit"),
];

fn get(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let offset = checked_offset(arguments.number(2))?;
    let value = keyspace.string(&arguments.key(1)?)?.unwrap_or_default();
    Ok(Value::flag(bit(&value, offset)))
}

fn set(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let offset = checked_offset(arguments.number(2))?;
    let new = as_bit(arguments.number(3));
    let new = new.ok_or_else(|| error("bit is not an integer or out of range"))?;
    edit(keyspace, &arguments.key(1)?, offset + 1, |value| {
        let old = bit(value, offset);
        put_bit(value, offset, new);
        Value::flag(old)
    })
}

fn count(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let Some(value) = keyspace.string(&arguments.key(1)?)? else { return Ok(Value::Integer(0)) };
    let (start, end) = match arguments.len() {
        2 => (0, -1),
        4 | 5 => (arguments.integer(2)?, arguments.integer(3)?),
        _ => return Err(syntax_error()),
    };
    if start < 0 && start > end {
        return Ok(Value::Integer(0));
    }
    let bits = span(&value, (start, end), unit_bits(arguments, 4)?);
    let (head, bytes, tail) = split(bits);
    keyspace.meter().spend_on(SCAN_COST * bytes.len())?;
    let (words, rest) = value[bytes].as_chunks::<8>();
    let in_words = words.iter().map(|&word| u64::from_le_bytes(word).count_ones());
    let in_rest = rest.iter().map(|byte| byte.count_ones());
    let at_edges = head.chain(tail).map(|offset| u32::from(bit(&value, offset)));
    Ok(Value::Integer(in_words.chain(in_rest).chain(at_edges).map(i64::from).sum()))
}

fn position(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let wanted = as_bit(Some(arguments.integer(2)?));
    let wanted = wanted.ok_or_else(|| error("The bit argument must be 1 or 0."))?;
    let Some(value) = keyspace.string(&arguments.key(1)?)? else {
        return Ok(Value::Integer(if wanted { -1 } else { 0 }));
    };
    if arguments.len() > 6 {
        return Err(syntax_error());
    }
    let given = |index| (index < arguments.len()).then(|| arguments.integer(index)).transpose();
    let (start, unit, end) = (given(3)?, unit_bits(arguments, 5)?, given(4)?);
    let bits = span(&value, (start.unwrap_or(0), end.unwrap_or(-1)), unit);
    // Without an end, the value counts as followed by zeros.
    let beyond = (!wanted && end.is_none() && !bits.is_empty()).then_some(bits.end);
    let (head, bytes, tail) = split(bits);
    let other = if wanted { 0 } else { u8::MAX };
    let skipped = value[bytes.clone()].iter().take_while(|&&byte| byte == other).count();
    keyspace.meter().spend_on(SCAN_COST * skipped)?;
    let mut candidates = head.chain(8 * (bytes.start + skipped)..8 * bytes.end).chain(tail);
    let found = candidates.find(|&offset| bit(&value, offset) == wanted);
    Ok(found.or(beyond).map_or(Value::Integer(-1), Value::count))
}

fn combine(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let names = ["and", "or", "xor", "not", "diff", "diff1", "andor", "one"];
    let name = names.into_iter().find(|name| arguments.is(1, name)).ok_or_else(syntax_error)?;
    if name == "not" && arguments.len() != 4 {
        return Err(error("BITOP NOT must be called with a single source key."));
    }
    if matches!(name, "diff" | "diff1" | "andor") && arguments.len() < 5 {
        let name = name.to_ascii_uppercase();
        return Err(error(&format!("BITOP {name} must be called with at least two source keys.")));
    }
    let (destination, mut sources) = (arguments.key(2)?, Vec::new());
    for key in arguments.keys_from(3)? {
        sources.push(keyspace.string(&key)?.unwrap_or_default());
    }
    let length = sources.iter().map(Bytes::len).max().unwrap_or(0);
    keyspace.meter().spend_on(sources.iter().map(Bytes::len).sum())?;
    let mut result = combined(name, &sources, length);
    result.resize(length, 0);
    if length == 0 {
        keyspace.take(&destination);
    } else {
        keyspace.set_string(&destination, result.into(), 0)?;
    }
    Ok(Value::count(length))
}

/// The result of an operation of BITOP, of `length` bytes at most. The rest would be zeros.
fn combined(name: &str, sources: &[Bytes], length: usize) -> Vec<u8> {
    if name == "one" {
        return set_once(sources, length);
    }
    let mut result = vec![if matches!(name, "and" | "not") { u8::MAX } else { 0 }; length];
    // These compare the first source with the union of the others.
    let (first, others) = sources.split_at(matches!(name, "diff" | "diff1" | "andor").into());
    for source in others {
        match name {
            "and" => and(&mut result, source),
            "xor" | "not" => zip_with(&mut result, source, |byte, other| byte ^ other),
            _ => zip_with(&mut result, source, |byte, other| byte | other),
        }
    }
    match (name, first) {
        ("diff", [first]) => {
            result.truncate(first.len());
            zip_with(&mut result, first, |others, first| first & !others);
        }
        ("diff1", [first]) => zip_with(&mut result, first, |others, first| others & !first),
        (_, [first]) => and(&mut result, first),
        _ => {}
    }
    result
}

/// The bits that exactly one source has.
fn set_once(sources: &[Bytes], length: usize) -> Vec<u8> {
    let (mut once, mut ever) = (vec![0; length], vec![0_u8; length]);
    for source in sources {
        for ((once, ever), byte) in once.iter_mut().zip(&mut ever).zip(&source[..]) {
            *once = *once & !byte | byte & !*ever;
            *ever |= byte;
        }
    }
    once
}

fn and(result: &mut Vec<u8>, source: &[u8]) {
    result.truncate(source.len());
    zip_with(result, source, |byte, other| byte & other);
}

fn zip_with(result: &mut [u8], source: &[u8], operation: impl Fn(u8, u8) -> u8) {
    result.iter_mut().zip(source).for_each(|(byte, &other)| *byte = operation(*byte, other));
}

/// Changes a value, which is first padded with zeros to have at least `bits` bits. It is stored
/// only if it then differs from the old one.
fn edit(
    keyspace: &mut Keyspace<'_>,
    key: &Key,
    bits: usize,
    change: impl FnOnce(&mut [u8]) -> Value,
) -> Outcome {
    let old = keyspace.string(key)?.unwrap_or_default();
    let length = bits.div_ceil(8).max(old.len());
    keyspace.check_length(length)?;
    keyspace.meter().spend_on(length)?;
    let mut value = old.to_vec();
    value.resize(length, 0);
    let result = change(&mut value);
    if value != old {
        replace(keyspace, key, value.into())?;
    }
    Ok(result)
}

/// A bit of a value; beyond its end, 0.
fn bit(value: &[u8], offset: usize) -> bool {
    value.get(offset / 8).is_some_and(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

fn put_bit(value: &mut [u8], offset: usize, is_set: bool) {
    let (byte, mask) = (&mut value[offset / 8], 0x80 >> (offset % 8));
    *byte = if is_set { *byte | mask } else { *byte & !mask };
}

fn as_bit(number: Option<i64>) -> Option<bool> {
    number.filter(|number| matches!(number, 0 | 1)).map(|number| number == 1)
}

fn checked_offset(offset: Option<usize>) -> Result<usize, Refusal> {
    let offset = offset.filter(|&offset| (offset as u64) < OFFSETS);
    offset.ok_or_else(|| error("bit offset is not an integer or out of range"))
}

/// The bits in the unit that the optional argument at `index` names.
fn unit_bits(arguments: Arguments<'_>, index: usize) -> Result<usize, Refusal> {
    if index >= arguments.len() || arguments.is(index, "byte") {
        Ok(8)
    } else if arguments.is(index, "bit") {
        Ok(1)
    } else {
        Err(syntax_error())
    }
}

/// The bits of a value from one index to another, inclusive. A negative index counts from the end.
fn span(value: &[u8], (start, end): (i64, i64), unit_bits: usize) -> Range<usize> {
    let units = 8 * value.len() / unit_bits;
    let position = |index: i64| {
        let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        if index < 0 { units.saturating_sub(distance) } else { distance }
    };
    let end = position(end).saturating_add(1).min(units);
    position(start).min(end) * unit_bits..end * unit_bits
}

/// Splits bits into those before the first whole byte, the whole bytes, and the remaining bits.
fn split(bits: Range<usize>) -> (Range<usize>, Range<usize>, Range<usize>) {
    let (first, end) = (bits.start.div_ceil(8), bits.end / 8);
    if first > end {
        return (bits, 0..0, 0..0);
    }
    (bits.start..8 * first, first..end, 8 * end..bits.end)
}
