//! The table `bit`: operations on 32-bit integers. Source: the manual of `LuaBitOp` 1.0.2.

use super::{Call, Native, one};
use crate::redis::script::guard::Checked;
use crate::redis::script::vm::{Object, Results};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[
    ("tobit", |call| result(bits(call, 1)?)),
    ("bnot", |call| result(!bits(call, 1)?)),
    ("bswap", |call| result(bits(call, 1)?.swap_bytes())),
    ("band", |call| fold(call, |one, other| one & other)),
    ("bor", |call| fold(call, |one, other| one | other)),
    ("bxor", |call| fold(call, |one, other| one ^ other)),
    ("lshift", |call| shift(call, u32::wrapping_shl)),
    ("rshift", |call| shift(call, u32::wrapping_shr)),
    ("arshift", |call| shift(call, |bits, by| bits.cast_signed().wrapping_shr(by).cast_unsigned())),
    ("rol", |call| shift(call, u32::rotate_left)),
    ("ror", |call| shift(call, u32::rotate_right)),
    ("tohex", to_hex),
];

/// Adding this rounds a number to an integer, and leaves that in the low bits of the sum.
const ROUNDING: f64 = (3_u64 << 51) as f64;

fn bits(call: &Call<'_, '_, '_>, number: usize) -> Checked<u32> {
    Ok((call.number(number)? + ROUNDING).to_bits() as u32)
}

fn result<'a>(bits: u32) -> Checked<Results<'a>> {
    one(Object::integer(bits.cast_signed().into()))
}

fn fold<'a>(call: &Call<'_, 'a, '_>, combine: fn(u32, u32) -> u32) -> Checked<Results<'a>> {
    let mut rest = (2..=call.arguments.len()).rev();
    result(rest.try_fold(bits(call, 1)?, |all, at| bits(call, at).map(|it| combine(all, it)))?)
}

fn shift<'a>(call: &Call<'_, 'a, '_>, shift: fn(u32, u32) -> u32) -> Checked<Results<'a>> {
    result(shift(bits(call, 1)?, bits(call, 2)?))
}

/// A negative number of digits asks for upper case.
fn to_hex<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let value = bits(call, 1)?;
    let digits = if call.arguments.len() < 2 { 8 } else { bits(call, 2)?.cast_signed() };
    let text = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    one(call.guard.string(&text[8 - digits.unsigned_abs().min(8) as usize..])?)
}
