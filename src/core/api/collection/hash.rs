//! Hashes whose fields have TTLs: their layout, and how their fields expire.
//!
//! Such a hash has three trees: its fields, their expiry times by name, and their names by time. A
//! time is eight big-endian bytes. The payload starts with the bytes `81 00` and the numbers of a
//! [`Summary`] as varints, and goes on with a head or with the inline `Trees`. The entry has the
//! tag [`FIELD_TTLS_TAG`]. A hash that loses its last TTL returns to the plain form.
//!
//! 1. A field is *due* from its expiry time on. Commands do not judge that: before the leader of
//!    the log lets one see the key, it removes the due fields with a write of its own
//!    (`shard/consensus/commands/field_expiry.rs`). So a field that was reported gone stays gone.
//! 2. That write deletes a bounded number of fields from a paged hash. The others become *stale*:
//!    no command sees them, whatever the time is, and the collector deletes them later.
//! 3. A strict read that finds a due field goes to the log, as it does for an expired key. Other
//!    reads hide the due fields of an inline hash. Every replica keeps a timer for the next field.
//! 4. If every field has a TTL, the entry expires with the last one at the latest. So counts, scans
//!    and purges need not know about fields. The summary then keeps the TTL of the key itself.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::paged::Head;
use super::{Kind, Tree, Trees, encode_members, members, put_quoted, take_varint};
use crate::causality::{Entry, FIELD_TTLS_TAG, Object, has_expired, lasts_until_ms};
use crate::encoding::put_varint;

/// The key is the name of a field, and the value is its value.
pub(crate) const FIELDS: Tree = Tree(0);
/// The key is the name of a field that has a TTL, and the value is its expiry time.
pub(crate) const EXPIRIES: Tree = Tree(1);
/// The key is an expiry time followed by the name of its field, and the value is empty.
pub(crate) const BY_EXPIRY: Tree = Tree(2);

/// The latest expiry time of a field, in milliseconds since the Unix epoch. Redis stores no later
/// one.
pub(crate) const FIELD_EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

/// Starts the payload. No other payload starts so, because varints are the shortest.
const MARKER: [u8; 2] = [0x81, 0x00];

/// The fields of a hash by name, each with its value and its expiry time, or 0 for none.
pub(crate) type Fields = BTreeMap<Bytes, (Bytes, u64)>;

/// What is known of the TTLs of a hash without reading its pages. It is all zeros if there are
/// none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// When the first field that is not stale expires; 0 if none does.
    pub(crate) next_ms: u64,
    /// When the last field expires; 0 if some field has no TTL.
    pub(super) last_ms: u64,
    /// The expiry time of the key itself, if `last_ms` is set.
    pub(super) key_ms: u64,
    /// The fields that expire by this time are stale; 0 if there are none.
    pub(super) stale_until_ms: u64,
    /// The number of stale fields.
    pub(super) stale: usize,
}

impl Summary {
    /// The summary of a stored value, if it is a hash with TTLs.
    #[inline]
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        let payload = (entry.tag == FIELD_TTLS_TAG).then_some(&entry.payload)?;
        Self::split(Kind::Hash, payload).map(|(summary, _)| summary)
    }

    /// The summary with which a payload starts, and the rest of the payload.
    #[inline]
    pub(crate) fn split(kind: Kind, payload: &[u8]) -> Option<(Self, &[u8])> {
        let mut rest = payload.strip_prefix(&MARKER).filter(|_| kind == Kind::Hash)?;
        let mut numbers = [0; 5];
        for number in &mut numbers {
            *number = take_varint(&mut rest)?;
        }
        let [next_ms, last_ms, key_ms, stale_until_ms, stale] = numbers;
        let stale = usize::try_from(stale).ok()?;
        Some((Self { next_ms, last_ms, key_ms, stale_until_ms, stale }, rest))
    }

    /// Starts a payload, unless the hash has no TTLs.
    pub(super) fn put(&self, payload: &mut Vec<u8>) {
        if *self != Self::default() {
            let Self { next_ms, last_ms, key_ms, stale_until_ms, stale } = *self;
            payload.extend(MARKER);
            for number in [next_ms, last_ms, key_ms, stale_until_ms, stale as u64] {
                put_varint(payload, number);
            }
        }
    }

    pub(crate) fn has_stale_fields(&self) -> bool {
        self.stale > 0
    }

    /// Takes the expiry time of the key, and returns that of its entry.
    pub(super) fn set_key_expiry(&mut self, key_ms: u64) -> u64 {
        if self.last_ms == 0 {
            self.key_ms = 0;
            return key_ms;
        }
        self.key_ms = key_ms;
        lasts_until_ms(key_ms).min(self.last_ms)
    }
}

/// Whether a value is a hash with a field that is due at `unix_ms`.
#[inline]
pub(crate) fn has_due_fields(entry: &Entry, unix_ms: u64) -> bool {
    next_field_expiry_ms(entry).is_some_and(|at_ms| at_ms <= unix_ms)
}

/// The same for the value that a key shows.
#[inline]
pub(crate) fn shows_due_fields(object: &Object, unix_ms: u64) -> bool {
    let is_due = |entry| has_due_fields(entry, unix_ms);
    object.entries.iter().any(is_due) && object.live_winner(unix_ms).is_some_and(is_due)
}

/// When the next field of a value expires, if it is a hash that has such a field.
#[inline]
pub(crate) fn next_field_expiry_ms(entry: &Entry) -> Option<u64> {
    Summary::of(entry).map(|summary| summary.next_ms).filter(|&at_ms| at_ms != 0)
}

/// The expiry time that clients have given a key, whose entry expires at `entry_ms`.
#[inline]
pub(crate) fn key_expiry_ms(kind: Kind, payload: &[u8], entry_ms: u64) -> u64 {
    let summary = Summary::split(kind, payload).filter(|(it, _)| it.last_ms == entry_ms);
    summary.map_or(entry_ms, |(summary, _)| summary.key_ms)
}

/// The opposite: the payload and the expiry time of the entry for a key that expires at `key_ms`.
/// The payload is `None` if it stays as it is.
#[inline]
pub(crate) fn with_key_expiry(kind: Kind, payload: &[u8], key_ms: u64) -> (Option<Bytes>, u64) {
    let Some((old, rest)) = Summary::split(kind, payload) else { return (None, key_ms) };
    let mut new = old;
    let entry_ms = new.set_key_expiry(key_ms);
    let changed = (new != old).then(|| {
        let mut changed = Vec::with_capacity(payload.len() + 8);
        new.put(&mut changed);
        changed.extend_from_slice(rest);
        changed.into()
    });
    (changed, entry_ms)
}

impl Entry {
    /// The expiry time that clients have given the key of this value; 0 means never.
    #[inline]
    pub(crate) fn key_expiry_ms(&self) -> u64 {
        if self.tag != FIELD_TTLS_TAG {
            return self.expiry_ms;
        }
        key_expiry_ms(Kind::Hash, &self.payload, self.expiry_ms)
    }

    /// Whether this is a hash that goes with its last field, before its key expires.
    pub(crate) fn ends_with_fields(&self) -> bool {
        self.key_expiry_ms() != self.expiry_ms
    }

    /// Makes a copy for a client carry the expiry time of its key, and not that of its last field.
    #[inline]
    pub(crate) fn show_key_expiry(&mut self) {
        if self.tag == FIELD_TTLS_TAG {
            self.expiry_ms = self.key_expiry_ms();
            self.tag = Kind::Hash.tag();
        }
    }

    /// Removes the fields of an inline hash that are due at `unix_ms`. For display only.
    #[inline]
    pub(crate) fn hide_due_fields(&mut self, unix_ms: u64) {
        if self.tag != 0
            && let Some((summary, _)) = Summary::split(Kind::of(self), &self.payload)
            && has_expired(summary.next_ms, unix_ms)
            && Head::of(self).is_none()
        {
            let live =
                fields(&self.payload).filter(|(_, (_, at_ms))| !has_expired(*at_ms, unix_ms));
            self.payload = encode(&live.collect(), summary.key_ms);
        }
    }
}

/// The key of a field in [`BY_EXPIRY`].
pub(super) fn key_by_expiry(expiry_ms: u64, name: &[u8]) -> Vec<u8> {
    [&expiry_ms.to_be_bytes()[..], name].concat()
}

/// The expiry time with which these bytes start, and the name after it.
pub(crate) fn split_expiry(bytes: &[u8]) -> (u64, &[u8]) {
    bytes.split_first_chunk().map_or((0, &[]), |(time, name)| (u64::from_be_bytes(*time), name))
}

/// The fields of an inline hash in ascending order, each with its value and its expiry time.
pub(crate) fn fields(payload: &Bytes) -> impl Iterator<Item = (Bytes, (Bytes, u64))> {
    let trees = Summary::split(Kind::Hash, payload)
        .map(|(_, rest)| Trees::decode(&payload.slice_ref(rest)))
        .unwrap_or_default();
    members(Kind::Hash, payload).map(move |(name, value)| {
        let rank = trees.find(EXPIRIES, name).ok();
        let stored = rank.and_then(|rank| trees.range(EXPIRIES, rank..rank + 1).next());
        let expiry_ms = stored.map_or(0, |(_, time)| split_expiry(time).0);
        (payload.slice_ref(name), (payload.slice_ref(value), expiry_ms))
    })
}

/// The inline form of a hash whose key expires at `key_ms`.
pub(crate) fn encode(fields: &Fields, key_ms: u64) -> Bytes {
    let values = fields.iter().map(|(name, (value, _))| (name.clone(), value.clone()));
    let times = fields.iter().map(|(name, (_, at_ms))| (*at_ms, name)).filter(|it| it.0 != 0);
    let mut by_expiry: Vec<(u64, &Bytes)> = times.clone().collect();
    by_expiry.sort_unstable();
    let (Some(first), Some(last)) = (by_expiry.first(), by_expiry.last()) else {
        return encode_members(Kind::Hash, &values.collect());
    };
    let last_ms = if by_expiry.len() == fields.len() { last.0 } else { 0 };
    let mut summary = Summary { next_ms: first.0, last_ms, ..Summary::default() };
    summary.set_key_expiry(key_ms);
    let mut trees = Trees::default();
    values.for_each(|pair| trees.insert_at(FIELDS, usize::MAX, pair));
    for (at_ms, name) in times {
        trees.insert_at(EXPIRIES, usize::MAX, (name.clone(), key_by_expiry(at_ms, &[]).into()));
    }
    for (at_ms, name) in by_expiry {
        trees.insert_at(BY_EXPIRY, usize::MAX, (key_by_expiry(at_ms, name).into(), Bytes::new()));
    }
    let mut payload = Vec::new();
    summary.put(&mut payload);
    payload.extend_from_slice(&trees.encode());
    payload.into()
}

/// A JSON object of the fields. One with a TTL is an array of its value and its expiry time.
pub(super) fn shown(payload: &Bytes) -> Bytes {
    let mut text = vec![b'{'];
    for (name, (value, expiry_ms)) in fields(payload) {
        if text.len() > 1 {
            text.push(b',');
        }
        put_quoted(&mut text, &name);
        text.extend(if expiry_ms == 0 { &b":"[..] } else { b":[" });
        put_quoted(&mut text, &value);
        if expiry_ms != 0 {
            text.extend(format!(",{expiry_ms}]").bytes());
        }
    }
    text.push(b'}');
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Dot;
    use crate::time::Hlc;

    /// A hash whose fields `a` and `b` expire at these times, under a key that expires at `key_ms`.
    fn entry([a_ms, b_ms]: [u64; 2], key_ms: u64) -> Entry {
        let fields = [("a", a_ms), ("b", b_ms)].map(|(name, ms)| (name.into(), ("v".into(), ms)));
        let payload = encode(&fields.into(), key_ms);
        let (changed, expiry_ms) = with_key_expiry(Kind::Hash, &payload, key_ms);
        assert_eq!(changed, None);
        let tag = Kind::Hash.tag_of(&payload);
        Entry { expiry_ms, tag, ..Entry::register(Dot::default(), Hlc(0), payload) }
    }

    #[test]
    fn the_stored_and_shown_forms_are_fixed() {
        let hash = entry([0, 7], 0);
        let trees: [&[u8]; 3] = [
            b"\x02\x01a\x01v\x01b\x01v",
            b"\x01\x01b\x08\0\0\0\0\0\0\0\x07",
            b"\x01\x09\0\0\0\0\0\0\0\x07b\0",
        ];
        assert_eq!(hash.payload, [&b"\x81\0\x07\0\0\0\0"[..], &trees.concat()].concat());
        assert_eq!((hash.tag, Kind::of(&hash)), (6, Kind::Hash));
        assert_eq!(shown(&hash.payload), r#"{"a":"v","b":["v",7]}"#);
        let plain = entry([0, 0], 9);
        assert_eq!((plain.tag, &plain.payload[..]), (1, &b"\x01a\x01v\x01b\x01v"[..]));
    }

    #[test]
    fn the_entry_ends_with_its_last_field_and_keeps_the_ttl_of_its_key() {
        for (fields_ms, key_ms, entry_ms) in
            [([0, 7], 0, 0), ([0, 7], 9, 9), ([5, 7], 0, 7), ([5, 7], 9, 7), ([5, 7], 6, 6)]
        {
            let hash = entry(fields_ms, key_ms);
            assert_eq!((hash.expiry_ms, hash.key_expiry_ms()), (entry_ms, key_ms));
        }
    }

    #[test]
    fn a_field_is_hidden_from_its_expiry_time_on() {
        let mut hash = entry([5, 7], 9);
        hash.hide_due_fields(4);
        assert_eq!(hash, entry([5, 7], 9));
        hash.hide_due_fields(5);
        assert_eq!(shown(&hash.payload), r#"{"b":["v",7]}"#);
        assert_eq!((hash.key_expiry_ms(), next_field_expiry_ms(&hash)), (9, Some(7)));
    }
}
