//! Keyspace notifications: the setting that selects them, and the events themselves.
//!
//! Source: `notify-keyspace-events` of Redis 7.
//!
//! The channels are `__keyspace@DB__:KEY` and `__keyevent@DB__:EVENT`. DB is the number of the
//! database, or the name of another bucket, with `=` before a name that consists of digits.
//!
//! The events have the names of Redis 7.4, with these differences:
//!
//! * `FLUSHDB`, `FLUSHALL`, an eviction and a `SET` with a past expiry send `del` for each key that
//!   they remove. There is no `evicted`, so the class `e` selects nothing.
//! * A collection stored whole, by an import, a restore or newline-JSON, sends one `hset`, `sadd`,
//!   `rpush`, `zadd`, `xadd` or `json.set`.
//! * `JSON.DEL` of a whole document sends `del` after `json.del`. JSON events have the class `d`.
//! * A convergent write sends its command's event, such as `incrby`; merging sends none.
//! * An `LTRIM` that removes nothing sends no event. `MSET` sends one event for a repeated key.
//! * A hash that goes with its last field sends `expired` instead of `hexpired` and `del` if a
//!   `SET` or `DEL` notices that first, or if its bucket has a weaker level.
//! * `LMOVE` and its relatives between two keys send the pop before the push.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::api::collection::Kind;
use crate::hash::Key;

/// The letters of the setting, in the order in which Redis shows them. Bit i stands for letter i.
const LETTERS: &str = "g$lshzxetdKE";
/// The letters that `A` stands for.
const ALL_CLASSES: u16 = (1 << 10) - 1;

/// The value of the setting: classes of events, and the channels on which they are published.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct EventFlags(u16);

/// Something that happened to a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyEvent {
    pub(crate) key: Key,
    pub(crate) name: Cow<'static, str>,
    /// The letter of its class.
    pub(crate) class: char,
    /// For `expired`, when the key became absent. That tells two reports of one expiry apart from
    /// two expiries. Such an event is never stored.
    #[serde(skip)]
    pub(crate) expiry_ms: Option<u64>,
}

impl EventFlags {
    pub(crate) fn has(self, letter: char) -> bool {
        LETTERS.find(letter).is_some_and(|bit| self.0 & 1 << bit != 0)
    }

    /// Whether anything is published. That takes a class, and `K` or `E`.
    pub(crate) fn is_on(self) -> bool {
        self.0 & ALL_CLASSES != 0 && self.0 & !ALL_CLASSES != 0
    }
}

impl FromStr for EventFlags {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bits = |letter| match (letter, LETTERS.find(letter)) {
            ('A', _) => Ok(ALL_CLASSES),
            (_, Some(bit)) => Ok(1 << bit),
            ('m' | 'n', _) => Err(format!("the event class '{letter}' is not supported")),
            (_, None) => Err(format!("'{letter}' is no event class; use some of A{LETTERS}")),
        };
        text.chars().try_fold(Self(0), |flags, letter| Ok(Self(flags.0 | bits(letter)?)))
    }
}

impl TryFrom<String> for EventFlags {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for EventFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letters: String = LETTERS.chars().filter(|&letter| self.has(letter)).collect();
        f.write_str(&letters.replace(LETTERS.trim_end_matches(['K', 'E']), "A"))
    }
}

impl KeyEvent {
    /// An event that a key of any type can have, such as `del`.
    pub(crate) fn generic(key: &Key, name: &'static str) -> Self {
        Self { key: key.clone(), name: name.into(), class: 'g', expiry_ms: None }
    }

    /// An event of the class of a type.
    pub(crate) fn of_kind(key: &Key, kind: Kind, name: &'static str) -> Self {
        let class = match kind {
            Kind::String => '$',
            Kind::Hash => 'h',
            Kind::Set => 's',
            Kind::List => 'l',
            Kind::SortedSet => 'z',
            Kind::Stream => 't',
            Kind::Json => 'd',
        };
        Self { key: key.clone(), name: name.into(), class, expiry_ms: None }
    }

    pub(crate) fn expired(key: Key, at_ms: u64) -> Self {
        Self { key, name: "expired".into(), class: 'x', expiry_ms: Some(at_ms) }
    }

    /// What a hash has in place of `expired`, if it goes with its last field.
    pub(crate) fn last_field_expired(key: &Key, at_ms: u64) -> [Self; 2] {
        let events = [Self::of_kind(key, Kind::Hash, "hexpired"), Self::generic(key, "del")];
        events.map(|event| Self { expiry_ms: Some(at_ms), ..event })
    }
}

/// The event of a write that stores a whole value: that of the command which would build it.
pub(crate) fn whole_value_event(kind: Kind) -> &'static str {
    match kind {
        Kind::String => "set",
        Kind::Hash => "hset",
        Kind::Set => "sadd",
        Kind::List => "rpush",
        Kind::SortedSet => "zadd",
        Kind::Stream => "xadd",
        Kind::Json => "json.set",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_shown_as_redis_shows_them() {
        for (given, shown, is_on) in [
            ("", "", false),
            ("KEA", "AKE", true),
            ("Exg", "gxE", true),
            ("K", "K", false),
            ("A", "A", false),
        ] {
            let flags: EventFlags = given.parse().unwrap();
            assert_eq!((flags.to_string().as_str(), flags.is_on()), (shown, is_on));
        }
        assert!(["KEm", "En", "k", "K E"].iter().all(|it| it.parse::<EventFlags>().is_err()));
    }
}
