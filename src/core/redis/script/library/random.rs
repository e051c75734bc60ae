//! `math.random` and `math.randomseed`. Lua's own use the C library, whose generator is shared by
//! the whole process.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::{Call, Native, none, one};
use crate::redis::script::guard::{Checked, Failure};
use crate::redis::script::vm::{Object, Results};

pub(super) const FUNCTIONS: &[(&str, Native)] = &[("random", random), ("randomseed", seed)];

pub(super) struct Generator(Xoshiro256PlusPlus);

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }
}

fn random<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    let range = match call.arguments.len() {
        0 => return one(Object::Number(call.host.random.0.random())),
        1 => 1..=call.integer(1)?,
        2 => call.integer(1)?..=call.integer(2)?,
        _ => return Err(Failure::message("wrong number of arguments")),
    };
    if range.is_empty() {
        return Err(Failure::argument(call.arguments.len(), "interval is empty"));
    }
    one(Object::integer(call.host.random.0.random_range(range)))
}

fn seed<'a>(call: &mut Call<'_, 'a, '_>) -> Checked<Results<'a>> {
    call.host.random = Generator::new(call.number(1)?.trunc().to_bits());
    none()
}
