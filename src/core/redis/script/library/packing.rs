//! The table `struct`: numbers and strings in binary records. Sizes and the default byte order are
//! those of x86-64 on every machine. Source: the manual of Roberto Ierusalimschy's struct 0.2.

use super::{Call, Native, one, push_result};
use crate::redis::script::guard::{Checked, Failure, Guard};
use crate::redis::script::vm::{Object, Results};

pub(super) const FUNCTIONS: &[(&str, Native)] =
    &[("pack", pack), ("unpack", unpack), ("size", size)];

const INTEGER_BYTES_MAX: usize = 32;

/// A format string as it is being read.
struct Format<'f> {
    rest: &'f [u8],
    is_big_endian: bool,
    alignment: usize,
    /// Whether unknown letters and digits are passed over, as by `struct.size` in Redis.
    skips_unknown: bool,
}

/// One item of a format.
struct Field {
    letter: u8,
    /// 0 for a string whose length the format does not give.
    size: usize,
    /// The bytes before it that align it.
    padding: usize,
}

fn pack<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let (format, mut output, mut argument) = (call.bytes(1)?, call.output(), 1);
    let mut format = Format::new(call.guard, &format)?;
    while let Some(field) = format.next(output.bytes.len())? {
        output.put(&[0; INTEGER_BYTES_MAX][..field.padding])?;
        argument += usize::from(field.letter != b'x');
        if matches!(field.letter, b'c' | b's') {
            let text = call.bytes(argument)?;
            let text = if field.size == 0 { Some(&*text) } else { text.get(..field.size) };
            // Redis names the argument after it.
            output.put(text.ok_or_else(|| Failure::argument(argument + 1, "string too short"))?)?;
            output.put(if field.letter == b's' { b"\0" } else { b"" })?;
            continue;
        }
        let bits = match field.letter {
            b'x' => 0,
            b'f' => (call.number(argument)? as f32).to_bits().into(),
            b'd' => call.number(argument)?.to_bits(),
            _ => call.number(argument)? as i128 as u64,
        };
        let mut bytes = [0; INTEGER_BYTES_MAX];
        bytes[..8].copy_from_slice(&bits.to_le_bytes());
        if format.is_big_endian {
            bytes[..field.size].reverse();
        }
        output.put(&bytes[..field.size])?;
    }
    output.finish()
}

/// Returns the values, and then the position after them.
fn unpack<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let (format, data, guard) = (call.bytes(1)?, call.bytes(2)?, call.guard);
    let mut at = match call.integer_or(3, 1)? {
        0 => return Err(Failure::argument(3, "offset must be 1 or greater")),
        ..0 => data.len() + 1,
        offset => offset as usize - 1,
    };
    let (mut format, mut results) = (Format::new(guard, &format)?, Results::new());
    let too_short = || Failure::argument(2, "data string too short");
    if at > data.len() && !format.rest.is_empty() {
        return Err(too_short());
    }
    while let Some(Field { letter, mut size, padding }) = format.next(at)? {
        let rest = data.get(at + padding..).ok_or_else(too_short)?;
        if letter == b's' {
            let end = rest.iter().position(|&byte| byte == 0);
            guard.spend(end.unwrap_or(rest.len()) / 16)?;
            size = end.ok_or_else(|| Failure::message("unfinished string in data"))? + 1;
        } else if letter == b'c' && size == 0 {
            let previous = results.pop().unwrap_or(Object::Nil);
            let length = guard.to_number(previous)?;
            let length =
                length.ok_or_else(|| Failure::message("format 'c0' needs a previous size"))?;
            size = if length > -1.0 { length as usize } else { usize::MAX };
        }
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        at += padding + size;
        let value = match letter {
            b'x' => continue,
            b'c' => guard.string(bytes)?,
            b's' => guard.string(&bytes[..size - 1])?,
            _ => Object::Number(format.number(letter, bytes)),
        };
        push_result(&mut results, value)?;
    }
    results.push(Object::Number((at + 1) as f64));
    Ok(results)
}

fn size<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let (format, mut total) = (call.bytes(1)?, 0);
    let mut format = Format { skips_unknown: true, ..Format::new(call.guard, &format)? };
    while let Some(field) = format.next(total)? {
        if matches!(field.letter, b'c' | b's') && field.size == 0 {
            let name = if field.letter == b's' { "s" } else { "c0" };
            return Err(Failure::Argument(1, format!("option '{name}' has no fixed size")));
        }
        total += field.padding + field.size;
    }
    one(Object::Number(total as f64))
}

impl<'f> Format<'f> {
    fn new(guard: &Guard<'_>, text: &'f [u8]) -> Checked<Self> {
        guard.spend(2 * text.len())?;
        Ok(Self { rest: text, is_big_endian: false, alignment: 1, skips_unknown: false })
    }

    /// The next field, which would start at `offset` without padding.
    fn next(&mut self, offset: usize) -> Checked<Option<Field>> {
        while let Some(&letter @ 1..) = self.rest.split_off_first() {
            let size = match letter {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'i' | b'I' => self.count(4)?,
                b'c' => self.count(1)?,
                b's' => 0,
                _ => {
                    self.set_option(letter)?;
                    continue;
                }
            };
            if letter != b'c' && size > INTEGER_BYTES_MAX {
                return Err(Failure::Message(format!(
                    "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
                )));
            }
            let unit = if letter == b'c' { 1 } else { size.clamp(1, self.alignment) };
            let padding = (unit - (offset & (unit - 1))) & (unit - 1);
            return Ok(Some(Field { letter, size, padding }));
        }
        Ok(None)
    }

    fn set_option(&mut self, letter: u8) -> Checked {
        match letter {
            _ if letter == b' ' || self.skips_unknown && letter.is_ascii_alphanumeric() => {}
            b'<' | b'>' => self.is_big_endian = letter == b'>',
            b'!' => {
                let alignment = self.count(8)?;
                if !alignment.is_power_of_two() {
                    return Err(Failure::Message(format!(
                        "alignment {alignment} is not a power of 2"
                    )));
                }
                self.alignment = alignment;
            }
            _ => {
                let letter = char::from(letter);
                return Err(Failure::Argument(1, format!("invalid format option '{letter}'")));
            }
        }
        Ok(())
    }

    /// The number after a letter.
    fn count(&mut self, default: usize) -> Checked<usize> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let Some(digits @ [_, ..]) = self.rest.split_off(..length) else { return Ok(default) };
        let add =
            |count: i32, digit: &u8| count.checked_mul(10)?.checked_add((digit - b'0').into());
        let count = digits.iter().try_fold(0, add).map(|count| count as usize);
        count.ok_or_else(|| Failure::message("integral size overflow"))
    }

    /// Of an integer wider than 8 bytes, the lowest 8 count.
    fn number(&self, letter: u8, bytes: &[u8]) -> f64 {
        let add = |bits: u64, &byte: &u8| bits << 8 | u64::from(byte);
        let bits =
            if self.is_big_endian { bytes.iter().fold(0, add) } else { bytes.iter().rfold(0, add) };
        let unused = 64 - 8 * bytes.len().clamp(1, 8);
        match letter {
            b'f' => f32::from_bits(bits as u32).into(),
            b'd' => f64::from_bits(bits),
            b'a'..=b'z' => ((bits << unused).cast_signed() >> unused) as f64,
            _ => bits as f64,
        }
    }
}
