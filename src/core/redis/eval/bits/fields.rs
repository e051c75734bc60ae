//! `BITFIELD` and `BITFIELD_RO`: big-endian integers of 1 to 64 bits at any offset of a string.

use super::{bit, checked_offset, edit, put_bit};
use crate::redis::eval::{Keyspace, Outcome};
use crate::redis::{Arguments, Refusal, Value, error, numbers, syntax_error};

/// The steps for reading and writing one field.
const FIELD_STEPS: u64 = 16;

#[derive(Clone, Copy, Debug)]
struct Field {
    offset: usize,
    width: usize,
    is_signed: bool,
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

/// What a write does with a number that its field cannot hold.
#[derive(Clone, Copy, Debug)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

pub(super) fn run(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    let (key, operations) = (arguments.key(1)?, parse(arguments)?);
    keyspace.meter().spend(FIELD_STEPS * operations.len() as u64)?;
    let writes = operations.iter().filter(|(_, operation)| !matches!(operation, Operation::Get));
    let Some(bits) = writes.map(|(field, _)| field.offset + field.width).max() else {
        let value = keyspace.string(&key)?.unwrap_or_default();
        let numbers = operations.iter().map(|(field, _)| Value::Integer(field.get(&value)));
        return Ok(Value::Array(numbers.collect()));
    };
    if arguments.is(0, "bitfield_ro") {
        return Err(error("BITFIELD_RO only supports the GET subcommand"));
    }
    edit(keyspace, &key, bits, |value| {
        let results = operations.iter().map(|&(field, operation)| field.apply(value, operation));
        Value::Array(results.map(|result| result.map_or(Value::Null, Value::Integer)).collect())
    })
}

fn parse(arguments: Arguments<'_>) -> Result<Vec<(Field, Operation)>, Refusal> {
    let (mut operations, mut overflow, mut index) = (Vec::new(), Overflow::Wrap, 2);
    while index < arguments.len() {
        let has = |name, words| arguments.is(index, name) && index + words <= arguments.len();
        let field = || Field::parse(arguments, index + 1);
        let number = || arguments.integer(index + 3);
        index += if has("overflow", 2) {
            overflow = Overflow::parse(arguments, index + 1)?;
            2
        } else if has("get", 3) {
            operations.push((field()?, Operation::Get));
            3
        } else if has("set", 4) {
            operations.push((field()?, Operation::Set(number()?, overflow)));
            4
        } else if has("incrby", 4) {
            operations.push((field()?, Operation::Add(number()?, overflow)));
            4
        } else {
            return Err(syntax_error());
        };
    }
    Ok(operations)
}

impl Field {
    /// Parses a type such as `u8`, and the offset after it. `#n` is n times the width.
    fn parse(arguments: Arguments<'_>, index: usize) -> Result<Self, Refusal> {
        let natural = |digits| numbers::integer(digits).and_then(|it| usize::try_from(it).ok());
        let (sign, digits) = arguments.at(index).split_at_checked(1).unwrap_or_default();
        let (is_signed, width) = match (sign, natural(digits)) {
            (b"i", Some(width @ 1..=64)) => (true, width),
            (b"u", Some(width @ 1..=63)) => (false, width),
            _ => {
                return Err(error(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
                     supported but i64 is.",
                ));
            }
        };
        let offset = match arguments.at(index + 1) {
            [b'#', digits @ ..] => natural(digits).and_then(|count| count.checked_mul(width)),
            digits => natural(digits),
        };
        Ok(Self { offset: checked_offset(offset)?, width, is_signed })
    }

    /// Returns the number that the reply shows; `None` for a write that was left out.
    fn apply(self, value: &mut [u8], operation: Operation) -> Option<i64> {
        let old = self.get(value);
        match operation {
            Operation::Get => Some(old),
            Operation::Set(new, overflow) => {
                // Redis takes a negative number for an unsigned field as a very large one.
                let new = if self.is_signed { new.into() } else { new.cast_unsigned().into() };
                self.put(value, new, overflow).then_some(old)
            }
            Operation::Add(by, overflow) => {
                self.put(value, i128::from(old) + i128::from(by), overflow).then(|| self.get(value))
            }
        }
    }

    fn get(self, value: &[u8]) -> i64 {
        let sign = -i64::from(self.is_signed && bit(value, self.offset));
        let offsets = self.offset..self.offset + self.width;
        offsets.fold(sign, |number, offset| number << 1 | i64::from(bit(value, offset)))
    }

    /// Returns whether it wrote the field.
    fn put(self, value: &mut [u8], number: i128, overflow: Overflow) -> bool {
        let most = (1 << (self.width - usize::from(self.is_signed))) - 1;
        let nearest = number.clamp(if self.is_signed { -most - 1 } else { 0 }, most);
        let number = match overflow {
            Overflow::Fail if nearest != number => return false,
            Overflow::Saturate => nearest,
            Overflow::Wrap | Overflow::Fail => number,
        };
        for (place, offset) in (self.offset..self.offset + self.width).rev().enumerate() {
            put_bit(value, offset, (number >> place) & 1 == 1);
        }
        true
    }
}

impl Overflow {
    fn parse(arguments: Arguments<'_>, index: usize) -> Result<Self, Refusal> {
        let rules = [("wrap", Self::Wrap), ("sat", Self::Saturate), ("fail", Self::Fail)];
        let found = rules.into_iter().find(|(name, _)| arguments.is(index, name));
        found.map(|(_, rule)| rule).ok_or_else(|| error("Invalid OVERFLOW type specified"))
    }
}
