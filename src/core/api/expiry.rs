//! Expiry (TTL): the forms in which a client requests it, and their conversion to a timestamp.
//!
//! An expiry time is absolute and stored in the version, so all replicas agree on it. The leader of
//! the write converts a relative TTL using cluster time (`time.rs`). A value is expired from its
//! expiry time on, inclusive.
//!
//! The node that answers decides by cluster time whether a value has expired, and a strict read
//! makes that durable (`shard/replication/read/expired.rs`). A value that is only hidden is still
//! part of the context that a read returns, so a write with that context replaces it. A write that
//! was retried through a second leader has two expiry times and may expire at either.

use serde::{Deserialize, Serialize};

use crate::causality::{Entry, lasts_until_ms};

/// The latest expiry time, in milliseconds since the Unix epoch: the most that Redis clients can
/// express.
pub const EXPIRY_MS_MAX: u64 = u64::MAX / 2;

/// Maximum TTL given in seconds: a thousand years, in milliseconds.
const TTL_MS_MAX: u64 = 1_000 * 365 * 86_400_000;

/// Describes the valid range of a TTL in seconds, for error messages.
pub const TTL_WORDS: &str =
    "a number of seconds from 0.001 to a thousand years, with at most three decimals";

/// The requested expiry of a new value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// The value never expires.
    #[default]
    Never,
    /// Keep the expiry of the leader's current value (Redis `KEEPTTL`); never expire if there is
    /// none.
    Kept,
    /// A TTL in milliseconds, at least 1, counted from the write at the leader.
    After(u64),
    /// An absolute time in milliseconds since the Unix epoch. A time in the past turns the write
    /// into a delete.
    At(u64),
}

/// The condition for changing an expiry (Redis `NX`, `XX`, `GT`, `LT`). A value without an expiry
/// counts as expiring later than any other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnlyIf {
    /// `Some(true)`: the value must have an expiry; `Some(false)`: it must have none.
    pub ends: Option<bool>,
    /// `Some(true)`: the new expiry must be later than the current one; `Some(false)`: earlier.
    pub later: Option<bool>,
}

/// The condition of PERSIST: the value must have an expiry.
pub const ENDS: OnlyIf = OnlyIf { ends: Some(true), later: None };

impl OnlyIf {
    /// Whether the expiry may change from `old_ms` to `new_ms`; 0 means never.
    pub fn allows(self, old_ms: u64, new_ms: u64) -> bool {
        let (old, new) = (lasts_until_ms(old_ms), lasts_until_ms(new_ms));
        self.ends.is_none_or(|ends| ends == (old_ms != 0))
            && self.later.is_none_or(|later| if later { new > old } else { new < old })
    }
}

impl Expiry {
    /// Parses a TTL in decimal seconds; `None` if it does not match [`TTL_WORDS`].
    pub fn after_seconds(text: &str) -> Option<Self> {
        let (whole, decimals) = text.split_once('.').unwrap_or((text, "0"));
        let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        if !is_number(whole) || !is_number(decimals) {
            return None;
        }
        let decimals = decimals.trim_end_matches('0');
        if decimals.len() > 3 {
            return None;
        }
        let parts: u64 = format!("{decimals:0<3}").parse().ok()?;
        let ms = whole.parse::<u64>().ok()?.checked_mul(1_000)?.checked_add(parts)?;
        (1..=TTL_MS_MAX).contains(&ms).then_some(Self::After(ms))
    }

    /// Resolves to the stored expiry time, in milliseconds since the Unix epoch; 0 means never.
    /// `unix_ms` is the leader's time, and `shown` is the key's live winner at that time.
    pub fn at_leader(self, unix_ms: u64, shown: Option<&Entry>) -> u64 {
        match self {
            Self::Never => 0,
            Self::Kept => shown.map_or(0, Entry::key_expiry_ms),
            Self::After(ms) => unix_ms.saturating_add(ms).clamp(1, EXPIRY_MS_MAX),
            Self::At(at_ms) => at_ms.clamp(1, EXPIRY_MS_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::causality::{Actor, Dot};
    use crate::time::Hlc;

    #[test]
    fn seconds_are_exact_and_nothing_else_is_taken() {
        let after = |text| Expiry::after_seconds(text);
        assert_eq!(after("5"), Some(Expiry::After(5_000)));
        assert_eq!(after("0.5"), Some(Expiry::After(500)));
        assert_eq!(after("1.2340"), Some(Expiry::After(1_234)));
        assert_eq!(after("31536000000"), Some(Expiry::After(TTL_MS_MAX)));
        for text in ["", "0", "0.0001", "-1", "+1", "1.", ".5", "1e3", "1.2345", "31536000001"] {
            assert_eq!(after(text), None, "{text}");
        }
    }

    #[test]
    fn a_value_that_never_ends_is_later_than_any_other() {
        let allowed = |ends, later| {
            let ends_of = [(0, 9), (7, 9), (9, 9), (11, 9), (7, 0)];
            ends_of.map(|(old, new)| OnlyIf { ends, later }.allows(old, new))
        };
        assert_eq!(allowed(None, None), [true; 5]);
        assert_eq!(allowed(Some(false), None), [true, false, false, false, false]);
        assert_eq!(allowed(Some(true), None), [false, true, true, true, true]);
        assert_eq!(allowed(None, Some(true)), [false, true, false, false, true]);
        assert_eq!(allowed(None, Some(false)), [true, false, false, true, false]);
        assert_eq!(allowed(Some(true), Some(false)), [false, false, false, true, false]);
    }

    #[test]
    fn a_leader_makes_an_instant_of_what_a_client_asks_for() {
        let dot = Dot { actor: Actor(1), seq: 1 };
        let shown = Entry { expiry_ms: 7, ..Entry::register(dot, Hlc(1), Bytes::new()) };
        assert_eq!(Expiry::Never.at_leader(100, Some(&shown)), 0);
        assert_eq!(Expiry::Kept.at_leader(100, Some(&shown)), 7);
        assert_eq!(Expiry::Kept.at_leader(100, None), 0);
        assert_eq!(Expiry::After(5).at_leader(100, None), 105);
        assert_eq!(Expiry::After(u64::MAX).at_leader(100, None), EXPIRY_MS_MAX);
        assert_eq!(Expiry::At(0).at_leader(100, None), 1, "0 stands for never");
    }
}
