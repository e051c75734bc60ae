//! The payload of a `Keys` frame: one record after the other.
//!
//! Numbers are LEB128 varints, and byte strings have their length in front. A record is the key,
//! the version that a plain read shows, the number of siblings, and those siblings. A version is
//! its type (empty for a string), its expiry time (0 for none) and its value.

use crate::cli::data::pages::{Stored, Version};
use crate::encoding::{put_varint, varint};

/// Encodes the records of one frame.
pub(super) fn encode(records: &[Stored]) -> Vec<u8> {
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
pub(super) fn decode(mut rest: &[u8]) -> Option<Vec<Stored>> {
    let (rest, mut records) = (&mut rest, Vec::new());
    while !rest.is_empty() {
        let (key, shown) = (take_bytes(rest)?.to_vec(), take_version(rest)?);
        let siblings =
            (0..take_number(rest)?).map(|_| take_version(rest)).collect::<Option<_>>()?;
        records.push(Stored { key, shown, siblings });
    }
    Some(records)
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

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_number(rest)?).ok()?;
    rest.split_off(..length)
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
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
}
