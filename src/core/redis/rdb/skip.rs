//! Reads past the data that Peerage has no type for.

use std::io::{self, Read};

use super::reader::{Reader, corrupt};

/// The characters of a module type's name, six bits to each.
const MODULE_ALPHABET: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Skips the data of a module, and returns the name of its type.
pub fn module(reader: &mut Reader<impl Read>) -> io::Result<String> {
    let id = reader.number()?;
    tagged_items(reader).map(|()| type_name(id))
}

/// The name in the id of a module's type.
pub(super) fn type_name(id: u64) -> String {
    let letter = |index: u32| usize::from((id >> (58 - 6 * index)).to_le_bytes()[0] & 0x3f);
    (0..9).map(|index| char::from(MODULE_ALPHABET[letter(index)])).collect()
}

/// Skips what modules have attached to the next key. Four bytes name each class of metadata.
pub fn key_metadata(reader: &mut Reader<impl Read>) -> io::Result<()> {
    (0..reader.number()?).try_for_each(|_| reader.array::<4>().and_then(|_| tagged_items(reader)))
}

/// Skips a sparse array of Redis 8.8.
pub(super) fn array(reader: &mut Reader<impl Read>) -> io::Result<()> {
    let (count, has_insert_position) = (reader.number()?, reader.number()? != 0);
    reader.skip_numbers(has_insert_position.into())?;
    for _ in 0..count {
        // The index.
        reader.skip_numbers(1)?;
        match reader.number()? {
            0 | 3 => reader.string().map(drop)?,
            1 | 2 => reader.array::<8>().map(drop)?,
            _ => return Err(corrupt("an element of an array is invalid")),
        }
    }
    Ok(())
}

pub(super) fn tagged_items(reader: &mut Reader<impl Read>) -> io::Result<()> {
    loop {
        match reader.number()? {
            0 => return Ok(()),
            1 | 2 => reader.skip_numbers(1)?,
            3 => reader.array::<4>().map(drop)?,
            4 => reader.array::<8>().map(drop)?,
            5 => reader.string().map(drop)?,
            _ => return Err(corrupt("the data of a module is invalid")),
        }
    }
}
