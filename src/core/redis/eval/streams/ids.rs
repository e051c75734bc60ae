//! Entry ids in arguments and replies.

use std::ops::RangeInclusive;

use crate::api::collection::stream::Id;
use crate::redis::{Arguments, Refusal, Value, error};

/// Longest text that Redis reads as an id.
const TEXT_BYTES_MAX: usize = 127;

/// The id that XADD is asked to use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewId {
    /// `*`
    Automatic,
    /// `ms-*`
    Within(u64),
    Exact(Id),
}

impl NewId {
    pub(super) fn parse(text: &[u8]) -> Result<Self, Refusal> {
        match text.strip_suffix(b"-*") {
            _ if text == b"*" => Ok(Self::Automatic),
            Some(ms) if !ms.contains(&b'-') => Ok(Self::Within(exact(ms)?.ms)),
            Some(_) | None => exact(text).map(Self::Exact),
        }
    }

    /// The id of the entry that follows `last`, if there can be one.
    pub(super) fn after(self, last: Id, now_ms: u64) -> Option<Id> {
        match self {
            Self::Automatic => Some(last.next()?.max(Id { ms: now_ms, sequence: 0 })),
            Self::Within(ms) if ms == last.ms => last.next().filter(|id| id.ms == ms),
            Self::Within(ms) => Some(Id { ms, sequence: 0 }).filter(|&id| id > last),
            Self::Exact(id) => Some(id).filter(|&id| id > last),
        }
    }
}

/// `ms-sequence`, or `ms` for `ms-0`.
pub(super) fn exact(text: &[u8]) -> Result<Id, Refusal> {
    parse(text, 0)
}

/// The arguments from `index` on as ids.
pub(super) fn all_from(arguments: Arguments<'_>, index: usize) -> Result<Vec<Id>, Refusal> {
    (index..arguments.len()).map(|index| exact(arguments.at(index))).collect()
}

/// An id, `-` or `+`. An id without a sequence number gets this one.
pub(super) fn bound(text: &[u8], sequence: u64) -> Result<Id, Refusal> {
    match text {
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        _ => parse(text, sequence),
    }
}

/// The first id of an interval. A `(` excludes the id that follows it.
pub(super) fn start(text: &[u8]) -> Result<Id, Refusal> {
    let Some(text) = text.strip_prefix(b"(") else { return bound(text, 0) };
    parse(text, 0)?.next().ok_or_else(|| error("invalid start ID for the interval"))
}

pub(super) fn interval([first, last]: [&[u8]; 2]) -> Result<RangeInclusive<Id>, Refusal> {
    let first = start(first)?;
    let Some(last) = last.strip_prefix(b"(") else { return Ok(first..=bound(last, u64::MAX)?) };
    let last = parse(last, u64::MAX)?.previous();
    Ok(first..=last.ok_or_else(|| error("invalid end ID for the interval"))?)
}

pub(super) fn reply(id: Id) -> Value {
    Value::Bulk(id.to_string().into())
}

fn parse(text: &[u8], sequence: u64) -> Result<Id, Refusal> {
    let text = str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX);
    let id = text.and_then(|text| match text.split_once('-') {
        Some((ms, sequence)) => Some(Id { ms: number(ms)?, sequence: number(sequence)? }),
        None => Some(Id { ms: number(text)?, sequence }),
    });
    id.ok_or_else(|| error("Invalid stream ID specified as stream command argument"))
}

/// Redis accepts leading blanks, a plus sign and leading zeros here.
fn number(text: &str) -> Option<u64> {
    text.trim_ascii_start().parse().ok()
}
