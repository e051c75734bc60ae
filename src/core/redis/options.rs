//! The arguments of SET, GETEX, the counters and the expiry (TTL) commands.
//!
//! Error messages and rounding match Redis 7.4, because clients depend on them.

use std::mem::discriminant;

use super::{Arguments, Refusal, error, not_an_integer, syntax_error};
use crate::api::{Condition, ENDS, EXPIRY_MS_MAX, Expiry, OnlyIf};

/// Longest part of an argument that an error quotes, in bytes.
const SHOWN_BYTES_MAX: usize = 128;

/// The longest TTL in milliseconds. It leaves enough margin that the expiry time cannot exceed its
/// maximum for centuries.
const TTL_MS_MAX: u64 = EXPIRY_MS_MAX - (1 << 45);

/// An expiry time in the past, which deletes the value at once.
const LONG_PAST: Expiry = Expiry::At(0);

/// The form in which a reply reports a key's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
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
    pub(crate) fn of(arguments: Arguments<'_>) -> Option<Self> {
        const MOMENTS: [(&str, Moment); 4] = [
            ("ttl", Moment::SecondsLeft),
            ("pttl", Moment::MsLeft),
            ("expiretime", Moment::Second),
            ("pexpiretime", Moment::Ms),
        ];
        MOMENTS.into_iter().find(|(name, _)| arguments.is(0, name)).map(|(_, moment)| moment)
    }

    /// The integer reply: -2 = no such key, -1 = no expiry.
    pub(crate) fn number(self, expiry_ms: Option<u64>, unix_ms: u64) -> i64 {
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
pub(crate) struct Unit {
    ms: i64,
    absolute: bool,
}

impl Unit {
    pub(super) const EX: Self = Self { ms: 1_000, absolute: false };
    pub(super) const PX: Self = Self { ms: 1, absolute: false };
    pub(super) const EXAT: Self = Self { ms: 1_000, absolute: true };
    pub(super) const PXAT: Self = Self { ms: 1, absolute: true };

    /// The unit of an option.
    pub(super) fn of_option(arguments: Arguments<'_>, index: usize) -> Option<Self> {
        let options =
            [("ex", Self::EX), ("px", Self::PX), ("exat", Self::EXAT), ("pxat", Self::PXAT)];
        options.into_iter().find(|(name, _)| arguments.is(index, name)).map(|(_, unit)| unit)
    }

    /// The Unix time in milliseconds that a number in this unit names at `unix_ms`; `None` if the
    /// number is negative or too large.
    pub(super) fn instant_ms(self, number: i64, unix_ms: u64) -> Option<u64> {
        let ms = u64::try_from(number.checked_mul(self.ms)?).ok()?;
        ms.checked_add(if self.absolute { 0 } else { unix_ms })
    }

    /// The opposite, as Redis rounds it for the fields of a hash.
    pub(super) fn rounded_up(self, expiry_ms: u64, unix_ms: u64) -> i64 {
        let ms = expiry_ms.saturating_sub(if self.absolute { 0 } else { unix_ms });
        i64::try_from(ms.div_ceil(self.ms.unsigned_abs())).unwrap_or(i64::MAX)
    }

    /// Converts a number in this unit to an expiry; `None` if it is too large. Zero and negative
    /// numbers are in the past.
    fn expiry_of(self, number: i64) -> Option<Expiry> {
        let ms = u64::try_from(number.checked_mul(self.ms)?).unwrap_or_default();
        match (self.absolute, ms) {
            (_, 0) => Some(LONG_PAST),
            (true, at_ms) => Some(Expiry::At(at_ms)),
            (false, ms) => (ms <= TTL_MS_MAX).then_some(Expiry::After(ms)),
        }
    }

    /// Parses the expiry of a new value; the number must be positive.
    fn expiry(
        self,
        arguments: Arguments<'_>,
        index: usize,
        command: &str,
    ) -> Result<Expiry, Refusal> {
        let number = arguments.number(index).ok_or_else(not_an_integer)?;
        let expiry = self.expiry_of(number).filter(|it| *it != LONG_PAST);
        expiry.ok_or_else(|| invalid(command))
    }
}

/// The expiry of a SETEX or PSETEX.
pub(crate) fn of_setex(arguments: Arguments<'_>) -> Result<Expiry, Refusal> {
    let (unit, name) =
        if arguments.is(0, "psetex") { (Unit::PX, "psetex") } else { (Unit::EX, "setex") };
    unit.expiry(arguments, 2, name)
}

/// The unit of each EXPIRE variant, and its name for error messages.
const NAMED: [(Unit, &str); 4] = [
    (Unit::EX, "expire"),
    (Unit::PX, "pexpire"),
    (Unit::EXAT, "expireat"),
    (Unit::PXAT, "pexpireat"),
];

/// Parses the expiry and condition of EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT or PERSIST.
pub(crate) fn of_expire(arguments: Arguments<'_>) -> Result<(Expiry, OnlyIf), Refusal> {
    let named = NAMED.into_iter().find(|(_, name)| arguments.is(0, name));
    let Some((unit, name)) = named else { return Ok((Expiry::Never, ENDS)) };
    let words = (3..arguments.len()).map(|index| arguments.at(index));
    let only_if = only_if(words).map_err(|text| error(&text))?;
    let number = arguments.number(2).ok_or_else(not_an_integer)?;
    let expiry = unit.expiry_of(number).ok_or_else(|| invalid(name))?;
    Ok((expiry, only_if))
}

/// Parses the EXPIRE options NX, XX, GT and LT.
pub(crate) fn only_if<'a>(words: impl Iterator<Item = &'a [u8]>) -> Result<OnlyIf, String> {
    let (mut never, mut ends, mut later, mut earlier) = (false, false, false, false);
    for word in words {
        let option = match word.to_ascii_lowercase().as_slice() {
            b"nx" => &mut never,
            b"xx" => &mut ends,
            b"gt" => &mut later,
            b"lt" => &mut earlier,
            _ => {
                let shown: String =
                    word.escape_ascii().take(SHOWN_BYTES_MAX).map(char::from).collect();
                return Err(format!("Unsupported option {shown}"));
            }
        };
        *option = true;
    }
    if never && (ends || later || earlier) {
        return Err(String::from(
            "NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if later && earlier {
        return Err(String::from("GT and LT options at the same time are not compatible"));
    }
    let ends = (never || ends).then_some(ends);
    Ok(OnlyIf { ends, later: (later || earlier).then_some(later) })
}

/// The amount that INCR, DECR, INCRBY or DECRBY adds.
pub(crate) fn of_increment(arguments: Arguments<'_>) -> Result<i64, Refusal> {
    let amount = if arguments.len() == 2 { 1 } else { arguments.integer(2)? };
    if arguments.is(0, "incr") || arguments.is(0, "incrby") {
        return Ok(amount);
    }
    amount.checked_neg().ok_or_else(|| error("decrement would overflow"))
}

/// The condition on a value, if the argument at `index` begins one.
pub(crate) fn comparison(
    arguments: Arguments<'_>,
    index: usize,
) -> Result<Option<Condition>, Refusal> {
    if arguments.is(index, "ifdeq") || arguments.is(index, "ifdne") {
        return Err(error(
            "IFDEQ and IFDNE are not supported: compare the value with IFEQ or IFNE",
        ));
    }
    let value = || arguments.bytes(index + 1);
    let equal = arguments.is(index, "ifeq").then(|| Condition::Value(value()));
    Ok(equal.or_else(|| arguments.is(index, "ifne").then(|| Condition::OtherValue(value()))))
}

/// The options of a `SET`.
#[derive(Debug, Default)]
pub(crate) struct SetOptions {
    /// `NX`, `XX`, `IFEQ` or `IFNE`. As in Redis, one may be repeated, and two are a syntax error.
    pub(crate) condition: Option<Condition>,
    pub(crate) expiry: Expiry,
    /// `GET`.
    pub(crate) previous: bool,
}

impl SetOptions {
    pub(crate) fn parse(arguments: Arguments<'_>) -> Result<Self, Refusal> {
        Self::parse_from(arguments, 3, "set")
    }

    /// The options of an `MSETEX`, which begin at `index`.
    pub(crate) fn of_msetex(arguments: Arguments<'_>, index: usize) -> Result<Self, Refusal> {
        Self::parse_from(arguments, index, "msetex")
    }

    fn parse_from(arguments: Arguments<'_>, mut index: usize, name: &str) -> Result<Self, Refusal> {
        let (mut options, mut expiry) = (Self::default(), ExpiryOption::default());
        let has_one_key = name == "set";
        while index < arguments.len() {
            if let Some(words) = expiry.take(arguments, index, "keepttl")? {
                index += words;
                continue;
            }
            if has_one_key && arguments.is(index, "get") {
                options.previous = true;
                index += 1;
                continue;
            }
            let (condition, words) = if arguments.is(index, "nx") {
                (Condition::Absent, 1)
            } else if arguments.is(index, "xx") {
                (Condition::Present, 1)
            } else if has_one_key && index + 1 < arguments.len() {
                (comparison(arguments, index)?.ok_or_else(syntax_error)?, 2)
            } else {
                return Err(syntax_error());
            };
            let kind = discriminant(&condition);
            if options.condition.replace(condition).is_some_and(|old| discriminant(&old) != kind) {
                return Err(syntax_error());
            }
            index += words;
        }
        Ok(Self { expiry: expiry.of_write(arguments, name)?, ..options })
    }

    /// Whether the write or its reply depends on the old value.
    pub(crate) fn reads(&self) -> bool {
        self.condition.is_some() || self.previous
    }
}

/// The expiry option of a `SET`, `KV.PUT` or `GETEX`.
///
/// As in Redis, one option may be repeated and the last number counts, two different ones are a
/// syntax error, and the number is looked at only after all options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ExpiryOption {
    #[default]
    None,
    /// `KEEPTTL` or `PERSIST`.
    Flag,
    /// A unit, and the index of its number.
    Time(Unit, usize),
}

impl ExpiryOption {
    /// Parses the options of a `GETEX`.
    pub(crate) fn in_getex(arguments: Arguments<'_>) -> Result<Self, Refusal> {
        let (mut option, mut index) = (Self::default(), 2);
        while index < arguments.len() {
            index += option.take(arguments, index, "persist")?.ok_or_else(syntax_error)?;
        }
        Ok(option)
    }

    /// Takes the option at `index` if it is a unit or the command's `flag`, and returns how many
    /// arguments it has.
    pub(crate) fn take(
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

    /// The expiry of the value that `command`, a `SET` or `KV.PUT`, writes.
    pub(crate) fn of_write(
        self,
        arguments: Arguments<'_>,
        command: &str,
    ) -> Result<Expiry, Refusal> {
        match self {
            Self::None => Ok(Expiry::Never),
            Self::Flag => Ok(Expiry::Kept),
            Self::Time(unit, index) => unit.expiry(arguments, index, command),
        }
    }

    /// The expiry that a `GETEX` sets, and on which condition; `None` = it only reads.
    pub(crate) fn of_getex(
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

pub(super) fn invalid(command: &str) -> Refusal {
    Refusal::Text(format!("ERR invalid expire time in '{command}' command"))
}
