//! Request ids (idempotency keys): one id per client operation, shared by all attempts on any node.
//!
//! An id that starts with its creation time (UUID version 7, RFC 9562) lets a node tell whether it
//! would still remember that id. Ids that nodes generate for clients have a distinct format: no
//! client can have sent one before, so nodes keep them only briefly, and only in memory.
//!
//! # Retries of plain writes
//!
//! A replica that has applied or received the write returns the first result. At `strict`, one that
//! has not seen the id passes a `SET` on to the consensus log. Otherwise, outside convergent
//! buckets, it applies the write again. Both attempts carry the same fingerprint, so reads return
//! them as one value, and a write that sees both leaves one. The replica first asks the others
//! about the id if the request deletes without a context, changes an expiry, or has an id over a
//! second old. This stops an attempt that was stuck in a paused node from undoing later writes. It
//! does not ask at level `one`. An id that is older than the replicas remember has an unknown
//! outcome.
//!
//! `BULK_SET`, MSET and a multi-key `DEL` use one id for all their keys.
//!
//! In a cluster, every write of a value with an id counts as a retry and leaves a retry marker.
//! Removing the marker costs each replica a second record. Avoid that with `"first_try":true` or
//! `KV.ID id FIRST`, which promise that the id is new and will not be resent once acknowledged. The
//! Python client and the command line do so automatically, and the Rust client with `.first_try()`.
//! Set it on keys that are written many times a second, or first attempts use up their markers.
//!
//! An id identifies one operation. A replica that remembers it refuses a different key, value or
//! command with `request_id_reused`. The exception is another key of a delete or a batch, which
//! counts as part of the same command. A plain `SET` is not checked against the ids of writes that
//! went through the log. Use time-ordered ids (UUID version 7).
//!
//! If the client gives no id, the node makes one, and returns it only if the outcome is unknown.
//! Such an id is remembered for at most `FORWARDED_DEDUP_MS`. After that a retry is recognised only
//! while the first attempt's value still exists, and is unknown otherwise.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::api::{ConvergentWrite, Expiry, Op};
use crate::hash::{Fingerprint, Key, fold};

/// The idempotency key of one operation, chosen by the client or else by the coordinator.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct RequestId(pub u128);

/// Whether a write may have other attempts, as far as its sender knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attempt {
    /// There was no earlier attempt, and none will follow if this one is acknowledged.
    First,
    /// There may be other attempts, so the leader stores a retry marker with the key.
    Again,
}

/// The prefix of node-generated ids.
const OF_NODE: u128 = 0xffff << 112;
/// Bit positions of the UUID version and variant fields.
const VERSION_SHIFT: u32 = 76;
const VARIANT_SHIFT: u32 = 62;
/// UUID versions: 7 is time-ordered, 8 is custom.
const OF_TIME: u128 = 7;
const OF_OWNER: u128 = 8;
const VARIANT: u128 = 0b10;

impl RequestId {
    /// Generates a request id on a node, for a client that gave none. The low 62 bits of `random`
    /// make it unique.
    pub fn of_node(unix_ms: u64, random: u128) -> Self {
        let unix_ms = u128::from(unix_ms);
        let time = (unix_ms >> 12 & 0xffff_ffff) << 80 | (unix_ms & 0xfff) << 64;
        Self(with_version(time | random & (u128::MAX >> 66), OF_OWNER) | OF_NODE)
    }

    /// Generates a time-ordered id. The low 74 bits of `random` make it unique.
    pub fn of_time(unix_ms: u64, random: u128) -> Self {
        let time = u128::from(unix_ms) << 80;
        Self(with_version(time | random & (u128::MAX >> 48), OF_TIME))
    }

    /// Whether a client supplied the id, so that a retry may repeat it.
    pub fn is_given(self) -> bool {
        self.0 != 0 && self.unix_ms_of_node().is_none()
    }

    /// The creation time by the client's clock, if the id is time-ordered.
    pub fn unix_ms(self) -> Option<u64> {
        let time = u64::try_from(self.0 >> 80).expect("48 bits of 128 fit 64");
        self.is_version(OF_TIME).then_some(time)
    }

    /// The creation time by the node's clock, if a node generated the id.
    pub fn unix_ms_of_node(self) -> Option<u64> {
        let time = (self.0 >> 80 & 0xffff_ffff) << 12 | self.0 >> 64 & 0xfff;
        let is_of_node = self.0 & OF_NODE == OF_NODE && self.is_version(OF_OWNER);
        is_of_node.then(|| u64::try_from(time).expect("44 bits of 128 fit 64"))
    }

    /// The creation time by the clock of whoever made the id, if it has one.
    pub(crate) fn created_ms(self) -> Option<u64> {
        self.unix_ms().or_else(|| self.unix_ms_of_node())
    }

    /// Parses 32 hexadecimal digits, not all zero, with or without UUID hyphens.
    pub fn from_text(text: &str) -> Option<Self> {
        let is_uuid = text.len() == 36
            && text.bytes().enumerate().all(|(at, byte)| (byte == b'-') == HYPHENS.contains(&at));
        let digits = if is_uuid { text.replace('-', "") } else { String::from(text) };
        if digits.len() != 32 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        let id = u128::from_str_radix(&digits, 16).ok()?;
        (id != 0).then_some(Self(id))
    }

    /// The 64-bit fingerprint that a sibling stores: both halves folded together; 0 only for no id.
    pub fn mark(self) -> u64 {
        if self.0 == 0 {
            return 0;
        }
        let half = |bits: u128| u64::try_from(bits).expect("half of 128 bits is 64 bits");
        fold(half(self.0 >> 64), half(self.0 & u128::from(u64::MAX))).max(1)
    }

    fn is_version(self, version: u128) -> bool {
        self.0 >> VERSION_SHIFT & 0xf == version && self.0 >> VARIANT_SHIFT & 0b11 == VARIANT
    }
}

/// Positions of the hyphens in a UUID.
const HYPHENS: [usize; 4] = [8, 13, 18, 23];

fn with_version(bits: u128, version: u128) -> u128 {
    let rest = bits & !(0xf << VERSION_SHIFT | 0b11 << VARIANT_SHIFT);
    rest | version << VERSION_SHIFT | VARIANT << VARIANT_SHIFT
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Op {
    /// A fingerprint that distinguishes single-key writes that share a request id; 0 for other
    /// operations.
    ///
    /// It excludes the context, because a retry on another connection may have seen more. It
    /// excludes the key of a delete, because one command deletes several keys under one id.
    pub fn print(&self) -> u64 {
        match self {
            Self::Put { key, value, context: _, expiry } => {
                let mut print = Fingerprint::default();
                add(&mut print, key, value);
                add_expiry(&mut print, *expiry);
                print.finish() & !SEVERAL_KEYS
            }
            Self::Delete { .. } => SEVERAL_KEYS,
            _ if let Some(write) = ConvergentWrite::of(self) => write.fingerprint(),
            Self::Expire { key, expiry, only_if } => {
                let mut print = Fingerprint::default();
                let said = |word: Option<bool>| word.map_or(0, |word| 1 + u8::from(word));
                add(&mut print, key, &[said(only_if.ends), said(only_if.later)]);
                add_expiry(&mut print, *expiry);
                // The extra field keeps this distinct from a put, whose value may be any bytes.
                print.add(b"expire");
                print.finish() & !SEVERAL_KEYS
            }
            Self::Get { .. }
            | Self::Batch { .. }
            | Self::Scan(_)
            | Self::Count { .. }
            | Self::Search(_)
            | Self::Explain { .. }
            | Self::Verify { .. }
            | Self::Outcome { .. }
            | Self::Define(_)
            | Self::Conditional(_)
            | Self::Conflicts { .. } => 0,
        }
    }
}

/// The fingerprint bit that is set if the request may have several keys.
pub const SEVERAL_KEYS: u64 = 1;

/// The fingerprint of one batch item. It excludes the expiry, because a batch log expresses the
/// expiry differently from its client.
pub fn print_of_part(key: &Key, value: &[u8]) -> u64 {
    let mut print = Fingerprint::default();
    add(&mut print, key, value);
    print.finish() | SEVERAL_KEYS
}

/// Whether the request with this fingerprint may have more keys under the same id.
pub fn may_have_more_keys(print: u64) -> bool {
    print & SEVERAL_KEYS != 0
}

fn add(print: &mut Fingerprint, key: &Key, value: &[u8]) {
    print.add(&key.bucket.0.to_le_bytes());
    print.add(&key.bytes);
    print.add(value);
}

fn add_expiry(print: &mut Fingerprint, expiry: Expiry) {
    let (kind, ms) = match expiry {
        Expiry::Never => return,
        Expiry::Kept => (1, 0),
        Expiry::After(ms) => (2, ms),
        Expiry::At(ms) => (3, ms),
    };
    print.add(&[kind]);
    print.add(&ms.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    use crate::api::{OnlyIf, WriteContext};

    #[test]
    fn an_id_is_written_as_hexadecimal_digits_or_as_a_uuid() {
        let id = RequestId(0x0197_7a53_4b7c_7def_8123_4567_89ab_cdef);
        let text = "01977a53-4b7c-7def-8123-456789abcdef";
        assert_eq!(RequestId::from_text(text), Some(id));
        assert_eq!(RequestId::from_text(&id.to_string()), Some(id));
        assert_eq!(RequestId::from_text(&text.to_uppercase()), Some(id));
        let zero = "0".repeat(32);
        for wrong in ["", "short", &zero, "01977a53-4b7c7-def-8123-456789abcdef", &"+".repeat(32)] {
            assert_eq!(RequestId::from_text(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn an_id_tells_when_it_was_made_and_who_made_it() {
        let unix_ms = 1_750_000_000_123;
        for random in [0, 1, u128::MAX] {
            let timed = RequestId::of_time(unix_ms, random);
            assert_eq!(timed.unix_ms(), Some(unix_ms));
            assert!(timed.is_given());
            let made = RequestId::of_node(unix_ms, random);
            assert!(!made.is_given());
            assert_eq!((made.unix_ms_of_node(), timed.unix_ms_of_node()), (Some(unix_ms), None));
            assert_eq!(made.unix_ms(), None);
        }
        assert!(RequestId(u128::MAX).is_given());
        assert!(!RequestId(0).is_given());
        assert_eq!(RequestId(7 << 64).unix_ms(), None);
        assert_eq!(RequestId(0).mark(), 0);
        assert_eq!(RequestId(5 << 64 | u128::from(fold(5, 0))).mark(), 1);
        // For example, one half numbers the clients and the other half their requests.
        assert_ne!(RequestId(1 << 64 | 2).mark(), RequestId(2 << 64 | 1).mark());
    }

    #[test]
    fn another_key_value_or_command_leaves_another_print() {
        let context = || WriteContext::Token(Bytes::from_static(b"seen"));
        let put = |key: &'static str, value: &'static str| Op::Put {
            key: Key::plain(key),
            value: Bytes::from(value),
            context: context(),
            expiry: Expiry::Never,
        };
        let delete = Op::Delete { key: Key::plain("k"), context: context() };
        let expire = |ms, later| {
            let (expiry, only_if) = (Expiry::After(ms), OnlyIf { ends: None, later });
            Op::Expire { key: Key::plain("k"), expiry, only_if }
        };
        let prints = [
            put("k", "v").print(),
            put("k", "w").print(),
            put("l", "v").print(),
            put("kv", "").print(),
            put("", "kv").print(),
            delete.print(),
            expire(5, None).print(),
            expire(6, None).print(),
            expire(5, Some(true)).print(),
            print_of_part(&Key::plain("k"), b"v"),
        ];
        for (index, print) in prints.iter().enumerate() {
            assert!(!prints[..index].contains(print), "{index}");
        }
        let (key, value) = (Key::plain("k"), Bytes::from_static(b"v"));
        let (context, expiry) = (WriteContext::Known, Expiry::Never);
        let again = Op::Put { key, value, context, expiry };
        assert_eq!(again.print(), put("k", "v").print());
        let Op::Put { key, value, context, .. } = again else { unreachable!() };
        let ends = Op::Put { key, value, context, expiry: Expiry::After(5) };
        assert_ne!(ends.print(), put("k", "v").print());
    }
}
