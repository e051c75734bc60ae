//! The payloads of `DUMP` and `FUNCTION DUMP`: RDB records, a two-byte version and a CRC-64.
//!
//! A payload comes from a client, and a few bytes can claim gigabytes. So its strings after
//! decompression and its elements are both bounded, and the transaction pays for them even if the
//! payload turns out to be invalid.

use bytes::Bytes;

use super::reader::checksum;
use super::{FUNCTION, Reader, Templates, Text, Value, ValueWriter, writer};
use crate::api::collection::Kind;
use crate::api::collection::hash::Summary;
use crate::limits::{FUNCTION_BYTES_MAX, RESTORE_BYTES_MAX};
use crate::redis::eval::Meter;
use crate::redis::{Refusal, aborted, error, whole};

/// The last encoding whose memory [`Text`] bounds. Later ones have templates or metadata.
const ENCODING_MAX: u8 = 27;
/// What a payload adds to a long string: its encoding, its length, a version and a checksum.
pub(crate) const FRAMING_BYTES: usize = 1 + 5 + 2 + 8;

/// The value in a payload.
#[derive(Debug)]
pub(crate) struct Restored {
    pub(crate) kind: Kind,
    /// A string, or the inline form of a collection. A hash whose fields have expired has none.
    pub(crate) inline: Bytes,
    /// The length of its longest element.
    pub(crate) longest: usize,
}

/// The payload for a string, or for the inline form of a collection.
pub(crate) fn of_value(kind: Kind, inline: &Bytes) -> Bytes {
    let has_field_ttls = Summary::split(kind, inline).is_some();
    let mut value = ValueWriter::new(kind).with_field_ttls(has_field_ttls);
    value.add(inline);
    let mut records = vec![value.encoding()];
    let (bytes, order) = value.finish();
    for range in order {
        records.extend_from_slice(&bytes[range]);
    }
    seal_as(records, if has_field_ttls { writer::FIELD_TTLS_VERSION } else { writer::VERSION })
}

/// The payload for the sources of libraries.
pub(crate) fn of_libraries<'a>(sources: impl Iterator<Item = &'a [u8]>) -> Bytes {
    let mut records = Vec::new();
    for source in sources {
        records.push(FUNCTION);
        writer::put_string(&mut records, source);
    }
    seal(records)
}

pub(crate) fn seal(records: Vec<u8>) -> Bytes {
    seal_as(records, writer::VERSION)
}

fn seal_as(mut records: Vec<u8>, version: u16) -> Bytes {
    records.extend(version.to_le_bytes());
    records.extend(checksum(0, &records).to_le_bytes());
    records.into()
}

pub(crate) fn read_value(payload: &[u8], meter: &Meter, unix_ms: u64) -> Result<Restored, Refusal> {
    let records = unseal(payload, meter)?.split_first();
    let (&encoding, rest) = records.filter(|it| *it.0 <= ENCODING_MAX).ok_or_else(bad_format)?;
    let mut reader = Reader::bounded(rest, RESTORE_BYTES_MAX / 2);
    let mut text = Text::for_parsing(RESTORE_BYTES_MAX);
    let read = Value::read(&mut reader, encoding, (&Templates::default(), unix_ms), &mut text);
    if reader.is_exhausted() || reader.has_skipped || text.is_dropped() {
        let reason = "the payload is too large once it is unpacked; use `peerage import`";
        return Err(aborted(String::from(reason)).into());
    }
    meter.spend(reader.string_bytes() / 2 + 16 * text.strings() as u64)?;
    let Ok(Ok(Value { kind, bytes, loss })) = read else { return Err(bad_format()) };
    if reader.position != rest.len() as u64 {
        return Err(bad_format());
    }
    if loss.is_some() {
        return Err(error(
            "Bad data format: the value uses features that are newer than Redis 7.4",
        ));
    }
    if kind == Kind::Hash && bytes == b"{}" && matches!(encoding, 22 | 24 | 25) {
        return Ok(Restored { kind, longest: 0, inline: Bytes::new() });
    }
    if kind == Kind::String {
        return Ok(Restored { kind, longest: bytes.len(), inline: bytes.into() });
    }
    meter.spend(bytes.len() as u64 / 8)?;
    let inline = whole::parse(kind, &bytes, RESTORE_BYTES_MAX / 4).ok().ok_or_else(bad_format)?;
    meter.spend(inline.len() as u64 / 8)?;
    let longest = if kind.has_elements() { text.longest() } else { inline.len() };
    Ok(Restored { kind, inline, longest })
}

/// Passes the source of each library to `visit`.
pub(crate) fn read_libraries(
    payload: &[u8],
    meter: &Meter,
    visit: &mut dyn FnMut(&[u8]) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let records = unseal(payload, meter)?;
    let mut reader = Reader::bounded(records, 2 * FUNCTION_BYTES_MAX);
    while let Ok(kind) = reader.byte() {
        if kind != FUNCTION {
            return Err(error("given type is not a function"));
        }
        let source = reader.string().ok();
        visit(&source.ok_or_else(|| error("the source of a library is damaged or too long"))?)?;
    }
    Ok(())
}

/// The records of a payload. Any version will do, because each record names its own encoding.
fn unseal<'a>(payload: &'a [u8], meter: &Meter) -> Result<&'a [u8], Refusal> {
    meter.spend(payload.len() as u64 / 8)?;
    let sealed = payload.split_last_chunk::<8>();
    let checked = sealed.filter(|(rest, sum)| checksum(0, rest).to_le_bytes() == **sum);
    let records = checked.and_then(|(rest, _)| rest.split_last_chunk::<2>());
    Ok(records.ok_or_else(|| error("DUMP payload version or checksum are wrong"))?.0)
}

fn bad_format() -> Refusal {
    error("Bad data format")
}
