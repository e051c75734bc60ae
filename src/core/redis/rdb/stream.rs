//! Reads a stream with its consumer groups, and writes the JSON document of a whole stream.

use std::collections::BTreeMap;
use std::io::{self, Read};

use super::packed::{Packed, Packing, unpack};
use super::reader::{Reader, corrupt};
use super::text::Text;
use crate::api::collection::stream::Id;

/// The first encodings with the counters of Redis 7.0, the activity of consumers (7.2), the ids of
/// idempotent producers (8.6), and pending entries without a consumer (8.8).
const WITH_COUNTERS: u8 = 19;
const WITH_ACTIVITY: u8 = 21;
const WITH_PRODUCERS: u8 = 26;
const WITH_UNOWNED: u8 = 27;
/// Flags of an entry: it is deleted; it has the field names of its node's header.
const DELETED: i64 = 1;
pub(super) const SAME_FIELDS: i64 = 2;
/// The memory that one pending entry takes until its consumer is read, in bytes.
const PENDING_BYTES: usize = 64;

/// Reads a stream, and returns what cannot be kept of it.
pub(super) fn read(
    reader: &mut Reader<impl Read>,
    text: &mut Text,
    encoding: u8,
) -> io::Result<Option<String>> {
    text.raw(r#"{"entries":["#);
    for _ in 0..reader.number()? {
        let first = reader.string()?.try_into().map_err(|_length| corrupt("an id is invalid"))?;
        unpack(reader, Packing::Listpack, |packed| read_node(packed, id_of(first), text))?;
    }
    // The length.
    reader.skip_numbers(1)?;
    text.raw(&format!(r#"],"last_id":"{}""#, read_id(reader)?));
    if encoding >= WITH_COUNTERS {
        // The first id.
        reader.skip_numbers(2)?;
        let (deleted, added) = (read_id(reader)?, reader.number()?);
        text.raw(&format!(r#","max_deleted_id":"{deleted}","entries_added":{added}"#));
    }
    text.raw(r#","groups":["#);
    let mut has_unowned = false;
    for _ in 0..reader.number()? {
        has_unowned |= read_group(reader, text, encoding)?;
    }
    text.raw("]}");
    Ok(lost_of_stream([has_unowned, encoding >= WITH_PRODUCERS && skip_producers(reader)?]))
}

/// What is lost of a stream that has pending entries without a consumer, or idempotent producers.
pub fn lost_of_stream([has_unowned, has_producers]: [bool; 2]) -> Option<String> {
    let mut losses = Vec::new();
    losses.extend(has_unowned.then_some("pending entries that have no consumer"));
    losses.extend(has_producers.then_some("the ids of idempotent producers"));
    (!losses.is_empty()).then(|| format!("the stream is copied without {}", losses.join(", ")))
}

/// Reads the entries of one listpack, whose ids are relative to `first`.
fn read_node(packed: &mut Packed<'_>, first: Id, text: &mut Text) -> io::Result<()> {
    // The numbers of live and of deleted entries.
    packed.integer()?;
    packed.integer()?;
    let name_count = packed.integer()?;
    let names = packed.clone();
    // A zero follows the names.
    (0..=name_count).try_for_each(|_| packed.element().map(drop))?;
    let mut discarded = Text::new(0);
    while !packed.is_empty() {
        let flags = packed.integer()?;
        let text = if flags & DELETED == 0 { &mut *text } else { &mut discarded };
        let ms = first.ms.wrapping_add_signed(packed.integer()?);
        let sequence = first.sequence.wrapping_add_signed(packed.integer()?);
        text.begin(&format!(r#"{{"id":"{ms}-{sequence}","fields":["#));
        let mut shared = (flags & SAME_FIELDS != 0).then(|| names.clone());
        let count = if shared.is_some() { name_count } else { packed.integer()? };
        for _ in 0..count {
            text.begin("[");
            text.string(&shared.as_mut().unwrap_or(&mut *packed).element()?);
            text.string(&packed.element()?);
            text.raw("]");
        }
        text.raw("]}");
        // The number of the entry's elements, for reading backwards.
        packed.integer()?;
    }
    Ok(())
}

/// Reads a group, and returns whether it has pending entries that belong to no consumer.
fn read_group(reader: &mut Reader<impl Read>, text: &mut Text, encoding: u8) -> io::Result<bool> {
    text.begin(r#"{"name":"#);
    text.string(&reader.string()?);
    text.raw(&format!(r#","last_delivered_id":"{}""#, read_id(reader)?));
    let entries_read = if encoding >= WITH_COUNTERS { reader.number()? } else { u64::MAX };
    if entries_read != u64::MAX {
        text.raw(&format!(r#","entries_read":{entries_read}"#));
    }
    let mut pending = BTreeMap::new();
    for _ in 0..reader.number()? {
        let (id, delivery) = (id_of(reader.array()?), (reader.time_ms()?, reader.number()?));
        if text.reserve(PENDING_BYTES) {
            pending.insert(id, delivery);
        }
    }
    text.raw(r#","consumers":["#);
    for _ in 0..reader.number()? {
        text.begin(r#"{"name":"#);
        text.string(&reader.string()?);
        text.raw(&format!(r#","seen_ms":{},"pending":["#, reader.time_ms()?.max(0)));
        if encoding >= WITH_ACTIVITY {
            reader.time_ms()?;
        }
        for _ in 0..reader.number()? {
            let id = id_of(reader.array()?);
            if let Some((ms, count)) = pending.remove(&id) {
                text.begin(&format!(r#"{{"id":"{id}","delivered_ms":{}"#, ms.max(0)));
                text.raw(&format!(r#","deliveries":{count}}}"#));
            }
        }
        text.raw("]}");
    }
    text.raw("]}");
    if encoding >= WITH_UNOWNED {
        (0..reader.number()?).try_for_each(|_| reader.array::<16>().map(drop))?;
    }
    Ok(!pending.is_empty())
}

/// Skips what Redis remembers of idempotent producers, and returns whether there are any.
fn skip_producers(reader: &mut Reader<impl Read>) -> io::Result<bool> {
    // Two settings come first, and two counters last.
    reader.skip_numbers(2)?;
    let producers = reader.number()?;
    for _ in 0..producers {
        reader.string()?;
        for _ in 0..reader.number()? {
            reader.string()?;
            read_id(reader)?;
        }
    }
    reader.skip_numbers(2)?;
    Ok(producers > 0)
}

fn read_id(reader: &mut Reader<impl Read>) -> io::Result<Id> {
    Ok(Id { ms: reader.number()?, sequence: reader.number()? })
}

fn id_of(bytes: [u8; 16]) -> Id {
    let half = |at: usize| u64::from_be_bytes(std::array::from_fn(|index| bytes[at + index]));
    Id { ms: half(0), sequence: half(8) }
}
