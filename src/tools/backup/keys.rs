//! The payload of a `Keys` frame: one record after the other.
//!
//! Numbers are LEB128 varints, and byte strings have their length in front. A record is the key,
//! the version that a plain read shows, the number of siblings, and those siblings. A version is
//! its type (empty for a string), its expiry time (0 for none) and its value.
//! A `Part` frame has the number of its part, the number of all parts, and one record.

use peerage_core::api::collection;
use peerage_core::encoding::{put_varint, varint};
use peerage_core::redis::rdb;

use super::file::Kind;
use crate::tools::pages::{Stored, Version};
use crate::tools::parts::Part;

/// The kind of frame for these records.
pub(crate) fn frame_kind(records: &[Stored]) -> Kind {
    let is_ordered = |kind| !matches!(kind, Some(collection::Kind::Hash | collection::Kind::Set));
    if records.iter().flat_map(types).any(is_ordered) { Kind::OrderedKeys } else { Kind::Keys }
}

/// Whether a version is a hash, or a part of one, in which some field has a TTL.
pub(crate) fn has_field_ttls(version: &Version) -> bool {
    version.kind.as_deref() == Some(collection::Kind::Hash.name())
        && rdb::has_field_ttls(&version.value)
}

/// The type of each collection in a record; `None` for an unknown one.
pub(crate) fn types(record: &Stored) -> impl Iterator<Item = Option<collection::Kind>> {
    let names = std::iter::once(&record.shown).chain(&record.siblings).flat_map(|it| &it.kind);
    names.map(|name| collection::Kind::from_name(name))
}

/// Encodes the records of one frame.
pub(crate) fn encode(records: &[Stored]) -> Vec<u8> {
    let mut out = Vec::new();
    for Stored { key, shown, siblings } in records {
        put_bytes(&mut out, key);
        put_version(&mut out, shown);
        put_varint(&mut out, siblings.len() as u64);
        for sibling in siblings {
            put_version(&mut out, sibling);
        }
    }
    out
}

/// Decodes the records of one frame; `None` if it is malformed.
pub(crate) fn decode(mut rest: &[u8]) -> Option<Vec<Stored>> {
    let (rest, mut records) = (&mut rest, Vec::new());
    while !rest.is_empty() {
        let (key, shown) = (take_bytes(rest)?.to_vec(), take_version(rest)?);
        let siblings =
            (0..take_number(rest)?).map(|_| take_version(rest)).collect::<Option<_>>()?;
        records.push(Stored { key, shown, siblings });
    }
    Some(records)
}

/// Encodes one part of a collection.
pub(crate) fn encode_part(part: Part, record: &Stored) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint(&mut out, part.number);
    put_varint(&mut out, part.count);
    out.extend(encode(std::slice::from_ref(record)));
    out
}

/// Decodes one part of a collection; `None` if it is malformed.
pub(crate) fn decode_part(mut rest: &[u8]) -> Option<(Part, Stored)> {
    let part = Part::new(take_number(&mut rest)?, take_number(&mut rest)?)?;
    let [record] = <[Stored; 1]>::try_from(decode(rest)?).ok()?;
    record.shown.kind.is_some().then_some((part, record))
}

fn put_version(out: &mut Vec<u8>, version: &Version) {
    put_bytes(out, version.kind.as_deref().unwrap_or_default().as_bytes());
    put_varint(out, version.expires_ms.unwrap_or(0));
    put_bytes(out, &version.value);
}

fn take_version(rest: &mut &[u8]) -> Option<Version> {
    let kind = str::from_utf8(take_bytes(rest)?).ok()?;
    let kind = (!kind.is_empty()).then(|| kind.to_owned());
    let expires_ms = Some(take_number(rest)?).filter(|&ms| ms != 0);
    Some(Version { kind, expires_ms, value: take_bytes(rest)?.to_vec() })
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(crate) fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_number(rest)?).ok()?;
    rest.split_off(..length)
}

pub(crate) fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let (number, length) = varint(rest)?;
    *rest = &rest[length..];
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_the_documented_bytes_and_no_part_of_one_is_read() {
        let plain = Version { kind: None, expires_ms: None, value: b"v".into() };
        let set = Version { kind: Some("set".into()), expires_ms: Some(300), value: b"[]".into() };
        let records =
            [Stored { key: b"k".into(), shown: plain.clone(), siblings: vec![plain, set] }];
        let bytes = b"\x01k\0\0\x01v\x02\0\0\x01v\x03set\xac\x02\x02[]";
        assert_eq!(encode(&records), bytes);
        assert_eq!(decode(bytes).unwrap(), records);
        assert!((1..bytes.len()).all(|length| decode(&bytes[..length]).is_none()));
    }

    #[test]
    fn only_a_type_of_level_3_needs_the_newer_frame_even_as_a_sibling() {
        let version = |kind| Version { kind, expires_ms: None, value: b"[]".into() };
        for (name, expected) in [("set", Kind::Keys), ("zset", Kind::OrderedKeys)] {
            let siblings = vec![version(None), version(Some(name.into()))];
            let record = Stored { key: b"k".into(), shown: version(None), siblings };
            assert_eq!(frame_kind(&[record]), expected);
        }
    }
}
