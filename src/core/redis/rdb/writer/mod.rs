//! Writes values in the simplest encoding of each type, without compression. Redis chooses its own
//! representation when it loads them.

mod draft;
mod file;
mod listpack;
mod stream;
mod value;

pub use file::{FileWriter, LibraryChanges};
pub use value::ValueWriter;

use crate::redis::numbers;

/// The version of Redis 7.0, and that of 7.4, which adds the TTLs of fields. A file has the first
/// either way, because its header comes before its values.
pub(crate) const VERSION: u16 = 10;
pub(crate) const FIELD_TTLS_VERSION: u16 = 12;

/// Appends a string. As in Redis, one that spells a 32-bit integer is written as that number.
pub(crate) fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    let Some(number) = numbers::integer(string).and_then(|it| i32::try_from(it).ok()) else {
        put_length(out, string.len());
        return out.extend_from_slice(string);
    };
    let form = u8::from(i8::try_from(number).is_err()) + u8::from(i16::try_from(number).is_err());
    out.push(0xc0 | form);
    out.extend_from_slice(&number.to_le_bytes()[..1 << form]);
}

fn put_length(out: &mut Vec<u8>, length: usize) {
    put_number(out, length as u64);
}

pub(super) fn put_number(out: &mut Vec<u8>, number: u64) {
    let bytes = number.to_be_bytes();
    let (first, rest) = match number {
        0..0x40 => (bytes[7], 8),
        0x40..0x4000 => (0x40 | bytes[6], 7),
        0x4000..=0xffff_ffff => (0x80, 4),
        _ => (0x81, 0),
    };
    out.push(first);
    out.extend_from_slice(&bytes[rest..]);
}
