//! The expiry (TTL) commands, and the expiry options of SET and GETEX.
//!
//! Error messages and rounding match Redis 7.4, because clients depend on them.

use super::arguments::Arguments;
use super::commands::Verb;
use super::plan::{Refusal, not_an_integer, syntax_error};
use crate::api::{ENDS, EXPIRY_MS_MAX, Expiry, OnlyIf};
use crate::wire::check;

/// The longest TTL in milliseconds. It leaves enough margin that the expiry time cannot exceed its
/// maximum for centuries.
const LIFE_MS_MAX: u64 = EXPIRY_MS_MAX - (1 << 45);

/// An expiry time in the past, which deletes the value at once.
const LONG_PAST: Expiry = Expiry::At(0);

/// The form in which a reply reports a key's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    /// The remaining TTL in seconds, rounded.
    SecondsLeft,
    /// The remaining TTL in milliseconds.
    MsLeft,
    /// The instant in seconds since the Unix epoch, rounded.
    Second,
    /// The instant in milliseconds since the Unix epoch.
    Ms,
}

impl Moment {
    /// The form for a command that queries expiry; `None` for other commands.
    pub(super) fn of(verb: Verb) -> Option<Self> {
        const MOMENTS: [(Verb, Moment); 4] = [
            (Verb::Ttl, Moment::SecondsLeft),
            (Verb::Pttl, Moment::MsLeft),
            (Verb::Expiretime, Moment::Second),
            (Verb::Pexpiretime, Moment::Ms),
        ];
        MOMENTS.into_iter().find(|(known, _)| *known == verb).map(|(_, moment)| moment)
    }

    /// The integer reply: -2 = no such key, -1 = no expiry.
    pub(super) fn number(self, expiry_ms: Option<u64>, unix_ms: u64) -> i64 {
        let Some(expiry_ms) = expiry_ms else { return -2 };
        if expiry_ms == 0 {
            return -1;
        }
        let left_ms = expiry_ms.saturating_sub(unix_ms);
        let number = match self {
            Self::SecondsLeft => left_ms.saturating_add(500) / 1_000,
            Self::MsLeft => left_ms,
            Self::Second => expiry_ms.saturating_add(500) / 1_000,
            Self::Ms => expiry_ms,
        };
        i64::try_from(number).unwrap_or(i64::MAX)
    }
}

/// The unit of an expiry argument, and whether it is absolute or relative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit {
    ms: i64,
    absolute: bool,
}

impl Unit {
    const EX: Self = Self { ms: 1_000, absolute: false };
    const PX: Self = Self { ms: 1, absolute: false };
    const EXAT: Self = Self { ms: 1_000, absolute: true };
    const PXAT: Self = Self { ms: 1, absolute: true };

    /// The unit of an option.
    fn of_option(arguments: Arguments<'_>, index: usize) -> Option<Self> {
        let options =
            [("ex", Self::EX), ("px", Self::PX), ("exat", Self::EXAT), ("pxat", Self::PXAT)];
        options.into_iter().find(|(name, _)| arguments.is(index, name)).map(|(_, unit)| unit)
    }

    /// Converts a number in this unit to an expiry; `None` if it is too large. Zero and negative
    /// numbers are in the past.
    fn end(self, number: i64) -> Option<Expiry> {
        let ms = u64::try_from(number.checked_mul(self.ms)?).unwrap_or_default();
        match (self.absolute, ms) {
            (_, 0) => Some(LONG_PAST),
            (true, at_ms) => Some(Expiry::At(at_ms)),
            (false, ms) => (ms <= LIFE_MS_MAX).then_some(Expiry::After(ms)),
        }
    }

    /// Parses the expiry of a new value; the number must be positive.
    pub(super) fn expiry(
        self,
        arguments: Arguments<'_>,
        index: usize,
        command: &str,
    ) -> Result<Expiry, Refusal> {
        let number = arguments.number(index).ok_or_else(not_an_integer)?;
        let end = self.end(number).filter(|end| *end != LONG_PAST);
        end.ok_or_else(|| invalid(command))
    }
}

/// The expiry of a SETEX or PSETEX.
pub(super) fn of_setex(verb: Verb, arguments: Arguments<'_>) -> Result<Expiry, Refusal> {
    let (unit, name) =
        if verb == Verb::Psetex { (Unit::PX, "psetex") } else { (Unit::EX, "setex") };
    unit.expiry(arguments, 2, name)
}

/// The unit of each EXPIRE variant, and its name for error messages.
const NAMED: [(Verb, Unit, &str); 4] = [
    (Verb::Expire, Unit::EX, "expire"),
    (Verb::Pexpire, Unit::PX, "pexpire"),
    (Verb::Expireat, Unit::EXAT, "expireat"),
    (Verb::Pexpireat, Unit::PXAT, "pexpireat"),
];

/// Parses the expiry and condition of EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT or PERSIST.
pub(super) fn of_expire(verb: Verb, arguments: Arguments<'_>) -> Result<(Expiry, OnlyIf), Refusal> {
    let named = NAMED.into_iter().find(|(known, ..)| *known == verb);
    let Some((_, unit, name)) = named else { return Ok((Expiry::Never, ENDS)) };
    let only_if = check::only_if((3..arguments.len()).map(|index| arguments.at(index)))?;
    let number = arguments.number(2).ok_or_else(not_an_integer)?;
    let end = unit.end(number).ok_or_else(|| invalid(name))?;
    Ok((end, only_if))
}

/// The expiry option of a `SET` or `GETEX`.
///
/// As in Redis, one option may be repeated and the last number counts, two different ones are a
/// syntax error, and the number is looked at only after all options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ExpiryOption {
    #[default]
    None,
    /// `KEEPTTL` or `PERSIST`.
    Flag,
    /// A unit, and the index of its number.
    Time(Unit, usize),
}

impl ExpiryOption {
    /// Takes the option at `index` if it is a unit or the command's `flag`, and returns how many
    /// arguments it has.
    pub(super) fn take(
        &mut self,
        arguments: Arguments<'_>,
        index: usize,
        flag: &str,
    ) -> Result<Option<usize>, Refusal> {
        let (option, words) = match Unit::of_option(arguments, index) {
            Some(unit) => (Self::Time(unit, index + 1), 2),
            None if arguments.is(index, flag) => (Self::Flag, 1),
            None => return Ok(None),
        };
        let fits = match (*self, option) {
            (Self::None, _) | (Self::Flag, Self::Flag) => true,
            (Self::Time(earlier, _), Self::Time(unit, _)) => earlier == unit,
            (Self::Flag | Self::Time(..), _) => false,
        };
        if !fits || index + words > arguments.len() {
            return Err(syntax_error());
        }
        *self = option;
        Ok(Some(words))
    }

    /// The expiry of the value that a `SET` writes.
    pub(super) fn of_set(self, arguments: Arguments<'_>) -> Result<Expiry, Refusal> {
        match self {
            Self::None => Ok(Expiry::Never),
            Self::Flag => Ok(Expiry::Kept),
            Self::Time(unit, index) => unit.expiry(arguments, index, "set"),
        }
    }

    /// The expiry that a `GETEX` sets, and on which condition; `None` = it only reads.
    pub(super) fn of_getex(
        self,
        arguments: Arguments<'_>,
    ) -> Result<Option<(Expiry, OnlyIf)>, Refusal> {
        Ok(match self {
            Self::None => None,
            Self::Flag => Some((Expiry::Never, ENDS)),
            Self::Time(unit, index) => {
                Some((unit.expiry(arguments, index, "getex")?, OnlyIf::default()))
            }
        })
    }
}

fn invalid(command: &str) -> Refusal {
    Refusal::Text(format!("ERR invalid expire time in '{command}' command"))
}
