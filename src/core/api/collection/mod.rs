//! Collections: how they are stored, and how they are shown outside the Redis protocol.
//!
//! The entry of a collection has the tag of its [`Kind`]. Only the log of a partition stores one,
//! so it needs no merge rule. A small collection is inline. The payload of a hash or set then lists
//! the members in ascending order, each as a varint length and its bytes; in a hash the field's
//! value follows in the same form. The other kinds are made of `Trees`. The payload of a large
//! collection is the head of its pages, and a read that shows it puts the inline form in its place.
//! A hash whose fields have TTLs has a form of its own (`hash.rs`). A JSON document has a kind
//! too, but like a string it is always one payload (`redis/json/`).

pub(crate) mod damage;
pub(crate) mod hash;
pub(crate) mod list;
pub mod paged;
pub(crate) mod parts;
mod score;
pub(crate) mod sorted_set;
pub mod stream;
mod trees;

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};

use hash::Summary;
use paged::Head;
pub use score::Score;
pub(crate) use trees::{Pair, Tree, Trees};

use crate::causality::{Entry, FIELD_TTLS_TAG};
use crate::encoding::{put_varint, varint};

/// The type of a value. A stored type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Kind {
    /// Bytes.
    String,
    /// Fields with a value each.
    Hash,
    /// Distinct members.
    Set,
    /// A sequence of elements.
    List,
    /// Distinct members, ordered by their scores.
    SortedSet,
    /// Entries with ascending ids, and the state of their consumer groups.
    Stream,
    /// A JSON document.
    Json,
}

impl Kind {
    pub(crate) const ALL: [Self; 7] = [
        Self::String,
        Self::Hash,
        Self::Set,
        Self::List,
        Self::SortedSet,
        Self::Stream,
        Self::Json,
    ];

    /// The type of a stored value.
    pub fn of(entry: &Entry) -> Self {
        let other = if entry.tag == FIELD_TTLS_TAG { Self::Hash } else { Self::String };
        Self::ALL.into_iter().find(|kind| kind.tag() == entry.tag).unwrap_or(other)
    }

    /// The name that `TYPE` returns.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::List => "list",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
            Self::Json => "ReJSON-RL",
        }
    }

    /// Parses a name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name))
    }

    /// The Redis command that reads a part of such a value.
    pub(crate) fn ranged_command(self) -> &'static str {
        match self {
            Self::String => "GETRANGE",
            Self::Hash => "HSCAN",
            Self::Set => "SSCAN",
            Self::List => "LRANGE and a short range",
            Self::SortedSet => "ZSCAN, or ZRANGE and a short range",
            Self::Stream => "XRANGE and COUNT",
            Self::Json => "JSON.GET and a path",
        }
    }

    /// The [`Entry::tag`] of such a value.
    pub(crate) fn tag(self) -> u8 {
        match self {
            Self::String => 0,
            Self::Hash => 1,
            Self::Set => 2,
            Self::List => 3,
            Self::SortedSet => 4,
            Self::Stream => 5,
            Self::Json => 7,
        }
    }

    /// The tag under which such a value is stored.
    pub(crate) fn tag_of(self, payload: &[u8]) -> u8 {
        if Summary::split(self, payload).is_some() { FIELD_TTLS_TAG } else { self.tag() }
    }

    /// Whether such a value consists of elements, so that it can have pages and travel in parts.
    pub fn has_elements(self) -> bool {
        !matches!(self, Self::String | Self::Json)
    }

    /// Every type but the string.
    pub fn collections() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|&kind| kind != Self::String)
    }

    /// The field of a request or an exported line that names such a type. Clients may use `type`
    /// with other words than `hash` and `set` for purposes of their own.
    pub fn field_for(name: &str) -> &'static str {
        if Self::from_name(name)
            .is_some_and(|kind| !matches!(kind, Self::String | Self::Hash | Self::Set))
        {
            "collection"
        } else {
            "type"
        }
    }
}

/// The inline form of a hash or set. The members of a set have empty values.
pub(crate) fn encode_members(kind: Kind, members: &BTreeMap<Bytes, Bytes>) -> Bytes {
    let mut payload = Vec::new();
    for (name, value) in members {
        put_part(&mut payload, name);
        if kind == Kind::Hash {
            put_part(&mut payload, value);
        }
    }
    payload.into()
}

/// The payload of a set of these members, which are distinct and in ascending order.
pub(crate) fn encode_set(members: &[Bytes]) -> Bytes {
    let mut payload = Vec::with_capacity(members.iter().map(|name| part_bytes(name)).sum());
    for name in members {
        put_part(&mut payload, name);
    }
    payload.into()
}

/// A value as protocols other than RESP show it: a string or a document as it is, a hash, sorted
/// set or stream as a JSON object, and a set or list as a JSON array. Bytes that are not UTF-8 stay
/// as they are, so nothing is lost. The head of a paged collection, which has none of its members,
/// is `null`.
pub fn shown(entry: &Entry) -> Bytes {
    match Kind::of(entry) {
        _ if Head::of(entry).is_some() => Bytes::from_static(b"null"),
        Kind::String | Kind::Json => entry.payload.clone(),
        Kind::Hash => hash::shown(&entry.payload),
        Kind::List => list::shown(&Trees::decode(&entry.payload)),
        Kind::SortedSet => sorted_set::shown(&Trees::decode(&entry.payload)),
        Kind::Stream => stream::shown(&Trees::decode(&entry.payload)),
        Kind::Set => shown_set(&entry.payload),
    }
}

fn shown_set(payload: &[u8]) -> Bytes {
    let mut text = vec![b'['];
    for (name, _) in members(Kind::Set, payload) {
        if text.len() > 1 {
            text.push(b',');
        }
        put_quoted(&mut text, name);
    }
    text.push(b']');
    text.into()
}

/// The text that search indexes: a string or a document itself, a hash as a JSON object, or the
/// values of a stream or the members of another collection, one on each line. Those that are not
/// UTF-8 are left out. A paged collection has a text only as an excerpt.
pub(crate) fn searchable(entry: &Entry) -> Bytes {
    searchable_of(Kind::of(entry), &entry.payload)
}

fn searchable_of(kind: Kind, payload: &Bytes) -> Bytes {
    match kind {
        _ if let Some(head) = Head::decode(kind, payload) => head.text_in(payload),
        Kind::String | Kind::Json => payload.clone(),
        Kind::Hash => searchable_hash(payload, usize::MAX).0,
        Kind::List => lines(list::elements(&Trees::decode(payload))),
        Kind::SortedSet => lines(sorted_set::names(&Trees::decode(payload))),
        Kind::Stream => lines(stream::values(&Trees::decode(payload))),
        Kind::Set => lines(members(kind, payload).map(|(name, _)| name)),
    }
}

/// The JSON object with the first `room` bytes of the values of an inline hash, and whether it has
/// that many.
fn searchable_hash(payload: &[u8], mut room: usize) -> (Bytes, bool) {
    let mut text = vec![b'{'];
    for (name, value) in members(Kind::Hash, payload) {
        let Ok(value) = str::from_utf8(value) else { continue };
        if room == 0 {
            break;
        }
        text.extend((text.len() > 1).then_some(b','));
        put_quoted(&mut text, String::from_utf8_lossy(name).as_bytes());
        text.push(b':');
        put_quoted(&mut text, &value.as_bytes()[..value.floor_char_boundary(room)]);
        room = room.saturating_sub(value.len() + 1);
    }
    text.push(b'}');
    (text.into(), room == 0)
}

/// The number of fields, members or elements; `None` for a string or a document.
pub(crate) fn length(entry: &Entry) -> Option<usize> {
    let (kind, payload) = (Kind::of(entry), &entry.payload);
    match kind {
        _ if let Some(head) = Head::of(entry) => Some(head.elements(kind)),
        Kind::String | Kind::Json => None,
        Kind::List => Some(Trees::decode(payload).len(list::ELEMENTS)),
        Kind::SortedSet => Some(Trees::decode(payload).len(sorted_set::BY_NAME)),
        Kind::Stream => Some(Trees::decode(payload).len(stream::ENTRIES)),
        Kind::Hash | Kind::Set => Some(members(kind, payload).count()),
    }
}

/// The size of a value, with all its pages.
pub(crate) fn bytes(kind: Kind, payload: &[u8]) -> usize {
    Head::decode(kind, payload).map_or(payload.len(), |head| head.inline_bytes(kind))
}

fn lines<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Bytes {
    parts.filter_map(|part| str::from_utf8(part).ok()).collect::<Vec<_>>().join("\n").into()
}

/// Appends a JSON string.
pub fn put_quoted(text: &mut Vec<u8>, bytes: &[u8]) {
    text.push(b'"');
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => text.extend([b'\\', byte]),
            b'\n' => text.extend(b"\\n"),
            ..b' ' => text.extend(format!("\\u{byte:04x}").bytes()),
            _ => text.push(byte),
        }
    }
    text.push(b'"');
}

/// The length of the JSON string at the start of a text, with both quotation marks. It exceeds the
/// length of the text if the string does not end.
pub(crate) fn quoted_length(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(&byte) = text.get(at).filter(|&&byte| byte != b'"') {
        at += if byte == b'\\' { 2 } else { 1 };
    }
    at + 1
}

/// The names and values in the inline form of a hash or set.
pub(crate) fn members(kind: Kind, mut rest: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut count = usize::MAX;
    if let Some((_, trees)) = Summary::split(kind, rest) {
        rest = trees;
        count = take_varint(&mut rest).and_then(|it| usize::try_from(it).ok()).unwrap_or(0);
    }
    let all = std::iter::from_fn(move || {
        let name = take_part(&mut rest)?;
        Some((name, if kind == Kind::Hash { take_part(&mut rest)? } else { &[] }))
    });
    all.take(count)
}

#[inline]
fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    if let [small @ ..0x80, after @ ..] = *rest {
        *rest = after;
        return Some(u64::from(*small));
    }
    let (number, length) = varint(rest)?;
    *rest = &rest[length..];
    Some(number)
}

#[inline]
fn take_part<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut unread = *rest;
    let length = usize::try_from(take_varint(&mut unread)?).ok()?;
    let (part, after) = unread.split_at_checked(length)?;
    *rest = after;
    Some(part)
}

fn put_part(payload: &mut impl BufMut, part: &[u8]) {
    put_varint(payload, part.len() as u64);
    payload.put_slice(part);
}

fn part_bytes(part: &[u8]) -> usize {
    part.len().max(1).ilog2() as usize / 7 + 1 + part.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::Dot;
    use crate::time::Hlc;

    fn entry(kind: Kind, members: &[(&'static [u8], &'static [u8])]) -> Entry {
        let members = members.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let payload = encode_members(kind, &members);
        Entry { tag: kind.tag(), ..Entry::register(Dot::default(), Hlc(0), payload) }
    }

    #[test]
    fn the_stored_form_is_fixed() {
        let hash = entry(Kind::Hash, &[(b"b", b""), (b"a", b"xy")]);
        assert_eq!((hash.tag, &hash.payload[..]), (1, &b"\x01a\x02xy\x01b\x00"[..]));
        let set = entry(Kind::Set, &[(b"b", b""), (b"", b"")]);
        assert_eq!((set.tag, &set.payload[..]), (2, &b"\x00\x01b"[..]));
    }

    #[test]
    fn a_collection_is_shown_as_json_and_searched_by_its_values() {
        let hash = entry(Kind::Hash, &[(b"a", b"one \"1\"\t"), (b"b", b"\xff"), (b"c", b"two")]);
        assert_eq!(
            shown(&hash),
            &b"{\"a\":\"one \\\"1\\\"\\u0009\",\"b\":\"\xff\",\"c\":\"two\"}"[..]
        );
        assert_eq!(searchable(&hash), r#"{"a":"one \"1\"\u0009","c":"two"}"#);
        let set = entry(Kind::Set, &[(b"y", b""), (b"x", b"")]);
        assert_eq!((shown(&set), searchable(&set)), (r#"["x","y"]"#.into(), "x\ny".into()));
    }
}
