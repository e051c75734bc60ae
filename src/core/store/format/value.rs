//! Value records, which hold one large payload each, and the references to them.
//!
//! The header of a Value has the token and partition of its key. The body is a serial number (u64),
//! the hybrid timestamp of the payload's write (u64), and the payload. Token and serial number name
//! the record wherever a compaction moves it.
//!
//! In a Write, an entry with the tag 63 has a *reference* in place of its payload:
//!
//! | part | meaning |
//! | --- | --- |
//! | u8 | the entry's real tag |
//! | u64, u64 | the token and serial number of the Value |
//! | u32 | a checksum of the payload |
//!
//! A Value precedes the first Write that refers to it, in the same commit group.

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Reader, array_at};
use super::record::{HEADER_BYTES, Header, Kind, body_end, encode};
use crate::causality::Entry;
use crate::hash::{PartitionId, Token};
use crate::time::Hlc;

const REFERENCE_TAG: u8 = 63;
const REFERENCE_BYTES: usize = 21;
/// The offset of the payload in a Value record.
const PAYLOAD_AT: usize = HEADER_BYTES + 16;

/// The contents of a Value record.
#[derive(Clone, Debug)]
pub(in crate::store) struct Value {
    pub(in crate::store) id: ValueId,
    pub(in crate::store) hlc: Hlc,
    pub(in crate::store) payload: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::store) struct ValueId {
    pub(in crate::store) token: Token,
    pub(in crate::store) serial: u64,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::store) struct Reference {
    pub(in crate::store) tag: u8,
    pub(in crate::store) id: ValueId,
    pub(in crate::store) crc: u32,
}

impl Value {
    /// Appends an unsealed record and returns its length.
    pub(in crate::store) fn encode(&self, out: &mut BytesMut, partition: PartitionId) -> usize {
        let header = Header { token: self.id.token, ..Header::new(Kind::Value, partition) };
        encode(out, header, |out| {
            out.put_u64_le(self.id.serial);
            out.put_u64_le(self.hlc.0);
            out.extend_from_slice(&self.payload);
        })
    }

    /// Decodes a verified record that starts at byte `at`.
    pub(in crate::store) fn decode(header: &Header, bytes: &Bytes, at: usize) -> Option<Self> {
        let mut reader = Reader::new(bytes, at + HEADER_BYTES);
        let id = ValueId { token: header.token, serial: reader.u64()? };
        let hlc = Hlc(reader.u64()?);
        Some(Self { id, hlc, payload: reader.slice(body_end(header).checked_sub(PAYLOAD_AT)?)? })
    }
}

impl Reference {
    /// The reference that a stored entry has in place of its payload, if any.
    pub(in crate::store) fn of(entry: &Entry) -> Option<Self> {
        let bytes = (entry.tag == REFERENCE_TAG).then_some(&entry.payload)?;
        let u64_at = |at| array_at(bytes, at).map(u64::from_le_bytes);
        let id = ValueId { token: Token(u64_at(1)?), serial: u64_at(9)? };
        Some(Self { tag: *bytes.first()?, id, crc: u32::from_le_bytes(array_at(bytes, 17)?) })
    }

    /// Replaces the payload of an entry with a reference to the Value that holds it.
    pub(in crate::store) fn replace_payload(entry: &mut Entry, id: ValueId) {
        let mut bytes = Vec::with_capacity(REFERENCE_BYTES);
        bytes.put_u8(entry.tag);
        bytes.put_u64_le(id.token.0);
        bytes.put_u64_le(id.serial);
        bytes.put_u32_le(crc32c::crc32c(&entry.payload));
        (entry.tag, entry.payload) = (REFERENCE_TAG, bytes.into());
    }
}
