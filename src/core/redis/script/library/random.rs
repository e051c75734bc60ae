//! `math.random` and `math.randomseed`. Lua's own use the C library, whose generator is shared by
//! the whole process.

use mlua::{MultiValue, Value};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::{Call, Native, none, one};
use crate::redis::script::guard::{Checked, Failure};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[("random", random), ("randomseed", seed)];

pub(super) struct Generator(Xoshiro256PlusPlus);

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }
}

fn random(call: &mut Call<'_, '_, '_>) -> Checked<MultiValue> {
    let range = match call.arguments.len() {
        0 => return one(Value::Number(call.host.random.0.random())),
        1 => 1..=call.integer(1)?,
        2 => call.integer(1)?..=call.integer(2)?,
        _ => return Err(Failure::message("wrong number of arguments")),
    };
    if range.is_empty() {
        return Err(Failure::argument(call.arguments.len(), "interval is empty"));
    }
    one(Value::Integer(call.host.random.0.random_range(range)))
}

fn seed(call: &mut Call<'_, '_, '_>) -> Checked<MultiValue> {
    call.host.random = Generator::new(call.number(1)?.trunc().to_bits());
    none()
}
