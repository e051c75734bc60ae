//! The arguments of the commands that name their fields after `FIELDS`, with the errors of Redis 8.

use std::iter::StepBy;
use std::ops::Range;

use crate::api::OnlyIf;
use crate::api::collection::hash::FIELD_EXPIRY_MS_MAX;
use crate::redis::options::{Unit, invalid, only_if};
use crate::redis::{Arguments, Refusal, error};

/// The positions of the names of fields among the arguments.
pub(super) type Names = StepBy<Range<usize>>;

/// What a command does to the TTLs of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewTtl {
    Kept,
    None,
    /// They expire at this time, which is after that of the command.
    At(u64),
    /// The time has passed, so they are deleted.
    Past,
}

/// The arguments of `HEXPIRE` and its relatives.
pub(super) struct Expire {
    pub(super) names: Names,
    /// It may be in the past.
    pub(super) expiry_ms: u64,
    pub(super) only_if: OnlyIf,
}

/// The arguments of `HGETEX` and `HSETEX`.
pub(super) struct Access {
    pub(super) names: Names,
    pub(super) ttl: NewTtl,
    /// `FXX` demands that all fields exist, and `FNX` that none does.
    pub(super) must_exist: Option<bool>,
}

impl NewTtl {
    pub(super) fn at(expiry_ms: u64, unix_ms: u64) -> Self {
        if expiry_ms > unix_ms { Self::At(expiry_ms) } else { Self::Past }
    }
}

/// The fields of a command that has no options.
pub(super) fn only_names(arguments: Arguments<'_>) -> Result<Names, Refusal> {
    if !arguments.is(2, "fields") {
        return Err(error("Mandatory argument FIELDS is missing or not at the right position"));
    }
    let count = count_at(arguments, 3);
    if count.ok_or_else(|| error("Number of fields must be a positive integer"))? + 4
        != arguments.len()
    {
        return Err(error("The `numfields` parameter must match the number of arguments"));
    }
    Ok((4..arguments.len()).step_by(1))
}

impl Expire {
    pub(super) fn parse(
        arguments: Arguments<'_>,
        unit: Unit,
        unix_ms: u64,
    ) -> Result<Self, Refusal> {
        let expiry_ms = expiry_at(arguments, 2, unit, unix_ms)?;
        let (mut names, mut condition, mut index) = (None, OnlyIf::default(), 3);
        let mut has_several = false;
        while index < arguments.len() {
            if arguments.is(index, "fields") {
                if names.is_none() && index + 2 >= arguments.len() {
                    return Err(error("FIELDS requires at least numfields and one field argument"));
                }
                let bad_count = "Parameter `numFields` should be greater than 0";
                index = take_names(arguments, index, 1, bad_count, &mut names)?;
                continue;
            }
            let given = only_if([arguments.at(index)].into_iter());
            let given = given.ok().ok_or_else(|| unknown(arguments, index))?;
            has_several |= ![OnlyIf::default(), given].contains(&condition);
            condition = given;
            index += 1;
        }
        let names = names.ok_or_else(missing_fields)?;
        if has_several {
            return Err(error("Multiple condition flags specified"));
        }
        Ok(Self { names, expiry_ms, only_if: condition })
    }
}

impl Access {
    /// `HSETEX` has a value after each name, and `HGETEX` has not.
    pub(super) fn parse(
        arguments: Arguments<'_>,
        sets: bool,
        unix_ms: u64,
    ) -> Result<Self, Refusal> {
        let (flag, flagged, usual) = if sets {
            ("KEEPTTL", NewTtl::Kept, NewTtl::None)
        } else {
            ("PERSIST", NewTtl::None, NewTtl::Kept)
        };
        let (mut names, mut ttl, mut must_exist, mut index) = (None, None, None, 2);
        while index < arguments.len() {
            let unit = Unit::of_option(arguments, index);
            if arguments.is(index, "fields") {
                let width = 1 + usize::from(sets);
                index =
                    take_names(arguments, index, width, "invalid number of fields", &mut names)?;
                continue;
            } else if sets && (arguments.is(index, "fxx") || arguments.is(index, "fnx")) {
                if must_exist.replace(arguments.is(index, "fxx")).is_some() {
                    return Err(only_one_of("FXX or FNX"));
                }
            } else if unit.is_none() && !arguments.is(index, flag) {
                return Err(unknown(arguments, index));
            } else if ttl.is_some() {
                return Err(only_one_of(&format!("EX, PX, EXAT, PXAT or {flag}")));
            } else if let Some(unit) = unit {
                index += 1;
                if index == arguments.len() {
                    return Err(error("missing expire time"));
                }
                ttl = Some(NewTtl::at(expiry_at(arguments, index, unit, unix_ms)?, unix_ms));
            } else {
                ttl = Some(flagged);
            }
            index += 1;
        }
        Ok(Self { names: names.ok_or_else(missing_fields)?, ttl: ttl.unwrap_or(usual), must_exist })
    }
}

/// Takes the fields after the word `FIELDS` at `index`, each of which has `width` arguments.
/// Returns the position after them.
fn take_names(
    arguments: Arguments<'_>,
    index: usize,
    width: usize,
    bad_count: &str,
    names: &mut Option<Names>,
) -> Result<usize, Refusal> {
    if names.is_some() {
        return Err(error("FIELDS keyword specified multiple times"));
    }
    if index + 2 >= arguments.len() {
        return Err(error("wrong number of arguments"));
    }
    let count = count_at(arguments, index + 1).ok_or_else(|| error(bad_count))?;
    let end = count.saturating_mul(width).saturating_add(index + 2);
    if end > arguments.len() {
        return Err(error("wrong number of arguments"));
    }
    *names = Some((index + 2..end).step_by(width));
    Ok(end)
}

fn count_at(arguments: Arguments<'_>, index: usize) -> Option<usize> {
    arguments.number(index).filter(|&count| count > 0)
}

/// The expiry time that an argument names.
fn expiry_at(
    arguments: Arguments<'_>,
    index: usize,
    unit: Unit,
    unix_ms: u64,
) -> Result<u64, Refusal> {
    let number = arguments.integer(index)?;
    if number < 0 {
        return Err(error("invalid expire time, must be >= 0"));
    }
    let expiry_ms = unit.instant_ms(number, unix_ms).filter(|&at_ms| at_ms <= FIELD_EXPIRY_MS_MAX);
    expiry_ms.ok_or_else(|| invalid(&arguments.shown(0, 16).to_ascii_lowercase()))
}

fn unknown(arguments: Arguments<'_>, index: usize) -> Refusal {
    error(&format!("unknown argument: {}", arguments.shown(index, 128)))
}

fn only_one_of(options: &str) -> Refusal {
    error(&format!("Only one of {options} arguments can be specified"))
}

fn missing_fields() -> Refusal {
    error("missing FIELDS argument")
}
