//! INCREX, which adds to a counter within bounds and sets its TTL, as a rate limiter does.

use bytes::Bytes;

use super::strings::pay_for_floats;
use super::{Keyspace, Outcome, decimal};
use crate::api::Expiry;
use crate::redis::commands::{Command, write};
use crate::redis::numbers::{self, Float};
use crate::redis::options::ExpiryOption;
use crate::redis::{Arguments, Refusal, Type, Value, error, not_an_integer, syntax_error};

pub(in crate::redis) const COMMANDS: &[Command] = &[write("increx", -2, add).says(
    "key [BYINT increment] [BYFLOAT increment] [LBOUND min] [UBOUND max] [SATURATE] \
     [EX seconds] [PX ms] [EXAT second] [PXAT ms] [PERSIST] [ENX]",
    "adds to a counter unless it would leave its bounds; returns its value and what was added",
)];

/// The options that a floating-point number follows, if the first of them is given.
const FLOAT_OPTIONS: [&str; 3] = ["byfloat", "lbound", "ubound"];

#[derive(Default)]
struct Options {
    amount: Option<Amount>,
    /// The indexes of the lower and the upper bound, if they are given.
    bounds: [Option<usize>; 2],
    /// Whether a sum beyond a bound becomes that bound.
    saturates: bool,
    expiry: ExpiryOption,
    /// `ENX`: a TTL that the key has stays.
    keeps_ttl: bool,
}

#[derive(Clone, Copy)]
enum Amount {
    Integer(i64),
    Float(Float),
}

/// An amount, with the least and the greatest sum.
enum Addition {
    Integer(i64, [i64; 2]),
    Float(Float, [Float; 2]),
}

/// The new value, unless the counter stays as it is, and the two numbers of the reply.
type Sum = (Option<Bytes>, [Value; 2]);

fn add(keyspace: &mut Keyspace<'_>, arguments: Arguments<'_>) -> Outcome {
    if (2..arguments.len()).any(|index| arguments.is(index, "byfloat")) {
        let follows = |index: usize| FLOAT_OPTIONS.iter().any(|word| arguments.is(index - 1, word));
        let numbers = (3..arguments.len()).filter(|&index| follows(index));
        pay_for_floats(keyspace, numbers.map(|index| arguments.at(index)))?;
    }
    let (key, options) = (arguments.key(1)?, Options::parse(arguments)?);
    let addition = options.addition(arguments)?;
    let expiry = match options.expiry {
        ExpiryOption::None if options.keeps_ttl => {
            return Err(error("ENX flag requires an expiration"));
        }
        ExpiryOption::None => Expiry::Kept,
        ExpiryOption::Flag => Expiry::Never,
        ExpiryOption::Time(..) => options.expiry.of_write(arguments, "increx")?,
    };
    let old = keyspace.string(&key)?.unwrap_or(Bytes::from_static(b"0"));
    let (event, (stored, reply)) = match addition {
        Addition::Integer(by, bounds) => ("incrby", options.add_integers(&old, by, bounds)?),
        Addition::Float(by, bounds) => {
            pay_for_floats(keyspace, [&old[..]].into_iter())?;
            ("incrbyfloat", options.add_floats(&old, by, bounds)?)
        }
    };
    if let Some(value) = stored {
        let old_ms = keyspace.expiry_ms(&key);
        let expiry = if options.keeps_ttl && old_ms != 0 { Expiry::Kept } else { expiry };
        let expiry_ms = keyspace.new_expiry_ms(&key, expiry);
        keyspace.set_string(&key, value, expiry_ms)?;
        keyspace.name_events([Some(event), (old_ms != 0 && expiry_ms == 0).then_some("persist")]);
    }
    Ok(Value::Array(reply.into()))
}

impl Options {
    fn parse(arguments: Arguments<'_>) -> Result<Self, Refusal> {
        let (mut options, mut index) = (Self::default(), 2);
        while index < arguments.len() {
            let is = move |word| arguments.is(index, word);
            let has_value = index + 1 < arguments.len();
            if has_value && options.amount.is_none() && (is("byint") || is("byfloat")) {
                options.amount = Some(Amount::parse(arguments.at(index + 1), is("byfloat"))?);
                index += 2;
            } else if has_value
                && let Some(at) = [is("lbound"), is("ubound")].iter().position(|&is_it| is_it)
                && options.bounds[at].replace(index + 1).is_none()
            {
                index += 2;
            } else if is("saturate") && !std::mem::replace(&mut options.saturates, true)
                || is("enx") && !std::mem::replace(&mut options.keeps_ttl, true)
            {
                index += 1;
            } else if options.expiry == ExpiryOption::None {
                index +=
                    options.expiry.take(arguments, index, "persist")?.ok_or_else(syntax_error)?;
            } else {
                return Err(syntax_error());
            }
            if options.keeps_ttl && options.expiry == ExpiryOption::Flag {
                return Err(syntax_error());
            }
        }
        Ok(options)
    }

    fn addition(&self, arguments: Arguments<'_>) -> Result<Addition, Refusal> {
        let [min, max] = self.bounds.map(|index| index.map(|index| arguments.at(index)));
        let (addition, is_crossed) = match self.amount.unwrap_or(Amount::Integer(1)) {
            Amount::Integer(by) => {
                let min = min.map_or(Ok(i64::MIN), |text| integer(text, "LBOUND"))?;
                let max = max.map_or(Ok(i64::MAX), |text| integer(text, "UBOUND"))?;
                (Addition::Integer(by, [min, max]), max < min)
            }
            Amount::Float(by) => {
                // An infinite bound is the same as the largest number.
                let bound = |text: &[u8], name| {
                    float(text, name).map(|it| it.unwrap_or(Float::largest(text.starts_with(b"-"))))
                };
                let min = bound(min.unwrap_or(b"-inf"), "LBOUND")?;
                let max = bound(max.unwrap_or(b"inf"), "UBOUND")?;
                (Addition::Float(by, [min, max]), max.is_below(min))
            }
        };
        if is_crossed { Err(error("LBOUND can't be greater than UBOUND")) } else { Ok(addition) }
    }

    fn add_integers(&self, old: &[u8], by: i64, [min, max]: [i64; 2]) -> Result<Sum, Refusal> {
        let old = numbers::integer(old).ok_or_else(not_an_integer)?;
        let new = old.saturating_add(by).clamp(min, max);
        if !self.saturates && old.checked_add(by) != Some(new) {
            return Ok((None, [old, 0].map(Value::Integer)));
        }
        let added = new.checked_sub(old).ok_or_else(added_overflows)?;
        Ok((Some(decimal(new)), [new, added].map(Value::Integer)))
    }

    fn add_floats(&self, old: &[u8], by: Float, [min, max]: [Float; 2]) -> Result<Sum, Refusal> {
        let old = Float::parse(old)?.ok_or_else(|| error("value cannot be Infinity"))?;
        let finite = old.plus(by);
        let sum = finite.unwrap_or_else(|| Float::largest(by.is_below(Float::default())));
        let bound = sum.is_below(min).then_some(min).or_else(|| max.is_below(sum).then_some(max));
        let double = |it: Float| Value::typed(Type::Double, Value::Bulk(it.print().into()));
        if !self.saturates && (finite.is_none() || bound.is_some()) {
            return Ok((None, [old, Float::default()].map(double)));
        }
        let new = bound.unwrap_or(sum);
        let added = new.plus(old.negated()).ok_or_else(added_overflows)?;
        Ok((Some(new.print().into()), [new, added].map(double)))
    }
}

impl Amount {
    fn parse(text: &[u8], is_float: bool) -> Result<Self, Refusal> {
        if !is_float {
            return integer(text, "Increment").map(Self::Integer);
        }
        let finite = float(text, "Increment")?;
        finite.map(Self::Float).ok_or_else(|| error("BYFLOAT increment cannot be Infinity"))
    }
}

fn integer(text: &[u8], name: &str) -> Result<i64, Refusal> {
    numbers::integer(text)
        .ok_or_else(|| error(&format!("{name} is not an integer or out of range")))
}

/// `None` is an infinity.
fn float(text: &[u8], name: &str) -> Result<Option<Float>, Refusal> {
    Float::parse(text).ok().ok_or_else(|| error(&format!("{name} is not a valid float")))
}

fn added_overflows() -> Refusal {
    error("applied increment would overflow")
}
